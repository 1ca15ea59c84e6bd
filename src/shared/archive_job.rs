//! Jobs that run `rivven-backup` on an archive.

use k8s_openapi::api::core::v1::ResourceRequirements;
use serde_json::{Value, json};

use crate::api::backup::{Destination, TopicChoice};
use crate::names;

/// Where the claim of an archive is mounted.
const ARCHIVES: &str = "/archives";
/// Where a container leaves its last words, which its status then has.
pub(crate) const RESULT: &str = "/dev/termination-log";
/// How often a Job that fails is tried again. It goes on where the attempt before ended.
const RETRIES: u32 = 6;

/// What a Job runs.
pub(crate) struct Run<'a> {
    /// The image that holds `rivven-backup`.
    pub image: &'a str,
    pub archive: &'a Destination,
    pub service_account: Option<&'a str>,
    /// Of the pod.
    pub security_context: Value,
    pub resources: Option<&'a ResourceRequirements>,
    /// The subcommand.
    pub command: &'static str,
    /// Its options. Those without a value are left out.
    pub options: Vec<(&'static str, Option<String>)>,
}

impl Run<'_> {
    /// The spec of the Job, whose pods have this metadata.
    pub(crate) fn job_spec(&self, metadata: &Value) -> Value {
        let mut pod = json!({
            // A pod that failed stays, and tells why.
            "restartPolicy": "Never",
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "terminationGracePeriodSeconds": 10,
            "securityContext": self.security_context,
            "containers": [self.container()],
        });
        if let Some(account) = self.service_account {
            pod["serviceAccountName"] = json!(account);
        }
        if let Some(claim) = &self.archive.claim_name {
            let volume = json!({ "claimName": claim });
            pod["volumes"] = json!([{ "name": "archives", "persistentVolumeClaim": volume }]);
        }
        json!({
            "backoffLimit": RETRIES,
            // A drain is no failure.
            "podFailurePolicy": {
                "rules": [{ "action": "Ignore", "onPodConditions": [{ "type": "DisruptionTarget", "status": "True" }] }],
            },
            "template": { "metadata": metadata, "spec": pod },
        })
    }

    fn container(&self) -> Value {
        let given = self
            .options
            .iter()
            .filter_map(|(option, value)| Some([(*option).to_owned(), value.clone()?]));
        let arguments: Vec<String> = [self.command.to_owned()]
            .into_iter()
            .chain(given.flatten())
            // The kubelet would replace `$(KEY)` by the value of that key in the Secret.
            .map(|argument| argument.replace('$', "$$"))
            .collect();
        let mut container = json!({
            "name": names::CONTAINER,
            "image": self.image,
            "command": ["/rivven-backup"],
            "args": arguments,
            // Not as an option: an older image, which does not know it, would refuse to run.
            "env": [{ "name": "RIVVEN_BACKUP_PROGRESS_PORT", "value": names::PROGRESS_PORT.to_string() }],
            "ports": [{ "name": "progress", "containerPort": names::PROGRESS_PORT, "protocol": "TCP" }],
            "resources": self.resources.map_or_else(
                || json!({ "requests": { "cpu": "100m", "memory": "64Mi" }, "limits": { "memory": "128Mi" } }),
                |resources| json!(resources),
            ),
            "terminationMessagePath": RESULT,
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "securityContext": {
                "allowPrivilegeEscalation": false,
                "readOnlyRootFilesystem": true,
                "capabilities": { "drop": ["ALL"] },
            },
        });
        if let Some(secret) = &self.archive.secret_name {
            container["envFrom"] = json!([{ "secretRef": { "name": secret } }]);
        }
        if self.archive.claim_name.is_some() {
            container["volumeMounts"] = json!([{ "name": "archives", "mountPath": ARCHIVES }]);
        }
        container
    }
}

/// The archive as its pod finds it: a path of the claim lies wherever that is mounted.
pub(crate) fn location(archive: &Destination) -> String {
    let url = &archive.url;
    url.strip_prefix("file://")
        .map_or_else(|| url.clone(), |path| format!("{ARCHIVES}{path}"))
}

/// The options that choose topics.
pub(crate) fn topics(choice: &TopicChoice) -> [(&'static str, Option<String>); 2] {
    let list = |list: &[String]| (!list.is_empty()).then(|| list.join(","));
    [
        ("--topics", list(&choice.include)),
        ("--exclude", list(&choice.exclude)),
    ]
}
