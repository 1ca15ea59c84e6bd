//! What all connections share for logins and rules.

use std::sync::Arc;

use rivven_broker_client::access::{Policy, Refusal, Status};
use tokio::sync::watch;

use super::failures::Failures;
use super::policy::InForce;
use super::refusals::Refusals;
use crate::metrics::Metrics;

pub(crate) struct Gate {
    pub(super) policies: watch::Receiver<Arc<InForce>>,
    pub(super) failures: Failures,
    pub(super) refusals: Refusals,
    pub(super) metrics: Arc<Metrics>,
}

impl Gate {
    pub(crate) fn new(policies: watch::Receiver<Arc<InForce>>, metrics: Arc<Metrics>) -> Self {
        Self {
            policies,
            failures: Failures::default(),
            refusals: Refusals::new(metrics.clone()),
            metrics,
        }
    }

    pub(super) fn in_force(&self) -> Arc<InForce> {
        self.policies.borrow().clone()
    }

    pub(crate) fn status(&self) -> Status {
        Status {
            quotas: true,
            ..self.in_force().status.clone()
        }
    }

    pub(crate) fn policy(&self) -> Arc<Policy> {
        self.policies.borrow().policy.clone()
    }

    pub(crate) fn refusals(&self) -> Vec<Refusal> {
        self.refusals.list()
    }
}
