//! The order in which the choice is made.

use super::check::Check;
use super::history::{Halt, History};
use super::inputs::{Answers, ImageVersion, Inputs, Query};
use super::release::UpgradeFrom;
use super::revision::Revision;
use super::unverified::Unverified;
use super::verdict::{Strategy, is_verified};
use super::workload::{Proposal, Workload};
use super::{containers, parts, rollback, version_check};
use crate::facts::{Admission, Broker, StatefulSet};
use crate::status::{Cause, ConditionType, Finding, Reason};

const NARROWED: &str = "until a spec is accepted, only the clients that the earlier spec admitted too have network access";
const AWAITS_EDIT: &str = "the settings that do not change the pod, such as storage.size, apply with the next edit of the spec";

/// What runs, and why.
#[derive(Clone, Debug)]
pub struct Choice<R> {
    /// `None`: no spec was ever accepted.
    pub in_force: Option<R>,
    /// Why that is not the requested revision.
    pub admission: Admission,
    /// What else the status says about the revision in force.
    pub notes: Vec<Finding>,
    /// The name by which the rollout of the requested revision would be halted.
    pub rollout_id: String,
    /// The halted rollout, until its pod recovers or another spec is accepted.
    pub halt: Option<Halt>,
    pub unverified: Option<Unverified>,
    /// A failed rollout of the accepted revision can return to the last good one.
    pub can_roll_back: bool,
    /// A restart would bring a new pod that has not passed its check, so the request for it waits too.
    pub holds_restart: bool,
    passes_guards: bool,
    /// The history, with the containers that the next pod gets.
    history: History<R>,
}

/// Returns the choice, or the check that it needs next. The same input always gives the same result.
pub fn choose<W: Workload>(
    workload: &W,
    history: &History<W::Revision>,
    requested: &W::Revision,
    inputs: &Inputs<'_>,
    answers: &Answers<W::Revision>,
) -> Result<Choice<W::Revision>, Query<W::Revision>> {
    let mut history = history.clone();
    containers::repair_start(&mut history, inputs);
    containers::restore_safeguards(&mut history, inputs);
    let has_no_way_back = rollback::is_blocked(&history, requested, inputs, answers)?;
    history.halt.take_if(|_| has_no_way_back);

    let mut requested = containers::of_requested(workload, &history, requested, inputs);
    let rollout_id = workload.rollout_id(&requested);
    let halt = rollback::standing_halt(&history, &requested, &rollout_id, inputs).cloned();
    let kept = match &halt {
        Some(halt) => rollback::target(workload, &history, halt),
        None => history
            .accepted
            .as_ref()
            .map(|it| containers::of_kept(it, inputs)),
    };
    let is_requested = |halt: &&Halt| halt.template == rollout_id;
    let proposal = Proposal {
        requested: &requested,
        running: kept.as_ref(),
        halted: halt
            .as_ref()
            .filter(is_requested)
            .map(|it| it.message.as_str()),
        version: None,
    };
    let mut admission = admit(workload, &proposal, inputs, answers)?;
    let checks = [Reason::CheckingImage, Reason::CertificateNotIssued];
    let is_check = |it: &Cause| checks.contains(&it.reason);
    let passes_guards = admission.refusals().iter().all(is_check);

    // A spec that a guard refuses is not checked, because its image may not be allowed.
    let is_due = admission == Admission::Accepted && !inputs.checks_nothing;
    let checked = history
        .accepted
        .as_ref()
        .filter(|it| is_due && it.strategy() == Strategy::Recreate);
    if let Some(accepted) = checked {
        let check = Check {
            workload,
            history: &history,
            accepted,
            inputs,
            answers,
            was_halted: history.halt.as_ref().is_some_and(|it| is_requested(&it)),
        };
        admission = admission.after_pod_check(check.run(&mut requested)?.as_ref());
    }
    let is_checked = checked.is_some();
    let unverified = rollback::unverified(workload, &history, has_no_way_back, inputs);
    let mut choice = Choice {
        in_force: None,
        halt: halt.filter(|_| admission != Admission::Accepted),
        admission,
        notes: Vec::new(),
        rollout_id,
        can_roll_back: unverified.as_ref().is_some_and(Unverified::can_roll_back),
        unverified,
        holds_restart: false,
        passes_guards,
        history,
    };
    match (&choice.admission, kept) {
        (Admission::Accepted, _) => choice.in_force = Some(requested),
        (Admission::Kept(_), Some(kept)) => {
            let in_force = choice.keep_pod(workload, kept, &requested, inputs);
            choice.holds_restart = is_checked && requested.has_same_spec(&in_force);
            choice.in_force = Some(in_force);
        }
        _ => {}
    }
    Ok(choice)
}

/// Runs the guards of the kind. Before the first spec, they may need the version of its image.
fn admit<W: Workload>(
    workload: &W,
    proposal: &Proposal<'_, W::Revision>,
    inputs: &Inputs<'_>,
    answers: &Answers<W::Revision>,
) -> Result<Admission, Query<W::Revision>> {
    let admission = workload.admit(proposal);
    let is_first = proposal.running.is_none() && inputs.set.is_none();
    if !is_first
        || !inputs.is_version_unknown
        || inputs.checks_nothing
        || !version_check::may_ask(&admission)
    {
        return Ok(admission);
    }
    match &answers.version {
        None => Err(Query::Version(proposal.requested.clone())),
        Some(ImageVersion::Unknown) => Ok(admission),
        Some(ImageVersion::Awaited) => {
            let image = proposal.requested.image_to_run().unwrap_or_default();
            Ok(version_check::awaiting(&admission, &image))
        }
        Some(ImageVersion::Known(version)) => Ok(workload.admit(&Proposal {
            version: Some(version),
            ..*proposal
        })),
    }
}

impl<R: Revision> Choice<R> {
    /// Whether no guard refuses the requested revision, but a check of its pod, image or certificate holds it back.
    pub fn is_held_by_check(&self) -> bool {
        self.passes_guards && self.admission != Admission::Accepted
    }

    /// Returns what runs while `requested` is refused, and notes what its owner would not expect.
    fn keep_pod(
        &mut self,
        workload: &impl Workload<Revision = R>,
        kept: R,
        requested: &R,
        inputs: &Inputs<'_>,
    ) -> R {
        let note =
            |reason, text: &str| Finding::state(ConditionType::SpecAccepted, false, reason, text);
        if let Some(halt) = &self.halt {
            if halt.template != self.rollout_id {
                let text = format!("an earlier edit has failed: {}", halt.message);
                self.notes.push(note(Reason::RolloutHalted, &text));
            }
            let wanted = workload.network(requested);
            if wanted.clone().within(workload.network(&kept)) != wanted {
                self.notes
                    .push(Finding::note(Reason::RolloutHalted, NARROWED));
                self.notes.push(note(Reason::RolloutHalted, NARROWED));
            }
        }
        if !self.is_held_by_check() && parts::may_be_refused(self.admission.refusals()) {
            return kept;
        }
        let applied = parts::beside_pod(workload, &kept, requested, self.halt.is_some(), inputs);
        // That status says that the whole spec was refused. To expand the volume at the upgrade could stop a broker.
        if inputs.was_refused_before_upgrade && applied != kept {
            self.notes
                .push(Finding::note(Reason::Accepted, AWAITS_EDIT));
            return kept;
        }
        applied
    }

    /// Returns the history to record with the pod template of brokers. A healthy revision becomes the last good
    /// one just before it changes and after each rollout, because a broker may later fail for other reasons.
    pub fn next_history(
        &self,
        workload: &impl Workload<Revision = R>,
        set: Option<&StatefulSet>,
        brokers: &[Broker],
    ) -> History<R> {
        let History {
            accepted,
            last_good,
            upgrade_from,
            ..
        } = &self.history;
        let mut next = History {
            accepted: self.in_force.clone(),
            halt: self.halt.clone(),
            ..History::default()
        };
        let (Some(accepted), Some(in_force)) = (accepted, &self.in_force) else {
            return next;
        };
        let versions = (accepted.release().version, in_force.release().version);
        let halted_revision = self.history.halt.as_ref().map(|it| it.revision.as_str());
        next.upgrade_from = UpgradeFrom::next(upgrade_from.as_ref(), versions, brokers)
            .filter(|it| !it.is_refuted(halted_revision, brokers));
        let has_same_pods = || {
            accepted.options().generation == in_force.options().generation
                && accepted.release().replicas == in_force.release().replicas
                && workload.template(accepted) == workload.template(in_force)
        };
        next.last_good = if !is_verified(accepted.release().replicas, set, brokers) {
            last_good.clone()
        } else if accepted == in_force {
            // A cluster that was never edited is spared this write.
            last_good.as_ref().map(|_| in_force.clone())
        } else if has_same_pods() {
            // The next edit may come while this one replaces the StatefulSet, when nothing can be verified.
            Some(in_force.clone())
        } else {
            Some(accepted.clone())
        };
        next
    }
}
