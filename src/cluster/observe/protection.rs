//! Observes the check of a single broker's volume, and the proxy that works around its faults.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use rivven_fsm::cluster::{Answer, Findings, Observation};
use serde::Deserialize;
use serde_json::Value;

use super::desired::restart_command;
use super::history::History;
use super::revision::Revision;
use crate::api::RivvenCluster;
use crate::broker::capabilities::proxy_knows_protocol;
use crate::cluster::render::Generation;
use crate::k8s::key::ObjectKey;
use crate::k8s::redact::sanitize;
use crate::k8s::{metadata, pod};
use crate::names;
use crate::observer::Observer;
use crate::shared::brokers::broker_pod;

/// The termination message of `rivven-wal-trimmer check`.
#[derive(Default, Deserialize)]
struct CheckResult {
    repaired: Option<String>,
    damaged: Option<String>,
    failed: Option<String>,
}

/// `set` is the live StatefulSet.
pub(crate) fn observe(
    observer: &Observer,
    cluster: &RivvenCluster,
    seen: &Observation,
    set: Option<&Value>,
) -> Findings {
    let (key, mut findings) = (ObjectKey::of(cluster), Findings::default());
    let is_standalone = !seen.capabilities.clustering;
    let Some(live) = is_standalone
        .then(|| broker_pod(&observer.caches, key, 0))
        .flatten()
    else {
        return findings;
    };
    add_check_result(&mut findings, cluster, &live);
    let has_workarounds = live.annotations().contains_key(names::WORKAROUNDS);
    if let Some(Answer::Reported { version, .. }) = seen.broker(0).map(|it| &it.answer)
        && has_workarounds
        && !proxy_knows_protocol(version)
    {
        findings.clients_unprotected = Some(format!(
            "the proxy only relays, because it does not know the faults of Rivven {version}; pin version, or upgrade the operator"
        ));
    }
    let has_check = pod::container_status(&live, names::CHECK_CONTAINER).is_some();
    if !(has_workarounds && has_check)
        && let Some(accepted) = set.and_then(|set| History::of(set).accepted)
    {
        add_omissions(&mut findings, observer, key, &accepted);
    }
    findings
}

fn add_check_result(findings: &mut Findings, cluster: &RivvenCluster, live: &Pod) -> Option<()> {
    let end = pod::container_status(live, names::CHECK_CONTAINER)?
        .state
        .as_ref()?
        .terminated
        .as_ref();
    // The kubelet loses the message if the container is removed, which says nothing about the check.
    let message = end.filter(|end| end.exit_code == 0)?.message.as_ref()?;
    let result = serde_json::from_str(message).unwrap_or_else(|_| CheckResult {
        failed: Some("its result cannot be read".to_owned()),
        ..CheckResult::default()
    });
    // The time makes a second repair of the same kind a new Event.
    let at = pod::time(end?.finished_at.as_ref()?).format("%Y-%m-%d %H:%M:%S UTC");
    findings.volume_repaired = result
        .repaired
        .map(|what| format!("the check at {at}: {}", sanitize(&what, &[])));
    findings.volume_unchecked = result.failed.map(|why| {
        format!(
            "container {}: {}",
            names::CHECK_CONTAINER,
            sanitize(&why, &[])
        )
    });

    let (damage, key) = (result.damaged?, ObjectKey::of(cluster));
    let id = format!("{:.8}", metadata::hash(&[damage.as_bytes()]));
    let is_confirmed = cluster.annotations().get(names::CONFIRM_DAMAGE) == Some(&id);
    findings.volume_damaged = (!is_confirmed).then(|| {
        format!(
            "{}; to confirm it: kubectl annotate rivvencluster {} -n {} --overwrite {}={id}",
            sanitize(&damage, &[]),
            key.name,
            key.namespace,
            names::CONFIRM_DAMAGE
        )
    });
    Some(())
}

/// `RestartAdvised` reports what the pods of an earlier generation lack.
fn add_omissions(
    findings: &mut Findings,
    observer: &Observer,
    key: ObjectKey<'_>,
    accepted: &Revision,
) {
    let lacks = |container: &str| {
        let why = match (&accepted.omitted_because, &observer.settings.backup_image) {
            (Some(why), _) => format!("it kept the pod from starting ({why})"),
            (None, None) => "the operator runs without --backup-image".to_owned(),
            (None, Some(_)) => "the spec was refused when the broker restarted".to_owned(),
        };
        let restart = restart_command(key.namespace, key.name);
        Some(format!(
            "the pod has no container {container}, because {why}; correct that, and restart the broker: {restart}"
        ))
    };
    let is_due = |first| (first..=Generation::NEWEST).contains(&accepted.generation);
    if is_due(Generation::CHECKED) && accepted.needs_check() && accepted.check_image.is_none() {
        findings.volume_unchecked = lacks(names::CHECK_CONTAINER);
    }
    if is_due(Generation::PROTECTED)
        && accepted.has_default_proxy()
        && accepted.proxy_image.is_none()
    {
        findings.clients_unprotected = lacks(names::PROXY_CONTAINER);
    }
}
