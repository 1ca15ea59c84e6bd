//! A short-lived forwarder in a guest's namespace, through which the plugin reaches the broker as the guest's user.
//!
//! The guest may forward only the ports of its own pods. This pod connects to the broker's proxy as an application
//! does, so the login's rights and quota apply.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{DeleteParams, ListParams, LogParams, PostParams};
use rivven_operator::names::CLIENT_PORT;
use serde_json::{Value, json};

use crate::server::{Error, Server, name_of};
use crate::text::plain;

const NAME_PREFIX: &str = "rivven-forwarder-";
const CONTAINER: &str = "forwarder";
const LOGIN_DIR: &str = "/etc/rivven";
/// The forwarder exits when the plugin has been gone for this long, and Kubernetes then deletes the Job.
const IDLE_SECONDS: u32 = 30;
/// This ends a Job whose pod never starts, or has a container of a mesh that never exits.
const DEADLINE_SECONDS: u32 = 24 * 3600;
/// Long enough to pull the image.
const PATIENCE: Duration = Duration::from_mins(2);
/// Kubernetes creates a pod at once, unless a quota or a policy refuses it.
const CREATED_WITHIN: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(200);

/// The Jobs that this process has created.
static STARTED: Mutex<Vec<(Server, String)>> = Mutex::new(Vec::new());

/// Deletes them. A failure does no harm, because they also end by themselves.
pub async fn delete_all() {
    let started = STARTED.lock().map(|mut it| std::mem::take(&mut *it));
    for (server, job) in started.unwrap_or_default() {
        let _ = server
            .api::<Job>()
            .delete(&job, &DeleteParams::background())
            .await;
    }
}

#[derive(Default)]
pub struct Forwarder {
    pod: Option<String>,
}

impl Forwarder {
    /// Returns the name of a running pod, and starts one if the last has ended.
    pub async fn pod(&mut self, server: &Server, user: &Value) -> Result<String> {
        if let Some(name) = &self.pod {
            let pod = server
                .api::<Pod>()
                .get_opt(name)
                .await
                .map_err(Error::from)?;
            if pod.is_some_and(|it| state(&json!(it))["running"].is_object()) {
                return Ok(name.clone());
            }
        }
        let mut job = job(user)?;
        fit_limit_range(server, &mut job["spec"]["template"]).await;
        let job = server.create::<Job>(&job).await.map_err(|error| match error {
            kube::Error::Api(status) if status.code == 403 => Error::Usage(format!(
                "a guest reaches the broker through a Job in its own namespace, which needs the role edit: {}",
                status.message
            )),
            error => error.into(),
        })?;
        let job = name_of(&job).to_owned();
        if let Ok(mut started) = STARTED.lock() {
            started.push((server.clone(), job.clone()));
        }
        Ok(self.pod.insert(running_pod(server, &job).await?).clone())
    }

    /// The last line of the forwarder's log, which says why it has closed a connection.
    pub async fn last_words(&self, server: &Server) -> Option<String> {
        let params = LogParams {
            container: Some(CONTAINER.to_owned()),
            tail_lines: Some(1),
            ..LogParams::default()
        };
        let log = server.api::<Pod>().logs(self.pod.as_ref()?, &params).await;
        Some(plain(&log.ok()?))
    }
}

/// Leaves the resources to the namespace's `LimitRange`, if that refuses ours and has defaults of its own.
async fn fit_limit_range(server: &Server, template: &mut Value) {
    let mut with_defaults = template.clone();
    with_defaults["spec"]["containers"][0]["resources"] = json!({});
    if !is_admitted(server, template).await && is_admitted(server, &with_defaults).await {
        *template = with_defaults;
    }
}

async fn is_admitted(server: &Server, template: &Value) -> bool {
    let Ok(mut pod) = serde_json::from_value::<Pod>(template.clone()) else {
        return false;
    };
    pod.metadata.generate_name = Some(NAME_PREFIX.to_owned());
    let dry_run = PostParams {
        dry_run: true,
        ..PostParams::default()
    };
    server.api::<Pod>().create(&dry_run, &pod).await.is_ok()
}

fn state(pod: &Value) -> &Value {
    let mut containers = pod["status"]["containerStatuses"]
        .as_array()
        .into_iter()
        .flatten();
    containers
        .find(|it| it["name"] == CONTAINER)
        .map_or(&Value::Null, |it| &it["state"])
}

async fn running_pod(server: &Server, job: &str) -> Result<String> {
    let selector = ListParams::default().labels(&format!("batch.kubernetes.io/job-name={job}"));
    let began = Instant::now();
    loop {
        let pods = server
            .api::<Pod>()
            .list(&selector)
            .await
            .map_err(Error::from)?;
        if let Some(pod) = pods.items.first() {
            let (name, pod) = (pod.name_any(), json!(pod));
            let state = state(&pod);
            if state["running"].is_object() {
                return Ok(name);
            }
            let waits = state["waiting"]["reason"].as_str().unwrap_or_default();
            let has_failed = waits.starts_with("Err")
                || waits.ends_with("Error")
                || state["terminated"].is_object();
            let details = if state.is_null() {
                &pod["status"]["conditions"]
            } else {
                state
            };
            ensure!(
                !has_failed && began.elapsed() < PATIENCE,
                "the forwarder's pod does not start: {details}. If its image needs a pull Secret, add that to the ServiceAccount default"
            );
        } else if began.elapsed() > CREATED_WITHIN {
            bail!(
                "Kubernetes creates no pod for the forwarder; for the reason, see: kubectl get events --field-selector involvedObject.name={job}"
            );
        }
        tokio::time::sleep(POLL).await;
    }
}

fn job(user: &Value) -> Result<Value> {
    let (name, status) = (name_of(user), &user["status"]);
    ensure!(
        status["needsClientCertificate"] != true,
        "the cluster requires a client certificate, which the plugin cannot give its forwarder. Use a client in a pod that has the certificate, or ask for permissions in the cluster's namespace"
    );
    let secret = status["secretName"].as_str().with_context(|| {
        format!("{name} has no password yet; see: kubectl describe rivvenuser {name}")
    })?;
    let image = status["forwarderImage"].as_str().with_context(|| {
        format!("the status of {name} names no forwarderImage, because the operator or its CRDs are older than this plugin")
    })?;
    let labels = json!({ "app.kubernetes.io/name": "rivven-forwarder", "app.kubernetes.io/managed-by": "kubectl-rivven" });
    let container = json!({
        "name": CONTAINER,
        "image": image,
        // Only a forwarded port reaches the loopback address, so no other pod gets the login.
        "command": [
            "/rivven-proxy", "forward", format!("--listen=127.0.0.1:{CLIENT_PORT}"), format!("--user-dir={LOGIN_DIR}"),
            format!("--exit-when-idle-seconds={IDLE_SECONDS}"),
        ],
        "resources": { "requests": { "cpu": "10m", "memory": "16Mi" }, "limits": { "cpu": "500m", "memory": "64Mi" } },
        "securityContext": { "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": { "drop": ["ALL"] } },
        "volumeMounts": [{ "name": "login", "mountPath": LOGIN_DIR, "readOnly": true }],
    });
    let pod = json!({
        "restartPolicy": "Never",
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "terminationGracePeriodSeconds": 1,
        "securityContext": { "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } },
        "containers": [container],
        "volumes": [{ "name": "login", "secret": { "secretName": secret } }],
    });
    Ok(json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": { "generateName": NAME_PREFIX, "labels": labels },
        "spec": {
            "backoffLimit": 0, "ttlSecondsAfterFinished": 0, "activeDeadlineSeconds": DEADLINE_SECONDS,
            "template": { "metadata": { "labels": labels }, "spec": pod },
        },
    }))
}
