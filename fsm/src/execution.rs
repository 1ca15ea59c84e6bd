//! Rules for how the reconcile loop executes the steps of each resource kind.

use std::fmt::Debug;
use std::time::Duration;

use crate::backup;
use crate::cluster;
use crate::connect;
use crate::decision::Decision;
use crate::phase::Kind;
use crate::reason::Reason;
use crate::restore;
use crate::topic;
use crate::user;

/// By default, steps run in order, and the first that does not succeed ends the reconcile.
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

impl StepRules for cluster::Step {
    fn label(&self) -> &'static str {
        self.name()
    }

    fn failed(&self, decision: &Decision<Self>, error: &str) -> Decision<Self> {
        cluster::step_failed(decision, self, error)
    }

    /// External access neither blocks the brokers nor waits for them.
    fn runs_after_failure(&self) -> bool {
        self.is_external_access()
    }

    /// The brokers must not stop for a volume expansion that was rejected.
    fn runs_after_rejection(&self) -> bool {
        !matches!(self, Self::Scale { replicas: 0, .. })
    }

    fn retry_after(&self, decision: &Decision<Self>, backoff: Duration) -> Duration {
        cluster::retry_after(decision, self, backoff)
    }

    /// Canary topic steps get no Event, because the phase reports their results.
    fn reports_success(&self) -> bool {
        !matches!(self, Self::CreateCanary { .. } | Self::RecordCanary(_))
    }

    fn removes_finalizer(&self) -> bool {
        self.releases()
    }
}

impl StepRules for topic::Step {
    fn label(&self) -> &'static str {
        self.name()
    }

    fn failed(&self, decision: &Decision<Self>, error: &str) -> Decision<Self> {
        topic::step_failed(decision, self, error)
    }

    fn removes_finalizer(&self) -> bool {
        self.releases()
    }

    fn reports_success(&self) -> bool {
        !self.is_told_by_the_phase()
    }

    fn is_transient(decision: &Decision<Self>) -> bool {
        topic::is_passing(decision)
    }
}

impl StepRules for connect::Step {
    fn label(&self) -> &'static str {
        self.name()
    }

    fn failed(&self, decision: &Decision<Self>, error: &str) -> Decision<Self> {
        connect::step_failed(decision, self, error)
    }

    /// The caches lag by different amounts. A decision based on them could reassign a connector that
    /// still runs, or stop a connector that has moved.
    fn needs_live_read(&self) -> bool {
        self.places()
    }

    fn runs_after_rejection(&self) -> bool {
        self.outlives_refused_topic()
    }

    fn removes_finalizer(&self) -> bool {
        self.releases()
    }
}

impl StepRules for backup::Step {
    fn label(&self) -> &'static str {
        self.name()
    }

    fn failed(&self, decision: &Decision<Self>, error: &str) -> Decision<Self> {
        backup::step_failed(decision, self, error)
    }

    /// A stale cache may not show that the backup has succeeded, so the backup would run twice.
    fn needs_live_read(&self) -> bool {
        *self == Self::Apply(backup::Object::Job)
    }
}

impl StepRules for restore::Step {
    fn label(&self) -> &'static str {
        self.name()
    }

    fn failed(&self, decision: &Decision<Self>, error: &str) -> Decision<Self> {
        restore::step_failed(decision, self, error)
    }

    /// A stale cache may not show that the restore has succeeded, so the restore would run twice.
    fn needs_live_read(&self) -> bool {
        *self == Self::Apply
    }
}

impl StepRules for user::Step {
    fn label(&self) -> &'static str {
        self.name()
    }

    fn failed(&self, decision: &Decision<Self>, error: &str) -> Decision<Self> {
        decision.failed_at(Kind::User, Reason::StepFailed, self.name(), error)
    }

    /// A stale cache may show the previous request, and a second rotation would end a password in use.
    fn needs_live_read(&self) -> bool {
        *self == Self::StagePassword
    }

    fn removes_finalizer(&self) -> bool {
        *self == Self::RemoveFinalizer
    }
}
