//! Makes the checks that the choice asks for, until there is one.

use std::collections::BTreeSet;

use super::choose::{Choice, choose};
use super::inputs::Inputs;
use super::questions::{Answers, Backlog, Query, SpecState, Verdict};
use super::selection::{Refusals, Selection, Settings};
use super::tls::Transport;
use crate::connect::connector::Connector;

/// Answers the questions of the choice. It asks about the requested spec first, and then perhaps about the
/// accepted one. For each, it begins with [`Self::transport`] and ends with [`Self::observe`].
#[allow(
    async_fn_in_trait,
    reason = "each caller knows whether its own futures are `Send`"
)]
pub trait Checks {
    async fn transport(&mut self, selection: &Selection) -> Transport;

    /// Checks the connectors that are not stopped. `None`: they cannot be checked now.
    async fn refusals(&mut self, selection: &Selection) -> Option<Refusals>;

    /// Has the worker validate the requested settings of these connectors.
    async fn validation(&mut self, changed: &BTreeSet<Connector>) -> Verdict;

    /// Observes the workers, and renders the selection if it is checked.
    async fn observe(&mut self, selection: &Selection) -> SpecState;

    /// Asks the previous cluster about the groups of these sinks. A sink with its requested settings does
    /// not run there, so only the topics count in which its group has offsets.
    async fn backlog(&mut self, sinks: &[(Connector, Settings)]) -> Backlog;
}

/// Chooses, and answers what that asks for. Only `checks` waits or does I/O.
pub async fn check_and_choose(inputs: &Inputs<'_>, checks: &mut impl Checks) -> Choice {
    let mut answers = Answers::default();
    loop {
        let query = match choose(inputs, &answers) {
            Ok(choice) => return choice,
            Err(query) => query,
        };
        match query {
            Query::Transport(selection) => {
                let transport = checks.transport(&selection).await;
                answers.transports.insert(selection.spec, transport);
            }
            Query::Refusals(selection) => {
                let refusals = checks.refusals(&selection).await;
                answers
                    .refusals
                    .entry(selection.spec)
                    .or_default()
                    .push(refusals);
            }
            Query::Validation(changed) => {
                answers.validation = Some(checks.validation(&changed).await);
            }
            Query::Observation(selection) => {
                let state = checks.observe(&selection).await;
                answers.states.insert(selection.spec, state);
            }
            Query::Backlog(sinks) => answers.backlog = Some(checks.backlog(&sinks).await),
        }
    }
}
