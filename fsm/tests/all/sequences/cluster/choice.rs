//! Checks the choice of what runs against the true state.

use rivven_fsm::Phase;
use rivven_fsm::change::pod_check::DryRun;
use rivven_fsm::change::{Logins, Network, Revision};
use rivven_fsm::cluster::successor::NextPod;
use rivven_fsm::cluster::{Object, Step};
use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::ConditionType;

use super::spec::{Spec, Template};
use super::state::Cluster;
use crate::common::values::text;
use crate::sequences::catalog::Property::{
    AbortedStayHidden, CheckedFirst, QuietUpgrade, RequestedRuns, RollbackCanStart,
    RollbackKeepsAccess,
};
use crate::sequences::run::Checks;

impl Cluster {
    pub fn check_requested(&self, decision: &Decision<Step>, checks: &mut Checks) {
        let is_refused = decision
            .status()
            .condition(ConditionType::SpecAccepted)
            .is_some_and(|it| it.status != true.into());
        if decision.status().phase() == Phase::Ready
            && decision.steps().is_empty()
            && !self.objects.spec.paused
            && !is_refused
        {
            let owners = self.spec.template(self.restarts).owners;
            let runs = self.template.is_some_and(|it| it.owners == owners);
            let is_recorded = self
                .history
                .accepted
                .as_ref()
                .is_some_and(|it| it.has_same_spec(&self.spec));
            checks.require(RequestedRuns, runs && is_recorded);
        }
    }

    /// Asks the guard of the next pod, as the operator does just before each step.
    pub fn holds_stop(&mut self, step: &Step, checks: &mut Checks) -> bool {
        let is_refused =
            !self.skips_pod_check && self.template.is_some_and(|it| !self.obstacles.admit(&it));
        let mut successor = NextPod::default();
        if is_refused && NextPod::is_needed(&self.objects, step) {
            successor.dry_run = DryRun::Refused(text());
        }
        if let Some(why) = successor.refusal() {
            self.edit_pod(0, |pod| pod.held = Some(why));
            return true;
        }
        let is_only_broker = self.objects.spec.replicas == 1 && self.serves(0);
        let has_to_serve = !self.objects.spec.stopped && self.objects.deletion.is_none();
        checks.require_if(
            CheckedFirst,
            step.is_disruptive() && is_only_broker && has_to_serve,
            !is_refused,
        );
        false
    }

    pub fn check_choice(&self, step: &Step, checks: &mut Checks) {
        let (Some(before), Some(after)) = (&self.history.accepted, &self.desired.accepted) else {
            return;
        };
        let (Some(live), Some(next)) = (self.template, self.desired_template) else {
            return;
        };
        let is_single = before.release().replicas == 1;
        if let (Step::HaltRollout { .. }, Some(last_good)) = (step, &self.history.last_good) {
            let target = last_good.template(self.restarts);
            let can_start = self.obstacles.admit(&target) && !self.obstacles.lack_secret(&target);
            // With the same spec, the newer pod lacks the same.
            let is_checked = is_single
                && last_good.release().replicas == 1
                && !last_good.has_same_spec(&self.spec);
            checks.require_if(RollbackCanStart, is_checked, can_start);
        }
        if *step != Step::Apply(Object::StatefulSet) {
            return;
        }
        let loses_proxy = before.hides_aborted_records() && !after.hides_aborted_records();
        checks.require_if(
            AbortedStayHidden,
            self.objects.sidecars.has_aborted_records && !self.spec.pod.disables_proxy,
            !loses_proxy,
        );
        if let (Some(_), Some(last_good)) = (&self.desired.halt, &self.history.last_good) {
            let is_narrow = is_within(&after.network, &before.network)
                && is_within(&after.network, &last_good.network);
            checks.require(
                RollbackKeepsAccess,
                is_narrow && is_as_strict(after.logins, last_good.logins),
            );
            let is_stricter = !is_as_strict(last_good.logins, before.logins);
            let keeps_logins = is_as_strict(after.logins, before.logins);
            let is_comparable = last_good
                .logins
                .zip(before.logins)
                .is_some_and(|(a, b)| a.by_certificate == b.by_certificate);
            checks.require_if(
                RollbackKeepsAccess,
                is_stricter && is_comparable,
                keeps_logins,
            );
            let can_check_passwords = last_good.logins.is_none()
                && next.proxy.is_some()
                && before.logins.is_some_and(|it| !it.by_certificate);
            let has_other_cause = before.pod != last_good.pod;
            return checks.require_if(
                RollbackKeepsAccess,
                can_check_passwords && has_other_cause,
                keeps_logins,
            );
        }
        let is_running = self
            .objects
            .objects
            .stateful_set
            .as_ref()
            .is_some_and(|it| it.replicas > 0);
        let is_healthy = is_running
            && self.serves(0)
            && self.process(0).template.map(Template::without_memory)
                == Some(live.without_memory());
        let resumes = self.history.halt.is_some()
            && self
                .failed_template
                .is_some_and(|it| it.owners == next.owners);
        if !is_healthy || resumes || live.without_memory() == next.without_memory() {
            return;
        }
        checks.require(
            QuietUpgrade,
            live.without_memory().owners != next.without_memory().owners,
        );
        if is_single && before.template(0) != after.template(0) {
            checks.require(CheckedFirst, self.passes_checks(before, after));
        }
    }

    fn passes_checks(&self, before: &Spec, after: &Spec) -> bool {
        let live = before.template(0);
        let mut next = after.template(0);
        let is_new = [Some(before), self.history.last_good.as_ref()]
            .iter()
            .flatten()
            .all(|it| it.image_to_run() != after.image_to_run());
        if self.skips_pod_check {
            return !(is_new && self.obstacles.lack_version(&next));
        }
        if !self.obstacles.admit(&next) {
            return false;
        }
        let last_good = self.history.last_good.as_ref().map(|it| it.template(0));
        if last_good == Some(next) {
            return true;
        }
        // The broker starts without a proxy that it can do without. A running one may be needed at any time.
        let may_need_proxy =
            self.objects.sidecars.has_aborted_records || before.hides_aborted_records();
        next.proxy
            .take_if(|_| after.logins.is_none() && !may_need_proxy);
        !self.obstacles.fail_job(&live, &next, is_new)
    }
}

pub fn is_within(inner: &Network, outer: &Network) -> bool {
    let has_clients = match (&inner.clients, &outer.clients) {
        (Some(inner), Some(outer)) => inner.is_subset(outer),
        (_, outer) => outer.is_none(),
    };
    has_clients && (outer.has_external_access || !inner.has_external_access)
}

pub fn is_as_strict(logins: Option<Logins>, other: Option<Logins>) -> bool {
    other.is_none_or(|other| {
        logins.is_some_and(|it| {
            (it.has_rules || !other.has_rules) && (other.is_audited || !it.is_audited)
        })
    })
}
