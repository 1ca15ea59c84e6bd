//! Reconciles a `RivvenCluster`.

pub(crate) mod canary;
pub(crate) mod execute;
pub(crate) mod moves;
pub mod observe;
pub(crate) mod rejections;
pub mod render;
pub(crate) mod status;

use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rivven_broker_client::access::Mode;
use rivven_fsm::access::report_cluster;
use rivven_fsm::cluster::canary::Canary;
use rivven_fsm::cluster::{Input, Observation, Step};
use rivven_fsm::retention::{Enforcement, report_holds, report_kept};
use rivven_fsm::warning::Warning;
use rivven_fsm::{Decision, Kind, Phase, Reason};

use self::execute::canary::record_canary;
use self::execute::cluster_step;
use self::observe::conditions::{not_allowed_in_force, retention_status};
use self::observe::volumes::poll_interval;
use self::observe::{ClusterView, observe_cluster};
use crate::api::common::release;
use crate::api::{RivvenCluster, RivvenClusterSpec};
use crate::k8s::error::ObserveError;
use crate::k8s::key::identity;
use crate::k8s::write::error::StepResult;
use crate::memory::Access;
use crate::names;
use crate::observer::Observer;
use crate::process::clusters::ClusterFacts;
use crate::reconcile::{Context, Pass, Reconciler, STATUS_INTERVAL};
use crate::shared::access::state;
use crate::shared::auth_secret::forget_secrets;
use crate::shared::canary::has_reason;
use crate::shared::retention::hold;

pub(crate) struct Observed {
    view: ClusterView,
    canary: Canary,
    retention: Option<Enforcement>,
    poll_interval: Option<Duration>,
    /// The settings of the accepted spec that this installation does not allow.
    not_allowed: Vec<String>,
    connection_limit: Option<String>,
    /// The expired records that are kept until a person confirms a restore.
    kept_records: u64,
    /// Why retention waits for a backup, or no longer can.
    hold: Option<rivven_fsm::Cause>,
    access: Option<Arc<Access>>,
}

impl Reconciler for RivvenCluster {
    const KIND: Kind = Kind::Cluster;
    const OWNER_LABEL: Option<&str> = Some(names::CLUSTER);
    type Observed = Observed;
    type Step = Step;

    async fn observe(&self, ctx: &Context, _: Pass) -> Result<Observed, ObserveError> {
        let observer = &ctx.observer;
        let view = observe_cluster(observer, self, ctx.now()).await?;
        let seen = &view.observation;
        Ok(Observed {
            canary: observe::canary::observe(observer, self, seen).await,
            retention: retention_status(&observer.caches, &observer.memory, self, seen),
            connection_limit: observe::conditions::connection_limit(
                observer,
                self,
                seen,
                view.members
                    .first()
                    .map(|(_, broker)| broker)
                    .zip(view.token.as_ref()),
            )
            .await,
            kept_records: observe::conditions::kept_records(&observer.memory, self),
            hold: hold(
                &observer.memory,
                self,
                (identity(&self.metadata)[2], None),
                ctx.now(),
            ),
            access: state::remembered(observer, identity(&self.metadata)[2]),
            poll_interval: poll_interval(observer, seen),
            not_allowed: match seen.admission.refusals() {
                [] => Vec::new(),
                _ => not_allowed_in_force(&observer.caches, &observer.settings, self),
            },
            view,
        })
    }

    fn decide(&self, observed: &Observed, _: DateTime<Utc>) -> Decision<Step> {
        let seen = &observed.view.observation;
        let (operations, canary) = (&observed.view.operations, Some(&observed.canary));
        let mut decision = Input::new(seen, operations, canary, seen.seen_at).decide();
        if let Some(retention) = &observed.retention {
            let [namespace, name, _] = identity(&self.metadata);
            decision = report_kept(
                retention.tell(decision),
                observed.kept_records,
                (namespace, name),
            );
        }
        decision = report_holds(decision, observed.hold.as_ref());
        if let Some(interval) = observed.poll_interval {
            decision = decision.look_again_in(interval);
        }
        let backup_problem = &observed.view.operations.rebuild.backup_problem;
        if backup_problem.is_some() {
            // A change of a backup does not trigger its cluster.
            decision = Warning::REBUILD_IMPOSSIBLE
                .report(decision, backup_problem.as_slice())
                .look_again_in(Duration::from_secs(10));
        }
        let shortfalls = &observed.view.operations.rebuild.shortfalls;
        let decision = Warning::REBUILD_INCOMPLETE.report(decision, shortfalls);
        let lacks = observe::conditions::incomplete_restore(self);
        let decision = Warning::RESTORE_INCOMPLETE.report_prominently(decision, lacks.as_deref());
        let decision = Warning::RECORDS_LOST.report_as_reason(
            decision,
            "records may be missing since a rebuild, and none expire until you acknowledge that; see the condition RecordsLost",
            &observe::conditions::losses(self),
        );
        let decision = match &observed.access {
            Some(access) => {
                let mode = access.confirmed.as_ref().map(|it| it.policy.mode);
                report_cluster(decision, mode == Some(Mode::Audit), &access.problems)
            }
            None => decision,
        };
        let decision = explain_crash(decision, seen, &self.spec);
        let size = self.spec.size_without_unit();
        let decision = Warning::SIZE_WITHOUT_UNIT.report_prominently(decision, size.as_deref());
        let empty = observe::conditions::empty_restore(self);
        let decision = Warning::NOTHING_RESTORED.report_prominently(decision, empty.as_deref());
        let decision =
            Warning::CONNECTION_LIMIT.report(decision, observed.connection_limit.as_slice());
        Warning::NOT_ALLOWED.report(decision, &observed.not_allowed)
    }

    fn new_status(
        &self,
        observed: &Observed,
        decision: &Decision<Step>,
        now: DateTime<Utc>,
    ) -> Self::Status {
        status::build(self, &observed.view.observation, decision, now)
    }

    fn status_interval(phase: Phase) -> Duration {
        match phase {
            // A starting pod passes through several states, which matter only if it stays in one.
            Phase::Provisioning => Duration::from_secs(5),
            _ => STATUS_INTERVAL,
        }
    }

    fn export_metrics(&self, ctx: &Context, Observed { view, .. }: &Observed) {
        let Some(status) = &self.status else { return };
        // Only a standalone broker reports consumer groups.
        let first = view.members.first();
        let lags = first.map(|(_, broker)| ctx.observer.brokers.cached_lags(broker));
        let facts = if has_reason(self, &[Reason::Stopped]) {
            ClusterFacts::default()
        } else {
            ClusterFacts::of(&view.observation, &status.brokers, lags.unwrap_or_default())
        };
        let [namespace, name, _] = identity(&self.metadata);
        ctx.metrics.cluster(namespace, name, facts);
    }

    async fn execute(&mut self, ctx: &Context, observed: &Observed, step: &Step) -> StepResult {
        let (executor, brokers) = (&ctx.executor, &ctx.observer.brokers);
        match step {
            // Later writes, and the next reconcile, need the new `resourceVersion`.
            Step::RecordCanary(state) => record_canary(executor, self, state).await,
            Step::RecordRebuild(stage) => {
                execute::restore::record_rebuild(executor, self, *stage).await
            }
            _ => cluster_step(executor, self, &observed.view, brokers, step).await,
        }
    }

    fn forget(observer: &Observer, meta: &ObjectMeta) {
        let [namespace, name, uid] = identity(meta);
        let is_broker = |pod: &str| names::ordinal(name, pod).is_some();
        observer.brokers.forget(namespace, is_broker);
        forget_secrets(&observer.reader, &observer.memory, namespace, uid);
    }
}

/// A released broker that is told to form a cluster crashes with a message about something else. Under
/// a tag such as `latest`, admission cannot know that it is one.
fn explain_crash(
    mut decision: Decision<Step>,
    seen: &Observation,
    spec: &RivvenClusterSpec,
) -> Decision<Step> {
    let version = release(&spec.image, &spec.version);
    let is_unknown = semver::Version::parse(version.trim_start_matches('v')).is_err();
    if decision.reason == Reason::CrashLoop && seen.replicas > 1 && !seen.formed && is_unknown {
        decision.message = format!(
            "no released Rivven can form a cluster, so if {version} is one, create the cluster again with replicas: 1; {}",
            decision.message
        );
    }
    decision
}
