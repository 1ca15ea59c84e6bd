//! The pods of Jobs: each of them is an attempt.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{ContainerState, ContainerStateTerminated, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use rivven_fsm::facts::{Held, Jobs, Presence};
use serde_json::Value;

use super::caches::Caches;
use super::key::ObjectKey;
use super::ownership::{is_controlled, ownership, uid_of};
use super::{compare, metadata, object, pod};
use crate::annotations::{self, Annotations};
use crate::broker::Brokers;
use crate::names;

/// The variable with the name that a backup or restore verifies in its broker's certificate.
pub(crate) const TLS_SERVER_NAME: &str = "RIVVEN_TLS_SERVER_NAME";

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

/// Judges by the operator's container, because the pod's phase also depends on injected ones.
pub(crate) fn outcome(pod: &Pod) -> Attempt<'_> {
    match (phase(pod), terminated(pod)) {
        (_, Some(end)) if end.exit_code == 0 => Attempt::Succeeded(end),
        ("Failed", _) | (_, Some(_)) if is_disrupted(pod) => Attempt::Disrupted,
        ("Failed", end) | (_, end @ Some(_)) => Attempt::Failed(end),
        // The pod has ended without a termination state.
        ("Succeeded", None) => Attempt::Disrupted,
        _ => Attempt::Running,
    }
}

fn phase(pod: &Pod) -> &str {
    pod.status
        .as_ref()
        .and_then(|it| it.phase.as_deref())
        .unwrap_or_default()
}

/// Returns true if no container of a pod will run again.
pub fn has_exited(pod: &Pod) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

/// Returns true if another container has not succeeded. The kubelet stops native sidecars itself.
fn is_held(pod: &Pod) -> bool {
    let mut containers = pod
        .status
        .iter()
        .flat_map(|it| &it.container_statuses)
        .flatten();
    containers.any(|it| {
        let end = it.state.as_ref().and_then(|it| it.terminated.as_ref());
        it.name != names::CONTAINER && end.is_none_or(|it| it.exit_code != 0)
    })
}

/// Returns true if a pod has done its work, and its Job will not count that as a success. A worker also
/// exits with 0 when its pod is stopped.
pub(crate) fn is_held_success(pod: &Pod) -> bool {
    matches!(outcome(pod), Attempt::Succeeded(_))
        && is_held(pod)
        && pod.metadata.deletion_timestamp.is_none()
        && !is_disrupted(pod)
}

/// Returns the Jobs that the object with this uid controls.
pub(crate) fn jobs_of(caches: &Caches, namespace: &str, uid: &str) -> Vec<Arc<Job>> {
    caches
        .jobs
        .select_by_metadata(namespace, |it| is_controlled(it, uid))
}

/// Observes which of these Jobs cannot end, and whether the last failure is retried. A Job that
/// `is_record` stays after its end.
pub(crate) fn observe_jobs(
    caches: &Caches,
    jobs: &[Arc<Job>],
    is_record: impl Fn(&Job) -> bool,
) -> Jobs {
    let mut found = Jobs::default();
    let mut last_failure = None;
    for job in jobs
        .iter()
        .filter(|it| it.metadata.deletion_timestamp.is_none())
    {
        let key = ObjectKey::of_meta(&job.metadata);
        let pods = pods_of_jobs(caches, key.namespace, &[key.uid].into());
        if !has_ended(job) && pods.iter().any(|it| is_held_success(it)) {
            found.held.push(Held::Succeeded {
                job: key.name.to_owned(),
                uid: key.uid.to_owned(),
                is_record: is_record(job),
            });
        }
        if has_ended(job) && !is_complete(job) {
            found.exhausted = Some((key.name.to_owned(), key.uid.to_owned()));
        }
        let template = job.spec.as_ref().and_then(|it| it.template.spec.as_ref());
        // The kubelet retries such a container in its pod.
        if template.is_some_and(|it| it.restart_policy.as_deref() == Some("OnFailure")) {
            continue;
        }
        for pod in pods
            .iter()
            .filter(|it| matches!(outcome(it), Attempt::Failed(_)))
        {
            last_failure = last_failure.max(Some((pod.creation_timestamp(), !has_ended(job))));
            let is_stopping = pod.metadata.deletion_timestamp.is_some()
                || pod
                    .spec
                    .as_ref()
                    .is_some_and(|it| it.active_deadline_seconds == Some(1));
            if is_held(pod) && !has_exited(pod) && !is_stopping {
                found.held.push(Held::Failed {
                    pod: pod.name_any(),
                    uid: pod.uid().unwrap_or_default(),
                });
            }
        }
    }
    found.retries = last_failure.map(|(_, retries)| retries);
    found
}

pub(crate) fn has_ended(job: &Job) -> bool {
    job.annotations().load(annotations::COMPLETED)
        || is_complete(job)
        || has_condition(job, "Failed")
}

fn terminated(pod: &Pod) -> Option<&ContainerStateTerminated> {
    own_state(pod)?.terminated.as_ref()
}

fn own_state(pod: &Pod) -> Option<&ContainerState> {
    pod::container_status(pod, names::CONTAINER)?.state.as_ref()
}

fn is_disrupted(pod: &Pod) -> bool {
    pod::condition(pod, "DisruptionTarget").is_some_and(|it| it.status == "True")
}

/// Returns whether a Job has succeeded.
pub(crate) fn is_complete(job: &Job) -> bool {
    has_condition(job, "Complete")
}

fn has_condition(job: &Job, condition: &str) -> bool {
    let mut conditions = job.status.iter().flat_map(|it| &it.conditions).flatten();
    conditions.any(|it| it.type_ == condition && it.status == "True")
}

pub(crate) const fn job(metadata: ObjectMeta, spec: JobSpec) -> Job {
    Job {
        metadata,
        spec: Some(spec),
        status: None,
    }
}

/// Makes the source of a Job depend on `input` too, so that a change of it replaces the Job.
pub(crate) fn add_to_source(job: &mut Job, input: &str) {
    // The quotes are part of the hashes that running Jobs have.
    let before = format!(
        "\"{}\"",
        job.metadata
            .load(annotations::SOURCE)
            .map_or("", String::as_str)
    );
    job.metadata.store(
        annotations::SOURCE,
        &metadata::hash(&[before.as_bytes(), input.as_bytes()]),
    );
}

/// Returns true for a Job that has not started, or that waits for a retry. Replacing it interrupts nothing.
pub(crate) fn is_waiting(caches: &Caches, job: &Job) -> bool {
    let key = ObjectKey::of_meta(&job.metadata);
    let is_at_work = |pod: &Arc<Pod>| match outcome(pod) {
        Attempt::Succeeded(_) => true,
        Attempt::Running => own_state(pod).is_some_and(|it| it.running.is_some()),
        Attempt::Failed(_) | Attempt::Disrupted => false,
    };
    !has_ended(job)
        && job.metadata.deletion_timestamp.is_none()
        && !pods_of_jobs(caches, key.namespace, &[key.uid].into())
            .iter()
            .any(is_at_work)
}

/// Gives the Jobs of a CronJob's template the hash that the operator's own Jobs get when they are written.
pub(crate) fn record_template(job: &mut Value) {
    let hash = compare::hash(&job["spec"]["template"]);
    job["metadata"]["annotations"].store(annotations::TEMPLATE, &hash);
}

/// Returns true if a Job waits with another pod template than the `desired` Job has. A template is
/// immutable, so only a new Job gets a correction. One with other TLS settings counts as waiting, because
/// it cannot connect again.
pub(crate) fn misses_correction(caches: &Caches, job: &Job, desired: &Value) -> bool {
    (is_waiting(caches, job) || has_other_tls(caches, job, desired))
        && job.metadata.load(annotations::TEMPLATE)
            != Some(&compare::hash(&desired["spec"]["template"]))
}

/// Returns true if an unfinished Job has other TLS settings for its broker than the `desired` one.
fn has_other_tls(caches: &Caches, job: &Job, desired: &Value) -> bool {
    let settings = |job: &Job| {
        let pod = job.spec.as_ref()?.template.spec.as_ref()?;
        let volume = pod.volumes.as_ref()?.iter().find(|it| it.name == "tls")?;
        let mut variables = pod.containers.iter().flat_map(|it| it.env.iter().flatten());
        let name = variables.find(|it| it.name == TLS_SERVER_NAME);
        Some((volume.clone(), name.cloned()))
    };
    let key = ObjectKey::of_meta(&job.metadata);
    !has_ended(job)
        && job.metadata.deletion_timestamp.is_none()
        && settings(job) != settings(&object::typed(desired))
        && !pods_of_jobs(caches, key.namespace, &[key.uid].into())
            .iter()
            .any(|pod| matches!(outcome(pod), Attempt::Succeeded(_)))
}

/// Like [`compare_job`], but also has a Job replaced that [misses a correction](misses_correction), such
/// as one of the placement that it takes from its cluster.
pub(crate) fn compare_correctable(
    caches: &Caches,
    desired: &Value,
    live: Option<&Value>,
    uid: &str,
) -> Presence {
    match (compare_job(Some(desired), live, uid), live) {
        (Some(Presence::Current), Some(live))
            if misses_correction(caches, &object::typed(live), desired) =>
        {
            Presence::Surplus { uid: uid_of(live) }
        }
        (presence, _) => presence.unwrap_or(Presence::Missing),
    }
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
    let live = object::metadata(live);
    let has_same_source =
        |job| object::metadata(job).load(annotations::SOURCE) == live.load(annotations::SOURCE);
    Some(match ownership(&live, uid) {
        Presence::Current if !desired.is_some_and(has_same_source) => Presence::Surplus {
            uid: live.uid.unwrap_or_default(),
        },
        other => other,
    })
}
