//! Reconciles a `RivvenTopic`.

pub(crate) mod execute;
mod ignored;
mod leftovers;
pub(crate) mod observe;
mod packs;
mod retention;
pub(crate) mod status;

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::ObjectReference;
use rivven_fsm::access::TopicRules;
use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::Status;
use rivven_fsm::topic::{Acls, Cluster, Findings, Input, Observation, Step};
use rivven_fsm::{Kind, Reason, Subject};

use self::execute::{ensure_safe_to_free_space, topic_step};
use self::observe::{TopicView, observe_topic, proxy_rules, withheld};
use crate::api::RivvenTopic;
use crate::k8s::error::ObserveError;
use crate::k8s::key::{ObjectKey, identity};
use crate::k8s::pod;
use crate::k8s::write::error::StepResult;
use crate::observer::Observer;
use crate::process::topics::TopicFacts;
use crate::reconcile::{Context, Pass, Reconciler};
use crate::shared::access::state;
use crate::shared::retention::{cluster_uid, hold};

pub(crate) struct Observed {
    view: TopicView,
    findings: Findings,
}

impl Reconciler for RivvenTopic {
    const KIND: Kind = Kind::Topic;
    const OWNER_LABEL: Option<&str> = None;
    type Observed = Observed;
    type Step = Step;

    fn cluster(&self) -> Option<(&str, &str)> {
        Some(
            self.spec
                .cluster_ref
                .target(self.metadata.namespace.as_deref()?),
        )
    }

    async fn observe(&self, ctx: &Context, pass: Pass) -> Result<Observed, ObserveError> {
        let (observer, [namespace, ..]) = (&ctx.observer, identity(&self.metadata));
        let (view, rival) = observe_topic(observer, self, pass.phase).await;
        let topic = Some(view.observation.requested.topic.as_str());
        let mut findings = Findings {
            hold: cluster_uid(&observer.caches, namespace, &self.spec.cluster_ref)
                .and_then(|uid| hold(&observer.memory, self, (&uid, topic), ctx.now())),
            created_at: self.metadata.creation_timestamp.as_ref().map(pod::time),
            rival,
            withheld: withheld(&observer.caches, self),
            ignored_settings: ignored::settings(&observer.caches, self),
            ..Findings::default()
        };
        retention::observe(&observer.caches, self, &mut findings);
        findings.rules = access_rules(observer, self, &view.observation).await;
        Ok(Observed { view, findings })
    }

    fn decide(subject: &Subject<'_>, observed: &Observed) -> Decision<Step> {
        Input::new(subject, &observed.view.observation, &observed.findings).decision()
    }

    fn new_status(
        &self,
        Observed { view, .. }: &Observed,
        decided: &Status,
        now: DateTime<Utc>,
    ) -> Self::Status {
        status::build(self, &view.observation, decided, now)
    }

    fn export_metrics(&self, ctx: &Context, Observed { view, .. }: &Observed) {
        if let Some(state) = &view.state {
            let [namespace, name, _] = identity(&self.metadata);
            ctx.metrics
                .topic(namespace, name, TopicFacts::of(self, state));
        }
    }

    fn event_group(Observed { view, .. }: &Observed) -> Option<&ObjectReference> {
        view.among.as_ref()
    }

    async fn execute(
        &mut self,
        ctx: &Context,
        Observed { view, .. }: &Observed,
        step: &Step,
    ) -> StepResult {
        if *step == Step::DeleteTopic {
            Box::pin(ensure_safe_to_free_space(ctx, self)).await?;
        }
        if let Step::RemoveFinalizer { reason } = step
            && view.observation.heir.is_none()
        {
            Box::pin(retention::release(ctx, self, *reason == Reason::TopicKept)).await?;
        }
        topic_step(&ctx.executor, self, view, &ctx.observer.brokers, step).await
    }
}

/// While the cluster is unavailable, this reports only an invalid rule, which needs its correction regardless.
async fn access_rules(
    observer: &Observer,
    topic: &RivvenTopic,
    seen: &Observation,
) -> Option<TopicRules> {
    let (Cluster::Stopped { uid } | Cluster::NotReady { uid, .. }) = &seen.cluster else {
        return proxy_rules(observer, topic).filter(|_| seen.acls != Acls::None);
    };
    let (namespace, name) = topic.cluster()?;
    let cluster = ObjectKey {
        namespace,
        name,
        uid,
    };
    if topic.spec.acls.is_empty() || !state::has_logins(&observer.caches, cluster) {
        return None;
    }
    // A new process has not read the policy yet, and must not change the status for that.
    state::current(observer, cluster).await;
    proxy_rules(observer, topic).filter(|it| it.cause().reason == Reason::InvalidSpec)
}
