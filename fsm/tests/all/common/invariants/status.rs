//! The invariants that all kinds share.

use std::time::Duration;

use rivven_fsm::facts::Pod;
use rivven_fsm::reconcile::{Decision, ReconcileStep};
use rivven_fsm::status::{ConditionStatus, ConditionType, Finding, Reason, Status};
use rivven_fsm::{Kind, Phase};

use super::hold;

pub fn sound<S: ReconcileStep>(
    kind: Kind,
    recorded: Option<Phase>,
    deleting: bool,
    decision: &Decision<S>,
) -> Result<(), String> {
    status_holds(kind, recorded, deleting, decision.status())?;
    if decision.status().phase() == Phase::Ready {
        is_silent(kind, decision.steps(), decision.requeue())?;
    }
    Ok(())
}

/// A backup or a restore also polls while an attempt is `running`, because no watch reports its progress.
pub fn job_is_sound<S: ReconcileStep>(
    kind: Kind,
    recorded: Option<Phase>,
    deleting: bool,
    running: Option<&Pod>,
    decision: &Decision<S>,
) -> Result<(), String> {
    if running.is_none() {
        return sound(kind, recorded, deleting, decision);
    }
    hold!(decision.requeue().is_some(), "the progress is not polled");
    status_holds(kind, recorded, deleting, decision.status())
}

/// Checks the status of an object without warnings.
pub fn status_holds(
    kind: Kind,
    recorded: Option<Phase>,
    deleting: bool,
    status: &Status,
) -> Result<(), String> {
    hold!(
        status.phase() != Phase::Ready
            || matches!(
                status.reason(),
                Reason::AsWanted | Reason::Paused | Reason::BackupSuspended
            )
            || is_refused(status)
            || lacks_rules(status),
        "phase Ready with {}",
        status.reason()
    );
    is_valid(kind, recorded, deleting, status)
}

fn is_refused(status: &Status) -> bool {
    status
        .condition(ConditionType::SpecAccepted)
        .is_some_and(|it| it.status == ConditionStatus::False)
}

/// Whether the brokers lack the rules of a topic.
fn lacks_rules(status: &Status) -> bool {
    let rules = status.condition(ConditionType::AclsApplied);
    rules.is_some_and(|it| {
        matches!(
            it.reason,
            Reason::AclsNotWritten | Reason::TooManyAcls | Reason::WaitingForProxy
        )
    })
}

pub fn is_valid(
    kind: Kind,
    recorded: Option<Phase>,
    deleting: bool,
    status: &Status,
) -> Result<(), String> {
    hold!(
        kind.table().allows(recorded, status.phase()),
        "{recorded:?} to {} is not in the table",
        status.phase()
    );
    // The transition table may refuse a phase change only if the status is Terminating although the
    // object is not being deleted.
    let tampered = recorded == Some(Phase::Terminating) && !deleting;
    hold!(
        status.illegal_transition().is_none() || tampered,
        "refused: {:?}",
        status.illegal_transition()
    );
    hold!(
        recorded != Some(Phase::Terminating) || status.phase() == Phase::Terminating,
        "Terminating must absorb"
    );
    hold!(
        deleting == (status.phase() == Phase::Terminating) || tampered,
        "Terminating iff deleted"
    );
    for condition in status.conditions() {
        let of_kind = status
            .conditions()
            .iter()
            .filter(|other| other.kind == condition.kind)
            .count();
        hold!(
            of_kind == 1,
            "{:?} stands there {of_kind} times",
            condition.kind
        );
        hold!(
            !condition.message.is_empty(),
            "{:?} has no message",
            condition.kind
        );
    }
    let ready = status.condition(ConditionType::Ready);
    hold!(ready.is_some(), "no condition Ready");
    let reports_ready = ready.is_some_and(|c| c.status == ConditionStatus::True);
    let why = ready.map(|c| c.reason);
    hold!(
        reports_ready == (why == Some(Reason::AsWanted)),
        "Ready {reports_ready} with {why:?}"
    );
    hold!(
        reports_ready || status.phase() != Phase::Ready,
        "phase Ready, and the condition is not"
    );
    let is_stopped = matches!(status.reason(), Reason::Stopped | Reason::ClusterStopped);
    let is_done = status.is_finished();
    hold!(
        is_done
            == ((status.phase() == Phase::Ready && !lacks_rules(status) || is_stopped)
                && !is_refused(status)),
        "tools take it for done: {is_done}"
    );
    // Another controller provides the external address, and the brokers are available without it.
    let waits = |it: &Finding| it.reason() != Reason::ExternalAddressPending;
    hold!(
        status.phase() != Phase::Ready || !status.blocked_by().iter().any(waits),
        "Ready waits: {:?}",
        status.blocked_by()
    );
    hold!(!status.message().is_empty(), "no message");
    Ok(())
}

/// Checks the steps and the polling of a Ready object.
pub fn is_silent<S: ReconcileStep>(
    kind: Kind,
    steps: &[S],
    requeue: Option<Duration>,
) -> Result<(), String> {
    // No watch reports a failing connector, so a Ready connect polls its workers.
    let asks = kind == Kind::Connect && requeue == Some(rivven_fsm::connect::ASK_AGAIN);
    let rests = (requeue.is_none() || asks) && steps.is_empty();
    // A Ready object may need this one step, if a user removed its finalizer.
    let restores_finalizer = matches!(steps, [only] if only.name() == "AddFinalizer");
    // Writing objects does not affect a finished backup or restore, so it stays Ready.
    let by_jobs = matches!(kind, Kind::Backup | Kind::Restore);
    let writes = by_jobs && !steps.is_empty() && requeue.is_some();
    hold!(rests || restores_finalizer || writes, "Ready is not silent");
    Ok(())
}

/// Checks the status that the operator writes after the failure of each step that can block others.
pub fn failures_hold<S: ReconcileStep>(
    kind: Kind,
    deleting: bool,
    decision: &Decision<S>,
    error: &str,
) -> Result<(), String> {
    let before = decision.status();
    for step in decision
        .steps()
        .iter()
        .filter(|it| !it.policy().is_background)
    {
        let failed = decision.status_after_failure(step, error);
        status_holds(kind, Some(before.phase()), deleting, &failed)?;
        hold!(
            failed.illegal_transition().is_none() && !failed.is_finished(),
            "the failure of {step:?} leads to {failed:?}"
        );
        hold!(
            failed.cause() == step.policy().failure && failed.message().contains(error),
            "the failure of {step:?} is not reported: {failed:?}"
        );
        hold!(
            failed.blocked_by() == before.blocked_by()
                && failed.unconfirmed() == before.unconfirmed(),
            "the failure of {step:?} hides what was found"
        );
    }
    Ok(())
}
