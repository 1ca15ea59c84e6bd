//! The order in which the choice is made.

use std::collections::BTreeSet;

use super::inputs::{Change, Inputs};
use super::questions::{Answers, Backlog, Query, SpecState};
use super::selection::{Progress, Refusals, Selection, Settings, Spec};
use crate::connect::connector::Connector;
use crate::connect::observation::{Edit, Hold};
use crate::connect::validation::Unvalidated;
use crate::facts::Presence;
use crate::reconcile::Group;
use crate::status::Reason;

/// What runs, and why.
#[derive(Clone, Debug)]
pub struct Choice {
    pub in_force: Selection,
    /// Why that is not the requested spec.
    pub hold: Option<Hold>,
    must_stop: BTreeSet<Connector>,
    restricted: BTreeSet<Connector>,
}

impl Choice {
    fn new(inputs: &Inputs<'_>, in_force: Selection, hold: Option<Hold>) -> Self {
        let restricted =
            inputs.connectors_with(|it| it.change == Change::Restricted || it.may_lack_mask);
        let mut must_stop = inputs.connectors_with(|it| it.change == Change::Removed);
        must_stop.retain(|id| in_force.settings(id) == Settings::Stopped);
        must_stop.extend(restricted.iter().cloned());
        Self {
            in_force,
            hold,
            must_stop,
            restricted,
        }
    }

    /// Whether something has to stop.
    pub fn has_stop(&self) -> bool {
        self.in_force.replicas == 0 || !self.must_stop.is_empty()
    }

    /// Returns the hold and the stops, with the name and the state of the `job` that validates connectors.
    pub fn into_edit(self, job: Option<(String, Presence)>) -> Edit {
        Edit {
            hold: self.hold,
            job,
            must_stop: self.must_stop,
            is_urgent: self.in_force.replicas == 0 || !self.restricted.is_empty(),
            restricted: self.restricted,
        }
    }
}

/// Returns the choice, or the check that it needs next. The same input always gives the same result.
pub(super) fn choose(inputs: &Inputs<'_>, answers: &Answers) -> Result<Choice, Query> {
    let (requested, of_requested) = observed(inputs, Spec::Requested, answers)?;
    let hold = hold(inputs, of_requested);
    let must_drain = inputs.moves
        && inputs.confirmed_move != Some(inputs.generation)
        && Group::Edit.is_on(Reason::SinksDraining);
    if hold.is_some() {
        let (accepted, of_accepted) = observed(inputs, Spec::Accepted, answers)?;
        let is_no_better = of_accepted.refusal.is_some() || of_accepted.unreadable == hold;
        if inputs.moves || !is_no_better {
            return Ok(Choice::new(inputs, accepted, hold));
        }
    } else if must_drain {
        let (draining, state) = observed(inputs, Spec::Draining, answers)?;
        if let Some(mut why) = undelivered(inputs, &draining, state, answers)? {
            if state.has_slots {
                why += "; meanwhile their replication slots fill the database's disk";
            }
            let generation = inputs.generation;
            return Ok(Choice::new(
                inputs,
                draining,
                Some(Hold::Draining { why, generation }),
            ));
        }
    }
    Ok(Choice::new(inputs, requested, None))
}

/// Returns why the requested spec cannot replace the accepted one.
fn hold(inputs: &Inputs<'_>, requested: &SpecState) -> Option<Hold> {
    inputs.accepted_replicas?;
    let of_edit = if inputs.moves {
        requested.target_problem.as_ref()
    } else {
        requested
            .tls_problem
            .as_ref()
            .filter(|_| inputs.changes_tls)
    };
    let of_spec = requested.refusal.as_ref().or(requested.unreadable.as_ref());
    of_spec.or(of_edit).cloned()
}

fn observed<'a>(
    inputs: &Inputs<'_>,
    spec: Spec,
    answers: &'a Answers,
) -> Result<(Selection, &'a SpecState), Query> {
    let selection = select(inputs, spec, answers)?;
    match answers.states.get(&spec) {
        Some(state) => Ok((selection, state)),
        None => Err(Query::Observation(selection.into())),
    }
}

/// Chooses TLS and the settings of each connector within one spec.
fn select(inputs: &Inputs<'_>, spec: Spec, answers: &Answers) -> Result<Selection, Query> {
    let mut selection = Selection::of(inputs, spec);
    let Some(transport) = answers.transports.get(&spec) else {
        return Err(Query::Transport(selection.into()));
    };
    selection.tls = transport.choose();
    // Accepted settings are checked too: they may have lost a right, or need a port that another source wants.
    // Each round gives a connector its accepted settings or stops it, so the rounds end.
    let rounds = answers.refusals.get(&spec).into_iter().flatten();
    for (round, refusals) in rounds.enumerate() {
        let Some(mut refusals) = refusals.clone() else {
            return Ok(selection);
        };
        if round == 0 && spec == Spec::Requested {
            let Some(invalid) = validate(inputs, &refusals, answers)? else {
                selection.progress = Progress::Validating;
                return Ok(selection);
            };
            refusals.extend(invalid);
        }
        if refusals.is_empty() {
            selection.progress = Progress::Checked;
        }
        for (id, refusal) in refusals {
            selection.refuse(inputs, id, refusal);
        }
        if selection.progress != Progress::Unchecked {
            return Ok(selection);
        }
    }
    Err(Query::Refusals(selection.into()))
}

/// Returns the changed connectors that the worker refuses, or `None` until its verdict or its deadline.
fn validate(
    inputs: &Inputs<'_>,
    refused: &Refusals,
    answers: &Answers,
) -> Result<Option<Refusals>, Query> {
    let mut changed =
        inputs.connectors_with(|it| !matches!(it.change, Change::Unchanged | Change::Removed));
    changed.retain(|id| !refused.contains_key(id));
    // A new connect has nothing to protect.
    let is_due = inputs.can_validate
        && inputs.accepted_replicas.is_some()
        && Group::Edit.is_on(Reason::CheckingPod);
    if !is_due || changed.is_empty() {
        return Ok(Some(Refusals::new()));
    }
    Ok(match &answers.validation {
        None => return Err(Query::Validation(changed)),
        Some(Ok(invalid)) => Some(invalid.clone()),
        Some(Err(Unvalidated::Accept)) => Some(Refusals::new()),
        Some(Err(Unvalidated::Refuse(cause))) => {
            Some(changed.into_iter().map(|id| (id, cause.clone())).collect())
        }
        Some(Err(Unvalidated::Wait | Unvalidated::Repeat)) => None,
    })
}

/// Returns why records of the previous cluster may be undelivered.
fn undelivered(
    inputs: &Inputs<'_>,
    draining: &Selection,
    state: &SpecState,
    answers: &Answers,
) -> Result<Option<String>, Query> {
    let sinks = awaited_sinks(inputs, draining);
    let why = match &answers.backlog {
        _ if sinks.is_empty() => return Ok(None),
        _ if !state.is_cluster_ready => "that cluster is unavailable".to_owned(),
        _ if state.has_active_source => "a source is still stopping".to_owned(),
        None => return Err(Query::Backlog(sinks)),
        Some(Backlog::Delivered) => return Ok(None),
        Some(Backlog::Unknown { why }) => why.clone(),
        Some(Backlog::Undelivered { sink, topic }) if draining.runs(sink) => {
            format!(
                "sink {} has undelivered records in topic {topic}",
                sink.name
            )
        }
        Some(Backlog::Undelivered { sink, topic }) => format!(
            "sink {} does not run there, although its group has undelivered records in topic {topic}",
            sink.name
        ),
    };
    Ok(Some(why))
}

/// Returns the sinks that drain, and the requested ones whose group has no such sink. That group may have a
/// backlog too, because a refusal may have stopped its sink.
fn awaited_sinks(inputs: &Inputs<'_>, draining: &Selection) -> Vec<(Connector, Settings)> {
    let group = |id| Some(draining.subscription(inputs, id)?.group);
    let groups: BTreeSet<&str> = inputs.connectors.keys().filter_map(group).collect();
    let mut sinks = Vec::new();
    for (id, sink) in &inputs.connectors {
        if group(id).is_some() {
            sinks.push((id.clone(), Settings::Accepted));
        } else if sink.requested.is_some_and(|it| !groups.contains(it.group)) {
            sinks.push((id.clone(), Settings::Requested));
        }
    }
    sinks
}
