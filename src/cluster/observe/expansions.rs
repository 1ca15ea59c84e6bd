//! Observes unfinished expansions. Some of their errors are only Events, which are read while something waits
//! for the expansion, and only then.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::cluster::ResizeReport;
use rivven_fsm::cluster::plan::rollout::is_restart_planned;
use rivven_fsm::facts::{Broker, Resize};
use tokio::time::Instant;

use super::basis::Basis;
use crate::annotations::{ACCESS_REFRESHED_AT, Annotations};
use crate::k8s::explain::{GRACE, POLL, list_events, why_no_resize};
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::observer::Observer;
use crate::shared::brokers::broker_pod;

pub(crate) async fn observe(basis: &Basis<'_>) -> BTreeMap<u32, ResizeReport> {
    let mut reports = BTreeMap::new();
    for broker in basis.brokers {
        if let Some(report) = report(basis, broker).await {
            reports.insert(broker.ordinal, report);
        }
    }
    basis.observer.memory.update(basis.live.key.uid, |state| {
        state
            .resize_events
            .retain(|uid, _| event_sources(basis).any(|it| it == uid));
    });
    reports
}

async fn report(basis: &Basis<'_>, broker: &Broker) -> Option<ResizeReport> {
    let (observer, cluster) = (basis.observer, basis.live.key);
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
    let asked_at = claim.requested_at();
    let stage_began = report
        .pending_since
        .or(asked_at)
        .or_else(|| pod::claim_condition_since(&live, "Resizing"));
    if let Some(uid) = event_source(basis, broker).filter(|_| !observer.reader.plan_only)
        && let Some(since) = stage_began.filter(|it| *it + GRACE <= basis.now)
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
pub(crate) fn event_sources<'a>(basis: &'a Basis<'_>) -> impl Iterator<Item = &'a str> {
    basis
        .brokers
        .iter()
        .filter_map(|it| event_source(basis, it))
}

/// The resizer reports on the claim, and the kubelet on the pod.
fn event_source<'a>(basis: &Basis<'_>, broker: &'a Broker) -> Option<&'a str> {
    let claim = broker
        .claim
        .as_ref()
        .filter(|it| broker.ordinal < basis.spec.replicas && it.capacity < Some(it.requested))?;
    let is_awaited = claim.capacity? < basis.spec.storage_bytes;
    let set = basis.live.stateful_set.as_ref();
    let awaits_restart =
        |pod| is_restart_planned(pod, basis.spec, set, basis.partitions, basis.now);
    let mut pods = basis.desired_brokers().flat_map(|it| &it.pod);
    match claim.resize {
        Resize::NotReported if is_awaited => Some(&claim.uid),
        Resize::FileSystem if is_awaited || pods.any(awaits_restart) => {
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
