//! Checks what waits for a pod that is refused or fails, and what the status says about it.

use chrono::TimeDelta;
use rivven_fsm::cluster::{PodResize, Step};
use rivven_fsm::facts::Admission;
use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::{Cause, ConditionType, Reason, Status};

use super::actors::NO_ROOM;
use super::choice::is_within;
use super::spec::{OwnersPart, Template};
use super::state::Cluster;
use crate::sequences::catalog::Property::{
    DeletionWaits, FaultsAreNamed, HaltNamesFailure, NetworkWaits, OnlyThePodWaits, QuietUpgrade,
    RequestedRuns, RollbackIsAnnounced,
};
use crate::sequences::run::Checks;

impl Cluster {
    pub fn check_refusal(&self, status: &Status, checks: &mut Checks) {
        let seen = &self.objects;
        let (Some(before), Some(after), Admission::Kept(_), None) = (
            &self.history.accepted,
            &self.desired.accepted,
            &seen.admission.outcome,
            seen.deletion,
        ) else {
            return;
        };
        let [old, new, wanted] = [before, after, &self.spec].map(|it| &it.candidate.requested);
        let is_valid = wanted.problems.is_empty()
            && wanted.unsupported.is_empty()
            && self.spec.candidate.not_allowed.is_empty()
            && wanted.storage_class == old.storage_class
            && wanted.storage_bytes >= old.storage_bytes;
        let reported = status.condition(ConditionType::SpecAccepted);
        let is_reported =
            |it: &Cause| reported.is_some_and(|own| own.message.contains(&it.message));
        checks.require(
            RequestedRuns,
            self.objects
                .admission
                .guard_refusals()
                .iter()
                .all(is_reported),
        );
        let is_old_edit = self.refused_before_upgrade.as_ref() == Some(&self.spec);
        let applies = is_valid && !is_old_edit;
        let grows = wanted.storage_bytes > old.storage_bytes;
        checks.require_if(
            OnlyThePodWaits,
            applies && grows,
            new.storage_bytes == wanted.storage_bytes,
        );
        checks.require_if(
            OnlyThePodWaits,
            applies && self.spec.retention > before.retention,
            after.retention == self.spec.retention,
        );
        checks.require_if(
            QuietUpgrade,
            is_old_edit && grows,
            new.storage_bytes == old.storage_bytes,
        );
        checks.require(
            DeletionWaits,
            after.retention >= before.retention && new.replicas == old.replicas,
        );

        let opens = !is_within(&self.spec.network, &before.network);
        let has_logins = after.logins == self.spec.logins;
        let is_rolled_back = self.desired.halt.is_some();
        checks.require_if(
            NetworkWaits,
            opens && !has_logins,
            is_within(&after.network, &before.network),
        );
        checks.require_if(
            OnlyThePodWaits,
            applies && opens && has_logins && !is_rolled_back,
            after.network == self.spec.network,
        );
        checks.require_if(
            OnlyThePodWaits,
            applies && has_logins,
            is_within(&after.network, &self.spec.network),
        );
        let is_narrower = !is_within(&self.spec.network, &after.network);
        checks.require_if(
            RollbackIsAnnounced,
            is_rolled_back,
            is_narrower == status.message().contains("network access"),
        );

        let edit = |it: Template| OwnersPart {
            restarts: 0,
            ..it.owners
        };
        let has_failed = self.failed_template.map(edit) == Some(edit(self.spec.template(0)));
        checks.require_if(HaltNamesFailure, seen.halt().is_some(), has_failed);
    }

    /// Checks that a cluster does not wait without need, or without saying what follows.
    pub fn check_waiting(&self, decision: &Decision<Step>, checks: &mut Checks) {
        let seen = &self.objects;
        let status = decision.status();
        let (Some(pod), Some(set)) = (self.pod(0), &seen.objects.stateful_set) else {
            return;
        };
        if seen.spec.paused || seen.deletion.is_some() {
            return;
        }
        checks.require_if(
            RollbackIsAnnounced,
            status.message().contains("rolls back after"),
            set.update_revision.as_ref() == Some(&pod.revision) && !pod.ready && !pod.terminating,
        );
        let awaits_window = status.reason() == Reason::OutsideMaintenanceWindow
            && (0..seen.spec.replicas).all(|n| seen.is_available(n));
        let next_resize = self.objects.rollout.resizes.values().next();
        checks.require_if(
            OnlyThePodWaits,
            awaits_window && next_resize == Some(&PodResize::Needed),
            !decision.steps().is_empty(),
        );

        if !decision.steps().is_empty()
            || self.is_clustered()
            || pod.terminating
            || set.update_revision.as_ref() != Some(&pod.revision)
        {
            return;
        }
        let last_good = self.history.last_good.as_ref();
        let is_edited = last_good
            .zip(self.template)
            .is_some_and(|(last_good, live)| last_good.pod != live.owners.pod);
        let crashes = status.reason() == Reason::CrashLoop && is_edited && set.replicas == 1;
        let promises_rollback = status
            .message()
            .contains("rolls back after 3 crashes, or at");
        let denies_rollback = status.message().contains("cannot roll back");
        checks.require_if(
            RollbackIsAnnounced,
            crashes && set.last_good,
            promises_rollback && pod.restarts < 2,
        );
        checks.require_if(
            RollbackIsAnnounced,
            crashes && !set.last_good,
            denies_rollback,
        );

        let waited = pod
            .unschedulable
            .as_ref()
            .filter(|it| it.message == NO_ROOM)
            .map(|it| seen.meta.now - it.since);
        let lacks_room = waited > Some(TimeDelta::minutes(1));
        let is_unexplained = matches!(
            status.reason(),
            Reason::BrokersStarting
                | Reason::BrokerRestarting
                | Reason::BrokerNotReady
                | Reason::BrokerNotBack
        );
        checks.require_if(FaultsAreNamed, lacks_room, !is_unexplained);
    }
}
