//! Decides a state again, with findings that ask for each background step and add warnings.

use std::collections::BTreeSet;

use rivven_fsm::facts::{Held, Jobs, Presence};
use rivven_fsm::reconcile::{Decision, JobStep, ReconcileStep};
use rivven_fsm::status::{Cause, Condition, Finding, Ignored, Reason};
use rivven_fsm::{Kind, Phase, backup, cluster, connect, restore, topic, user};

use crate::common::backups::a_backup;
use crate::common::decide::{Foreground, Observed, decide};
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
    fn allows(&self, _: &Self::Step) -> bool {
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
        decision.foreground().eq(plain.foreground()) && status.phase() == plain.status().phase(),
        "a warning changes the phase or the steps: {decision:#?}"
    );
    for step in background_steps(&decision) {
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

fn background_steps<S: ReconcileStep>(decision: &Decision<S>) -> impl Iterator<Item = &S> {
    decision
        .steps()
        .iter()
        .filter(|it| it.policy().is_background)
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
        let mut busy = self.clone();
        busy.recovery.jobs = held_jobs();
        busy.objects.namespaces.using.insert(text());
        busy.storage.unlabelled_claims = self.claims().map(|it| it.name.clone()).collect();
        let refused = Presence::Refused { why: text() };
        busy.objects
            .compared
            .push((cluster::Object::PodDisruptionBudget, refused));
        busy.recovery.losses.push(text());
        busy.sidecars.open_files.get_or_insert_default().closed = Some(text());
        let proxy = busy.sidecars.proxy.get_or_insert_default();
        proxy.has_transactions = true;
        proxy.new_losses.push(text());
        common::next(&busy, now())
    }

    fn allows(&self, step: &Self::Step) -> bool {
        match step {
            _ if self.is_deleted() || !self.finalizer => false,
            cluster::Step::RecordNamespaces { .. } => true,
            _ if self.spec.paused => false,
            cluster::Step::LabelClaim { claim, .. }
            | cluster::Step::RecordAborted { claim, .. } => {
                self.claims().any(|it| it.name == *claim && it.ours)
            }
            cluster::Step::Job(JobStep::DeleteJob { .. } | JobStep::SuspendJob { .. }) => {
                self.objects.stateful_set.is_some()
            }
            cluster::Step::RecordLosses { .. }
            | cluster::Step::Job(JobStep::StopAttempt { .. }) => true,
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
        let mut busy = self.clone();
        busy.jobs = held_jobs();
        busy.has_unrecorded_packs = true;
        busy.warnings.unexpiring_topics.push(text());
        busy.warnings.ignored_topic_configs.push(text());
        decide(&busy, now())
    }

    fn allows(&self, step: &Self::Step) -> bool {
        !self.paused || *step == connect::Step::RecordPacks
    }
}

impl Busy for backup::Observation {
    const KIND: Kind = Kind::Backup;

    fn is_deleted(&self) -> bool {
        self.deletion
    }

    fn busy_decision(&self) -> Decision<Self::Step> {
        let mut busy = self.clone();
        busy.archive_job.jobs = held_jobs();
        busy.unauthorized_pods.push((text(), text()));
        busy.schedule.outdated.push((text(), text()));
        busy.schedule.awaits_suspension = self.requested.suspended;
        busy.archive.not_pruned = Some(text());
        decide(&busy, now())
    }

    fn allows(&self, step: &Self::Step) -> bool {
        match step {
            backup::Step::Job(JobStep::StopAttempt { .. }) => true,
            backup::Step::Job(JobStep::DeleteJob { .. } | JobStep::SuspendJob { .. }) => {
                self.runs.recorded.is_some() && self.runs.unrecorded.is_none()
            }
            _ if self.deletion => false,
            backup::Step::ReplaceJob { .. } => self.objects[0].1 == Presence::Current,
            backup::Step::SuspendBackup => self.requested.suspended,
            _ => matches!(step, backup::Step::AuthorizePod { .. }),
        }
    }
}

impl Busy for restore::Observation {
    const KIND: Kind = Kind::Restore;

    fn is_deleted(&self) -> bool {
        self.deletion
    }

    fn busy_decision(&self) -> Decision<Self::Step> {
        let mut busy = self.clone();
        busy.archive_job.jobs = held_jobs();
        busy.incomplete = Some(text());
        decide(&busy, now())
    }

    fn allows(&self, step: &Self::Step) -> bool {
        let is_stored = self.recorded.is_some() && self.unrecorded.is_none();
        is_stored || matches!(step, restore::Step::Job(JobStep::StopAttempt { .. }))
    }
}

impl Busy for topic::Observation {
    const KIND: Kind = Kind::Topic;

    fn is_deleted(&self) -> bool {
        self.deletion.is_some()
    }

    fn busy_decision(&self) -> Decision<Self::Step> {
        let mut busy = self.clone();
        busy.retention.hold = Some(Cause::new(Reason::WaitingForBackup, text()));
        busy.ignored
            .extend(Ignored::advice(["config.segmentBytes"], text()));
        decide(&busy, now())
    }
}

impl Busy for user::Observation {
    const KIND: Kind = Kind::User;

    fn is_deleted(&self) -> bool {
        self.deletion
    }

    fn busy_decision(&self) -> Decision<Self::Step> {
        decide(self, now())
    }
}

#[test]
fn a_ready_object_takes_the_background_steps_that_its_findings_ask_for() {
    #[track_caller]
    fn assert_takes(observed: &impl Busy, others: &[&str]) {
        let decision = observed.busy_decision();
        let taken: BTreeSet<_> = background_steps(&decision)
            .map(ReconcileStep::name)
            .collect();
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
    assert_takes(
        &a_restore(|o| o.recorded = Some(restored("this", false))),
        &[],
    );
}
