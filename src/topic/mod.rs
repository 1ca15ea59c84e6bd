//! Reconciles a `RivvenTopic`.

mod execute;
mod ignored;
mod leftovers;
pub(crate) mod observe;
mod retention;
mod status;

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::ObjectReference;
use rivven_fsm::Kind;
use rivven_fsm::reconcile::{Decision, Meta};
use rivven_fsm::status::Status;
use rivven_fsm::topic::{Step, decide};

use self::observe::TopicView;
use crate::api::RivvenTopic;
use crate::k8s::error::ObserveError;
use crate::k8s::write::error::StepResult;
use crate::process::topics::TopicFacts;
use crate::reconcile::{Context, Reconciler};

impl Reconciler for RivvenTopic {
    const KIND: Kind = Kind::Topic;
    const OWNER_LABEL: Option<&str> = None;
    type View = TopicView;
    type Step = Step;

    fn cluster(&self) -> Option<(&str, &str)> {
        Some(
            self.spec
                .cluster_ref
                .target(self.metadata.namespace.as_deref()?),
        )
    }

    async fn observe(&self, ctx: &Context, meta: Meta) -> Result<TopicView, ObserveError> {
        Ok(observe::observe(&ctx.observer, self, meta).await)
    }

    fn decide(view: &TopicView) -> Decision<Step> {
        decide(&view.observation)
    }

    fn new_status(&self, view: &TopicView, decided: &Status, now: DateTime<Utc>) -> Self::Status {
        status::build(self, &view.observation, decided, now)
    }

    fn export_metrics(&self, ctx: &Context, view: &TopicView) {
        if let Some(state) = &view.state {
            let Meta {
                namespace, name, ..
            } = &view.observation.meta;
            ctx.metrics
                .topic(namespace, name, TopicFacts::of(self, state));
        }
    }

    fn event_group(view: &TopicView) -> Option<&ObjectReference> {
        view.event_target.as_ref()
    }

    async fn execute(&mut self, ctx: &Context, view: &TopicView, step: &Step) -> StepResult {
        execute::step(ctx, self, view, step).await
    }
}
