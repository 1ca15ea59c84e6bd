//! Reconciles a `RivvenTopic`.

pub(crate) mod execute;
pub(crate) mod observe;
pub(crate) mod status;

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::ObjectReference;
use rivven_fsm::topic::{Step, decide};
use rivven_fsm::{Decision, Kind};

use self::execute::topic_step;
use self::observe::{TopicView, observe_topic};
use crate::api::RivvenTopic;
use crate::k8s::error::ObserveError;
use crate::k8s::key::identity;
use crate::k8s::write::error::StepResult;
use crate::process::topics::TopicFacts;
use crate::reconcile::{Context, Pass, Reconciler};

impl Reconciler for RivvenTopic {
    const KIND: Kind = Kind::Topic;
    const OWNER_LABEL: Option<&str> = None;
    type Observed = TopicView;
    type Step = Step;

    fn cluster(&self) -> Option<(&str, &str)> {
        Some(
            self.spec
                .cluster_ref
                .target(self.metadata.namespace.as_deref()?),
        )
    }

    async fn observe(&self, ctx: &Context, pass: Pass) -> Result<TopicView, ObserveError> {
        Ok(observe_topic(&ctx.observer, self, pass.phase).await)
    }

    fn decide(&self, view: &TopicView, now: DateTime<Utc>) -> Decision<Step> {
        decide(&view.observation, now)
    }

    fn new_status(
        &self,
        view: &TopicView,
        decision: &Decision<Step>,
        now: DateTime<Utc>,
    ) -> Self::Status {
        status::build(self, &view.observation, decision, now)
    }

    fn export_metrics(&self, ctx: &Context, view: &TopicView) {
        if let Some(state) = &view.state {
            let [namespace, name, _] = identity(&self.metadata);
            ctx.metrics
                .topic(namespace, name, TopicFacts::of(self, state));
        }
    }

    fn event_group(view: &TopicView) -> Option<&ObjectReference> {
        view.among.as_ref()
    }

    async fn execute(&mut self, ctx: &Context, view: &TopicView, step: &Step) -> StepResult {
        topic_step(&ctx.executor, self, view, &ctx.observer.brokers, step).await
    }
}
