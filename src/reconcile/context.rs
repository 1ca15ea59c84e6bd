//! What the reconciles of all kinds have in common.

use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use kube::core::object::HasStatus;
use kube::runtime::controller::Action;
use rivven_fsm::warning::Warning;
use rivven_fsm::{Condition, ConditionStatus, ConditionType, Decision, Kind, Phase, Reason};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tracing::{error, info, warn};

use super::retry;
use super::slots::{Turn, Turns};
use crate::controllers::triggers::ClusterChanges;
use crate::k8s::error::ObserveError;
use crate::k8s::malformed::{RecordedStatus, recorded_status};
use crate::k8s::permits::Permits;
use crate::k8s::write::error::StepError;
use crate::k8s::write::executor::Executor;
use crate::k8s::write::status;
use crate::k8s::written;
use crate::names;
use crate::observer::Observer;
use crate::process::metrics::{Category, Metrics, Outcome, StepOutcome};
use crate::shared::auth_secret::forget_secrets;

/// How soon to look again at an object after a step of it was refused: what that was remembered as
/// changes the decision.
pub(crate) const AFTER_REFUSAL: Duration = Duration::from_millis(100);

/// How soon to look again at an object whose own last write the cache does not show yet.
const CACHE_LAG: Duration = Duration::from_millis(50);

/// The same where it does not show an object that was made for this one. The watch that brings that
/// wakes this one.
const MADE_LAG: Duration = Duration::from_millis(500);

/// What every reconcile has at hand.
pub struct Context {
    /// Reads Kubernetes and the brokers.
    pub observer: Observer,
    /// Writes to them.
    pub executor: Executor,
    /// The operator's own metrics.
    pub metrics: Metrics,
    /// How often every object is looked at again although nothing happened.
    pub resync: Duration,

    /// The clusters whose canary shows something new.
    pub(crate) canaries: ClusterChanges,
    injects_panics: bool,
    /// Limits the retention runs that read records at once, because a page may take 20 MiB.
    pub(crate) record_readers: Permits,
    turns: Turns,

    clock: Clock,
}

/// Tells the time.
type Clock = Arc<dyn Fn() -> DateTime<Utc> + Send + Sync>;

/// A reconcile that failed: a fault, retried with back-off.
#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    /// Something could not be read.
    #[error(transparent)]
    Observe(#[from] ObserveError),
    /// A write failed.
    #[error(transparent)]
    Step(#[from] StepError),
}

impl ReconcileError {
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
    /// A context.
    pub fn new(
        observer: Observer,
        mut executor: Executor,
        metrics: Metrics,
        resync: Duration,
    ) -> Self {
        executor.memory = observer.memory.clone();
        Self {
            observer,
            executor,
            metrics,
            resync,
            record_readers: Permits::new(2),
            turns: Turns::default(),
            canaries: ClusterChanges::new(),
            injects_panics: false,
            clock: Arc::new(Utc::now),
        }
    }

    /// The same with another clock: where time is a model, decisions take the model's.
    #[must_use]
    pub fn with_clock(self, clock: impl Fn() -> DateTime<Utc> + Send + Sync + 'static) -> Self {
        Self {
            clock: Arc::new(clock),
            ..self
        }
    }

    /// For tests: the reconcile of an object with the annotation `rivven.io/test-panic` panics.
    #[doc(hidden)]
    #[must_use]
    pub fn injecting_panics(self, injects_panics: bool) -> Self {
        Self {
            injects_panics,
            ..self
        }
    }

    /// Now, as decisions take it.
    pub(crate) fn now(&self) -> DateTime<Utc> {
        (self.clock)()
    }

    /// The object once it can be decided about, with its place among the reconciles that run, or
    /// when to look at it again.
    pub(crate) async fn ready<K>(
        &self,
        kind: Kind,
        meta: &ObjectMeta,
        read: Result<K, String>,
        began: Instant,
    ) -> Result<Result<(K, Turn), Action>, ReconcileError>
    where
        K: Resource<DynamicType = ()> + DeserializeOwned,
    {
        self.observer.caches().synced(meta).await;
        if let Some(wait) = self.lags(meta) {
            return Ok(Err(wait));
        }
        let namespace = meta.namespace.as_deref().unwrap_or_default();
        let Some(turn) = self.turns.take(kind, namespace) else {
            return Ok(Err(Action::requeue(self.turns.later())));
        };
        let object = match read {
            Ok(object) => Ok(object),
            Err(message) => self.unreadable(kind, meta, &message, began).await?,
        };
        if self.injects_panics
            && let Ok(object) = &object
        {
            crate::process::panics::inject(object.meta());
        }
        Ok(object.map(|object| (object, turn)))
    }

    /// Whether the cache is behind this process's own last write to the object. Closes the race
    /// between a write and the watch that brings it back: a decision from the status before would
    /// write, and tell, the same transition twice.
    fn lags(&self, meta: &ObjectMeta) -> Option<Action> {
        let (memory, uid) = (&self.observer.memory, meta.uid.as_deref()?);
        let cached = version(meta.resource_version.as_deref());
        let pending = memory.get(uid, |state| {
            state
                .written_version
                .take_if(|written| Some(*written) <= cached);
            state.written_version
        });
        if pending.is_some() {
            return Some(Action::requeue(CACHE_LAG));
        }
        (!written::are_cached(memory, &self.observer.caches, uid))
            .then(|| Action::requeue(MADE_LAG))
    }

    /// Notes this process's own write to an object.
    pub(crate) fn wrote(&self, written: &ObjectMeta) {
        if let (Some(uid), Some(version)) =
            (&written.uid, version(written.resource_version.as_deref()))
        {
            self.observer
                .memory
                .update(uid, |state| state.written_version = Some(version));
        }
    }

    /// Whether a watch brings back what this process wrote last, which knows it and has said when
    /// to look again.
    pub(crate) fn is_echo(&self, meta: &ObjectMeta) -> bool {
        let seen = version(meta.resource_version.as_deref());
        seen.is_some()
            && seen
                == meta
                    .uid
                    .as_ref()
                    .and_then(|uid| self.observer.memory.get(uid, |state| state.written_version))
    }

    /// Forgets an object that is gone, or whose reconcile panicked.
    pub(crate) fn forget(&self, kind: Kind, meta: &ObjectMeta) {
        self.metrics.forget(
            kind,
            meta.namespace.as_deref().unwrap_or_default(),
            meta.name.as_deref().unwrap_or_default(),
        );
        if let (Kind::Cluster, Some(namespace), Some(name)) = (kind, &meta.namespace, &meta.name) {
            self.observer
                .brokers()
                .forget(namespace, |pod| names::ordinal(name, pod).is_some());
            let uid = meta.uid.as_deref().unwrap_or_default();
            forget_secrets(&self.observer, namespace, uid);
        }
        if let (Kind::Connect, Some(namespace), Some(name)) = (kind, &meta.namespace, &meta.name) {
            self.observer
                .brokers()
                .forget_workers(namespace, |worker| names::is_worker(name, worker));
        }
        if let Some(uid) = &meta.uid {
            self.observer.memory.remove(uid);
            self.observer.read_cache.remove_owned(uid);
        }
    }

    /// Shows in the metrics where an object stands, as its status does: also while a step fails.
    pub(crate) fn show<S>(&self, kind: Kind, meta: &ObjectMeta, decision: &Decision<S>) {
        let (namespace, name) = (
            meta.namespace.as_deref().unwrap_or_default(),
            meta.name.as_deref().unwrap_or_default(),
        );
        self.metrics.object(kind, namespace, name, decision);
    }

    /// Writes the status that tells of a decision. Called before the steps run, so that a person
    /// sees what is about to happen. `recorded`: the phase that the object is in; `among`: what
    /// many such objects have in common.
    pub(crate) async fn record<K, S>(
        &self,
        kind: Kind,
        object: &mut K,
        status: K::Status,
        decision: &Decision<S>,
        (recorded, among): (Option<Phase>, Option<&ObjectReference>),
    ) -> Result<(), StepError>
    where
        K: Resource<DynamicType = ()> + HasStatus,
        K::Status: Default + Serialize,
    {
        let none = K::Status::default();
        let before = object.status().unwrap_or(&none);
        let refusal = decision
            .condition(ConditionType::SpecAccepted)
            .filter(|accepted| {
                // Every upgrade passes through the check of its image.
                accepted.status == ConditionStatus::False
                    && accepted.reason != Reason::CheckingImage
                    && !says(before, accepted)
            });
        let warnings: Vec<&Condition> = Warning::ALL
            .iter()
            .filter_map(|warning| decision.condition(warning.condition))
            .filter(|warning| !says(before, warning))
            .collect();
        let began = Instant::now();
        let written = self
            .executor
            .write_status::<K>(object.meta(), before, &status)
            .await?;
        self.show(kind, object.meta(), decision);
        let Some(written) = written else {
            return Ok(());
        };
        self.turns.wrote_within(kind, began.elapsed());
        self.wrote(&written);
        *object.meta_mut() = written;
        *object.status_mut() = Some(status);
        for warning in warnings {
            self.executor
                .tell_warning(
                    object,
                    warning.kind.as_str(),
                    warning.reason,
                    warning.message.clone(),
                )
                .await;
        }
        if self.count_transition(kind, recorded, decision) {
            let from = recorded.map_or("new", Phase::as_str);
            info!(
                object = %named(kind, object.meta()),
                outcome = %format_args!("{from} -> {}: {}", decision.phase, decision.message),
                reason = %decision.reason,
            );
            self.executor
                .tell_transition(object, among, recorded, decision)
                .await;
        } else if let Some(refusal) = refusal {
            // An object that serves stays Ready, and its phase tells nothing of the change.
            let (reason, message) = (refusal.reason, refusal.message.clone());
            info!(object = %named(kind, object.meta()), outcome = %message, %reason);
            self.executor
                .tell_warning(object, "SpecAccepted", reason, message)
                .await;
        }
        Ok(())
    }

    /// Counts what was decided, if it is a change of phase, and says whether it is.
    pub(crate) fn count_transition<S>(
        &self,
        kind: Kind,
        recorded: Option<Phase>,
        decision: &Decision<S>,
    ) -> bool {
        if let Some(refused) = &decision.illegal_transition {
            error!(%refused, "a change of phase outside the table was refused");
            self.metrics.illegal_transition(refused);
        }
        let changes = recorded != Some(decision.phase);
        if changes {
            self.metrics.transition(kind, recorded, decision.phase);
        }
        changes
    }

    /// Reports an object that cannot be read as its type on the object itself, and touches nothing
    /// else. If it is being deleted, the operator has to take its finalizer off: then this gives
    /// what stands in for the object.
    async fn unreadable<K>(
        &self,
        kind: Kind,
        meta: &ObjectMeta,
        message: &str,
        began: Instant,
    ) -> Result<Result<K, Action>, ReconcileError>
    where
        K: Resource<DynamicType = ()> + DeserializeOwned,
    {
        let before = recorded_status::<K>(&self.observer, meta).await?;
        if before.metadata.deletion_timestamp.is_some() {
            return Ok(Ok(before.stand_in()?));
        }
        let decision = Decision::<()>::malformed(kind, before.phase, message);
        if self
            .record_untyped::<K>(kind, meta, &before, &decision)
            .await?
        {
            warn!(object = %named(kind, meta), outcome = %format_args!("malformed: {}", decision.message));
        }
        Ok(Err(self.next(kind, meta, &decision, began)))
    }

    /// Writes phase, reason, message and conditions, and leaves the rest of the status. Returns
    /// whether that changed it.
    pub(crate) async fn record_untyped<K>(
        &self,
        kind: Kind,
        meta: &ObjectMeta,
        before: &RecordedStatus,
        decision: &Decision<()>,
    ) -> Result<bool, StepError>
    where
        K: Resource<DynamicType = ()>,
    {
        let mut after = before.raw.clone();
        after["phase"] = json!(decision.phase.as_str());
        after["reason"] = json!(decision.reason.as_str());
        after["message"] = json!(decision.message);
        after["observedGeneration"] = json!(meta.generation);
        after["conditions"] = json!(status::conditions(
            decision,
            &before.conditions,
            meta.generation,
            &status::kubernetes_time(self.now())
        ));
        let written = self
            .executor
            .write_status::<K>(meta, &before.raw, &after)
            .await?;
        self.show(kind, meta, decision);
        Ok(written.inspect(|written| self.wrote(written)).is_some())
    }

    /// Logs, counts and tells what became of a step. `among`: what many such objects have in
    /// common.
    pub(crate) async fn tell_step<K>(
        &self,
        kind: Kind,
        object: &K,
        among: Option<&ObjectReference>,
        step: &'static str,
        outcome: &Result<String, StepError>,
    ) where
        K: Resource<DynamicType = ()>,
    {
        self.count_step(kind, object, step, outcome);
        match outcome {
            Ok(note) => {
                info!(object = %named(kind, object.meta()), %step, outcome = %note);
                self.executor
                    .tell_step(object, among, step, Ok(note.clone()))
                    .await;
            }
            Err(error) if error.is_fault() => {
                self.executor
                    .tell_step(object, among, step, Err(error.to_string()))
                    .await;
            }
            Err(_) => {}
        }
    }

    /// Counts one step, and logs it if it was not done.
    pub(crate) fn count_step<K>(
        &self,
        kind: Kind,
        object: &K,
        step: &'static str,
        outcome: &Result<String, StepError>,
    ) where
        K: Resource<DynamicType = ()>,
    {
        let counted = match outcome {
            Ok(_) => StepOutcome::Done,
            // The status tells of it.
            Err(StepError::Noted(_)) => StepOutcome::Failed,
            Err(error) if error.is_fault() => {
                warn!(object = %named(kind, object.meta()), %step, outcome = %format_args!("failed: {error}"));
                StepOutcome::Failed
            }
            Err(error) => {
                info!(object = %named(kind, object.meta()), %step, outcome = %format_args!("decided anew: {error}"));
                StepOutcome::Moved
            }
        };
        self.metrics.step(kind, step, counted);
    }

    /// The finalizer was taken off. The object may be gone by now, and nobody would take away what
    /// is counted of it from here on; if it stays, as others hold it, that write brings it back.
    pub(crate) fn released(&self, kind: Kind, meta: &ObjectMeta) -> Action {
        self.forget(kind, meta);
        Action::await_change()
    }

    /// When to look again after a decision was carried out.
    pub(crate) fn next<S>(
        &self,
        kind: Kind,
        meta: &ObjectMeta,
        decision: &Decision<S>,
        began: Instant,
    ) -> Action {
        let outcome = match (decision.steps.is_empty(), decision.blocked_by.is_empty()) {
            (false, _) => Outcome::Progressing,
            (true, false) => Outcome::Waiting,
            (true, true) => Outcome::Converged,
        };
        self.metrics.reconciled(kind, outcome, began.elapsed());
        if let Some(uid) = &meta.uid {
            retry::reset(&self.observer.memory, uid);
        }
        Action::requeue(
            decision
                .requeue
                .unwrap_or_else(|| spread(self.resync, meta))
                .max(CACHE_LAG),
        )
    }

    /// How long to wait after a failure. What is no fault is looked at anew when a watch brings
    /// what moved; where none does, or an API server is too busy, asking at one pace for ever would
    /// not help.
    pub(crate) fn back_off(
        &self,
        kind: Kind,
        meta: &ObjectMeta,
        error: &ReconcileError,
    ) -> Duration {
        self.metrics.failed(kind, error.category());
        let uid = meta.uid.as_deref().unwrap_or_default();
        let wait = retry::next_delay(&self.observer.memory, uid);
        if !matches!(error, ReconcileError::Step(step) if !step.is_fault()) {
            warn!(object = %named(kind, meta), outcome = %error, retry_in = %format_args!("{wait:.1?}"));
        }
        wait
    }
}

/// Whether a status has this condition already.
fn says(status: &impl Serialize, condition: &Condition) -> bool {
    let same = |told: &Value| {
        told["type"] == condition.kind.as_str() && told["message"] == condition.message.as_str()
    };
    let status = json!(status);
    let mut told = status["conditions"].as_array().into_iter().flatten();
    told.any(same)
}

/// An object as log lines name it: `RivvenCluster default/quickstart`.
pub(crate) fn named(kind: Kind, meta: &ObjectMeta) -> String {
    let [namespace, name] =
        [&meta.namespace, &meta.name].map(|part| part.as_deref().unwrap_or_default());
    format!("{kind} {namespace}/{name}")
}

/// The resync of each object at a time of its own, within a tenth, so that a thousand objects do
/// not come at once.
fn spread(resync: Duration, meta: &ObjectMeta) -> Duration {
    let part = meta
        .uid
        .as_deref()
        .unwrap_or_default()
        .bytes()
        .fold(0_u32, |sum, byte| {
            sum.wrapping_mul(31).wrapping_add(byte.into())
        })
        % 100;
    resync.mul_f64(1.0 - f64::from(part) / 1000.0)
}

/// A `resourceVersion` as the number it is.
fn version(text: Option<&str>) -> Option<u64> {
    text?.parse().ok()
}
