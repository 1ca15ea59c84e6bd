//! Reconciles a `RivvenTopic`.

pub(crate) mod execute;
pub(crate) mod observe;
pub(crate) mod status;

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::ObjectReference;
use rivven_fsm::access::{TopicRules, report_withheld};
use rivven_fsm::retention::report_holds;
use rivven_fsm::topic::{Acls, Step, decide};
use rivven_fsm::{Cause, Decision, Kind};

use self::execute::topic_step;
use self::observe::{TopicView, observe_topic, proxy_rules, withheld};
use crate::api::RivvenTopic;
use crate::k8s::error::ObserveError;
use crate::k8s::key::identity;
use crate::k8s::write::error::StepResult;
use crate::process::topics::TopicFacts;
use crate::reconcile::{Context, Pass, Reconciler};
use crate::shared::retention::{cluster_uid, hold};

pub(crate) struct Observed {
    view: TopicView,
    /// Why retention waits for a backup, or no longer can.
    hold: Option<Cause>,
    /// Why its namespace may not use the topic's name.
    withheld: Option<Cause>,
    rules: Option<TopicRules>,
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
        let view = observe_topic(observer, self, pass.phase).await;
        let topic = Some(view.observation.requested.topic.as_str());
        let hold = cluster_uid(&observer.caches, namespace, &self.spec.cluster_ref)
            .and_then(|uid| hold(&observer.memory, self, (&uid, topic), ctx.now()));
        Ok(Observed {
            withheld: withheld(&observer.caches, self),
            rules: proxy_rules(observer, self).filter(|_| view.observation.acls != Acls::None),
            view,
            hold,
        })
    }

    fn decide(&self, observed: &Observed, now: DateTime<Utc>) -> Decision<Step> {
        let decision = decide(&observed.view.observation, now);
        let mut decision = report_withheld(decision, observed.withheld.as_ref());
        if let Some(rules) = &observed.rules {
            decision = rules.report(decision);
        }
        report_holds(decision, observed.hold.as_ref())
    }

    fn new_status(
        &self,
        Observed { view, .. }: &Observed,
        decision: &Decision<Step>,
        now: DateTime<Utc>,
    ) -> Self::Status {
        status::build(self, &view.observation, decision, now)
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
        topic_step(&ctx.executor, self, view, &ctx.observer.brokers, step).await
    }
}
