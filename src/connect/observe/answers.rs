//! Answers the questions of `rivven_fsm::connect::choice`, and returns the view of the spec that it chooses.

use std::borrow::Cow;
use std::collections::BTreeSet;

use rivven_fsm::connect::choice::{
    Backlog, Checks, Choice, Inputs, Refusals, Selection, Settings, Spec, SpecState, Transport,
    Verdict,
};
use rivven_fsm::connect::{
    Connector, Object, RequestedConnector, RequestedSpec, Rollout, SpecObservation,
};

use super::scope::Scope;
use super::spec::{Draft, SpecView};
use super::{admission, drain};
use crate::api::RivvenConnect;

pub(super) struct Answers<'a> {
    pub scope: Scope<'a>,
    pub connect: &'a RivvenConnect,
    pub inputs: &'a Inputs<'a>,
    /// The spec that the choice asks about.
    pub draft: Box<Draft<'a>>,
    /// The view of each spec, once the choice has asked for it.
    pub requested: Option<Box<SpecView>>,
    pub accepted: Option<Box<SpecView>>,
}

impl Answers<'_> {
    #[expect(
        clippy::expect_used,
        reason = "every choice observes the requested spec"
    )]
    pub(super) fn into_view(self, choice: &Choice) -> Box<SpecView> {
        let requested = self.requested.expect("the requested spec was observed");
        match self.accepted.filter(|_| choice.hold.is_some()) {
            Some(accepted) => Box::new(with_requested(*accepted, *requested, self.inputs.moves)),
            None => requested,
        }
    }

    fn accepted_connect(&self, selection: &Selection) -> Option<Box<RivvenConnect>> {
        let mut connect = RivvenConnect {
            spec: self.scope.accepted.spec.as_deref()?.clone(),
            ..self.connect.clone()
        };
        connect.spec.paused = self.connect.spec.paused;
        self.scope.resolve_bundled(&mut connect.spec);
        Some(admission::selected(&self.scope, &connect, selection))
    }
}

impl Checks for Answers<'_> {
    async fn transport(&mut self, selection: &Selection) -> Transport {
        if selection.spec != Spec::Requested
            && let Some(connect) = self.accepted_connect(selection)
        {
            let draft = Draft::begin(self.scope, Cow::Owned(*connect), selection.spec);
            self.draft = Box::pin(draft).await;
        }
        self.draft.transport()
    }

    async fn refusals(&mut self, selection: &Selection) -> Option<Refusals> {
        Box::pin(self.draft.refusals(selection)).await
    }

    async fn validation(&mut self, changed: &BTreeSet<Connector>) -> Verdict {
        Box::pin(self.draft.validation(changed)).await
    }

    async fn observe(&mut self, selection: &Selection) -> SpecState {
        let view = Box::pin(self.draft.finish(self.inputs, selection)).await;
        let state = SpecState::of(&view.observed, !view.reports.slots.is_empty());
        match selection.spec {
            Spec::Requested => self.requested = Some(view),
            Spec::Accepted | Spec::Draining => self.accepted = Some(view),
        }
        state
    }

    async fn backlog(&mut self, sinks: &[(Connector, Settings)]) -> Backlog {
        let Some(view) = &self.accepted else {
            let why = "that cluster has not been checked yet".to_owned();
            return Backlog::Unknown { why };
        };
        Box::pin(drain::backlog(&self.scope, self.connect, view, sinks)).await
    }
}

/// Returns the view of the accepted spec with the connectors that wait for the requested one, and its checks.
fn with_requested(accepted: SpecView, requested: SpecView, moves: bool) -> SpecView {
    let (held, next) = (accepted.observed, requested.observed);
    let mut connectors = held.requested.connectors;
    for connector in next.requested.connectors {
        if connectors.iter().all(|it| it.id != connector.id) {
            connectors.push(RequestedConnector {
                refusal: None,
                ..connector
            });
        }
    }
    let mut rendered = accepted.rendered;
    if moves {
        let (own, mut other) = (&mut rendered.objects, requested.rendered.objects);
        own.desired
            .extend(other.desired.remove_entry(&Object::CheckJob));
        own.live.extend(other.live.remove_entry(&Object::CheckJob));
    }
    let invalid = next.rollout.certificate.filter(|it| it.problem.is_some());
    let observed = SpecObservation {
        requested: RequestedSpec {
            connectors,
            ..held.requested
        },
        rollout: Rollout {
            certificate: invalid.or(held.rollout.certificate),
            job: if moves {
                next.rollout.job
            } else {
                held.rollout.job
            },
            ..held.rollout
        },
        ..held
    };
    SpecView {
        observed,
        rendered,
        validation: requested.validation,
        ..accepted
    }
}
