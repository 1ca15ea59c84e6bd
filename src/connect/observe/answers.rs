//! Answers the questions of `rivven_fsm::connect::choice`, and returns the view of the spec that it chooses.

use std::borrow::Cow;
use std::collections::BTreeSet;

use rivven_fsm::connect::choice::{
    Backlog, Checks, Choice, Facts, Refusals, Selection, Settings, Spec, SpecState, Transport,
    Verdict,
};
use rivven_fsm::connect::{Connector, Object, RequestedConnector};

use super::scope::Scope;
use super::spec::Draft;
use super::view::ConnectView;
use super::{admission, drain};
use crate::api::RivvenConnect;

pub(super) struct Answers<'a> {
    pub scope: Scope<'a>,
    pub connect: &'a RivvenConnect,
    pub facts: &'a Facts<'a>,
    pub requested: Box<Draft<'a>>,
    /// The accepted spec, once the choice has asked about it.
    pub accepted: Option<Box<Draft<'a>>>,
}

impl<'a> Answers<'a> {
    fn current(&mut self) -> &mut Draft<'a> {
        self.accepted.as_mut().unwrap_or(&mut self.requested)
    }

    pub(super) fn into_view(self, choice: Choice) -> ConnectView {
        let mut view = match self.accepted.filter(|_| choice.hold.is_some()) {
            Some(accepted) => with_requested(accepted.view, self.requested.view, self.facts.moves),
            None => self.requested.view,
        };
        choice.report(&mut view.findings.edit);
        view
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
            self.accepted = Some(Box::pin(draft).await);
        }
        self.current().transport()
    }

    async fn refusals(&mut self, selection: &Selection) -> Option<Refusals> {
        Box::pin(self.current().refusals(selection)).await
    }

    async fn validation(&mut self, changed: &BTreeSet<Connector>) -> Verdict {
        Box::pin(self.requested.validation(changed)).await
    }

    async fn observe(&mut self, selection: &Selection) -> SpecState {
        let facts = self.facts;
        let draft = self.current();
        Box::pin(draft.finish(facts, selection)).await;
        let mut state = SpecState::of(&draft.view.observation, &draft.view.findings);
        state.has_slots = !draft.view.slots.is_empty();
        state
    }

    async fn backlog(&mut self, sinks: &[(Connector, Settings)]) -> Backlog {
        let (scope, connect) = (self.scope, self.connect);
        Box::pin(drain::backlog(&scope, connect, &self.current().view, sinks)).await
    }
}

/// Adds to the view of the accepted spec the connectors that wait for the requested one, and its checks.
fn with_requested(mut view: ConnectView, mut requested: ConnectView, moves: bool) -> ConnectView {
    let connectors = &mut view.observation.requested.connectors;
    for connector in requested.observation.requested.connectors {
        if connectors.iter().all(|it| it.id != connector.id) {
            connectors.push(RequestedConnector {
                refusal: None,
                ..connector
            });
        }
    }
    let certificate = requested.findings.rollout.certificate;
    if certificate.as_ref().is_some_and(|it| it.problem.is_some()) {
        view.findings.rollout.certificate = certificate;
    }
    view.findings.edit.job = requested.findings.edit.job;
    view.validation_job = requested.validation_job;
    if moves {
        view.findings.rollout.job = requested.findings.rollout.job;
        view.desired
            .extend(requested.desired.remove_entry(&Object::CheckJob));
        view.live
            .extend(requested.live.remove_entry(&Object::CheckJob));
    }
    view
}
