//! Explains why a pod or a volume is not created. Only Events have the reason, so they are read
//! while something is missing, and only then.

use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::api::ListParams;
use rivven_fsm::facts;
use tokio::time::Instant;

use super::caches::Caches;
use super::error::ObserveError;
use super::key::ObjectKey;
use super::read::Reader;
use super::{holdup, pod, redact};
use crate::memory::{EXPIRY, Events, Memory, Waiting};
use crate::names;

/// The delay before Events are read, because a pod is briefly missing in every restart.
pub(crate) const GRACE: Duration = Duration::from_secs(3);
/// A rejection is permanent only after this long. A quota still counts a stopped pod for a while,
/// and rejects its replacement.
const PERMANENT: Duration = Duration::from_secs(10);
/// The time that the kubelet has to create a container before the pod's Events are read.
const CREATING: Duration = Duration::from_secs(30);
/// The time that a claim has to get its volume before its Events are read.
const PROVISIONING: TimeDelta = TimeDelta::seconds(40);
/// The time that an added container has to finish or to become ready.
const SLOW_CONTAINER: Duration = Duration::from_mins(2);
/// The interval at which Events are read.
pub(crate) const POLL: Duration = Duration::from_secs(10);

/// The phrases with which the API server rejects a pod by policy. Other errors, such as a failing
/// webhook, may be transient.
const REFUSALS: [&str; 3] = ["is forbidden: ", " denied the request", "is invalid: "];

/// The Events about an object for which something has been missing for a while.
struct Explained {
    missing_for: Duration,
    events: Events,
}

/// Records that an object still waits. Returns for how long, and its Events if they are recent.
fn record_waiting(memory: &Memory, uid: &str) -> (Duration, Option<Events>) {
    memory.update(uid, |state| {
        let now = Instant::now();
        let before = state.waiting.take().filter(|w| w.last_seen + EXPIRY > now);
        let (since, events) = before.map_or((now, None), |before| (before.since, before.events));
        let events = events.filter(|(at, _)| at.elapsed() < POLL);
        state.waiting = Some(Box::new(Waiting {
            since,
            last_seen: now,
            events: events.clone(),
        }));
        (now - since, events.map(|(_, events)| events))
    })
}

fn stop_waiting(memory: &Memory, uid: &str) {
    memory.get(uid, |state| state.waiting.take());
}

/// Returns true if a StatefulSet has lacked a pod for longer than a restart takes.
pub(crate) fn is_pod_overdue(memory: &Memory, set: &str) -> bool {
    let since = memory.get(set, |state| Some(state.waiting.as_ref()?.since));
    since.is_some_and(|since| since.elapsed() >= PERMANENT)
}

/// Returns when to reconcile a cluster again that lacks pods, because Events are not watched.
pub(crate) fn events_poll_interval(
    memory: &Memory,
    set: Option<&facts::StatefulSet>,
    brokers: &[facts::Broker],
) -> Option<Duration> {
    let set = set.filter(|set| !set.deleting)?;
    if !brokers.iter().any(|broker| is_missing(broker, set)) {
        let mut pods = brokers.iter().filter_map(|broker| broker.pod.as_ref());
        return pods.any(is_creating).then_some(POLL);
    }
    let since = memory.get(&set.uid, |state| Some(state.waiting.as_ref()?.since))?;
    let missing_for = since.elapsed();
    Some(if missing_for < GRACE { GRACE } else { POLL })
}

/// Adds the reason to each broker whose pod, container or volume is missing.
pub(crate) async fn explain_brokers(
    caches: &Caches,
    reader: &Reader,
    memory: &Memory,
    cluster: ObjectKey<'_>,
    set: Option<&facts::StatefulSet>,
    brokers: &mut [facts::Broker],
) {
    let Some(set) = set.filter(|set| !set.deleting && !reader.plan_only) else {
        return;
    };
    if brokers.iter().all(|broker| !is_missing(broker, set)) {
        stop_waiting(memory, &set.uid);
    }
    for broker in brokers {
        if is_missing(broker, set) {
            broker.missing =
                explain_missing_pod(reader, memory, cluster, &set.uid, broker.ordinal).await;
        }
        if let Some(pod) = &mut broker.pod
            && let Some(live) = caches
                .pods
                .get(cluster.namespace, &names::pod(cluster.name, broker.ordinal))
            && live.metadata.uid.as_ref() == Some(&pod.uid)
        {
            explain_start(reader, memory, &live, pod).await;
        }
        let (Some(pod), Some(claim)) = (&mut broker.pod, &broker.claim) else {
            continue;
        };
        match &mut pod.unschedulable {
            Some(unschedulable) if !claim.bound => {
                let explained = read_events(reader, memory, cluster.namespace, &claim.uid).await;
                if let Some(why) = explained
                    .and_then(|explained| explained.events.ok())
                    .and_then(|events| why_no_volume(&events))
                {
                    unschedulable.message = format!("{}; its volume: {why}", unschedulable.message);
                }
            }
            _ if claim.bound => stop_waiting(memory, &claim.uid),
            _ => {}
        }
    }
}

/// Returns why a claim has no volume, once that is overdue. `None` also if it only waits for its pod to be
/// scheduled.
pub(crate) async fn explain_claim(
    reader: &Reader,
    memory: &Memory,
    claim: &PersistentVolumeClaim,
    now: DateTime<Utc>,
) -> Option<String> {
    let key = ObjectKey::of(claim);
    record_waiting(memory, key.uid);
    if now - pod::time(&claim.creation_timestamp()?) < PROVISIONING {
        return None;
    }
    let explained = read_events(reader, memory, key.namespace, key.uid).await;
    explained
        .and_then(|it| why_no_volume(&it.events.ok()?))
        .or_else(|| {
            let provisioner = pod::PROVISIONER
                .iter()
                .find_map(|it| claim.annotations().get(*it))?;
            Some(format!(
                "it waits for the provisioner {}",
                redact::sanitize(provisioner, &[])
            ))
        })
}

/// Returns the observation of a Job's pod. Once its own container has started, no other one matters.
pub(crate) async fn explain_attempt(
    reader: &Reader,
    memory: &Memory,
    live: Option<&Pod>,
) -> Option<facts::Pod> {
    let live = live?;
    let mut pod = pod::facts(live);
    if pod.has_started() != Some(true) {
        explain_start(reader, memory, live, &mut pod).await;
    }
    Some(pod)
}

/// Adds what the state of the pod's own container leaves out: which other container holds it up, or why
/// the kubelet does not create it.
pub(crate) async fn explain_start(
    reader: &Reader,
    memory: &Memory,
    live: &Pod,
    pod: &mut facts::Pod,
) {
    if let Some(holdup) = holdup::find(live) {
        if holdup.has_failed || record_waiting(memory, &pod.uid).0 >= SLOW_CONTAINER {
            pod.hold_up(holdup.why);
        }
        return;
    }
    if !is_creating(pod) {
        return stop_waiting(memory, &pod.uid);
    }
    if record_waiting(memory, &pod.uid).0 < CREATING {
        return;
    }
    let namespace = live.metadata.namespace.as_deref().unwrap_or_default();
    let explained = read_events(reader, memory, namespace, &pod.uid).await;
    if let Some(message) = explained.and_then(|explained| why_no_container(&explained.events.ok()?))
    {
        let reason = "ContainerCreating".to_owned();
        pod.container = facts::Container::Waiting { reason, message };
    }
}

async fn explain_missing_pod(
    reader: &Reader,
    memory: &Memory,
    cluster: ObjectKey<'_>,
    set: &str,
    ordinal: u32,
) -> facts::MissingPod {
    let Some(Explained {
        missing_for,
        events,
    }) = read_events(reader, memory, cluster.namespace, set).await
    else {
        return facts::MissingPod::Expected;
    };
    match events {
        Ok(events) => match why_no_pod(&events, &names::pod(cluster.name, ordinal)) {
            None => facts::MissingPod::Expected,
            Some(why) if is_permanent(&why, missing_for) => facts::MissingPod::Refused { why },
            Some(why) => facts::MissingPod::Delayed { why },
        },
        Err(error) => {
            let (namespace, set) = (cluster.namespace, names::stateful_set(cluster.name));
            let hint = format!("`kubectl describe statefulset -n {namespace} {set}` says why");
            facts::MissingPod::Delayed {
                why: format!("{hint}; the operator cannot read Events: {error}"),
            }
        }
    }
}

/// Returns the reason if the API server permanently rejects the pod of a Job, or the Job of a CronJob.
pub(crate) async fn why_no_pod_of_job(
    reader: &Reader,
    memory: &Memory,
    namespace: &str,
    uid: &str,
) -> Option<String> {
    let explained = read_events(reader, memory, namespace, uid).await?;
    let events = explained.events.ok()?;
    newest(&events, |event| {
        event
            .reason
            .as_deref()
            .is_some_and(|reason| reason.ends_with("Create"))
    })
    .and_then(refusal)
    .filter(|why| is_permanent(why, explained.missing_for))
}

/// Returns the Events of a waiting object, or `None` during the grace period or when only planning.
async fn read_events(
    reader: &Reader,
    memory: &Memory,
    namespace: &str,
    uid: &str,
) -> Option<Explained> {
    let (missing_for, events) = record_waiting(memory, uid);
    if missing_for < GRACE || reader.plan_only {
        return None;
    }
    if let Some(events) = events {
        return Some(Explained {
            missing_for,
            events,
        });
    }
    let events = list_events(reader, namespace, uid).await;
    let read = (Instant::now(), events.clone());
    memory.get(uid, |state| state.waiting.as_mut()?.events.replace(read));
    Some(Explained {
        missing_for,
        events,
    })
}

pub(crate) async fn list_events(reader: &Reader, namespace: &str, uid: &str) -> Events {
    let about = ListParams::default().fields(&format!("regarding.uid={uid}"));
    let events = reader.api::<Event>(namespace).list(&about).await;
    events
        .map(|events| events.items.into())
        .map_err(|error| ObserveError::reading("Events", namespace, uid)(error).cause())
}

/// Returns the newest error of the resizer or the kubelet, unless it is from before this time.
pub(crate) fn why_no_resize(events: &[Event], since: DateTime<Utc>) -> Option<String> {
    let event = newest(events, |it| {
        it.reason.as_deref() == Some("VolumeResizeFailed")
    })?;
    // Kubernetes adds this prefix after some retries.
    let note = event
        .note
        .as_ref()?
        .trim_start_matches("(combined from similar events): ");
    (time(event)?.as_second() >= since.timestamp()).then(|| redact::sanitize(note, &[]))
}

const fn is_missing(broker: &facts::Broker, set: &facts::StatefulSet) -> bool {
    broker.pod.is_none() && broker.ordinal < set.replicas
}

fn is_permanent(why: &str, missing_for: Duration) -> bool {
    missing_for >= PERMANENT && REFUSALS.iter().any(|text| why.contains(text))
}

/// Returns the error of the last attempt to create this pod of a StatefulSet, if it failed.
fn why_no_pod(events: &[Event], pod: &str) -> Option<String> {
    let is_about = |event: &Event| {
        event
            .note
            .as_deref()
            .is_some_and(|note| note.split(' ').any(|word| word == pod))
    };
    newest(events, is_about).and_then(refusal)
}

fn is_creating(pod: &facts::Pod) -> bool {
    let waits = match &pod.container {
        facts::Container::Waiting { reason, .. } => {
            matches!(reason.as_str(), "ContainerCreating" | "PodInitializing")
        }
        container => *container == facts::Container::Unreported,
    };
    waits && pod.unschedulable.is_none() && pod.failed.is_none() && !pod.terminating
}

/// Returns the newest Warning, unless the pod has made progress since.
fn why_no_container(events: &[Event]) -> Option<String> {
    // A failed probe shows that the container runs, although the pod's status does not say so yet.
    let is_warning = |event: &Event| {
        event.type_.as_deref() == Some("Warning") && event.reason.as_deref() != Some("Unhealthy")
    };
    let is_relevant = |event: &Event| match event.reason.as_deref() {
        Some("FailedScheduling") => false,
        Some("SuccessfulAttachVolume" | "Pulling" | "Pulled" | "Unhealthy") => true,
        _ => is_warning(event),
    };
    let event = newest(events, is_relevant).filter(|event| is_warning(event))?;
    Some(format!(
        "{}: {}",
        event.reason.as_ref()?,
        redact::sanitize(event.note.as_ref()?, &[])
    ))
}

/// Returns the provisioning error of a volume, or else the provisioner that it waits for.
fn why_no_volume(events: &[Event]) -> Option<String> {
    let is = |event: &Event, reasons: &[&str]| {
        event
            .reason
            .as_deref()
            .is_some_and(|reason| reasons.contains(&reason))
    };
    let failed = newest(events, |event| {
        is(event, &["ProvisioningFailed", "FailedBinding"])
    });
    let chosen = failed.or_else(|| newest(events, |event| is(event, &["ExternalProvisioning"])))?;
    Some(redact::sanitize(chosen.note.as_deref()?, &[]))
}

/// Of two Events in the same second, the later in the list wins.
fn newest(events: &[Event], filter: impl Fn(&Event) -> bool) -> Option<&Event> {
    events
        .iter()
        .filter(|event| filter(event))
        .max_by_key(|event| time(event))
}

/// Returns when the Event last occurred. Kubernetes' controllers use the deprecated fields.
fn time(event: &Event) -> Option<Timestamp> {
    let series = event
        .series
        .as_ref()
        .map(|series| series.last_observed_time.0);
    let last = event.deprecated_last_timestamp.as_ref().map(|time| time.0);
    series
        .or(last)
        .or_else(|| event.event_time.as_ref().map(|time| time.0))
}

/// Returns the rejection message without the prefix that the controller adds.
fn refusal(event: &Event) -> Option<String> {
    let note = event.note.as_deref().filter(|_| {
        event
            .reason
            .as_deref()
            .is_some_and(|r| r.starts_with("Failed"))
    })?;
    let text = ["failed error: ", "Error creating: ", "Error creating job: "]
        .iter()
        .find_map(|before| Some(note.split_once(before)?.1));
    Some(redact::sanitize(text.unwrap_or(note), &[]))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const QUOTA: &str = r#"pods "rivven-x-1" is forbidden: exceeded quota: small"#;

    fn event(reason: &str, second: u32, note: &str) -> Event {
        let time = format!("2030-01-01T00:00:{second:02}Z");
        let event = json!({ "eventTime": null, "reason": reason, "note": note, "deprecatedLastTimestamp": time });
        serde_json::from_value(event).unwrap()
    }

    #[test]
    fn missing_pod_is_explained_by_its_latest_event() {
        let failed = event(
            "FailedCreate",
            5,
            &format!("create Pod rivven-x-1 in StatefulSet rivven-x failed error: {QUOTA}"),
        );
        let created = |second| {
            event(
                "SuccessfulCreate",
                second,
                "create Pod rivven-x-1 in StatefulSet rivven-x successful",
            )
        };
        let why = |events: &[Event]| why_no_pod(events, "rivven-x-1");
        assert_eq!(why(&[created(4), failed.clone()]).as_deref(), Some(QUOTA));
        assert_eq!(
            why(&[failed.clone(), created(6)]),
            None,
            "it was made since, and is gone for another reason"
        );
        assert_eq!(why_no_pod(&[failed], "rivven-x-10"), None);
    }

    #[test]
    fn a_failed_probe_shows_that_the_container_has_started() {
        let warning = |reason, second| Event {
            type_: Some("Warning".to_owned()),
            ..event(reason, second, "503")
        };
        let events = [warning("FailedMount", 1), warning("Unhealthy", 2)];
        assert!(why_no_container(&events[..1]).is_some());
        assert_eq!(why_no_container(&events), None);
    }

    #[test]
    fn only_policy_rejections_are_permanent() {
        let webhook = r#"admission webhook "labels.example.com" denied the request: no label"#;
        let broken = r#"Internal error occurred: failed calling webhook "labels.example.com""#;
        assert!(is_permanent(QUOTA, PERMANENT) && is_permanent(webhook, PERMANENT));
        assert!(!is_permanent(QUOTA, GRACE) && !is_permanent(broken, PERMANENT));
    }

    #[test]
    fn provisioning_failure_takes_precedence_over_waiting() {
        let waits = event(
            "ExternalProvisioning",
            9,
            "Waiting for a volume to be created",
        );
        let failed = event(
            "ProvisioningFailed",
            5,
            r#"storageclass.storage.k8s.io "fast" not found"#,
        );
        let first = event("WaitForFirstConsumer", 1, "waiting for first consumer");
        assert_eq!(why_no_volume(std::slice::from_ref(&first)), None);
        assert_eq!(
            why_no_volume(&[waits.clone(), first]).as_deref(),
            waits.note.as_deref()
        );
        assert_eq!(why_no_volume(&[failed.clone(), waits]), failed.note);
    }
}
