//! Requests for a restart, and the disruption budget that a restart meets.

use rivven_fsm::change::restarted_at;
use rivven_fsm::cluster::plan::storage::Mounts;
use rivven_fsm::cluster::{Budget, LiveBudget, Step};
use rivven_fsm::facts::Pod;
use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::Reason;

use super::spec::Template;
use super::state::{BROKERS, Cluster, Fault};
use crate::sequences::catalog::Property::{
    BudgetAllowsRollout, DrainsAreSafe, OnlyRequestedRestarts, SilenceCanBeCured,
};
use crate::sequences::run::Checks;

/// The annotations of the cluster that request a restart.
#[derive(Clone, Default, PartialEq)]
pub struct RestartRequest {
    count: u32,
    pub value: Option<String>,
    is_urgent: bool,
}

impl RestartRequest {
    pub fn renew(&mut self, is_urgent: bool) {
        self.count += 1;
        self.value = Some(self.count.to_string());
        self.is_urgent = is_urgent;
    }
}

impl Cluster {
    /// The request for a restart that a pod was created with. 0 stands for none.
    fn restarts_of(&self, n: u32) -> Option<u32> {
        self.pod(n).filter(|it| !it.terminating)?;
        Some(self.process(n).template?.owners.restarts)
    }

    pub fn observe_restart(&mut self, checks: &mut Checks) {
        let value = |number: u32| (number > 0).then(|| number.to_string());
        let template = self
            .objects
            .objects
            .stateful_set
            .as_ref()
            .and(self.template)
            .map(|it| value(it.owners.restarts));
        let running: Vec<_> = (0..BROKERS)
            .filter_map(|n| self.restarts_of(n))
            .map(value)
            .collect();
        let request = self.restart_request.value.as_deref();
        let chosen = restarted_at(request, template.clone(), &running);
        let is_requested = request.is_some_and(|it| !it.is_empty());
        let has_begun = template.as_ref().is_some_and(|it| running.contains(it));
        checks.require_if(
            OnlyRequestedRestarts,
            is_requested,
            chosen.as_deref() == request,
        );
        checks.require_if(
            OnlyRequestedRestarts,
            !is_requested && has_begun,
            template.as_ref() == Some(&chosen),
        );
        checks.require_if(
            OnlyRequestedRestarts,
            request == Some("") && !has_begun && !running.is_empty(),
            running.contains(&chosen),
        );
        self.restarts = chosen.and_then(|it| it.parse().ok()).unwrap_or(0);
        self.objects.rollout.urgent_restarts = (0..BROKERS)
            .filter(|_| is_requested && self.restart_request.is_urgent)
            .filter(|n| self.restarts_of(*n).is_some_and(|it| it != self.restarts))
            .collect();
        let version = |it: Template| (it.owners.version, it.owners.is_mistyped);
        self.objects.rollout.changes_version =
            self.process(0).template.map(version) != self.template.map(version);
    }

    /// Whether the only broker serves its clients, and does not answer the operator.
    pub fn is_silent(&self) -> bool {
        let set = self.objects.objects.stateful_set.as_ref();
        self.objects.spec.replicas == 1
            && set.is_some_and(|it| it.replicas == 1)
            && self.serves(0)
            && self.process(0).fault == Some(Fault::Silent)
    }

    pub fn may_restart_silent(&self) -> bool {
        self.objects.rollout.urgent_restarts.contains(&0) && !self.objects.rollout.changes_version
    }

    pub fn check_silence(&self, decision: &Decision<Step>, checks: &mut Checks) {
        let status = decision.status();
        if status.reason() != Reason::BrokerSilent || !self.is_silent() {
            return;
        }
        checks.require(SilenceCanBeCured, status.message().contains("--now"));
        let revision = self
            .objects
            .objects
            .stateful_set
            .as_ref()
            .and_then(|it| it.update_revision.as_ref());
        let is_due = revision
            .zip(self.pod(0))
            .is_some_and(|(it, pod)| *it != pod.revision);
        checks.require_if(
            SilenceCanBeCured,
            is_due && !self.objects.spec.paused && self.objects.security.certificate.is_none(),
            !self.may_restart_silent() || !decision.steps().is_empty(),
        );
    }

    fn protects_mount(&self) -> bool {
        !self.objects.storage.expansions.is_empty() && Mounts::of(&self.objects).close_budget()
    }

    fn is_budget_closed(&self) -> bool {
        Budget::desired(
            self.max_unavailable,
            &self.objects.brokers,
            &self.objects.membership.partitions,
        )
        .is_some_and(|it| it.max_unavailable == 0 || self.protects_mount())
    }

    fn is_known_to_lag(&self, n: u32) -> bool {
        self.objects.known_partitions().is_some()
            && self
                .partitions
                .iter()
                .any(|it| it.replicas.contains(&n) && !it.in_sync.contains(&n))
    }

    fn has_deleted_claim(&self, n: u32) -> bool {
        self.objects
            .claim(n)
            .is_some_and(|it| it.deleting && it.bound)
    }

    pub fn check_budget(&self, checks: &mut Checks) {
        let is_closed = self.is_budget_closed();
        let lags = (0..BROKERS).any(|n| self.serves(n) && self.is_known_to_lag(n));
        checks.require_if(
            DrainsAreSafe,
            lags && self.max_unavailable.is_some(),
            is_closed,
        );
        let would_lose_volume = (0..BROKERS).any(|n| self.runs(n) && self.has_deleted_claim(n));
        checks.require_if(DrainsAreSafe, would_lose_volume, is_closed);
        let would_not_mount = (0..self.objects.spec.replicas).any(|n| self.depends_on_mount(n));
        checks.require_if(
            DrainsAreSafe,
            would_not_mount && self.max_unavailable.is_some(),
            is_closed,
        );
        // A ready broker that does not answer may serve.
        let has_error = (0..BROKERS)
            .any(|n| self.pod(n).is_some_and(Pod::is_up) && self.process(n).expansion.is_damaged());
        checks.require_if(DrainsAreSafe, self.protects_mount(), has_error);
    }

    pub fn check_eviction(&self, n: u32, checks: &mut Checks) {
        let budget = LiveBudget {
            is_closed: self.is_budget_closed(),
            blocks_drains: self.max_unavailable == Some(0),
        };
        let is_deleted = budget.is_bypassed(&self.objects, n);
        // While the budget is open, only an eviction keeps a drain from taking a second broker.
        checks.require_if(
            DrainsAreSafe,
            !budget.is_closed && !self.serves_expired(n),
            !is_deleted,
        );
        let has_deleted_claim = (0..BROKERS).any(|n| self.has_deleted_claim(n));
        checks.require_if(
            BudgetAllowsRollout,
            budget.is_closed && self.serves(n) && !has_deleted_claim,
            is_deleted,
        );
    }
}
