//! Decides a state again, with findings that ask for each common step and add warnings.

use std::collections::BTreeSet;

use rivven_fsm::cluster::canary::Canary;
use rivven_fsm::cluster::{Operations, Presence};
use rivven_fsm::reconcile::{AnyStep, CommonStep, Decision};
use rivven_fsm::status::{Condition, Finding};
use rivven_fsm::{
    Cause, Held, Jobs, Kind, Phase, Reason, backup, cluster, connect, restore, topic, user,
};

use crate::common::backups::a_backup;
use crate::common::decide::{Observed, subject};
use crate::common::invariants::{failures_hold, hold, is_valid};
use crate::common::restores::{a_restore, restored};
use crate::common::values::text;
use crate::common::{self, State, now};
use crate::sequences::connect::a_connect;

pub trait Busy: Observed {
    const KIND: Kind;

    fn is_deleted(&self) -> bool;

    fn busy_decision(&self) -> Decision<Self::Step>;

    /// Whether the step is safe in this state.
    fn allows(&self, _: &CommonStep) -> bool {
        false
    }
}

/// `plain` is the decision for the same state without findings.
pub fn holds<O: Busy>(
    observed: &O,
    recorded: Option<Phase>,
    plain: &Decision<O::Step>,
) -> Result<(), String> {
    let decision = observed.busy_decision();
    let status = decision.status();
    is_valid(O::KIND, recorded, observed.is_deleted(), status)?;
    failures_hold(O::KIND, observed.is_deleted(), &decision, "refused")?;
    hold!(
        decision.own_steps().eq(plain.own_steps()) && status.phase() == plain.status().phase(),
        "a warning changes the phase or the steps: {decision:#?}"
    );
    for step in common_steps(&decision) {
        hold!(observed.allows(step), "{step:?} is unsafe");
    }
    let conditions = decision.findings().iter().filter_map(Finding::condition);
    for found in conditions.filter(Condition::needs_attention) {
        let written = status.condition(found.kind);
        hold!(
            written.is_some_and(|it| it.message.contains(&found.message)),
            "{found:?} is hidden"
        );
    }
    Ok(())
}

fn common_steps<S>(decision: &Decision<S>) -> impl Iterator<Item = &CommonStep> {
    decision.steps().iter().filter_map(|step| match step {
        AnyStep::Common(step) => Some(step),
        AnyStep::Own(_) => None,
    })
}

fn held_jobs() -> Jobs {
    let succeeded = |is_record| Held::Succeeded {
        job: text(),
        uid: text(),
        is_record,
    };
    let failed = Held::Failed {
        pod: text(),
        uid: text(),
    };
    Jobs {
        held: vec![failed, succeeded(true), succeeded(false)],
        ..Jobs::default()
    }
}

impl Busy for cluster::Observation {
    const KIND: Kind = Kind::Cluster;

    fn is_deleted(&self) -> bool {
        self.deletion.is_some()
    }

    fn busy_decision(&self) -> Decision<Self::Step> {
        let mut findings = Self::no_findings();
        findings.jobs = held_jobs();
        findings.namespaces.using.insert(text());
        findings.unlabelled_claims = self.claims().map(|it| it.name.clone()).collect();
        findings.refused_budget = Some(text());
        findings.lost_in_rebuilds.push(text());
        findings.open_files.get_or_insert_default().closed = Some(text());
        let proxy = findings.proxy.get_or_insert_default();
        proxy.has_transactions = true;
        proxy.new_losses.push(text());
        proxy.disk.get_or_insert_default().is_full = true;
        let operations = Operations::default();
        let canary = Canary::default();
        let mut input = cluster::Input::new(self, &operations, Some(&canary), now());
        input.forecast = false;
        input.with_findings(&subject(now()), &findings).decision()
    }

    fn allows(&self, step: &CommonStep) -> bool {
        match step {
            _ if self.is_deleted() || !self.finalizer => false,
            CommonStep::RecordNamespaces { .. } => true,
            _ if self.paused => false,
            CommonStep::LabelClaim { claim, .. } | CommonStep::RecordAborted { claim, .. } => {
                self.claims().any(|it| it.name == *claim && it.ours)
            }
            CommonStep::DeleteJob { .. } | CommonStep::SuspendJob { .. } => {
                self.stateful_set.is_some()
            }
            CommonStep::RecordLosses { .. } | CommonStep::StopAttempt { .. } => true,
            _ => false,
        }
    }
}

impl Busy for connect::Observation {
    const KIND: Kind = Kind::Connect;

    fn is_deleted(&self) -> bool {
        self.deletion.is_some()
    }

    fn busy_decision(&self) -> Decision<Self::Step> {
        let mut findings = Self::no_findings();
        findings.jobs = held_jobs();
        findings.has_unrecorded_packs = true;
        findings.unexpiring_topics.push(text());
        findings.ignored_topic_configs.push(text());
        self.decision(&findings, now())
    }

    fn allows(&self, step: &CommonStep) -> bool {
        !self.paused || *step == CommonStep::RecordPacks
    }
}

impl Busy for backup::Observation {
    const KIND: Kind = Kind::Backup;

    fn is_deleted(&self) -> bool {
        self.deletion
    }

    fn busy_decision(&self) -> Decision<Self::Step> {
        let mut findings = Self::no_findings();
        findings.job.jobs = held_jobs();
        findings.unvouched.push((text(), text()));
        findings.outdated.push((text(), text()));
        findings.awaits_suspension = self.requested.suspended;
        findings.not_pruned = Some(text());
        self.decision(&findings, now())
    }

    fn allows(&self, step: &CommonStep) -> bool {
        match step {
            CommonStep::StopAttempt { .. } => true,
            CommonStep::DeleteJob { .. } | CommonStep::SuspendJob { .. } => {
                self.noted.is_some() && self.unnoted.is_none()
            }
            _ if self.deletion => false,
            CommonStep::ReplaceJob { .. } => self.objects[0].1 == Presence::Current,
            CommonStep::SuspendBackup => self.requested.suspended,
            _ => matches!(step, CommonStep::VouchForPod { .. }),
        }
    }
}

impl Busy for restore::Observation {
    const KIND: Kind = Kind::Restore;

    fn is_deleted(&self) -> bool {
        self.deletion
    }

    fn busy_decision(&self) -> Decision<Self::Step> {
        let mut findings = Self::no_findings();
        findings.job.jobs = held_jobs();
        findings.incomplete = Some(text());
        self.decision(&findings, now())
    }

    fn allows(&self, step: &CommonStep) -> bool {
        let is_stored = self.noted.is_some() && self.unnoted.is_none();
        is_stored || matches!(step, CommonStep::StopAttempt { .. })
    }
}

impl Busy for topic::Observation {
    const KIND: Kind = Kind::Topic;

    fn is_deleted(&self) -> bool {
        self.deletion.is_some()
    }

    fn busy_decision(&self) -> Decision<Self::Step> {
        let mut findings = Self::no_findings();
        findings.hold = Some(Cause::new(Reason::WaitingForBackup, text()));
        findings.ignored.push("config.segmentBytes");
        self.decision(&findings, now())
    }
}

impl Busy for user::Observation {
    const KIND: Kind = Kind::User;

    fn is_deleted(&self) -> bool {
        self.deletion
    }

    fn busy_decision(&self) -> Decision<Self::Step> {
        self.decision(&(), now())
    }
}

#[test]
fn a_ready_object_takes_the_common_steps_that_its_findings_ask_for() {
    #[track_caller]
    fn assert_takes(observed: &impl Busy, others: &[&str]) {
        let decision = observed.busy_decision();
        let taken: BTreeSet<_> = common_steps(&decision).map(CommonStep::name).collect();
        let of_jobs = ["StopAttempt", "SuspendJob", "DeleteJob"];
        assert_eq!(taken, of_jobs.iter().chain(others).copied().collect());
    }
    assert_takes(
        &common::cluster(&[State::Well]),
        &[
            "LabelClaim",
            "RecordAborted",
            "RecordLosses",
            "RecordNamespaces",
        ],
    );
    assert_takes(&a_connect(|_| {}), &["RecordPacks"]);
    assert_takes(
        &a_backup(|o| o.requested.suspended = true),
        &["ReplaceJob", "SuspendBackup", "VouchForPod"],
    );
    assert_takes(&a_restore(|o| o.noted = Some(restored("this", false))), &[]);
}
