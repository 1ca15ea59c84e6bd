//! Checks the decisions about a pipeline against its true state.

use chrono::TimeDelta;
use rivven_fsm::Phase;
use rivven_fsm::access::PolicySync;
use rivven_fsm::connect::{Connector, Object, Role, Step};
use rivven_fsm::reconcile::Decision;

use super::observe::Chosen;
use super::state::{BrokerTls, ConfigMap, Entry, Flaw, Pipeline, Spec, source};
use crate::common::decide::Foreground;
use crate::sequences::catalog::Property::{
    DrainsBeforeMove, HonestStatus, MasksFailClosed, NewSinceAccepted, PauseStopsWrites,
    RefusalKeepsWorkers, RequestedRuns, StopsTakeEffect, UnreadableChangesNothing, ValidSpec,
    WorkersFollowTls,
};
use crate::sequences::run::Checks;

fn deletes_worker(decision: &Decision<Step>) -> bool {
    decision
        .foreground()
        .any(|it| matches!(it, Step::DeleteWorker { .. }))
}

impl Pipeline {
    pub fn check_status(&self, decision: &Decision<Step>, chosen: &Chosen, checks: &mut Checks) {
        let status = decision.status();
        checks.require_if(
            PauseStopsWrites,
            self.is_paused,
            decision.steps().is_empty(),
        );
        let is_unreadable = self.faults.is_worker_secret_unreadable
            || (self.faults.is_source_secret_unreadable
                && self.spec.connectors.contains_key(&source()));
        checks.require_if(HonestStatus, is_unreadable, status.phase() != Phase::Ready);

        let is_accepted = self.accepted().is_some_and(|it| {
            (it.cluster, it.replicas, &it.connectors)
                == (self.spec.cluster, self.spec.replicas, &self.spec.connectors)
        });
        let is_in_force = is_accepted && self.is_deployed_as_recorded();
        let is_idle =
            status.phase() == Phase::Ready && decision.steps().is_empty() && self.may_write();
        // One round of checks and one observation.
        checks.require_if(RequestedRuns, is_idle, is_in_force && chosen.questions == 2);
        checks.require_if(
            RequestedRuns,
            is_idle && self.spec.replicas > 0,
            !chosen.has_stop && !chosen.view.observed.edit.is_urgent,
        );

        // After a drain that was called off, the source has yet to start again.
        let runs_all = self
            .deployment
            .as_ref()
            .map_or(self.spec.replicas == 0, |it| {
                it.spec.connectors == self.spec.connectors
            });
        let has_steady_tls = self.tls == BrokerTls::default()
            && !self.spec.tls
            && self.accepted().is_some_and(|it| !it.tls);
        let changes_nothing = self
            .desired
            .as_ref()
            .is_none_or(|it| Some(&it.accepted) == self.accepted() && it.file == self.deployment);
        checks.require_if(
            UnreadableChangesNothing,
            is_unreadable
                && is_in_force
                && runs_all
                && has_steady_tls
                && !self.faults.is_sink_forbidden,
            changes_nothing && !deletes_worker(decision),
        );
    }

    fn may_write(&self) -> bool {
        !self.is_paused && self.login == PolicySync::Confirmed
    }

    pub fn check_stops(&self, decision: &Decision<Step>, chosen: &Chosen, checks: &mut Checks) {
        let Some(deployed) = self.deployment.as_ref().filter(|_| !self.is_paused) else {
            return;
        };
        let is_deleted = deletes_worker(decision);
        let is_applied = decision
            .foreground()
            .any(|it| *it == Step::Apply(Object::Worker(0)));
        let next = match &self.desired {
            _ if is_deleted => None,
            Some(desired) if is_applied => desired.file.as_ref(),
            _ => Some(deployed),
        };
        let replaces_job = decision
            .steps()
            .iter()
            .any(|it| matches!(it, Step::ValidateConnectors | Step::Job(_)));
        let is_job_running = self
            .job
            .as_ref()
            .is_some_and(|it| !it.has_ended && self.now - it.created < TimeDelta::minutes(3));
        let has_verdict = !replaces_job && !is_job_running;

        let is_urgent = chosen.view.observed.edit.is_urgent;
        let mut may_stop = self.spec.replicas == 0;
        checks.require_if(StopsTakeEffect, may_stop, is_deleted && is_urgent);
        for (id, running) in &deployed.spec.connectors {
            let next = next.and_then(|it| it.spec.connectors.get(id));
            if let Some(requested) = self.spec.connectors.get(id) {
                let lacks_mask = running.masks < requested.masks;
                let is_closed = next.is_none_or(|it| it.masks == requested.masks);
                checks.require_if(
                    MasksFailClosed,
                    lacks_mask && has_verdict,
                    is_closed && is_urgent,
                );
                may_stop |= lacks_mask;
            } else if self.has_to_drain(id) {
                // Without its rights a renamed sink cannot drain, so it stops like a removed one.
                may_stop |= self.faults.is_sink_forbidden;
            } else {
                checks.require_if(
                    StopsTakeEffect,
                    has_verdict && self.may_write(),
                    next.is_none() && chosen.has_stop,
                );
                may_stop = true;
            }
        }
        let has_no_work = self.desired.as_ref().is_some_and(|it| it.file.is_none());
        let has_moved = self
            .desired
            .as_ref()
            .is_some_and(|it| it.accepted.cluster != deployed.spec.cluster);
        checks.require_if(
            RefusalKeepsWorkers,
            is_deleted && self.is_deployed_as_recorded(),
            may_stop || has_no_work || has_moved,
        );
    }

    /// Whether the group of this accepted sink continues on the next cluster.
    fn has_to_drain(&self, id: &Connector) -> bool {
        let accepted = self.accepted().and_then(|it| it.connectors.get(id));
        let sinks = accepted.zip(self.spec.sink());
        self.moves() && sinks.is_some_and(|(old, new)| old.group == new.group)
    }

    /// Checks a write of the ConfigMap.
    pub fn check_acceptance(&self, next: &ConfigMap, checks: &mut Checks) {
        checks.require(ValidSpec, !next.accepted.is_invalid);
        let Some(live) = &self.config_map else {
            return;
        };
        let (before, after) = (&live.accepted, &next.accepted);
        for (id, accepted) in &before.connectors {
            let is_kept = after.connectors.get(id) == Some(accepted);
            let is_refused = self
                .spec
                .connectors
                .get(id)
                .is_some_and(|it| it.masks == accepted.masks && self.is_wrong(it));
            let is_forbidden = id.role == Role::Sink && self.faults.is_sink_forbidden;
            checks.require_if(RefusalKeepsWorkers, is_refused && !is_forbidden, is_kept);
            checks.require_if(
                DrainsBeforeMove,
                self.has_to_drain(id) && !is_forbidden && after.cluster == before.cluster,
                is_kept,
            );
        }
        let times = [live, next].map(|it| it.file.as_ref()?.new_topics_since);
        checks.require_if(
            RefusalKeepsWorkers,
            before.sink() == after.sink() && !times.contains(&None),
            times[0] == times[1],
        );
        checks.require_if(
            RefusalKeepsWorkers,
            self.spec.is_invalid && self.spec.replicas > 0 && before.replicas > 0,
            after.replicas == before.replicas,
        );
        if self.moves() && after.cluster != before.cluster {
            self.check_move(before, checks);
        }
        self.check_tls(live, after, checks);
    }

    fn is_wrong(&self, requested: &Entry) -> bool {
        let is_validated = !self.skips_validation && !self.faults.is_job_forbidden;
        self.spec.is_invalid
            || requested
                .flaw
                .is_some_and(|it| it == Flaw::FoundByOperator || is_validated)
    }

    fn check_move(&self, before: &Spec, checks: &mut Checks) {
        let Some(next) = self
            .spec
            .sink()
            .filter(|_| self.confirmed_move != Some(self.generation))
        else {
            return;
        };
        let has_backlog = match before.sink() {
            Some(sink) => {
                sink.group == next.group
                    && sink
                        .positions(before.cluster)
                        .any(|at| self.has_backlog(at))
            }
            None => next
                .positions(before.cluster)
                .any(|at| self.offsets.contains_key(&at) && self.has_backlog(at)),
        };
        let mut workers = self.pod.iter().chain(&self.deployment);
        let may_publish = workers.any(|it| it.spec.connectors.contains_key(&source()));
        checks.require(DrainsBeforeMove, !has_backlog && !may_publish);
    }

    fn check_tls(&self, live: &ConfigMap, after: &Spec, checks: &mut Checks) {
        let BrokerTls {
            is_planned,
            is_served,
        } = self.tls;
        let keeps_tls = live.accepted.tls && self.spec.tls;
        let was_dropped = !is_planned || live.insists_on_tls;
        checks.require_if(WorkersFollowTls, keeps_tls && was_dropped, after.tls);
        checks.require_if(
            WorkersFollowTls,
            after.tls != live.accepted.tls,
            after.tls == is_served,
        );
        let is_held = self.spec.is_invalid || self.moves();
        let do_specs_agree = self.spec.tls == is_planned && !live.insists_on_tls;
        checks.require_if(
            WorkersFollowTls,
            do_specs_agree && !is_held,
            after.tls == is_served,
        );
    }

    pub fn note_request(&mut self) {
        for cluster in 0..self.clusters.len() {
            for at in self.spec.sink().iter().flat_map(|it| it.positions(cluster)) {
                let end = self.records(at).len();
                self.end_when_requested.entry(at).or_insert(end);
            }
        }
    }

    /// A group is owed the records of a topic from now on, for as long as a sink of any spec reads it.
    pub fn note_acceptance(&mut self, accepted: &Spec) {
        let specs = [&accepted.connectors, &self.spec.connectors, &self.disabled];
        let entries = specs.into_iter().flat_map(|it| it.values());
        let wanted: Vec<_> = entries
            .flat_map(|it| it.positions(accepted.cluster))
            .collect();
        self.end_when_accepted.retain(|at, _| wanted.contains(at));
        for at in accepted
            .sink()
            .iter()
            .flat_map(|it| it.positions(accepted.cluster))
        {
            let end = self.records(at).len();
            self.end_when_accepted.entry(at).or_insert(end);
        }
    }

    pub fn check_starts(&mut self, checks: &mut Checks) {
        for (at, offset) in self.started.drain(..) {
            let old = self.end_when_requested[&at];
            checks.require_if(NewSinceAccepted, old > 0, offset >= old);
            let owed = self.end_when_accepted.get(&at);
            checks.require_if(NewSinceAccepted, owed.is_some(), Some(&offset) <= owed);
        }
    }
}
