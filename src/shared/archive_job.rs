//! Jobs that run `rivven-backup` on an archive.

use k8s_openapi::api::batch::v1::{
    JobSpec, PodFailurePolicy, PodFailurePolicyOnExitCodesRequirement,
    PodFailurePolicyOnPodConditionsPattern, PodFailurePolicyRule,
};
use k8s_openapi::api::core::v1::{
    Container, EnvFromSource, PodSecurityContext, PodSpec, ResourceRequirements, SecretEnvSource,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rivven_fsm::backup::DAMAGE_ID_PREFIX;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::accepted_spec;
use crate::annotations::{self, Annotations};
use crate::api::PodTemplate;
use crate::api::backup::{Destination, TopicChoice};
use crate::k8s::caches::Caches;
use crate::k8s::container::{self, amounts};
use crate::k8s::jobs::has_ended;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::is_controlled;
use crate::k8s::pod_spec::Template;
use crate::k8s::{metadata, volume};
use crate::names;

/// The mount path of an archive's claim.
const ARCHIVES: &str = "/archives";
/// The path of the termination message, which the kubelet copies to the container's status.
pub(crate) const RESULT: &str = "/dev/termination-log";
/// The `backoffLimit` of a Job. Each attempt resumes where the previous one ended, unless it writes a volume.
const RETRIES: i32 = 6;
/// The exit codes for another cluster's archive and for an unconfirmed loss. A retry cannot help.
const NEEDS_PERSON: [i32; 2] = [3, 4];
/// The exit codes of a restore that names a point or a time which the archive lacks, or that meets damaged files.
const CANNOT_RESTORE: [i32; 2] = [5, 6];

const SECRET_DIR: &str = "/etc/rivven-store";

/// The parameters of a Job.
pub(crate) struct Run<'a> {
    /// The image that holds `rivven-backup`.
    pub image: &'a str,
    pub archive: &'a Destination,
    pub service_account: Option<&'a str>,
    /// The pod's security context.
    pub security_context: PodSecurityContext,
    pub resources: Option<&'a ResourceRequirements>,
    pub template: Option<&'a PodTemplate>,
    /// The subcommand.
    pub command: &'static str,
    /// Its options. Those without a value are left out.
    pub options: Vec<(&'static str, Option<String>)>,
}

impl Run<'_> {
    pub(crate) fn pod(&self, metadata: ObjectMeta) -> Template {
        let spec = PodSpec {
            // A failed pod is kept, with its termination message.
            restart_policy: Some("Never".into()),
            termination_grace_period_seconds: Some(10),
            security_context: Some(self.security_context.clone()),
            service_account_name: self.service_account.map(str::to_owned),
            ..Default::default()
        };
        let mut pod = Template::new(metadata, self.container(), spec);
        set_env(
            &mut pod,
            "RIVVEN_BACKUP_PROGRESS_PORT",
            &names::PROGRESS_PORT.to_string(),
        );
        if let Some(claim) = &self.archive.claim_name {
            pod.mount_claim(ARCHIVES, "archives", claim);
        }
        if let Some(name) = &self.archive.secret_name {
            pod.main.env_from = Some(vec![EnvFromSource {
                secret_ref: Some(SecretEnvSource {
                    name: name.clone(),
                    optional: None,
                }),
                ..Default::default()
            }]);
            // For what is needed as a file: a private CA, or Google's key. It is optional so that a
            // missing Secret is reported through `envFrom`, in the pod's status.
            let mut files = volume::private_secret("store", name, None);
            files.secret.get_or_insert_default().optional = Some(true);
            pod.mount(SECRET_DIR, files);
            set_env(&mut pod, "RIVVEN_BACKUP_SECRET_DIR", SECRET_DIR);
        }
        if self.archive.use_metadata_server {
            set_env(&mut pod, "RIVVEN_BACKUP_METADATA_LOGIN", "true");
        }
        pod.extend(self.template);
        pod
    }

    fn container(&self) -> Container {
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
        let default = ResourceRequirements {
            requests: Some(amounts(Some("100m"), "64Mi")),
            limits: Some(amounts(None, "128Mi")),
            claims: None,
        };
        Container {
            command: Some(vec!["/rivven-backup".into()]),
            args: Some(arguments),
            ports: Some(vec![container::port("progress", names::PROGRESS_PORT)]),
            resources: Some(self.resources.cloned().unwrap_or(default)),
            termination_message_path: Some(RESULT.into()),
            ..container::restricted(names::CONTAINER, self.image)
        }
    }
}

/// Returns the spec of a Job that runs this pod.
pub(crate) fn job_spec(pod: &Template) -> JobSpec {
    let mut final_codes = NEEDS_PERSON.to_vec();
    if pod
        .main
        .args
        .iter()
        .flatten()
        .next()
        .is_some_and(|it| it == "restore")
    {
        final_codes.extend(CANNOT_RESTORE);
    }
    // A drain does not count as a failure.
    let drained = PodFailurePolicyRule {
        action: "Ignore".into(),
        on_pod_conditions: Some(vec![PodFailurePolicyOnPodConditionsPattern {
            type_: "DisruptionTarget".into(),
            status: "True".into(),
        }]),
        on_exit_codes: None,
    };
    let fatal = PodFailurePolicyRule {
        action: "FailJob".into(),
        on_pod_conditions: None,
        on_exit_codes: Some(PodFailurePolicyOnExitCodesRequirement {
            container_name: Some(names::CONTAINER.into()),
            operator: "In".into(),
            values: final_codes,
        }),
    };
    JobSpec {
        backoff_limit: Some(RETRIES),
        pod_failure_policy: Some(PodFailurePolicy {
            rules: vec![drained, fatal],
        }),
        template: pod.clone().into(),
        ..Default::default()
    }
}

/// Returns the archive's location inside the pod. A `file://` path is relative to the mount.
pub(crate) fn location(archive: &Destination) -> String {
    let url = &archive.url;
    url.strip_prefix("file://")
        .map_or_else(|| url.clone(), |path| format!("{ARCHIVES}{path}"))
}

/// Returns the options that select topics.
pub(crate) fn topics(choice: &TopicChoice) -> [(&'static str, Option<String>); 2] {
    let list = |list: &[String]| (!list.is_empty()).then(|| list.join(","));
    [
        ("--topics", list(&choice.include)),
        ("--exclude", list(&choice.exclude)),
    ]
}

/// Sets a variable. Unlike an unknown flag, it does not keep an older image from running.
pub(crate) fn set_env(pod: &mut Template, name: &str, value: &str) {
    pod.add_env(name, &value.replace('$', "$$"));
}

/// Tells a pod for which cluster it claims its archive.
pub(crate) fn set_cluster(pod: &mut Template, cluster: ObjectKey<'_>) {
    set_env(pod, "RIVVEN_BACKUP_CLUSTER_UID", cluster.uid);
    let name = format!("{}/{}", cluster.namespace, cluster.name);
    set_env(pod, "RIVVEN_BACKUP_CLUSTER_NAME", &name);
}

/// Lets a pod take its archive over from this `owner`.
pub(crate) fn set_take_over(pod: &mut Template, owner: &str) {
    set_env(pod, "RIVVEN_BACKUP_TAKE_OVER", owner.trim());
}

/// Returns the id of the damaged files that a person has allowed the restore of this object to leave out.
pub(crate) fn confirmed_damage(owner: &ObjectMeta) -> Option<&str> {
    let id = owner.load(annotations::CONFIRM_DAMAGE)?.trim();
    id.starts_with(DAMAGE_ID_PREFIX).then_some(id)
}

/// Lets a restore leave out the damaged files with this id.
pub(crate) fn set_confirmed_damage(pod: &mut Template, id: Option<&str>) {
    if let Some(id) = id {
        set_env(pod, "RIVVEN_BACKUP_CONFIRM_DAMAGE", id);
    }
}

/// Identifies the location of an archive.
pub(crate) fn archive_id(archive: &Destination) -> String {
    metadata::hash(&[
        archive.url.trim_end_matches('/').as_bytes(),
        archive.claim_name.as_deref().unwrap_or_default().as_bytes(),
    ])
}

/// Returns the value of the label [`names::ARCHIVE_CLAIM`].
pub(crate) fn claim_label(archive: &Destination) -> Option<String> {
    Some(metadata::hash(&[archive.claim_name.as_ref()?.as_bytes()]))
}

/// Prefers the node of a follower that uses the same claim, because most volumes attach to one node only.
pub(crate) fn run_beside_follower(pod: &mut Template, archive: &Destination) {
    if let Some(claim) = claim_label(archive) {
        pod.prefer_node_of([(names::ARCHIVE_CLAIM.into(), claim)].into());
    }
}

/// Requires that node. On another one the pod would wait for the volume without end, and hold back
/// all later backups.
pub(crate) fn require_follower_node(pod: &mut Template, archive: &Destination) {
    if let Some(claim) = claim_label(archive) {
        pod.require_node_of([(names::ARCHIVE_CLAIM.into(), claim)].into());
    }
}

/// Records on a Job or a CronJob the spec that its pods run. They keep the rights of that spec while a
/// later one is refused.
pub(crate) fn record_spec<S: Serialize + DeserializeOwned>(metadata: &mut ObjectMeta, spec: &S) {
    accepted_spec::write(metadata, spec);
}

/// Returns the spec of the `owner`'s CronJob with this name, or else of its Job that has not ended.
pub(crate) fn running_spec<S: Serialize + DeserializeOwned>(
    caches: &Caches,
    owner: ObjectKey<'_>,
    name: &str,
) -> Option<S> {
    let spec_of = |metadata: &ObjectMeta| {
        accepted_spec::read(metadata).filter(|_| is_controlled(metadata, owner.uid))
    };
    if let Some(cron_job) = caches.cron_jobs.get(owner.namespace, name) {
        return spec_of(&cron_job.metadata);
    }
    let job = caches.jobs.get(owner.namespace, name);
    spec_of(&job.filter(|it| !has_ended(it))?.metadata)
}
