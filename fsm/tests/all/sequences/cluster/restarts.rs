//! Requests for a restart, and the disruption budget that a restart meets.

use rivven_fsm::change::restarted_at;
use rivven_fsm::cluster::{Budget, LiveBudget};

use super::state::{BROKERS, Cluster};
use crate::sequences::catalog::Property::{
    BudgetAllowsRollout, DrainsAreSafe, OnlyRequestedRestarts,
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
        self.operations.urgent_restarts = (0..BROKERS)
            .filter(|_| is_requested && self.restart_request.is_urgent)
            .filter(|n| self.restarts_of(*n).is_some_and(|it| it != self.restarts))
            .collect();
    }

    fn budget(&self) -> Option<Budget> {
        Budget::desired(
            self.max_unavailable,
            &self.objects.brokers,
            &self.objects.partitions,
        )
    }

    fn is_budget_closed(&self) -> bool {
        self.budget().is_some_and(|it| it.max_unavailable == 0)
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
    }

    pub fn check_eviction(&self, n: u32, checks: &mut Checks) {
        let mut budget = LiveBudget::default();
        budget.is_closed = self.is_budget_closed();
        budget.blocks_drains = self.max_unavailable == Some(0);
        let is_deleted = budget.is_bypassed(&self.objects, &self.operations, n);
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
