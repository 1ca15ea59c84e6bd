//! The warnings of a cluster. None of them changes the phase.

use std::time::Duration;

use rivven_contract::keys;

use super::{compaction, limits};
use crate::access;
use crate::cluster::observation::diagnosis::{Health, diagnose};
use crate::cluster::observation::{Observation, OpenFiles, ProxyReport};
use crate::cluster::permissions::Permissions;
use crate::cluster::plan::{objects, restore};
use crate::cluster::retry;
use crate::facts::Admission;
use crate::phase::Kind;
use crate::retention::{hold_finding, kept_records};
use crate::status::{ConditionType, Confirmation, Finding, Reason, Record};

/// The time that a machine may need to reboot.
const REBOOT: Duration = Duration::from_mins(15);

/// No watch reports the usage of a volume, a transaction, a loss, or a change of the backup.
pub(crate) fn requeue_after(observed: &Observation) -> Option<Duration> {
    let proxy = observed
        .sidecars
        .proxy
        .as_ref()
        .map(|_| Duration::from_mins(1));
    let backup = observed
        .recovery
        .rebuild
        .backup_problem
        .as_ref()
        .map(|_| retry::PREREQUISITE);
    [observed.storage.poll_interval, proxy, backup]
        .into_iter()
        .flatten()
        .min()
}

pub(crate) fn warnings(observed: &Observation) -> Vec<Finding> {
    let Observation {
        admission,
        storage,
        security,
        sidecars,
        retention,
        recovery,
        ..
    } = observed;
    let (cluster, rebuild) = (&observed.meta, &recovery.rebuild);
    let restored = |it: Finding| cluster.offer(Kind::Cluster, Record::Restored, it);
    let warnings = [
        // Losses.
        lost_records(observed),
        damaged_volume(observed),
        Finding::warning(Reason::RestoreIncomplete, &recovery.incomplete_restore).map(restored),
        Finding::warning(Reason::NothingRestored, &recovery.empty_restore).map(restored),
        // Retention.
        retention
            .enforcement
            .as_ref()
            .map(|it| it.finding_with(retention.partitions)),
        retention
            .enforcement
            .as_ref()
            .and(kept_records(retention.kept_records, cluster)),
        retention.hold.as_ref().map(hold_finding),
        // Rebuilds.
        Finding::warning(Reason::RebuildImpossible, &rebuild.backup_problem).map(|it| {
            if rebuild.awaits_backup {
                it.awaited()
            } else {
                it
            }
        }),
        Finding::warning(Reason::RebuildIncomplete, &rebuild.shortfalls),
        short_rebuild_delay(observed),
        Finding::warning(Reason::VolumeUnprotected, &rebuild.refused_replacement),
        // The safeguards in the pod.
        volume_check(observed),
        unprotected_clients(observed),
        awaited_proxy(observed),
        awaited_check(observed),
        transactions(observed),
        // Limits.
        sidecars
            .proxy
            .as_ref()
            .and(storage.disk.as_ref())
            .and_then(limits::refused_records),
        sidecars.open_files.as_ref().and_then(OpenFiles::finding),
        sidecars
            .proxy
            .as_ref()
            .and_then(ProxyReport::many_aborted_records),
        Finding::warning(Reason::ConnectionLimitReached, &sidecars.connection_limit),
        compaction::unguarded(&sidecars.unguarded_compactions, observed),
        // The spec.
        observed.objects.namespaces.finding(cluster),
        Finding::warning(
            Reason::VolumeNotAdopted,
            objects::unadopted_volumes(observed),
        ),
        ended_logins(observed).filter(|_| observed.deletion.is_none()),
        security.rule_audit.and_then(access::RuleAudit::finding),
        Finding::warning(Reason::BudgetRefused, objects::refused_budget(observed)),
        Finding::warning(Reason::SizeWithoutUnit, &admission.size_without_unit),
        Finding::warning(Reason::NotAllowedByInstallation, &admission.not_allowed),
    ];
    let locks_out = security.lacks_access_file && !security.is_audited;
    let of_access = access::cluster_findings(security.is_audited, &security.access_problems)
        .into_iter()
        .map(|it| if locks_out { it.unmet() } else { it });
    let of_compaction = storage
        .disk
        .iter()
        .flat_map(|disk| compaction::limits(observed, disk));
    warnings
        .into_iter()
        .flatten()
        .chain(of_access)
        .chain(of_compaction)
        .collect()
}

/// Reports that retention is turned on, but may not delete now.
pub(crate) fn waiting_retention(
    observed: &Observation,
    permissions: Permissions,
) -> Option<Finding> {
    let mut preconditions = observed
        .retention
        .enforcement
        .as_ref()
        .and(observed.retention.preconditions)?;
    preconditions.serves = permissions.allows_changes();
    preconditions.obstacle()
}

/// Returns the planners' `cause` with what only these findings know about it.
pub(crate) fn explain(cause: Finding, observed: &Observation) -> Finding {
    // A released broker that is told to form a cluster crashes with a message about something else.
    let fails = matches!(
        cause.reason(),
        Reason::CrashLoop | Reason::BrokerExited | Reason::ImagePullFailed
    );
    match &observed.admission.single_broker_edit {
        Some(edit)
            if fails && observed.spec.capabilities.clustering && !observed.membership.formed =>
        {
            let seen = format!("no released Rivven can form a cluster; {}", cause.summary());
            let finding = Finding::new(cause.reason(), seen);
            match &observed.admission.outcome {
                // That refusal has the rest of the edit.
                Admission::Kept(all)
                    if all
                        .iter()
                        .any(|it| it.reason == Reason::BrokerCannotCluster) =>
                {
                    finding
                }
                _ => finding.with_action(format!("to run the released broker, set {edit}")),
            }
        }
        _ if cause.reason() == Reason::RestoreFailed && restore::is_retried(observed) => {
            let seen = format!("{}; another attempt follows", cause.text());
            Finding::new(cause.reason(), seen)
        }
        _ if observed.recovery.restore.is_some() => {
            observed.recovery.jobs.with_next_attempt(cause, false)
        }
        _ if cause.reason() == Reason::OutOfMemory
            && !observed.sidecars.unguarded_compactions.is_empty() =>
        {
            let topics = compaction::names(&observed.sidecars.unguarded_compactions);
            cause.with_action(format!("compaction reads whole partitions into memory, so raise that limit above the largest partition of {topics}"))
        }
        _ => cause,
    }
}

fn lost_records(observed: &Observation) -> Option<Finding> {
    // No step records a new loss while the cluster is paused.
    let unrecorded = observed
        .sidecars
        .proxy
        .iter()
        .filter(|_| observed.spec.paused)
        .flat_map(|it| &it.new_losses);
    let finding = Finding::warning(
        Reason::RecordsLost,
        observed.recovery.losses.iter().chain(unrecorded),
    )?
    .with_summary("records may be missing, and none expire until you acknowledge that");
    Some(
        observed
            .meta
            .offer(Kind::Cluster, Record::RecordsLost, finding),
    )
}

fn damaged_volume(observed: &Observation) -> Option<Finding> {
    let id = observed.storage.check.damage_id.as_ref();
    let finding = Finding::warning(Reason::VolumeDamaged, &observed.storage.check.damaged)?
        .with_summary("a power cut has hidden records or reused offsets")
        .confirmed_by(id.map(|id| Confirmation::set(keys::CONFIRM_DAMAGE, id)));
    Some(finding)
}

fn short_rebuild_delay(observed: &Observation) -> Option<Finding> {
    let risk = "some platforms add the out-of-service taint during a reboot, so onNodeLoss can give up an intact volume with its unsaved records";
    Finding::warning(
        Reason::RebuildDelayShort,
        (observed.recovery.rebuild.on_node_loss? < REBOOT).then_some(risk),
    )
}

fn volume_check(observed: &Observation) -> Option<Finding> {
    if observed.storage.check.unchecked.is_none() {
        let repaired = observed.storage.check.repaired.as_ref()?;
        return Some(Finding::state(
            ConditionType::VolumeChecked,
            true,
            Reason::VolumeRepaired,
            repaired,
        ));
    }
    let seen = observed
        .storage
        .check
        .unchecked
        .iter()
        .chain(&observed.storage.check.repaired);
    Some(
        Finding::warning(Reason::VolumeUnchecked, seen)?
            .with_summary("a power cut can hide records"),
    )
}

fn unprotected_clients(observed: &Observation) -> Option<Finding> {
    let finding = Finding::warning(
        Reason::ClientsUnprotected,
        &observed.sidecars.clients_unprotected,
    )?;
    Some(finding.with_summary("clients can lose records or hang"))
}

fn awaited_proxy(observed: &Observation) -> Option<Finding> {
    let aborted = if observed.sidecars.has_aborted_records {
        ", and shows the aborted records on the volume to all readers"
    } else {
        ""
    };
    let seen = format!(
        "the broker does not serve without its proxy, unless you set sidecars.proxyDisabled, which lets idempotent producers lose acknowledged records{aborted}"
    );
    observed
        .sidecars
        .waits_for_proxy
        .then(|| Finding::note(Reason::ClientsUnprotected, seen))
}

/// A check that has only just begun is no fault, and a blank volume has other ways out.
fn awaited_check(observed: &Observation) -> Option<Finding> {
    let uid = observed.storage.check.awaiting_pod.as_ref()?;
    let health = diagnose(observed.broker(0)?, observed.meta.now);
    let is_held = matches!(health, Health::Faulty(it, _) if Reason::PodCannotStart == it);
    if !is_held || observed.recovery.rebuild.is_blank {
        return None;
    }
    let (namespace, name) = observed.meta.key();
    let seen = format!(
        "the broker does not start before its volume is checked, unless you skip the check for one start, which can hide records after a power cut (`kubectl annotate rivvencluster {name} -n {namespace} --overwrite rivven.io/skip-volume-check={uid}`)"
    );
    Some(Finding::note(Reason::VolumeUnchecked, seen))
}

fn transactions(observed: &Observation) -> Option<Finding> {
    let limits = "clients use transactions: a restore or rebuild can bring back a part of a committed one, an open one holds back sinks and backups, and aborted records appear if the broker runs without its proxy";
    let sidecars = &observed.sidecars;
    let are_used =
        sidecars.proxy.iter().any(|it| it.has_transactions) || sidecars.has_aborted_records;
    Finding::warning(Reason::TransactionsInUse, are_used.then_some(limits))
}

fn ended_logins(observed: &Observation) -> Option<Finding> {
    const OPEN: &str = "logins were turned off, so anybody who reaches the brokers can connect";
    let command = observed.security.logins_ended.as_ref()?;
    let id = observed.security.logins_ended_id.as_ref();
    let finding = Finding::warning(
        Reason::LoginsEnded,
        [format!("{OPEN} once they have restarted")],
    )?
    .with_summary(OPEN)
    .with_action(format!("to confirm that: {command}"))
    .confirmed_by(id.map(|id| Confirmation::set(keys::CONFIRM_OPEN, id)));
    Some(finding)
}

/// Names the claims that no scale-in has emptied, such as those that `kubectl scale` leaves.
pub(crate) fn unused_claims(observed: &Observation) -> Option<Finding> {
    let namespace = &observed.meta.namespace;
    let surplus = observed
        .brokers
        .iter()
        .filter(|it| it.ordinal >= observed.spec.replicas && it.pod.is_none());
    let claims = surplus.filter_map(|it| it.claim.as_ref());
    let unused = claims.filter(|it| it.ours && !it.deleting && it.empty_since.is_none());
    let (bound, unbound): (Vec<_>, Vec<_>) = unused.partition(|it| it.bound || it.volume.is_some());
    let (claims, state, with) = if bound.is_empty() {
        (unbound, "that never had a volume", "")
    } else {
        (bound, "may hold records", " with those records")
    };
    let names: Vec<&str> = claims.iter().map(|it| it.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        let command = format!("kubectl delete pvc -n {namespace} {}", names.join(" "));
        let seen = format!("volume claims are left that no broker uses, and {state}");
        Finding::note(Reason::ScalingIn, seen)
            .with_action(format!("to delete them{with}: {command}"))
    })
}
