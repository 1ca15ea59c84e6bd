//! The state that the reconciles of all kinds share.

use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::runtime::controller::Action;
use rivven_fsm::retention::CHECKPOINT_PERIOD;

use super::slots::Slots;
use crate::k8s::backoff::retry_after;
use crate::k8s::changes::Changes;
use crate::k8s::error::ObserveError;
use crate::k8s::write::error::StepError;
use crate::k8s::write::executor::Executor;
use crate::k8s::written::{self, version};
use crate::observer::Observer;
use crate::process::metrics::{Category, Metrics};

/// The requeue delay while the cache lacks our last write to the object.
pub(super) const CACHE_LAG: Duration = Duration::from_millis(50);

/// The delay while it lacks a write to an owned object, whose watch event triggers a reconcile too.
const OWNED_LAG: Duration = Duration::from_millis(500);

/// The dependencies of every reconcile.
#[derive(Clone)]
pub struct Context {
    /// Reads Kubernetes and the brokers.
    pub observer: Observer,
    /// Writes to them.
    pub executor: Executor,
    /// The operator's own metrics.
    pub metrics: Metrics,
    /// The interval at which unchanged objects are reconciled.
    pub resync: Duration,

    /// The clusters whose canary or retention has something new for their status.
    pub(crate) findings: Changes,
    /// The clusters whose logins or rules may have to change.
    pub(crate) access_inputs: Changes,
    /// The clusters whose logins or rules were written or confirmed.
    pub(crate) access_outcomes: Changes,
    /// Periodic reads count their turns from here.
    pub(crate) started: tokio::time::Instant,
    /// How far back from its newest checkpoint a source keeps the older ones.
    pub(crate) checkpoint_period: Duration,
    pub(super) injects_panics: bool,

    pub(super) slots: Slots,
}

pub(crate) type Reconciled = Result<Action, ReconcileError>;

/// A reconcile that failed: a fault, retried with back-off.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReconcileError {
    /// Something could not be read.
    #[error(transparent)]
    Observe(#[from] ObserveError),
    /// A write failed.
    #[error(transparent)]
    Step(#[from] StepError),
}

impl ReconcileError {
    pub(crate) fn retry_after(&self) -> Duration {
        match self {
            Self::Observe(ObserveError::Kubernetes { source, .. })
            | Self::Step(StepError::Kubernetes(source)) => retry_after(source),
            _ => Duration::ZERO,
        }
    }

    pub(crate) const fn category(&self) -> Category {
        match self {
            Self::Observe(ObserveError::Kubernetes { .. } | ObserveError::NoSuchKind { .. })
            | Self::Step(StepError::Kubernetes(_)) => Category::Kubernetes,
            Self::Step(
                StepError::Moved(_)
                | StepError::Held(_)
                | StepError::Noted(_)
                | StepError::NotLeading,
            ) => Category::Conflict,
            Self::Step(StepError::Broker(_)) => Category::Broker,
            Self::Observe(ObserveError::Internal(_)) | Self::Step(StepError::Internal(_)) => {
                Category::Internal
            }
        }
    }
}

impl Context {
    /// Creates a context.
    pub fn new(
        observer: Observer,
        mut executor: Executor,
        metrics: Metrics,
        resync: Duration,
    ) -> Self {
        executor.clock = Arc::clone(&observer.clock);
        executor.memory = observer.memory.clone();
        executor.read_cache = observer.reader.cache.clone();
        Self {
            observer,
            executor,
            metrics,
            resync,

            slots: Slots::default(),
            findings: Changes::new(),
            access_inputs: Changes::new(),
            access_outcomes: Changes::new(),
            started: tokio::time::Instant::now(),
            checkpoint_period: CHECKPOINT_PERIOD,
            injects_panics: false,
        }
    }

    /// Replaces the clock that decisions use, for simulated time.
    #[must_use]
    pub fn with_clock(mut self, clock: impl Fn() -> DateTime<Utc> + Send + Sync + 'static) -> Self {
        self.observer.clock = Arc::new(clock);
        self.executor.clock = Arc::clone(&self.observer.clock);
        self
    }

    /// For tests: the reconcile of an object with the annotation `rivven.io/test-panic` panics.
    #[must_use]
    pub fn injecting_panics(self, injects_panics: bool) -> Self {
        Self {
            injects_panics,
            ..self
        }
    }

    /// Keeps the checkpoints of sources for another period. For tests.
    #[must_use]
    pub const fn with_checkpoint_period(mut self, period: Duration) -> Self {
        self.checkpoint_period = period;
        self
    }

    /// Returns the current time for decisions.
    pub(crate) fn now(&self) -> DateTime<Utc> {
        (self.observer.clock)()
    }

    /// Returns how long to wait if the caches are behind our own writes. Closes the race between a
    /// write and its watch event: a decision from the old status would report a transition twice.
    pub(super) fn cache_lag(&self, meta: &ObjectMeta) -> Option<Duration> {
        let (memory, uid) = (&self.observer.memory, meta.uid.as_deref()?);
        if version(meta) < self.written_version(meta) {
            return Some(CACHE_LAG);
        }
        memory.update_last_write(uid, |last| last.version = None);
        (!written::are_cached(memory, &self.observer.caches, uid)).then_some(OWNED_LAG)
    }

    pub(super) fn record_write(&self, written: &ObjectMeta) {
        written::record_version(&self.observer.memory, written);
    }

    /// Returns whether a watch event is for our last write, whose reconcile has already requeued.
    pub(crate) fn is_own_write(&self, meta: &ObjectMeta) -> bool {
        version(meta).is_some() && version(meta) == self.written_version(meta)
    }

    fn written_version(&self, meta: &ObjectMeta) -> Option<u64> {
        let uid = meta.uid.as_deref()?;
        self.observer.memory.last_write(uid).version
    }
}
