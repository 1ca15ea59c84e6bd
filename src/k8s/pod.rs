//! Converts pods, volume claims and `StatefulSets` to the observations that decisions need.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{
    ContainerState, ContainerStatus, PersistentVolumeClaim, PersistentVolumeClaimCondition, Pod,
    PodCondition,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;
use rivven_fsm::{cluster as fsm, facts};

use super::redact::{last_error, last_error_of_job};
use crate::annotations::{self, Annotations};
use crate::api::quantity::bytes;
use crate::broker::BrokerAddress;
use crate::names;

/// The label by which deployment tools find the claims of an application.
pub const APPLICATION: &str = "app.kubernetes.io/instance";

/// The label with the StatefulSet revision that a pod was created from.
pub const REVISION: &str = "controller-revision-hash";

/// Annotation that `kubectl rollout restart` puts on a pod template, and so on pods.
pub const RESTARTED: &str = "kubectl.kubernetes.io/restartedAt";

/// Annotations of a claim: the provisioner that Kubernetes has asked for a volume.
pub(crate) const PROVISIONER: [&str; 2] = [
    "volume.kubernetes.io/storage-provisioner",
    "volume.beta.kubernetes.io/storage-provisioner",
];

/// Annotation of a claim: the node for which its volume was provisioned.
pub(crate) const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// Returns the plain HTTP address of a pod on this port.
pub fn address(pod: &Pod, port: u16) -> Option<BrokerAddress> {
    Some(BrokerAddress {
        namespace: pod.namespace()?,
        pod: pod.name_any(),
        host: pod.status.as_ref()?.pod_ip.clone()?,
        client_port: port,
        api_port: port,
        tls: None,
        logins: Vec::new(),
    })
}

/// Returns the observation of a broker's pod.
pub fn facts(pod: &Pod) -> facts::Pod {
    container_facts(pod, names::CONTAINER)
}

/// Returns the observation of a pod, with the state of the container `name`.
pub(crate) fn container_facts(pod: &Pod, name: &str) -> facts::Pod {
    let status = pod.status.as_ref();
    let container = container_status(pod, name);
    let (ready, ready_changed) = readiness(pod);
    facts::Pod {
        uid: pod.uid().unwrap_or_default(),
        revision: pod.labels().get(REVISION).cloned().unwrap_or_default(),
        ready,
        ready_changed,
        created: pod
            .metadata
            .creation_timestamp
            .as_ref()
            .map_or(DateTime::UNIX_EPOCH, time),
        orphan: pod
            .metadata
            .owner_references
            .iter()
            .flatten()
            .all(|owner| owner.controller != Some(true)),
        held: (has_stopped(pod) && !pod.finalizers().is_empty())
            .then(|| pod.finalizers().join(", ")),
        restart_asked: pod.annotations().load(annotations::RESTART),
        terminating: pod.metadata.deletion_timestamp.is_some(),
        gone_by: pod.metadata.deletion_timestamp.as_ref().map(time),
        unschedulable: condition(pod, "PodScheduled")
            .filter(|c| c.status == "False")
            .map(|c| facts::Unschedulable {
                message: c.message.clone().unwrap_or_default(),
                since: c
                    .last_transition_time
                    .as_ref()
                    .map_or(DateTime::UNIX_EPOCH, time),
            }),
        failed: status
            .filter(|s| s.phase.as_deref() == Some("Failed"))
            .map(|s| {
                let text: Vec<&str> = [&s.reason, &s.message]
                    .into_iter()
                    .flatten()
                    .map(String::as_str)
                    .collect();
                text.join(": ")
            }),
        container: container
            .and_then(|c| c.state.as_ref())
            .map_or(facts::Container::Unreported, state),
        restarts: container.map_or(0, |c| u32::try_from(c.restart_count).unwrap_or(0)),
        last_exit: container.and_then(|container| last_exit(pod, container)),
    }
}

/// Returns whether a pod serves, and since when that is so. A broker serves without the container
/// that trims its log, although Kubernetes does not call such a pod ready.
fn readiness(pod: &Pod) -> (bool, Option<DateTime<Utc>>) {
    let Some(ready) = condition(pod, "Ready") else {
        return (false, None);
    };
    let changed = ready.last_transition_time.as_ref().map(time);
    let lacks_trimmer = ready.reason.as_deref() == Some("ContainersNotReady")
        && container_status(pod, names::TRIMMER_CONTAINER).is_some_and(|trimmer| !trimmer.ready);
    if !lacks_trimmer {
        return (ready.status == "True", changed);
    }
    let statuses = pod
        .status
        .iter()
        .flat_map(|status| &status.container_statuses);
    let serves = statuses
        .flatten()
        .all(|container| container.ready || container.name == names::TRIMMER_CONTAINER);
    // The condition does not change when the broker restarts.
    (serves, changed.max(started_at(pod)))
}

/// Returns true if a broker and its proxy are ready, whatever the other containers of their pod do.
pub(crate) fn takes_clients(pod: &Pod) -> bool {
    let seen = facts(pod);
    let is_ready = |name| container_status(pod, name).map(|it| it.ready);
    let is_broker_ready = is_ready(names::CONTAINER) == Some(true)
        && is_ready(names::PROXY_CONTAINER) != Some(false)
        && !has_silent_kubelet(pod);
    (seen.ready || is_broker_ready) && !seen.terminating && seen.failed.is_none()
}

/// Returns true if the deletion of a pod no longer waits for its node. The kubelet ends the grace period
/// once it has stopped the containers.
pub(crate) fn has_stopped(pod: &Pod) -> bool {
    pod.metadata.deletion_grace_period_seconds == Some(0)
}

/// Returns true if a pod is or was ready. Its first conditions are all set when the kubelet admits it.
pub(crate) fn has_been_ready(pod: &Pod) -> bool {
    let changed = condition(pod, "Ready").and_then(|it| it.last_transition_time.as_ref());
    let admitted = pod.status.as_ref().and_then(|it| it.start_time.as_ref());
    changed
        .zip(admitted)
        .is_some_and(|(changed, admitted)| (time(changed) - time(admitted)).num_seconds() > 1)
}

/// Returns true if the node controller has marked a pod as not ready, because its kubelet is silent.
/// It leaves the containers as the kubelet last reported them.
pub(crate) fn has_silent_kubelet(pod: &Pod) -> bool {
    condition(pod, "ContainersReady").is_some_and(|it| it.status == "True")
        && condition(pod, "Ready").is_some_and(|it| {
            it.status == "False" && it.reason.as_deref() != Some("ReadinessGatesNotReady")
        })
}

/// Returns true if a resizer works on the claim.
pub(crate) fn has_resizer(claim: &PersistentVolumeClaim) -> bool {
    claim.status.as_ref().is_some_and(|status| {
        let mut conditions = status.conditions.iter().flatten();
        conditions.any(|condition| condition.type_.contains("Resiz"))
            || status
                .allocated_resource_statuses
                .iter()
                .flatten()
                .next()
                .is_some()
    })
}

/// Returns the id of the running container, which changes with every restart.
pub fn container_id(pod: &Pod) -> Option<&str> {
    let container = container_status(pod, names::CONTAINER)?;
    container.state.as_ref()?.running.as_ref()?;
    container.container_id.as_deref()
}

/// Returns when the running container started.
pub fn started_at(pod: &Pod) -> Option<DateTime<Utc>> {
    let running = container_status(pod, names::CONTAINER)?
        .state
        .as_ref()?
        .running
        .as_ref()?;
    running.started_at.as_ref().map(time)
}

/// Returns the status of a container or sidecar.
pub fn container_status<'a>(pod: &'a Pod, name: &str) -> Option<&'a ContainerStatus> {
    let status = pod.status.as_ref()?;
    let lists = status
        .container_statuses
        .iter()
        .chain(&status.init_container_statuses);
    lists.flatten().find(|c| c.name == name)
}

/// Whether Kubernetes calls the pod ready.
pub fn is_ready(pod: &Pod) -> bool {
    condition(pod, "Ready").is_some_and(|it| it.status == "True")
}

pub fn condition<'a>(pod: &'a Pod, kind: &str) -> Option<&'a PodCondition> {
    pod.status
        .as_ref()?
        .conditions
        .as_ref()?
        .iter()
        .find(|c| c.type_ == kind)
}

fn state(state: &ContainerState) -> facts::Container {
    if state.running.is_some() {
        facts::Container::Running
    } else if state.terminated.is_some() {
        facts::Container::Terminated
    } else if let Some(waiting) = &state.waiting {
        let (reason, message) = (
            waiting.reason.clone().unwrap_or_default(),
            waiting.message.clone().unwrap_or_default(),
        );
        facts::Container::Waiting { reason, message }
    } else {
        facts::Container::Unreported
    }
}

fn last_exit(pod: &Pod, container: &ContainerStatus) -> Option<facts::LastExit> {
    let ended = |state: &Option<ContainerState>| state.as_ref().and_then(|s| s.terminated.clone());
    let exit = ended(&container.state).or_else(|| ended(&container.last_state))?;
    let is_job = pod
        .owner_references()
        .iter()
        .any(|owner| owner.kind == "Job");
    let excerpt = if is_job {
        last_error_of_job
    } else {
        last_error
    };

    Some(facts::LastExit {
        code: exit.exit_code,
        reason: exit.reason.unwrap_or_default(),
        log: excerpt(exit.message.as_deref().unwrap_or_default()),
        command: format!(
            "kubectl logs -n {} {} -c {} -p",
            pod.namespace().unwrap_or_default(),
            pod.name_any(),
            container.name
        ),
    })
}

/// Returns the observation of a claim. It belongs to the cluster whose uid is in its label.
pub fn claim(claim: &PersistentVolumeClaim, cluster_uid: &str) -> facts::Claim {
    let capacity = claim
        .status
        .as_ref()
        .and_then(|status| status.capacity.as_ref());
    facts::Claim {
        name: claim.name_any(),
        uid: claim.uid().unwrap_or_default(),
        ours: claim.labels().get(names::CLUSTER_UID).map(String::as_str) == Some(cluster_uid),
        volume: claim
            .spec
            .as_ref()
            .and_then(|spec| spec.volume_name.clone()),
        bound: claim.status.as_ref().and_then(|s| s.phase.as_deref()) == Some("Bound"),
        deleting: claim.metadata.deletion_timestamp.is_some(),
        application: claim.labels().get(APPLICATION).cloned(),
        asked: claim.annotations().load(annotations::ASKED),
        asked_at: claim.annotations().load(annotations::ASKED_AT),
        resize: resize(claim),
        refused: None,
        requested: requested(claim).unwrap_or(0),
        capacity: storage(capacity),
        empty_since: claim.annotations().load(annotations::EMPTY_SINCE),
        usage: facts::Usage::NotRead,
        grows_to: claim.annotations().load(annotations::GROWS_TO),
    }
}

/// Returns the observation of a StatefulSet, except `last_good` and `outdated`, which need its specs.
pub fn stateful_set(set: &StatefulSet) -> facts::StatefulSet {
    let (spec, status) = (set.spec.as_ref(), set.status.as_ref());
    // The update revision is stale until the controller has observed the current generation.
    let caught_up = status.and_then(|status| status.observed_generation) >= set.metadata.generation;
    let revision = status.and_then(|status| status.update_revision.clone());
    let template = spec.and_then(|spec| spec.volume_claim_templates.as_ref()?.first());
    facts::StatefulSet {
        uid: set.uid().unwrap_or_default(),
        replicas: spec
            .and_then(|spec| spec.replicas?.try_into().ok())
            .unwrap_or(0)
            .min(names::MAX_ORDINALS),
        update_revision: revision.filter(|revision| caught_up && !revision.is_empty()),
        claim_bytes: template.and_then(requested).unwrap_or(0),
        last_good: false,
        outdated: None,
        deleting: set.metadata.deletion_timestamp.is_some(),
        foreign_finalizers: (set.finalizers().iter())
            .filter(|it| !matches!(it.as_str(), "orphan" | "foregroundDeletion"))
            .cloned()
            .collect(),
    }
}

/// Returns the requested size in bytes.
fn requested(claim: &PersistentVolumeClaim) -> Option<u64> {
    storage(claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref())
}

fn storage(resources: Option<&BTreeMap<String, Quantity>>) -> Option<u64> {
    bytes(&resources?.get("storage")?.0)
}

/// Returns the state of a volume expansion. Conditions report errors and a pending file system
/// resize; the newer `allocatedResourceStatuses` reports that it is infeasible.
fn resize(claim: &PersistentVolumeClaim) -> facts::Resize {
    let Some(status) = &claim.status else {
        return facts::Resize::NotReported;
    };
    let error = resize_error(claim);
    let infeasible = status
        .allocated_resource_statuses
        .iter()
        .flatten()
        .map(|(_, status)| status);
    let infeasible = infeasible
        .clone()
        .find(|status| status.ends_with("Infeasible") || status.ends_with("Failed"));
    if error.is_some() || infeasible.is_some() {
        let text = error
            .and_then(|condition| condition.message.clone())
            .filter(|text| !text.is_empty());
        let why = text
            .or_else(|| infeasible.cloned())
            .unwrap_or_else(|| "the storage reports an error".to_owned());
        // The condition alone is also set between two attempts. The kubelet retries even an infeasible resize.
        return if infeasible.is_some() && node_error(claim).is_none() {
            facts::Resize::Failed { why }
        } else {
            facts::Resize::Failing { why }
        };
    }
    if pending_resize(claim).is_some() {
        facts::Resize::FileSystem
    } else {
        facts::Resize::NotReported
    }
}

fn claim_condition<'a>(
    claim: &'a PersistentVolumeClaim,
    kind: &str,
) -> Option<&'a PersistentVolumeClaimCondition> {
    let mut conditions = claim.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|it| it.type_ == kind && it.status == "True")
}

fn pending_resize(claim: &PersistentVolumeClaim) -> Option<&PersistentVolumeClaimCondition> {
    claim_condition(claim, "FileSystemResizePending")
}

/// The resizer keeps its error after a successful retry, until a pod has mounted the volume.
fn resize_error(claim: &PersistentVolumeClaim) -> Option<&PersistentVolumeClaimCondition> {
    let of_controller =
        claim_condition(claim, "ControllerResizeError").filter(|_| pending_resize(claim).is_none());
    claim_condition(claim, "NodeResizeError").or(of_controller)
}

/// Returns why the kubelet has failed to grow the file system. The condition keeps its first message.
pub(crate) fn node_error(claim: &PersistentVolumeClaim) -> Option<&str> {
    let message = claim_condition(claim, "NodeResizeError")?
        .message
        .as_deref();
    Some(message.unwrap_or("the node reports an error"))
}

/// Returns since when a claim has had this condition.
pub(crate) fn claim_condition_since(
    claim: &PersistentVolumeClaim,
    kind: &str,
) -> Option<DateTime<Utc>> {
    claim_condition(claim, kind)?
        .last_transition_time
        .as_ref()
        .map(time)
}

/// Returns the error or the pending file system resize that an expansion waits for.
pub(crate) fn stall(claim: &PersistentVolumeClaim) -> Option<fsm::Stall> {
    let condition = pending_resize(claim).or_else(|| resize_error(claim))?;
    let stall = fsm::Stall {
        since: condition
            .last_transition_time
            .as_ref()
            .map(time)
            .unwrap_or_default(),
        needs_mount: condition.type_ != "ControllerResizeError",
    };
    Some(stall)
}

/// Returns true for a Pending claim that has no volume, names none, and for which none is being provisioned.
pub(crate) fn is_unprovisioned(claim: &PersistentVolumeClaim) -> bool {
    let phase = claim.status.as_ref().and_then(|it| it.phase.as_deref());
    let names_volume = claim.spec.as_ref().is_none_or(|spec| {
        spec.volume_name.is_some()
            || spec.selector.is_some()
            || spec.data_source.is_some()
            || spec.data_source_ref.is_some()
    });
    let mut marks = PROVISIONER.into_iter().chain([SELECTED_NODE]);
    phase == Some("Pending")
        && !names_volume
        && !marks.any(|key| claim.annotations().contains_key(key))
}

/// Converts a Kubernetes time, to the second.
pub fn time(time: &Time) -> DateTime<Utc> {
    DateTime::from_timestamp(time.0.as_second(), 0).unwrap_or_default()
}
