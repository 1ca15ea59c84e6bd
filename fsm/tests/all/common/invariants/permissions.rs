//! What a cluster lets the other kinds do, in every decision.

use rivven_fsm::Phase;
use rivven_fsm::cluster::members::serving_members;
use rivven_fsm::cluster::{Observation, Permissions, Step};
use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::{Reason, Status};

use super::hold;

pub fn permissions(status: &Status) -> Permissions {
    Permissions::from_conditions(|kind| Some(status.condition(kind)?.status)).unwrap_or_default()
}

pub fn permissions_hold(observed: &Observation, decision: &Decision<Step>) -> Result<(), String> {
    let status = decision.status();
    let decided = permissions(status);
    for step in decision.steps() {
        let after = permissions(&decision.status_after_failure(step, "refused"));
        hold!(
            after == decided,
            "the failure of {step:?} changes {decided:?}"
        );
    }
    hold!(
        !decided.is_serving || serving_members(observed) > 0,
        "serves without its members"
    );
    hold!(
        status.phase() != Phase::Ready
            || !status.is_finished()
            || observed.spec.paused
            || decided.allows_changes(),
        "Ready, but {decided:?}"
    );
    hold!(
        status.reason() != Reason::Stopped || decided.is_stopped,
        "stopped, but {decided:?}"
    );
    let endangers_records = match status.reason() {
        Reason::WritesRefused => observed.storage.disk.is_none(),
        Reason::RecordsGone
        | Reason::MembershipLost
        | Reason::VolumeClaimDeleted
        | Reason::Rebuilding
        | Reason::Stopped => true,
        _ => false,
    };
    hold!(
        !endangers_records || !decided.allows_changes(),
        "{} allows deletions",
        status.reason()
    );
    Ok(())
}
