//! The Job that tries a changed pod before the running one stops for it.
//!
//! Its pod has the placement and the images of the new one, and runs them with `--version`. It
//! requests only what the new pod needs in addition, because the running one still holds its share
//! of the node and of the quota. It mounts no volume, and has no priority that could preempt others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Affinity, Container, EnvVar, PodSpec, ResourceRequirements};
use kube::ResourceExt;
use rivven_fsm::change::JobProgress;
use rivven_fsm::cluster::Presence;
use rivven_fsm::cluster::image_check::ImageCheck;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::annotations::{self, Annotations};
use crate::k8s::container::{amounts, request, total};
use crate::k8s::dry_run;
use crate::k8s::explain::{explain_start, why_no_pod_of_job};
use crate::k8s::jobs::{compare_job, is_complete, pods_of_jobs};
use crate::k8s::key::ObjectKey;
use crate::k8s::metadata::{self, Owner};
use crate::k8s::pod;
use crate::k8s::pod_spec::{Template, non_empty};
use crate::k8s::read::Reader;
use crate::names;
use crate::observer::Observer;

/// The least that a container of the Job requests, in millicores and in MiB.
const LEAST: [i128; 2] = [100, 64];

/// A running pod and its successor.
pub(crate) struct Change<'a> {
    pub before: &'a Template,
    pub after: &'a Template,
}

impl Change<'_> {
    /// Returns true if only a scheduler or a kubelet can judge the change.
    pub(crate) fn needs_job(&self) -> bool {
        let tried = |pod: &Template| PodSpec {
            containers: essential(pod).map(trial_of).collect(),
            ..placement(&pod.spec)
        };
        tried(self.before) != tried(self.after) || self.increase().iter().any(|more| *more > 0)
    }

    /// Returns true if the pod may not fit its node any more.
    pub(crate) fn affects_scheduling(&self) -> bool {
        let nodes = |pod: &Template| PodSpec {
            image_pull_secrets: None,
            ..placement(&pod.spec)
        };
        nodes(self.before) != nodes(self.after) || self.increase().iter().any(|more| *more > 0)
    }

    /// Returns the additional requests, in millicores and in MiB.
    pub(crate) fn increase(&self) -> [i128; 2] {
        let (before, after) = (self.requests(self.before), self.total());
        [after[0] - before[0], after[1] - before[1]]
    }

    /// Returns all requests of the new pod.
    pub(crate) fn total(&self) -> [i128; 2] {
        self.requests(self.after)
    }

    fn requests(&self, pod: &Template) -> [i128; 2] {
        // The little that a new trimmer requests is not worth a Job.
        let had_trimmer = self.before.containers().any(is_trimmer);
        [("cpu", 1_000_000), ("memory", 1_000_000_000 << 20)].map(|(resource, unit)| {
            let counted = pod.containers().filter(|it| had_trimmer || !is_trimmer(it));
            total(counted.filter_map(|it| request(it, resource))) / unit
        })
    }

    /// Renders the Job. It prefers the node of the pods with the labels `beside`, which then has the
    /// images before the downtime begins.
    pub(crate) fn job(
        &self,
        owner: &Owner<'_>,
        name: &str,
        labels: &BTreeMap<String, String>,
        beside: &BTreeMap<String, String>,
    ) -> Value {
        let mut pod = self.pod(owner, labels, self.increase());
        pod.prefer_node_of(beside.clone());
        job_of(&pod, owner, name, labels)
    }

    /// Renders the Job's pod, with these millicores and MiB.
    pub(crate) fn pod(
        &self,
        owner: &Owner<'_>,
        labels: &BTreeMap<String, String>,
        requests: [i128; 2],
    ) -> Template {
        let after = self.after;
        let sidecars = essential(after).skip(1);
        Template::new(
            metadata::of_job_pods(owner.inherited, labels),
            print_version(&after.main, requests),
            PodSpec {
                containers: sidecars.map(|it| print_version(it, LEAST)).collect(),
                restart_policy: Some("Never".into()),
                termination_grace_period_seconds: Some(1),
                security_context: after.spec.security_context.clone(),
                service_account_name: after.spec.service_account_name.clone(),
                ..placement(&after.spec)
            },
        )
    }
}

pub(crate) fn job_of(
    pod: &Template,
    owner: &Owner<'_>,
    name: &str,
    labels: &BTreeMap<String, String>,
) -> Value {
    let mut metadata = metadata::of(owner, name, labels);
    metadata["annotations"].store(annotations::SOURCE, &pod.hash());
    json!({ "apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": { "backoffLimit": 2, "template": pod } })
}

fn is_trimmer(container: &Container) -> bool {
    container.name == names::TRIMMER_CONTAINER
}

/// Returns the containers without which the pod does not serve.
fn essential(pod: &Template) -> impl Iterator<Item = &Container> {
    pod.containers().filter(|container| !is_trimmer(container))
}

/// Returns the fields that decide which nodes can run a pod and pull its images.
fn placement(pod: &PodSpec) -> PodSpec {
    PodSpec {
        image_pull_secrets: pod.image_pull_secrets.clone(),
        node_selector: pod.node_selector.clone(),
        tolerations: pod.tolerations.clone(),
        affinity: Some(Affinity {
            node_affinity: pod.affinity.clone().and_then(|it| it.node_affinity),
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Returns what can keep a container from starting. That includes the user's variables from Secrets
/// and `ConfigMaps`, and not the operator's.
fn trial_of(container: &Container) -> Container {
    let refers = |variable: &&EnvVar| {
        let from = variable.value_from.as_ref();
        variable.name != "RIVVEN_CLUSTER_AUTH_TOKEN"
            && from.is_some_and(|it| it.secret_key_ref.is_some() || it.config_map_key_ref.is_some())
    };
    let variables = container.env.iter().flatten().filter(refers);
    Container {
        name: container.name.clone(),
        image: container.image.clone(),
        image_pull_policy: container.image_pull_policy.clone(),
        command: container.command.clone(),
        env: non_empty(&variables.cloned().collect()),
        security_context: container.security_context.clone(),
        termination_message_policy: container.termination_message_policy.clone(),
        ..Default::default()
    }
}

/// Returns the Job's counterpart of a container, with these millicores and MiB.
fn print_version(container: &Container, [cpu, memory]: [i128; 2]) -> Container {
    let (cpu, memory) = (cpu.max(LEAST[0]), memory.max(LEAST[1]));
    let amounts = amounts(Some(&format!("{cpu}m")), &format!("{memory}Mi"));
    Container {
        args: Some(vec!["--version".into()]),
        resources: Some(ResourceRequirements {
            requests: Some(amounts.clone()),
            limits: Some(amounts),
            claims: None,
        }),
        ..trial_of(container)
    }
}

/// Returns the top-level fields in which two specs differ.
pub(crate) fn changed_fields(before: &Value, after: &Value) -> Vec<String> {
    let fields = [before, after].into_iter().filter_map(Value::as_object);
    let fields: BTreeSet<&String> = fields.flat_map(serde_json::Map::keys).collect();
    let changed = fields
        .into_iter()
        .filter(|field| before[*field] != after[*field]);
    changed.cloned().collect()
}

/// Returns the fields without whose change `after` would render another pod.
pub(crate) fn fields_that_change<S: Serialize + DeserializeOwned>(
    before: &S,
    after: &S,
    render: impl Fn(&S) -> Template,
) -> Vec<String> {
    let pod = render(after);
    let [before, after] = [before, after].map(|it| json!(it));
    let mut fields = changed_fields(&before, &after);
    fields.retain(|field| {
        let mut reverted = after.as_object().cloned().unwrap_or_default();
        reverted.remove(field);
        reverted.extend(before.get(field).map(|it| (field.clone(), it.clone())));
        serde_json::from_value(reverted.into()).is_ok_and(|spec| render(&spec) != pod)
    });
    fields
}

/// Returns true if a Secret or ConfigMap that a pod needs is gone. A failed read does not count.
pub(crate) async fn lacks_reference(
    reader: &Reader,
    namespace: &str,
    env: &[EnvVar],
    mut secrets: Vec<&String>,
) -> bool {
    for variable in env {
        let Some(from) = &variable.value_from else {
            continue;
        };
        secrets.extend(
            from.secret_key_ref
                .as_ref()
                .filter(|it| it.optional != Some(true))
                .map(|it| &it.name),
        );
        if let Some(map) = from
            .config_map_key_ref
            .as_ref()
            .filter(|it| it.optional != Some(true))
            && let Ok(None) = reader.json("ConfigMap", namespace, &map.name).await
        {
            return true;
        }
    }
    for name in secrets {
        if let Ok(None) = reader.secret_version(namespace, name, Duration::ZERO).await {
            return true;
        }
    }
    false
}

/// Returns true if the owner of a cluster or connect wants its changes applied without a check.
pub(crate) fn is_skipped(object: &impl ResourceExt) -> bool {
    object.annotations().load(annotations::SKIP_POD_CHECK)
}

/// Returns how far the `desired` Job is. A Job that the
/// namespace refuses is no longer desired, because its creation would block every other step.
pub(crate) async fn progress(
    observer: &Observer,
    owner: ObjectKey<'_>,
    desired: &mut Option<Value>,
    live: Option<&Value>,
) -> JobProgress {
    let mut progress = JobProgress::default();
    let Some(job) = desired.as_ref() else {
        return progress;
    };
    if live.is_none()
        && let Some(why) = dry_run::job_refusal(&observer.reader, owner.namespace, job).await
    {
        *desired = None;
        progress.state = Some(ImageCheck::Blocked { why });
    } else {
        let (state, container) = progress_of(observer, owner, job, live).await;
        progress.state = Some(state);
        progress.is_of_proxy = container != names::CONTAINER;
    }
    progress
}

async fn progress_of(
    observer: &Observer,
    owner: ObjectKey<'_>,
    desired: &Value,
    live: Option<&Value>,
) -> (ImageCheck, &'static str) {
    let job = match (compare_job(Some(desired), live, owner.uid), live) {
        (Some(Presence::Current), Some(job)) if is_complete(job) => {
            return (ImageCheck::Passed, names::CONTAINER);
        }
        (Some(Presence::Current), Some(job)) => job,
        (Some(Presence::Foreign { owner }), _) => {
            let name = desired["metadata"]["name"].as_str().unwrap_or_default();
            let why = format!("Job {name} belongs to {owner}");
            return (ImageCheck::Blocked { why }, names::CONTAINER);
        }
        _ => return (ImageCheck::Pending, names::CONTAINER),
    };
    let (reader, memory, namespace) = (&observer.reader, &observer.memory, owner.namespace);
    let uid = job["metadata"]["uid"].as_str().unwrap_or_default();
    let Some(newest) = pods_of_jobs(&observer.caches, namespace, &BTreeSet::from([uid])).pop()
    else {
        let why = if job["status"]["failed"].as_u64() > job["spec"]["backoffLimit"].as_u64() {
            Some("its Job has failed, and the pods are gone".to_owned())
        } else {
            why_no_pod_of_job(reader, memory, namespace, uid).await
        };
        let check = why.map_or(ImageCheck::Pending, |why| ImageCheck::Blocked { why });
        return (check, names::CONTAINER);
    };
    let has_started = |name| pod::container_facts(&newest, name).has_started() == Some(true);
    let proxy_is_late = pod::container_status(&newest, names::PROXY_CONTAINER).is_some()
        && has_started(names::CONTAINER)
        && !has_started(names::PROXY_CONTAINER);
    let container = if proxy_is_late {
        names::PROXY_CONTAINER
    } else {
        names::CONTAINER
    };
    let mut pod = pod::container_facts(&newest, container);
    if let Some(exit) = &mut pod.last_exit {
        // Its container never restarts, so it has no previous log.
        exit.command = exit.command.trim_end_matches(" -p").to_owned();
    }
    explain_start(reader, memory, namespace, &mut pod).await;
    (ImageCheck::Started(Box::new(pod)), container)
}
