//! The pods of Jobs: each of them is an attempt.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rivven_fsm::cluster::Presence;
use serde_json::Value;

use super::caches::Caches;
use super::ownership::{is_controlled, ownership, uid_of};
use super::pod;
use crate::annotations::{self, Annotations};
use crate::broker::Brokers;
use crate::names;

/// The outcome of a Job's pod.
pub(crate) enum Attempt<'a> {
    Running,
    Succeeded(&'a ContainerStateTerminated),
    Failed(Option<&'a ContainerStateTerminated>),
    /// The pod was evicted or preempted, which is not a failure.
    Disrupted,
}

/// Returns the pods that the Jobs with these uids control, oldest first. Labels are not trusted.
pub(crate) fn pods_of_jobs(
    caches: &Caches,
    namespace: &str,
    jobs: &BTreeSet<&str>,
) -> Vec<Arc<Pod>> {
    let is_theirs = |pod: &ObjectMeta| jobs.iter().any(|job| is_controlled(pod, job));
    let mut pods = caches.pods.select_by_metadata(namespace, is_theirs);
    pods.sort_by_key(|pod| pod.metadata.creation_timestamp.as_ref().map(pod::time));
    pods
}

/// Returns the progress of a pod in percent, if it responds.
pub(crate) async fn read_progress(brokers: &Brokers, pod: Option<&Pod>) -> Option<u8> {
    let address = pod::address(pod?, names::PROGRESS_PORT)?;
    brokers.progress(&address).await
}

pub(crate) fn outcome(pod: &Pod) -> Attempt<'_> {
    let phase = pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    match (phase, terminated(pod)) {
        (Some("Succeeded"), Some(end)) => Attempt::Succeeded(end),
        (Some("Failed"), _) if is_disrupted(pod) => Attempt::Disrupted,
        (Some("Failed"), end) => Attempt::Failed(end),
        // The pod has ended without a termination state.
        (Some("Succeeded"), None) => Attempt::Disrupted,
        _ => Attempt::Running,
    }
}

pub(crate) fn has_ended(job: &Job) -> bool {
    let conditions = job
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|condition| {
        matches!(condition.type_.as_str(), "Complete" | "Failed") && condition.status == "True"
    })
}

fn terminated(pod: &Pod) -> Option<&ContainerStateTerminated> {
    let containers = pod.status.as_ref()?.container_statuses.as_ref()?;
    let own = containers
        .iter()
        .find(|container| container.name == names::CONTAINER)?;
    own.state.as_ref()?.terminated.as_ref()
}

fn is_disrupted(pod: &Pod) -> bool {
    let conditions = pod
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    conditions
        .into_iter()
        .any(|condition| condition.type_ == "DisruptionTarget" && condition.status == "True")
}

/// Returns whether a Job has succeeded.
pub(crate) fn is_complete(job: &Value) -> bool {
    let conditions = job["status"]["conditions"].as_array().into_iter().flatten();
    conditions
        .into_iter()
        .any(|condition| condition["type"] == "Complete" && condition["status"] == "True")
}

/// Compares a live Job with the desired one, if either exists. A Job is immutable, and is recreated
/// only if its source changes, not for a new image.
pub(crate) fn compare_job(
    desired: Option<&Value>,
    live: Option<&Value>,
    uid: &str,
) -> Option<Presence> {
    let Some(live) = live else {
        return desired.map(|_| Presence::Missing);
    };
    let source = |job: &Value| {
        job["metadata"]["annotations"]
            .load(annotations::SOURCE)
            .cloned()
    };
    Some(match ownership(live, uid) {
        Presence::Current if desired.is_none_or(|desired| source(desired) != source(live)) => {
            Presence::Surplus { uid: uid_of(live) }
        }
        other => other,
    })
}
