//! Observes the check of a single broker's volume, and the proxy that works around its faults.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use rivven_fsm::Reason;
use rivven_fsm::change::{Feature, Generation, Need, Optional, Revision as _};
use rivven_fsm::cluster::diagnosis::{Health, diagnose, pod_fault};
use rivven_fsm::cluster::{Answer, Findings, Observation, OpenFiles, Pod};
use rivven_fsm::versions::{NEWEST, is_tested};

use super::cluster::has_aborted_records;
use crate::annotations::{self, Annotations};
use crate::api::RivvenCluster;
use crate::broker::Load;
use crate::broker::capabilities::proxy_knows_protocol;
use crate::cluster::history;
use crate::cluster::revision::Revision;
use crate::k8s::key::ObjectKey;
use crate::k8s::redact::sanitize;
use crate::k8s::{metadata, pod};
use crate::names;
use crate::observer::Observer;
use crate::shared::brokers::broker_pod;
use crate::shared::volume_check::{self, CheckResult, Files};

/// `set` is the metadata of the live StatefulSet.
pub(crate) fn observe(
    observer: &Observer,
    cluster: &RivvenCluster,
    seen: &Observation,
    set: Option<&ObjectMeta>,
    load: Load,
) -> Findings {
    let (key, mut findings) = (ObjectKey::of(cluster), Findings::default());
    let accepted = set.and_then(|set| history::read(set).accepted);
    findings.has_aborted_records = has_aborted_records(&observer.caches, key);
    if let Some(accepted) = &accepted {
        add_awaited_sidecars(&mut findings, observer, key, seen, accepted);
    }
    if let Some(accepted) = &accepted
        && seen.broker(0).is_some_and(|it| it.pod.is_some())
    {
        add_untested_version(&mut findings, accepted);
    }
    let is_standalone = !seen.capabilities.clustering;
    let Some(live) = is_standalone
        .then(|| broker_pod(&observer.caches, key, 0))
        .flatten()
    else {
        return findings;
    };
    let result = volume_check::result(&live).unwrap_or_default();
    let holds_files = accepted.as_ref().filter(|it| it.needs().check);
    findings.open_files = holds_files
        .map(|it| open_files(it, seen, result.files.as_ref(), load))
        // With a launcher, the usual limit is a wrong guess. It would warn at each start, until the check has run.
        .filter(|it| it.limit.is_some() || it.not_raised.is_some());
    add_check_result(&mut findings, cluster, result);
    let has_workarounds = live.annotations().has(annotations::WORKAROUNDS);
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
        && let Some(accepted) = accepted
    {
        add_omissions(&mut findings, observer, key, &accepted);
    }
    findings
}

/// Finds the sidecars that may keep the broker from starting, and that a person can leave out.
fn add_awaited_sidecars(
    findings: &mut Findings,
    observer: &Observer,
    key: ObjectKey<'_>,
    seen: &Observation,
    accepted: &Revision,
) {
    let live = broker_pod(&observer.caches, key, 0);
    let container = |name| Some(pod::container_facts(live.as_ref()?, name));
    let is_kept_out = match seen.broker(0).map(|it| diagnose(it, seen.seen_at)) {
        Some(Health::Faulty(Reason::Unschedulable, why)) => why.contains("Insufficient"),
        Some(Health::Faulty(reason, _)) => reason == Reason::PodRefused,
        _ => false,
    };
    let has_fault = |it: &Pod| pod_fault(it, None, seen.seen_at).is_some();
    let should_run =
        |it: &Pod| !it.terminating && it.unschedulable.is_none() && it.failed.is_none();
    let proxy_fails = container(names::PROXY_CONTAINER).filter(should_run);
    findings.waits_for_proxy =
        accepted.has_default_proxy() && (is_kept_out || proxy_fails.iter().any(has_fault));
    let check = live
        .as_ref()
        .and_then(|it| pod::container_status(it, names::CHECK_CONTAINER));
    // It is ready once it has succeeded.
    if check.is_some_and(|it| !it.ready) {
        findings.pod_awaiting_check = live.and_then(|it| it.uid());
    }
}

fn open_files(
    accepted: &Revision,
    seen: &Observation,
    counted: Option<&Files>,
    load: Load,
) -> OpenFiles {
    let segment_bytes = accepted.spec.config.segment_bytes();
    // Each partition has one segment that is not full.
    let when_full = seen.storage_bytes / segment_bytes.max(1) + load.partitions;
    OpenFiles {
        limit: counted.map(|it| it.limit),
        segments: counted.map_or(0, |it| it.segments).max(when_full),
        connections: load.connections,
        closed: counted.and_then(Files::describe_closed),
        not_raised: if !accepted
            .with_generation(Generation::NEWEST)
            .needs()
            .launcher
        {
            Some(format!(
                "the operator raises that limit only for an image named rivvend with version {NEWEST}"
            ))
        } else if accepted.optional_image(Optional::Launcher).is_none() {
            let why = accepted
                .variant
                .omitted_because
                .as_ref()
                .map(|why| format!(" ({why})"));
            Some(format!(
                "its pod lacks the launcher that raises that limit{}, until it is restarted",
                why.unwrap_or_default()
            ))
        } else {
            None
        },
    }
}

fn add_check_result(
    findings: &mut Findings,
    cluster: &RivvenCluster,
    result: CheckResult,
) -> Option<()> {
    // The time makes a second repair of the same kind a new Event.
    let at = result.at.format("%Y-%m-%d %H:%M:%S UTC");
    findings.volume_repaired = result
        .repaired
        .map(|what| format!("the check at {at}: {}", sanitize(&what, &[])));
    if let Some(why) = result.failed {
        findings.volume_unchecked = Some(format!(
            "container {}: {}",
            names::CHECK_CONTAINER,
            sanitize(&why, &[])
        ));
    }

    let (damage, key) = (result.damaged?, ObjectKey::of(cluster));
    let id = format!("{:.8}", metadata::hash(&[damage.as_bytes()]));
    let is_confirmed = cluster.annotations().load(annotations::CONFIRM_DAMAGE) == Some(&id);
    findings.volume_damaged = (!is_confirmed).then(|| {
        format!(
            "{}; to confirm it: kubectl annotate rivvencluster {} -n {} --overwrite {}={id}",
            sanitize(&damage, &[]),
            key.name,
            key.namespace,
            annotations::CONFIRM_DAMAGE
        )
    });
    findings.damage_id = Some(id);
    Some(())
}

/// Warns even if the version is documented to be free of the known faults, because nobody has seen that,
/// and one broker has the only copy of its records.
fn add_untested_version(findings: &mut Findings, accepted: &Revision) {
    let (version, needs) = (accepted.spec.release(), accepted.needs());
    if accepted.spec.replicas > 1 || needs.check || is_tested(version) {
        return;
    }
    let runs_without = |safeguards: &str| {
        Some(format!(
            "Rivven {version} is untested, so it runs without {safeguards}; upgrade to an operator that is tested with it"
        ))
    };
    if needs.has_opted_out {
        findings.volume_unchecked = runs_without("the volume check");
    } else {
        findings.clients_unprotected = runs_without("the proxy's workarounds and the volume check");
    }
}

/// `RestartAdvised` reports what the pods of an earlier generation lack.
fn add_omissions(
    findings: &mut Findings,
    observer: &Observer,
    key: ObjectKey<'_>,
    accepted: &Revision,
) {
    let lacks = |container: &str| {
        let why = match (
            &accepted.variant.omitted_because,
            &observer.settings.backup_image,
        ) {
            (Some(why), _) => format!("it kept the pod from starting ({why})"),
            (None, None) => "the operator runs without --backup-image".to_owned(),
            (None, Some(_)) => "the spec was refused when the broker restarted".to_owned(),
        };
        let restart = names::restart_command(key.namespace, key.name);
        Some(format!(
            "the pod has no container {container}, because {why}; the next pod waits for that container, so correct that, and restart the broker: {restart}"
        ))
    };
    let variant = &accepted.variant;
    let needs = accepted.needs();
    let is_due = |feature| variant.generation.has(feature) && !variant.is_of_a_newer_operator();
    if is_due(Feature::VolumeCheck) && needs.check && variant.check_image.is_none() {
        findings.volume_unchecked = lacks(names::CHECK_CONTAINER);
    }
    if is_due(Feature::Workarounds)
        && needs.proxy == Need::ByDefault
        && variant.proxy_image.is_none()
    {
        findings.clients_unprotected = lacks(names::PROXY_CONTAINER);
    }
}
