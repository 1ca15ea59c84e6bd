//! Observes unfinished expansions. Some of their errors are only Events, which are read while something waits
//! for the expansion, and only then.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::cluster::plan::Facts;
use rivven_fsm::cluster::plan::rollout::Restart;
use rivven_fsm::cluster::{Broker, Observation, Resize, ResizeReport};
use tokio::time::Instant;

use crate::annotations::{ACCESS_REFRESHED_AT, Annotations};
use crate::k8s::explain::{GRACE, POLL, list_events, why_no_resize};
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::observer::Observer;
use crate::shared::brokers::broker_pod;

pub(crate) async fn observe(
    observer: &Observer,
    cluster: ObjectKey<'_>,
    seen: &Observation,
) -> BTreeMap<u32, ResizeReport> {
    let mut reports = BTreeMap::new();
    for broker in &seen.brokers {
        if let Some(report) = report(observer, cluster, seen, broker).await {
            reports.insert(broker.ordinal, report);
        }
    }
    observer.memory.update(cluster.uid, |state| {
        state
            .resize_events
            .retain(|uid, _| event_sources(seen).any(|it| it == uid));
    });
    reports
}

async fn report(
    observer: &Observer,
    cluster: ObjectKey<'_>,
    seen: &Observation,
    broker: &Broker,
) -> Option<ResizeReport> {
    let claim = broker
        .claim
        .as_ref()
        .filter(|it| it.bound && it.capacity < Some(it.requested))?;
    let live = observer.caches.claims.get(cluster.namespace, &claim.name)?;
    let mut report = ResizeReport {
        pending_since: pod::claim_condition_since(&live, "FileSystemResizePending"),
        node_error: pod::node_error(&live).map(str::to_owned),
        pod_refreshed_at: broker_pod(&observer.caches, cluster, broker.ordinal)
            .and_then(|it| it.annotations().load(ACCESS_REFRESHED_AT)?.parse().ok()),
        ..ResizeReport::default()
    };
    let asked_at = claim
        .asked_at
        .filter(|_| claim.asked == Some(claim.requested));
    let stage_began = report
        .pending_since
        .or(asked_at)
        .or_else(|| pod::claim_condition_since(&live, "Resizing"));
    if let Some(uid) = event_source(seen, broker).filter(|_| !observer.reader.plan_only)
        && let Some(since) = stage_began.filter(|it| *it + GRACE <= seen.seen_at)
    {
        let error = read_error(observer, cluster, uid, since).await;
        match (report.pending_since, error) {
            (None, error) => report.warning = error.unwrap_or_default(),
            (Some(_), Ok(error)) => report.node_error = error,
            (Some(_), Err(why)) => report.unreadable_events = Some(why),
        }
    }
    Some(report)
}

/// Returns the uids of the objects whose Events are polled.
pub(super) fn event_sources(seen: &Observation) -> impl Iterator<Item = &str> {
    seen.brokers.iter().filter_map(|it| event_source(seen, it))
}

/// The resizer reports on the claim, and the kubelet on the pod.
fn event_source<'a>(seen: &Observation, broker: &'a Broker) -> Option<&'a str> {
    let claim = broker
        .claim
        .as_ref()
        .filter(|it| broker.ordinal < seen.replicas && it.capacity < Some(it.requested))?;
    let is_awaited = claim.capacity? < seen.storage_bytes;
    match claim.resize {
        Resize::NotReported if is_awaited => Some(&claim.uid),
        Resize::FileSystem if is_awaited || Restart::next(&Facts::of(seen)).is_some() => {
            Some(&broker.pod.as_ref()?.uid)
        }
        _ => None,
    }
}

/// Returns the newest error since this time in the Events of an object, or why they cannot be read.
async fn read_error(
    observer: &Observer,
    cluster: ObjectKey<'_>,
    uid: &str,
    since: DateTime<Utc>,
) -> Result<Option<String>, String> {
    let known = observer
        .memory
        .get(cluster.uid, |state| state.resize_events.get(uid).cloned());
    let events = match known {
        Some((read_at, events)) if read_at.elapsed() < POLL => {
            return Ok(why_no_resize(&events?, since));
        }
        // A failed read must not make a known error disappear.
        Some((_, Ok(before))) if why_no_resize(&before, since).is_some() => {
            list_events(&observer.reader, cluster.namespace, uid)
                .await
                .or(Ok(before))
        }
        _ => list_events(&observer.reader, cluster.namespace, uid).await,
    };
    observer.memory.update(cluster.uid, |state| {
        state
            .resize_events
            .insert(uid.to_owned(), (Instant::now(), events.clone()))
    });
    Ok(why_no_resize(&events?, since))
}
