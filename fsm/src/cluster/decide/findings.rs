//! Warnings about a cluster. They change neither its phase nor its steps.

use std::time::Duration;

use super::limits::{OpenFiles, ProxyReport};
use crate::access::report_cluster;
use crate::cluster::facts::{Observation, Operations};
use crate::cluster::plan::objects;
use crate::cluster::step::Step;
use crate::decision::{ConditionType, Decision};
use crate::facts::Jobs;
use crate::later::{self, Additions};
use crate::reason::{Cause, Reason};
use crate::retention::{Enforcement, report_holds, report_kept};
use crate::warning::{Warning, mention};

/// The time that a machine may need to reboot.
const REBOOT: Duration = Duration::from_mins(15);

/// What was found besides the [`Observation`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Findings {
    pub retention: Option<Enforcement>,
    /// The expired records that are kept until a person confirms a restore.
    pub kept_records: u64,
    /// Why retention waits for a backup, or no longer can.
    pub hold: Option<Cause>,
    /// How often the usage of the volumes is read.
    pub poll_interval: Option<Duration>,
    pub incomplete_restore: Option<String>,
    pub empty_restore: Option<String>,
    pub lost_in_rebuilds: Vec<String>,
    /// The proxy has confirmed a policy in audit mode.
    pub is_audited: bool,
    pub access_problems: Vec<String>,
    /// The fields that make the spec one of a released broker, unless it names a build of its own.
    pub single_broker_edit: Option<String>,
    pub size_without_unit: Option<String>,
    pub connection_limit: Option<String>,
    /// The settings of the accepted spec that this installation does not allow.
    pub not_allowed: Vec<String>,
    /// What the check before the broker's start has repaired.
    pub volume_repaired: Option<String>,
    /// What it could not repair, until a person confirms it.
    pub volume_damaged: Option<String>,
    /// Why the volume was not checked.
    pub volume_unchecked: Option<String>,
    /// Why no proxy works around the broker's faults.
    pub clients_unprotected: Option<String>,
    /// A client has begun a transaction.
    pub has_transactions: bool,
    /// The claim of the volume says that it may have aborted records.
    pub has_aborted_records: bool,
    /// The pod would start without its proxy, were it not for these records.
    pub waits_for_proxy: bool,
    /// `None`: no proxy answers.
    pub proxy: Option<ProxyReport>,
    /// `None`: the broker has no pod, or is not known to keep its segments open.
    pub open_files: Option<OpenFiles>,
    /// The Job that restores the volume.
    pub jobs: Jobs,
    /// Why Kubernetes refuses the disruption budget.
    pub refused_budget: Option<String>,
    /// The names of the claims that lack the inherited metadata.
    pub unlabelled_claims: Vec<String>,
    /// The delay after which the volume of a dead node is rebuilt.
    pub node_loss_delay: Option<Duration>,
}

/// Reports the parts of an accepted spec that are not in force, or that may be a mistake.
fn report_spec(
    mut decision: Decision<Step>,
    observed: &Observation,
    operations: &Operations,
) -> Decision<Step> {
    const PENDING: &str = "the running brokers do not check the requested TLS, logins or rules yet, and the network is not widened until they do";
    let (kind, is_accepted) = (
        ConditionType::SpecAccepted,
        observed.admission.refusals().is_empty(),
    );
    if operations.is_access_pending {
        decision.message = format!("{}; {PENDING}", decision.message);
        if is_accepted {
            decision = decision.with_condition(
                kind,
                true,
                Reason::Accepted,
                format!("the spec is accepted, but {PENDING}"),
            );
        }
    }
    if let Some(why) = operations.kept_size.as_ref().filter(|_| is_accepted) {
        decision = decision.with_condition(kind, false, Reason::StorageShrinkRefused, why);
        decision.message = format!("{}; {why}", decision.message);
        if decision.reason == Reason::AsWanted {
            decision.reason = Reason::StorageShrinkRefused;
        }
    }
    let open = "logins were turned off, so anybody who reaches the brokers can connect";
    let finding = operations
        .logins_ended
        .as_ref()
        .map(|command| format!("{open} once they have restarted; to confirm that: {command}"));
    Warning::LOGINS_ENDED.report_as_reason(
        decision,
        &format!("{open}; see the condition LoginsKept"),
        finding.as_slice(),
    )
}

/// Names the claims that no scale-in has emptied, such as those that `kubectl scale` leaves.
fn mention_unused_claims(
    decision: &mut Decision<Step>,
    (namespace, _): (&str, &str),
    observed: &Observation,
) {
    let surplus = observed
        .brokers
        .iter()
        .filter(|it| it.ordinal >= observed.replicas && it.pod.is_none());
    let claims = surplus.filter_map(|it| it.claim.as_ref());
    let unused = claims.filter(|it| it.ours && !it.deleting && it.empty_since.is_none());
    let names = unused
        .map(|it| it.name.as_str())
        .collect::<Vec<_>>()
        .join(" ");
    if !names.is_empty() {
        let finding = format!(
            "volume claims are left that no broker uses, and may hold records; to delete them with those records: kubectl delete pvc -n {namespace} {names}"
        );
        mention(decision, &finding);
    }
}

impl Findings {
    /// Decides the conditions and steps that a [`Decision`] cannot hold.
    pub fn additions(&self, observed: &Observation) -> Additions {
        let mut additions = Additions::default();
        if observed.finalizer && !observed.paused && observed.deletion.is_none() {
            // The StatefulSet is created only after the restore is recorded.
            additions = self
                .jobs
                .additions(observed.restore.is_none() && observed.stateful_set.is_some());
            let claims = observed
                .claims()
                .filter(|it| it.ours && !it.deleting && self.unlabelled_claims.contains(&it.name));
            additions
                .steps
                .extend(claims.map(|it| later::Step::LabelClaim {
                    claim: it.name.clone(),
                    uid: it.uid.clone(),
                }));
        }
        if let Some(refusal) = &self.refused_budget {
            additions.warn(
                later::ConditionType::BudgetAdmitted,
                later::Reason::BudgetRefused,
                refusal,
            );
        }
        if self.node_loss_delay.is_some_and(|it| it < REBOOT) {
            let risk = "some platforms add the out-of-service taint during a reboot, so onNodeLoss can give up an intact volume with its unsaved records";
            additions.warn(
                later::ConditionType::RebootTolerated,
                later::Reason::RebuildDelayShort,
                risk,
            );
        }
        if let Some(finding) = objects::unadopted_volumes(observed) {
            additions.warn(
                later::ConditionType::VolumesAdopted,
                later::Reason::VolumeNotAdopted,
                &finding,
            );
        }
        if let Some(files) = &self.open_files {
            files.add_to(&mut additions);
        }
        if let Some(proxy) = &self.proxy {
            proxy.add_to(&mut additions, observed, self.has_aborted_records);
        }
        additions
    }

    pub(super) fn report(
        &self,
        mut decision: Decision<Step>,
        key: (&str, &str),
        observed: &Observation,
        operations: &Operations,
    ) -> Decision<Step> {
        let rebuild = &operations.rebuild;
        if observed.deletion.is_none() {
            decision = report_spec(decision, observed, operations);
        }
        if observed.restore.is_some() {
            decision = self.jobs.report(decision, false);
        }
        if let Some(refusal) = &self.refused_budget {
            mention(&mut decision, refusal);
        }
        if let Some(retention) = &self.retention {
            decision = report_kept(retention.tell(decision), self.kept_records, key);
        }
        decision = report_holds(decision, self.hold.as_ref());
        if let Some(interval) = self.poll_interval {
            decision = decision.look_again_in(interval);
        }
        if self.proxy.is_some() {
            // No watch reports a transaction or a loss.
            decision = decision.look_again_in(Duration::from_mins(1));
        }
        if rebuild.backup_problem.is_some() {
            // A change of a backup does not trigger its cluster.
            decision = Warning::REBUILD_IMPOSSIBLE
                .report(decision, rebuild.backup_problem.as_slice())
                .look_again_in(Duration::from_secs(10));
        }
        decision = Warning::REBUILD_INCOMPLETE.report(decision, &rebuild.shortfalls);
        decision = Warning::RESTORE_INCOMPLETE
            .report_prominently(decision, self.incomplete_restore.as_deref());
        let lost = "records may be missing, and none expire until you acknowledge that; see the condition RecordsLost";
        decision = Warning::RECORDS_LOST.report_as_reason(decision, lost, &self.lost_in_rebuilds);
        decision = self.report_protection(decision);
        decision = report_cluster(decision, self.is_audited, &self.access_problems);
        // A released broker that is told to form a cluster crashes with a message about something else.
        let fails = [
            Reason::CrashLoop,
            Reason::BrokerExited,
            Reason::ImagePullFailed,
        ];
        if let Some(edit) = &self.single_broker_edit
            && fails.contains(&decision.reason)
            && observed.capabilities.clustering
            && !observed.formed
        {
            decision.message = format!(
                "no released Rivven can form a cluster; to run the released broker, set {edit}; {}",
                decision.message
            );
        }
        mention_unused_claims(&mut decision, key, observed);
        decision = Warning::SIZE_WITHOUT_UNIT
            .report_prominently(decision, self.size_without_unit.as_deref());
        decision =
            Warning::NOTHING_RESTORED.report_prominently(decision, self.empty_restore.as_deref());
        decision = Warning::CONNECTION_LIMIT.report(decision, self.connection_limit.as_slice());
        Warning::NOT_ALLOWED.report(decision, &self.not_allowed)
    }

    fn report_protection(&self, mut decision: Decision<Step>) -> Decision<Step> {
        let damaged =
            "a power cut has hidden records or reused offsets; see the condition VolumeIntact";
        decision = Warning::VOLUME_DAMAGED.report_as_reason(
            decision,
            damaged,
            self.volume_damaged.as_slice(),
        );
        decision = match (&self.volume_unchecked, &self.volume_repaired) {
            (None, None) => decision,
            (None, Some(what)) => decision.with_condition(
                ConditionType::VolumeChecked,
                true,
                Reason::VolumeRepaired,
                what,
            ),
            (Some(why), repaired) => {
                let risk = "a power cut can hide records; see the condition VolumeChecked";
                let all: Vec<_> = [why].into_iter().chain(repaired).cloned().collect();
                Warning::VOLUME_UNCHECKED.report_as_reason(decision, risk, &all)
            }
        };
        if self
            .open_files
            .as_ref()
            .is_some_and(|it| it.closed.is_some())
        {
            mention(
                &mut decision,
                "topics are missing; see the condition FilesAvailable",
            );
        }
        if self.waits_for_proxy {
            decision.message.push_str("; the broker does not start without its proxy, which hides the aborted records on its volume; to show them to all readers instead, set sidecars.proxyDisabled");
        }
        if self.has_transactions || self.has_aborted_records {
            let limits = "clients use transactions: a restore or rebuild can bring back a part of a committed one, an open one holds back sinks and backups, and aborted records appear if the broker runs without its proxy";
            decision = Warning::TRANSACTIONS.report(decision, &[limits.to_owned()]);
        }
        let risk = "clients can lose records or hang; see the condition ClientsProtected";
        Warning::CLIENTS_UNPROTECTED.report_as_reason(
            decision,
            risk,
            self.clients_unprotected.as_slice(),
        )
    }
}
