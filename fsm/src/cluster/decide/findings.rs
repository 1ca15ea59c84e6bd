//! The warnings and the common steps that follow from [`Findings`]. None of them changes the phase.

use std::time::Duration;

use super::compaction;
use crate::access;
use crate::cluster::facts::diagnosis::{Health, diagnose};
use crate::cluster::facts::findings::{Findings, OpenFiles, ProxyReport};
use crate::cluster::facts::{Observation, Operations};
use crate::cluster::permissions::Permissions;
use crate::cluster::plan::{objects, restore};
use crate::cluster::retry;
use crate::reconcile::CommonStep;
use crate::retention::{hold_finding, kept_records};
use crate::status::{ConditionType, Confirmation, Finding, Reason};

/// The time that a machine may need to reboot.
const REBOOT: Duration = Duration::from_mins(15);

impl Findings {
    pub(crate) fn common_steps(&self, observed: &Observation) -> Vec<CommonStep> {
        if !observed.finalizer || observed.deletion.is_some() {
            return Vec::new();
        }
        // Other namespaces get logins and topics during a pause too.
        let mut steps = Vec::from_iter(self.namespaces.step());
        if observed.paused {
            return steps;
        }
        // The StatefulSet is created only after the restore is recorded.
        let is_restore_recorded = observed.restore.is_none() && observed.stateful_set.is_some();
        steps.extend(self.jobs.steps(is_restore_recorded));
        let exhausted = self.jobs.exhausted.clone();
        let retried = exhausted.filter(|_| restore::is_retried(observed));
        steps.extend(retried.map(|(job, uid)| CommonStep::DeleteJob { job, uid }));
        let unlabelled = observed
            .claims()
            .filter(|it| it.ours && !it.deleting && self.unlabelled_claims.contains(&it.name));
        steps.extend(unlabelled.map(|it| CommonStep::LabelClaim {
            claim: it.name.clone(),
            uid: it.uid.clone(),
        }));
        if let Some(proxy) = &self.proxy {
            steps.extend(proxy.steps(observed, self.has_aborted_records));
        }
        steps
    }

    /// No watch reports the usage of a volume, a transaction, a loss, or a change of the backup.
    pub(super) fn look_again(&self, operations: &Operations) -> Option<Duration> {
        let proxy = self.proxy.as_ref().map(|_| Duration::from_mins(1));
        let backup = operations
            .rebuild
            .backup_problem
            .as_ref()
            .map(|_| retry::PREREQUISITE);
        [self.poll_interval, proxy, backup]
            .into_iter()
            .flatten()
            .min()
    }

    /// `cluster` has the namespace and the name, for commands.
    pub(crate) fn warnings(
        &self,
        cluster: (&str, &str),
        observed: &Observation,
        operations: &Operations,
    ) -> Vec<Finding> {
        let rebuild = &operations.rebuild;
        let restored = |it: Finding| it.confirmed_by(Confirmation::delete(Confirmation::RESTORED));
        let warnings = [
            // Losses.
            self.lost_records(observed),
            self.damaged_volume(),
            Finding::warning(Reason::RestoreIncomplete, &self.incomplete_restore).map(restored),
            Finding::warning(Reason::NothingRestored, &self.empty_restore).map(restored),
            // Retention.
            self.retention
                .as_ref()
                .map(|it| it.finding_with(self.partitions)),
            self.retention
                .as_ref()
                .and(kept_records(self.kept_records, cluster)),
            self.hold.as_ref().map(hold_finding),
            // Rebuilds.
            Finding::warning(Reason::RebuildImpossible, &rebuild.backup_problem).map(|it| {
                if rebuild.awaits_backup {
                    it.awaited()
                } else {
                    it
                }
            }),
            Finding::warning(Reason::RebuildIncomplete, &rebuild.shortfalls),
            self.short_rebuild_delay(),
            Finding::warning(Reason::VolumeUnprotected, &rebuild.refused_replacement),
            // The safeguards in the pod.
            self.volume_check(),
            self.unprotected_clients(),
            self.awaited_proxy(),
            self.awaited_check(cluster, observed, operations),
            self.transactions(),
            // Limits.
            self.proxy.as_ref().and_then(ProxyReport::refused_records),
            self.open_files.as_ref().and_then(OpenFiles::finding),
            self.proxy
                .as_ref()
                .and_then(ProxyReport::many_aborted_records),
            Finding::warning(Reason::ConnectionLimitReached, &self.connection_limit),
            compaction::unguarded(&self.unguarded_compactions, observed),
            // The spec.
            self.namespaces.finding(cluster),
            Finding::warning(
                Reason::VolumeNotAdopted,
                objects::unadopted_volumes(observed),
            ),
            ended_logins(operations).filter(|_| observed.deletion.is_none()),
            self.rule_audit.and_then(access::RuleAudit::finding),
            Finding::warning(Reason::BudgetRefused, &self.refused_budget),
            Finding::warning(Reason::SizeWithoutUnit, &self.size_without_unit),
            Finding::warning(Reason::NotAllowedByInstallation, &self.not_allowed),
        ];
        let locks_out = self.lacks_access_file && !self.is_audited;
        let of_access = access::cluster_findings(self.is_audited, &self.access_problems)
            .into_iter()
            .map(|it| if locks_out { it.unmet() } else { it });
        let of_compaction = operations
            .disk
            .iter()
            .flat_map(|disk| compaction::limits(cluster, observed, disk));
        warnings
            .into_iter()
            .flatten()
            .chain(of_access)
            .chain(of_compaction)
            .collect()
    }

    /// Reports that retention is turned on, but may not delete now.
    pub(super) fn waiting_retention(&self, permissions: Permissions) -> Option<Finding> {
        let mut circumstances = self.retention.as_ref().and(self.retention_circumstances)?;
        circumstances.serves = permissions.allows_changes();
        circumstances.obstacle()
    }

    /// Returns the planners' `cause` with what only these findings know about it.
    pub(super) fn explain(&self, cause: Finding, observed: &Observation) -> Finding {
        // A released broker that is told to form a cluster crashes with a message about something else.
        let fails = matches!(
            cause.reason(),
            Reason::CrashLoop | Reason::BrokerExited | Reason::ImagePullFailed
        );
        match &self.single_broker_edit {
            Some(edit) if fails && observed.capabilities.clustering && !observed.formed => {
                let seen = format!("no released Rivven can form a cluster; {}", cause.summary());
                Finding::new(cause.reason(), seen)
                    .with_action(format!("to run the released broker, set {edit}"))
            }
            _ if cause.reason() == Reason::RestoreFailed && restore::is_retried(observed) => {
                let seen = format!("{}; another attempt follows", cause.text());
                Finding::new(cause.reason(), seen)
            }
            _ if observed.restore.is_some() => self.jobs.with_next_attempt(cause, false),
            _ if cause.reason() == Reason::OutOfMemory
                && !self.unguarded_compactions.is_empty() =>
            {
                let topics = compaction::names(&self.unguarded_compactions);
                cause.with_action(format!("compaction reads whole partitions into memory, so raise that limit above the largest partition of {topics}"))
            }
            _ => cause,
        }
    }

    fn lost_records(&self, observed: &Observation) -> Option<Finding> {
        // No step records a new loss while the cluster is paused.
        let unrecorded = self
            .proxy
            .iter()
            .filter(|_| observed.paused)
            .flat_map(|it| &it.new_losses);
        let finding = Finding::warning(
            Reason::RecordsLost,
            self.lost_in_rebuilds.iter().chain(unrecorded),
        )?
        .with_summary("records may be missing, and none expire until you acknowledge that")
        .confirmed_by(Confirmation::delete(Confirmation::RECORDS_LOST));
        Some(finding)
    }

    fn damaged_volume(&self) -> Option<Finding> {
        let id = self.damage_id.as_ref();
        let finding = Finding::warning(Reason::VolumeDamaged, &self.volume_damaged)?
            .with_summary("a power cut has hidden records or reused offsets")
            .confirmed_by(id.map(|id| Confirmation::set(Confirmation::DAMAGE, id)));
        Some(finding)
    }

    fn short_rebuild_delay(&self) -> Option<Finding> {
        let risk = "some platforms add the out-of-service taint during a reboot, so onNodeLoss can give up an intact volume with its unsaved records";
        Finding::warning(
            Reason::RebuildDelayShort,
            (self.node_loss_delay? < REBOOT).then_some(risk),
        )
    }

    fn volume_check(&self) -> Option<Finding> {
        if self.volume_unchecked.is_none() {
            let repaired = self.volume_repaired.as_ref()?;
            return Some(Finding::state(
                ConditionType::VolumeChecked,
                true,
                Reason::VolumeRepaired,
                repaired,
            ));
        }
        let seen = self.volume_unchecked.iter().chain(&self.volume_repaired);
        Some(
            Finding::warning(Reason::VolumeUnchecked, seen)?
                .with_summary("a power cut can hide records"),
        )
    }

    fn unprotected_clients(&self) -> Option<Finding> {
        let finding = Finding::warning(Reason::ClientsUnprotected, &self.clients_unprotected)?;
        Some(finding.with_summary("clients can lose records or hang"))
    }

    fn awaited_proxy(&self) -> Option<Finding> {
        let aborted = if self.has_aborted_records {
            ", and shows the aborted records on the volume to all readers"
        } else {
            ""
        };
        let seen = format!(
            "the broker does not serve without its proxy, unless you set sidecars.proxyDisabled, which lets idempotent producers lose acknowledged records{aborted}"
        );
        self.waits_for_proxy
            .then(|| Finding::note(Reason::ClientsUnprotected, seen))
    }

    /// A check that has only just begun is no fault, and a blank volume has other ways out.
    fn awaited_check(
        &self,
        cluster: (&str, &str),
        observed: &Observation,
        operations: &Operations,
    ) -> Option<Finding> {
        let uid = self.pod_awaiting_check.as_ref()?;
        let health = diagnose(observed.broker(0)?, observed.seen_at);
        let is_held = matches!(health, Health::Faulty(it, _) if Reason::PodCannotStart == it);
        if !is_held || operations.rebuild.is_blank {
            return None;
        }
        let (namespace, name) = cluster;
        let seen = format!(
            "the broker does not start before its volume is checked, unless you skip the check for one start, which can hide records after a power cut (`kubectl annotate rivvencluster {name} -n {namespace} --overwrite rivven.io/skip-volume-check={uid}`)"
        );
        Some(Finding::note(Reason::VolumeUnchecked, seen))
    }

    fn transactions(&self) -> Option<Finding> {
        let limits = "clients use transactions: a restore or rebuild can bring back a part of a committed one, an open one holds back sinks and backups, and aborted records appear if the broker runs without its proxy";
        let are_used = self.has_transactions || self.has_aborted_records;
        Finding::warning(Reason::TransactionsInUse, are_used.then_some(limits))
    }
}

fn ended_logins(operations: &Operations) -> Option<Finding> {
    const OPEN: &str = "logins were turned off, so anybody who reaches the brokers can connect";
    let command = operations.logins_ended.as_ref()?;
    let id = operations.logins_ended_id.as_ref();
    let finding = Finding::warning(
        Reason::LoginsEnded,
        [format!("{OPEN} once they have restarted")],
    )?
    .with_summary(OPEN)
    .with_action(format!("to confirm that: {command}"))
    .confirmed_by(id.map(|id| Confirmation::set(Confirmation::OPEN, id)));
    Some(finding)
}

/// Names the claims that no scale-in has emptied, such as those that `kubectl scale` leaves.
pub(super) fn unused_claims(
    (namespace, _): (&str, &str),
    observed: &Observation,
) -> Option<Finding> {
    let surplus = observed
        .brokers
        .iter()
        .filter(|it| it.ordinal >= observed.replicas && it.pod.is_none());
    let claims = surplus.filter_map(|it| it.claim.as_ref());
    let unused = claims.filter(|it| it.ours && !it.deleting && it.empty_since.is_none());
    let names: Vec<&str> = unused.map(|it| it.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        let command = format!("kubectl delete pvc -n {namespace} {}", names.join(" "));
        Finding::note(
            Reason::ScalingIn,
            "volume claims are left that no broker uses, and may hold records",
        )
        .with_action(format!("to delete them with those records: {command}"))
    })
}
