//! The order in which the choice is made.

use std::collections::BTreeSet;

use super::facts::{Change, Facts};
use super::questions::{Answers, Ask, Backlog, SpecState};
use super::selection::{Progress, Refusals, Selection, Settings, Spec};
use crate::connect::connector::Connector;
use crate::connect::edit::{Edit, Hold};
use crate::connect::validation::Unvalidated;
use crate::guard::is_on;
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
    fn new(facts: &Facts<'_>, in_force: Selection, hold: Option<Hold>) -> Self {
        let restricted =
            facts.connectors_with(|it| it.change == Change::Restricted || it.may_lack_mask);
        let mut must_stop = facts.connectors_with(|it| it.change == Change::Removed);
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

    /// Adds the hold and the stops to the input of the decision.
    pub fn report(self, edit: &mut Edit) {
        edit.is_urgent = self.in_force.replicas == 0 || !self.restricted.is_empty();
        edit.hold = self.hold;
        edit.must_stop = self.must_stop;
        edit.restricted = self.restricted;
    }
}

/// Returns the choice, or the check that it needs next. The same input always gives the same result.
pub(super) fn choose(facts: &Facts<'_>, answers: &Answers) -> Result<Choice, Ask> {
    let (requested, of_requested) = observed(facts, Spec::Requested, answers)?;
    let hold = hold(facts, of_requested);
    let must_drain = facts.moves
        && facts.confirmed_move != Some(facts.generation)
        && is_on::<Selection>(Reason::SinksDraining);
    if hold.is_some() {
        let (accepted, of_accepted) = observed(facts, Spec::Accepted, answers)?;
        let is_no_better = of_accepted.refusal.is_some() || of_accepted.unreadable == hold;
        if facts.moves || !is_no_better {
            return Ok(Choice::new(facts, accepted, hold));
        }
    } else if must_drain {
        let (draining, state) = observed(facts, Spec::Draining, answers)?;
        if let Some(mut why) = undelivered(facts, &draining, state, answers)? {
            if state.has_slots {
                why += "; meanwhile their replication slots fill the database's disk";
            }
            let generation = facts.generation;
            return Ok(Choice::new(
                facts,
                draining,
                Some(Hold::Draining { why, generation }),
            ));
        }
    }
    Ok(Choice::new(facts, requested, None))
}

/// Returns why the requested spec cannot replace the accepted one.
fn hold(facts: &Facts<'_>, requested: &SpecState) -> Option<Hold> {
    facts.accepted_replicas?;
    let of_edit = if facts.moves {
        requested.target_problem.as_ref()
    } else {
        requested.tls_problem.as_ref().filter(|_| facts.changes_tls)
    };
    let of_spec = requested.refusal.as_ref().or(requested.unreadable.as_ref());
    of_spec.or(of_edit).cloned()
}

fn observed<'a>(
    facts: &Facts<'_>,
    spec: Spec,
    answers: &'a Answers,
) -> Result<(Selection, &'a SpecState), Ask> {
    let selection = select(facts, spec, answers)?;
    match answers.states.get(&spec) {
        Some(state) => Ok((selection, state)),
        None => Err(Ask::Observation(selection.into())),
    }
}

/// Chooses TLS and the settings of each connector within one spec.
fn select(facts: &Facts<'_>, spec: Spec, answers: &Answers) -> Result<Selection, Ask> {
    let mut selection = Selection::of(facts, spec);
    let Some(transport) = answers.transports.get(&spec) else {
        return Err(Ask::Transport(selection.into()));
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
            let Some(invalid) = validate(facts, &refusals, answers)? else {
                selection.progress = Progress::Validating;
                return Ok(selection);
            };
            refusals.extend(invalid);
        }
        if refusals.is_empty() {
            selection.progress = Progress::Checked;
        }
        for (id, refusal) in refusals {
            selection.refuse(facts, id, refusal);
        }
        if selection.progress != Progress::Unchecked {
            return Ok(selection);
        }
    }
    Err(Ask::Refusals(selection.into()))
}

/// Returns the changed connectors that the worker refuses, or `None` until its verdict or its deadline.
fn validate(
    facts: &Facts<'_>,
    refused: &Refusals,
    answers: &Answers,
) -> Result<Option<Refusals>, Ask> {
    let mut changed =
        facts.connectors_with(|it| !matches!(it.change, Change::Unchanged | Change::Removed));
    changed.retain(|id| !refused.contains_key(id));
    // A new connect has nothing to protect.
    let is_due = facts.can_validate
        && facts.accepted_replicas.is_some()
        && is_on::<Selection>(Reason::CheckingPod);
    if !is_due || changed.is_empty() {
        return Ok(Some(Refusals::new()));
    }
    Ok(match &answers.validation {
        None => return Err(Ask::Validation(changed)),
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
    facts: &Facts<'_>,
    draining: &Selection,
    state: &SpecState,
    answers: &Answers,
) -> Result<Option<String>, Ask> {
    let sinks = awaited_sinks(facts, draining);
    let why = match &answers.backlog {
        _ if sinks.is_empty() => return Ok(None),
        _ if !state.is_cluster_ready => "that cluster is unavailable".to_owned(),
        _ if state.has_active_source => "a source is still stopping".to_owned(),
        None => return Err(Ask::Backlog(sinks)),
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
fn awaited_sinks(facts: &Facts<'_>, draining: &Selection) -> Vec<(Connector, Settings)> {
    let group = |id| Some(draining.subscription(facts, id)?.group);
    let groups: BTreeSet<&str> = facts.connectors.keys().filter_map(group).collect();
    let mut sinks = Vec::new();
    for (id, sink) in &facts.connectors {
        if group(id).is_some() {
            sinks.push((id.clone(), Settings::Accepted));
        } else if sink.requested.is_some_and(|it| !groups.contains(it.group)) {
            sinks.push((id.clone(), Settings::Requested));
        }
    }
    sinks
}
