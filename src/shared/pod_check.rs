//! The Job that tries a changed pod before the running one stops for it.
//!
//! Its pod has the placement and the images of the new one, and runs them with `--version`. It
//! requests only what the new pod needs in addition, because the running one still holds its share
//! of the node and of the quota. It mounts only the volumes of a `podTemplate`, and has no priority that
//! could preempt others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{
    Affinity, Container, EnvVar, PodSpec, ResourceRequirements, Volume,
};
use kube::ResourceExt;
use rivven_fsm::change::JobProgress;
use rivven_fsm::change::image_check::ImageCheck;
use rivven_fsm::facts::{self, Presence};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::accepted_spec::was_refused_before_upgrade;
use crate::annotations::{self, Annotations};
use crate::api::PodTemplate;
use crate::api::pod_template::containers;
use crate::k8s::container::{amounts, request, total};
use crate::k8s::dry_run;
use crate::k8s::explain::{explain_start, why_no_pod_of_job};
use crate::k8s::jobs::{self, compare_job, is_complete, pods_of_jobs};
use crate::k8s::key::ObjectKey;
use crate::k8s::metadata::{self, Owner};
use crate::k8s::object::{self, typed};
use crate::k8s::pod;
use crate::k8s::pod_spec::{Template, adopt_runtime, non_empty};
use crate::k8s::read::Reader;
use crate::names;
use crate::observer::Observer;

/// The least that a container of the Job requests, in millicores and in MiB.
const LEAST: [i128; 2] = [100, 64];

/// The command of a container from a `podTemplate`. It does not exist, so the Job pulls the image and
/// creates the container, but runs no program that could act a second time.
const NO_PROGRAM: &str = "/rivven-checks-only-the-image";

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
            volumes: added_volumes(pod),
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
            let init = pod.spec.init_containers.iter().flatten();
            let counted = pod
                .containers()
                .chain(init.filter(|it| it.restart_policy.is_some()))
                .filter(|it| had_trimmer || !is_trimmer(it));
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
                volumes: added_volumes(after),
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
    metadata.store(annotations::SOURCE, &pod.hash());
    let spec = JobSpec {
        backoff_limit: Some(2),
        template: pod.clone().into(),
        ..Default::default()
    };
    json!(jobs::job(metadata, spec))
}

fn is_trimmer(container: &Container) -> bool {
    container.name == names::TRIMMER_CONTAINER
}

/// Returns the containers without which the pod does not serve.
fn essential(pod: &Template) -> impl Iterator<Item = &Container> {
    // The volume check has the proxy's image, so it needs a trial only in a pod without the proxy.
    let has_proxy = pod.containers().any(|it| it.name == names::PROXY_CONTAINER);
    let init = pod.spec.init_containers.iter().flatten();
    let init = init.filter(move |it| is_added(it) || !has_proxy);
    pod.containers().filter(|it| !is_trimmer(it)).chain(init)
}

/// Returns true for a container of a `podTemplate`.
pub(crate) fn is_added(container: &Container) -> bool {
    !names::CONTAINERS.contains(&container.name.as_str())
}

fn added_volumes(pod: &Template) -> Option<Vec<Volume>> {
    let volumes = pod.spec.volumes.iter().flatten();
    non_empty(
        &volumes
            .filter(|it| !names::VOLUMES.contains(&it.name.as_str()))
            .cloned()
            .collect(),
    )
}

/// Returns the fields that decide which nodes can run a pod and pull its images.
fn placement(pod: &PodSpec) -> PodSpec {
    let mut placement = PodSpec {
        node_selector: pod.node_selector.clone(),
        tolerations: pod.tolerations.clone(),
        affinity: Some(Affinity {
            node_affinity: pod.affinity.clone().and_then(|it| it.node_affinity),
            ..Default::default()
        }),
        ..Default::default()
    };
    adopt_runtime(&mut placement, pod);
    placement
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
    let mounts = container.volume_mounts.iter().flatten();
    let mounts = mounts.filter(|it| !names::VOLUMES.contains(&it.name.as_str()));
    Container {
        name: container.name.clone(),
        image: container.image.clone(),
        image_pull_policy: container.image_pull_policy.clone(),
        command: if is_added(container) {
            Some(vec![NO_PROGRAM.into()])
        } else {
            container.command.clone()
        },
        volume_mounts: non_empty(&mounts.cloned().collect()),
        env_from: container.env_from.clone(),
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
    template: Option<&PodTemplate>,
    secrets: Vec<&String>,
) -> bool {
    let added = template.map(PodTemplate::additions).unwrap_or_default();
    let mut secrets: Vec<_> = secrets.into_iter().map(|name| (name, None)).collect();
    let mut maps = Vec::new();
    let variables = env
        .iter()
        .chain(containers(&added).flat_map(|it| &it.env).flatten());
    for from in variables.flat_map(|it| &it.value_from) {
        secrets.extend(
            from.secret_key_ref
                .as_ref()
                .map(|it| (&it.name, it.optional)),
        );
        maps.extend(
            from.config_map_key_ref
                .as_ref()
                .map(|it| (&it.name, it.optional)),
        );
    }
    for from in containers(&added).flat_map(|it| &it.env_from).flatten() {
        secrets.extend(from.secret_ref.as_ref().map(|it| (&it.name, it.optional)));
        maps.extend(
            from.config_map_ref
                .as_ref()
                .map(|it| (&it.name, it.optional)),
        );
    }
    for volume in added.volumes.iter().flatten() {
        secrets.extend(
            volume
                .secret
                .as_ref()
                .and_then(|it| Some((it.secret_name.as_ref()?, it.optional))),
        );
        maps.extend(volume.config_map.as_ref().map(|it| (&it.name, it.optional)));
    }
    for references in [&mut secrets, &mut maps] {
        references.retain(|(_, optional)| *optional != Some(true));
    }
    for (name, _) in maps {
        if let Ok(None) = reader.json("ConfigMap", namespace, name).await {
            return true;
        }
    }
    for (name, _) in secrets {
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
    let Some(job) = desired.as_ref() else {
        return JobProgress::default();
    };
    let (state, is_of_proxy) = if live.is_none()
        && let Some(why) = dry_run::job_refusal(&observer.reader, owner.namespace, job).await
    {
        *desired = None;
        (ImageCheck::Blocked { why }, false)
    } else {
        progress_of(observer, owner, job, live).await
    };
    JobProgress {
        state: Some(state),
        is_of_proxy,
    }
}

/// containerd reports a missing program as an exit. CRI-O already fails to create the container, which then
/// keeps waiting.
fn lacks_only_program(pod: &facts::Pod) -> bool {
    matches!(&pod.container, facts::Container::Waiting { message, .. } if message.contains(NO_PROGRAM))
}

/// Also returns whether the state is that of a sidecar.
async fn progress_of(
    observer: &Observer,
    owner: ObjectKey<'_>,
    desired: &Value,
    live: Option<&Value>,
) -> (ImageCheck, bool) {
    let presence = compare_job(Some(desired), live, owner.uid);
    let job = match (presence, live.map(typed::<Box<Job>>)) {
        (Some(Presence::Current), Some(job)) if is_complete(&job) => {
            return (ImageCheck::Passed, false);
        }
        (Some(Presence::Current), Some(job)) => job,
        (Some(Presence::Foreign { owner }), _) => {
            let name = object::metadata(desired).name.unwrap_or_default();
            let why = format!("Job {name} belongs to {owner}");
            return (ImageCheck::Blocked { why }, false);
        }
        _ => return (ImageCheck::Pending, false),
    };
    let (reader, memory, namespace) = (&observer.reader, &observer.memory, owner.namespace);
    let uid = ObjectKey::of(&*job).uid;
    let Some(newest) = pods_of_jobs(&observer.caches, namespace, &BTreeSet::from([uid])).pop()
    else {
        let failed = job.status.as_ref().and_then(|it| it.failed);
        let why = if failed > job.spec.as_ref().and_then(|it| it.backoff_limit) {
            Some("its Job has failed, and the pods are gone".to_owned())
        } else {
            why_no_pod_of_job(reader, memory, namespace, uid).await
        };
        let check = why.map_or(ImageCheck::Pending, |why| ImageCheck::Blocked { why });
        return (check, false);
    };
    let awaits_edit = observer.caches.is_cluster(namespace, owner.name, |it| {
        ObjectKey::of(it).uid == owner.uid && was_refused_before_upgrade(it)
    });
    let has_started = |name| {
        let seen = pod::container_facts(&newest, name);
        seen.has_started() == Some(true) || lacks_only_program(&seen) && !awaits_edit
    };
    // Any container that does not start, also an injected one, would keep the new pod from being ready.
    let all = newest
        .status
        .iter()
        .flat_map(|it| &it.container_statuses)
        .flatten();
    let late = all
        .map(|it| it.name.as_str())
        .find(|it| has_started(names::CONTAINER) && !has_started(it));
    let mut pod = pod::container_facts(&newest, late.unwrap_or(names::CONTAINER));
    let would_pass = lacks_only_program(&pod);
    if let (Some(name), true, facts::Container::Waiting { message, .. }) =
        (late, !pod.is_starting(), &mut pod.container)
    {
        *message = if would_pass {
            format!(
                "container {name}: an earlier operator refused it by mistake; edit any field of the spec to apply it"
            )
        } else {
            format!("container {name}: {message}")
        };
    }
    if let Some(exit) = &mut pod.last_exit {
        // Its container never restarts, so it has no previous log.
        exit.command = exit.command.trim_end_matches(" -p").to_owned();
    }
    if !has_started(names::CONTAINER) {
        explain_start(reader, memory, &newest, &mut pod).await;
    }
    (ImageCheck::Started(Box::new(pod)), late.is_some())
}
