//! The rules of steps, as methods that take a [`Decision`].

use std::fmt::Debug;
use std::time::Duration;

use super::decision::Decision;
use crate::phase::Kind;
use crate::reason::Reason;
use crate::reconcile::HasRules;
use crate::status::phase_after_failure;
use crate::{backup, cluster, connect, restore, topic, user};

/// By default, steps run in order, and the first that does not succeed ends the reconcile.
#[cfg_attr(any(clippy, doc), deprecated = "use reconcile::HasRules")]
pub trait StepRules: Debug + Sized {
    /// Returns the step's name in metrics and Events.
    fn label(&self) -> &'static str;

    /// Returns the decision to report after this step of `decision` has failed.
    fn failed(&self, decision: &Decision<Self>, error: &str) -> Decision<Self>;

    /// The step must be decided from the API server's state, not from caches.
    fn needs_live_read(&self) -> bool {
        false
    }

    /// The step still runs after an earlier one has failed.
    fn runs_after_failure(&self) -> bool {
        false
    }

    /// Whether the step runs after an earlier one was rejected. If not, later steps are skipped too.
    fn runs_after_rejection(&self) -> bool {
        false
    }

    /// Returns when to reconcile again while this step of `decision` is in back-off.
    fn retry_after(&self, _decision: &Decision<Self>, backoff: Duration) -> Duration {
        backoff
    }

    fn removes_finalizer(&self) -> bool {
        false
    }

    /// Whether a success is logged and gets an Event. Failures are always reported.
    fn reports_success(&self) -> bool {
        true
    }

    /// Whether the phase ends within this reconcile. Such a phase is counted but not written to the status.
    fn is_transient(_decision: &Decision<Self>) -> bool {
        false
    }
}

macro_rules! forward_rules {
    ($($step:ty: $kind:expr,)+) => {$(
        impl StepRules for $step {
            fn label(&self) -> &'static str {
                self.rules().name
            }

            fn failed(&self, decision: &Decision<Self>, error: &str) -> Decision<Self> {
                let phase = phase_after_failure($kind, decision.phase);
                let reason = Reason::nearest(self.rules().failure);
                decision.failed($kind, phase, reason, format!("{} failed: {error}", self.label()))
            }

            fn needs_live_read(&self) -> bool {
                self.rules().needs_live_read
            }

            fn runs_after_failure(&self) -> bool {
                self.rules().runs_after_failure
            }

            fn runs_after_rejection(&self) -> bool {
                self.rules().runs_after_rejection
            }

            fn removes_finalizer(&self) -> bool {
                self.rules().removes_finalizer
            }

            fn reports_success(&self) -> bool {
                self.rules().reports_success
            }

            fn retry_after(&self, decision: &Decision<Self>, backoff: Duration) -> Duration {
                self.rules().retry_after(backoff, decision.requeue)
            }

            fn is_transient(decision: &Decision<Self>) -> bool {
                crate::reconcile::is_transient($kind, &decision.steps, decision.requeue)
            }
        }
    )+};
}

forward_rules! {
    backup::Step: Kind::Backup,
    cluster::Step: Kind::Cluster,
    connect::Step: Kind::Connect,
    restore::Step: Kind::Restore,
    topic::Step: Kind::Topic,
    user::Step: Kind::User,
}
