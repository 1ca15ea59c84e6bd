//! Plays one sequence, and checks the properties that all kinds share.

use std::panic::Location;
use std::time::Duration;

use chrono::TimeDelta;
use rivven_fsm::reconcile::{Decision, Guard, Meta, ReconcileStep};
use rivven_fsm::status::{ConditionType, Reason, Record, Status};
use rivven_fsm::{Kind, Phase};

use super::catalog::Property::{self, Convergence, HonestStatus, LegalTransitions};
use super::coverage::{Coverage, Item};
use super::world::{Event, FAILURE, RECONCILE, SETTLE, World, minutes, rounds};
use super::{status, steps};
use crate::common::decide::Foreground;
use crate::common::{Random, now};

pub const MAX_RECONCILES: usize = 150;
/// The other actors have nothing left to do when no watch has reported anything for so long.
const QUIET_SECONDS: u64 = 3;

/// Collects what a world finds.
#[derive(Clone, Default)]
pub struct Checks {
    /// The only property that counts, if a guard is switched off.
    pub only: Option<Property>,
    pub violated: Option<Property>,
    /// Whether a cluster's decision includes `Decision::plan`, which takes most of the time.
    pub forecast: bool,
    /// Where the violation was found, and what was seen.
    pub detail: String,
    premises: Vec<(Item, bool)>,
    refusing: Vec<(&'static str, Reason)>,
    reached: Vec<(&'static str, Reason)>,
}

impl Checks {
    #[track_caller]
    pub fn require(&mut self, property: Property, holds: bool) {
        self.require_if(property, true, holds);
    }

    /// Counts how often the `premise` is met, because a check whose premise never is shows nothing.
    #[track_caller]
    pub fn require_if(&mut self, property: Property, premise: bool, holds: bool) {
        self.premises
            .push((Item::Check(property, Location::caller()), premise));
        let counts = self.violated.is_none() && self.only.is_none_or(|only| only == property);
        if premise && !holds && counts {
            self.violated = Some(property);
            self.detail
                .insert_str(0, &format!("{} ", Location::caller()));
        }
    }

    /// Notes the guards that refuse. They count as reached if the decision reports them.
    pub fn refusing(
        &mut self,
        group: &'static str,
        reasons: impl IntoIterator<Item = impl Into<Reason>>,
    ) {
        self.refusing
            .extend(reasons.into_iter().map(|reason| (group, reason.into())));
    }

    /// Notes a guard that has had an effect which no status reports.
    pub fn reached(&mut self, group: &'static str, reason: Option<impl Into<Reason>>) {
        self.reached
            .extend(reason.map(|reason| (group, reason.into())));
    }

    pub fn guards<O>(&mut self, group: &'static str, guards: &[Guard<O>], observed: &O) {
        self.refusing(
            group,
            guards
                .iter()
                .filter_map(|guard| Some(guard.check(observed)?.reason)),
        );
    }
}

/// Who acts next. A failing sequence shrinks toward the first.
#[derive(Clone, Copy, Debug)]
pub enum Turn {
    Operator,
    Actor(usize, u32),
    /// The operator, and then every other actor.
    Round,
    /// The step at this index fails: it is refused, or it takes effect and its reply is lost.
    Failure(usize, bool),
    Minutes(u32),
    StatusErased,
    Repair,
}

#[derive(Clone)]
pub struct Run<W> {
    pub world: W,
    meta: Meta,
    pub recorded: Option<Phase>,
    pub is_gone: bool,
    /// The number of consecutive decisions that had nothing to do.
    idle: usize,
    /// Each new phase, and whether the object was finished when it entered that.
    pub phases: Vec<(Phase, bool)>,
    pub checks: Checks,
    pub coverage: Coverage,
    /// Set only to replay a failure.
    pub trace: Option<Vec<String>>,
}

impl<W: World> Run<W> {
    pub fn new(only: Option<Property>, trace: Option<Vec<String>>) -> Self {
        let meta = Meta {
            missing_cluster: Some("RivvenCluster default/c does not exist".to_owned()),
            record_ids: Record::ALL.map(|it| (it, format!("{it:?}"))).into(),
            ..crate::common::decide::meta(now())
        };
        Self {
            world: W::new(),
            meta,
            recorded: None,
            is_gone: false,
            idle: 0,
            phases: Vec::new(),
            checks: Checks {
                only,
                ..Checks::default()
            },
            coverage: Coverage::default(),
            trace,
        }
    }

    fn has_ended(&self) -> bool {
        self.is_gone || self.checks.violated.is_some()
    }

    fn log(&mut self, line: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(line());
        }
    }

    pub fn script(&mut self, script: &[(&'static str, u32)]) {
        for (name, n) in script {
            if *name == rounds(0).0 {
                (0..*n).for_each(|_| self.turn(Turn::Round));
            } else if *name == minutes(0).0 {
                self.turn(Turn::Minutes(*n));
            } else if *name == FAILURE.0 {
                self.turn(Turn::Failure(0, false));
            } else if *name == RECONCILE.0 {
                self.turn(Turn::Operator);
            } else if *name == SETTLE.0 {
                let before = self.trace.clone();
                self.settle();
                if !self.has_ended() {
                    self.trace = before;
                    self.log(|| (*name).to_owned());
                }
            } else {
                let event = W::EVENTS.iter().find(|event| event.0 == *name);
                self.event(event.unwrap_or_else(|| panic!("no event {name:?}")), *n);
            }
        }
    }

    pub fn event(&mut self, (name, effect): &Event<W>, n: u32) {
        if !self.has_ended() {
            self.log(|| name.replace("{n}", &n.to_string()));
            effect(&mut self.world, n);
        }
    }

    pub fn turn(&mut self, turn: Turn) {
        match turn {
            _ if self.has_ended() => {}
            Turn::Operator => drop(self.reconcile(None)),
            Turn::Failure(index, takes_effect) => drop(self.reconcile(Some((index, takes_effect)))),
            Turn::Actor(index, n) => self.event(&W::ACTORS[index], n),
            Turn::Round => {
                self.reconcile(None);
                self.react();
            }
            Turn::Minutes(minutes) => {
                self.log(|| format!("{minutes} minutes pass"));
                self.pass(TimeDelta::minutes(minutes.into()));
            }
            Turn::StatusErased => {
                self.log(|| "the status is erased".to_owned());
                self.recorded = None;
            }
            Turn::Repair => self.event(&("all faults end", |world, _| world.repair()), 0),
        }
    }

    /// Gives every other actor one turn.
    pub fn react(&mut self) {
        let all: fn(&mut W, u32) = |world, _| {
            for (_, act) in W::ACTORS {
                (0..5).for_each(|n| act(world, n));
            }
        };
        self.event(&("the other actors react", all), 0);
    }

    /// Begins with this script, for a test that chooses the turns itself.
    pub fn after(script: &[(&'static str, u32)]) -> Self {
        let mut run = Self::new(None, None);
        run.script(script);
        run
    }

    /// Gives the operator and the other actors a turn each, in random order. Each may miss it.
    pub fn random_round(&mut self, random: &mut Random) -> Vec<W::Step> {
        let mut steps = Vec::new();
        for _ in 0..=W::ACTORS.len() {
            let actor = random.index(W::ACTORS.len() + 1);
            if actor < W::ACTORS.len() {
                (0..5).for_each(|n| self.turn(Turn::Actor(actor, n)));
            } else if !self.has_ended() {
                steps.extend(self.reconcile(None).foreground().cloned());
            }
        }
        steps
    }

    #[track_caller]
    pub fn assert_safe(&self, context: impl std::fmt::Display) {
        assert_eq!(
            self.checks.violated, None,
            "{context}: {} {:#?}",
            self.checks.detail, self.trace
        );
    }

    fn pass(&mut self, time: TimeDelta) {
        self.meta.now += time;
        self.world.set_time(self.meta.now);
    }

    /// Plays until the object is finished, without a person.
    pub fn settle(&mut self) {
        let is_finished = self.play(None, MAX_RECONCILES);
        self.checks.require(Convergence, is_finished);
    }

    /// Like [`Self::settle`], but the faults end after the next reconcile, and a person follows the status.
    pub fn recover(&mut self) {
        let is_finished = self.play(Some(Turn::Repair), MAX_RECONCILES);
        self.checks.require(Convergence, is_finished);
    }

    /// Returns false if the object is unfinished when nothing would wake the operator, or after so many reconciles.
    pub fn play(&mut self, mut repair: Option<Turn>, reconciles: usize) -> bool {
        let has_person = repair.is_some();
        self.idle = 0;
        self.checks.forecast = false;
        for count in 0..reconciles {
            if self.has_ended() || self.idle == 2 || (count > 5 && self.world.is_beyond_repair()) {
                return true;
            }
            let before = self.world.clone();
            let decision = self.reconcile(None);
            let is_outdated = repair.is_some();
            if let Some(repair) = repair.take() {
                self.turn(repair);
                self.idle = 0;
            }
            self.react();
            // A finished object is reconciled once more, to show that it stays so.
            let is_finished = decision.status().is_finished();
            // The background steps write to watched objects.
            let has_written = decision.steps().iter().any(|it| it.policy().is_background);
            if is_finished
                || has_written
                || self.has_ended()
                || self.awaits_event(&before, decision.requeue())
            {
                continue;
            }
            if has_person
                && decision.steps().is_empty()
                && (!is_outdated || decision.requeue().is_none())
            {
                self.world.follow(decision.status());
                if self.world.has_event_since(&before) {
                    self.log(|| "a person follows the status".to_owned());
                    continue;
                }
            }
            // A maintenance window that is closed stays so.
            let Some(timer) = decision
                .requeue()
                .filter(|it| *it < Duration::from_hours(1))
            else {
                self.log(|| "nothing wakes the operator".to_owned());
                return self.world.is_beyond_repair();
            };
            self.pass(TimeDelta::from_std(timer).unwrap_or_default());
        }
        false
    }

    /// Lets the other actors go on until a watch reports a change, or the `timer` is about to end.
    fn awaits_event(&mut self, before: &W, timer: Option<Duration>) -> bool {
        for _ in 0..timer.map_or(QUIET_SECONDS, |it| it.as_secs().min(QUIET_SECONDS)) {
            if self.world.has_event_since(before) {
                return true;
            }
            self.pass(TimeDelta::seconds(1));
            self.react();
        }
        self.world.has_event_since(before)
    }

    pub fn into_coverage(mut self) -> Coverage {
        self.count_premises();
        self.coverage
    }

    fn count_premises(&mut self) {
        for (item, is_met) in self.checks.premises.drain(..) {
            self.coverage.count_if(item, is_met);
        }
    }

    /// Follows the operator's loop: the status first, and then the steps until one fails.
    pub fn reconcile(&mut self, failure: Option<(usize, bool)>) -> Decision<W::Step> {
        self.pass(TimeDelta::seconds(1));
        self.meta.last_phase = self.recorded;
        self.meta.is_orphaning = self.world.is_orphaning();
        let decision = self.world.decide(&self.meta, &mut self.checks);
        self.record(&decision, decision.status());
        if self.meta.is_orphaning && W::KIND != Kind::Cluster {
            let mut names = decision.steps().iter().map(ReconcileStep::name);
            self.checks.require(
                Property::OrphansStay,
                names.all(|it| matches!(it, "HandOver" | "RemoveFinalizer")),
            );
        }
        steps::check(&decision, &mut self.checks);
        status::check_order(&decision, &mut self.checks);
        status::check_losses(
            &self.world.unconfirmed(),
            decision.status(),
            &mut self.checks,
        );
        for (group, reason) in self.checks.refusing.drain(..) {
            if decision
                .status()
                .conditions()
                .iter()
                .any(|it| it.reason == reason)
                || decision
                    .status()
                    .blocked_by()
                    .iter()
                    .any(|it| it.reason() == reason)
            {
                self.coverage.count(Item::Guard(group, reason));
            }
        }
        for (group, reason) in self.checks.reached.drain(..) {
            self.coverage.count(Item::Guard(group, reason));
        }
        for (index, step) in decision.steps().iter().enumerate() {
            let failure = failure.filter(|(at, _)| *at == index);
            self.log(|| format!("    step {step:?}"));
            if failure.is_none_or(|(_, takes_effect)| takes_effect) {
                self.coverage.count(Item::Step(step.name()));
                self.world.execute(step, &mut self.checks);
            }
            if let Some((_, takes_effect)) = failure.filter(|_| !step.policy().is_background) {
                let error = if takes_effect {
                    "the reply was lost"
                } else {
                    "refused"
                };
                self.record(&decision, &decision.status_after_failure(step, error));
                break;
            }
        }
        self.count_premises();
        let is_idle = decision.steps().is_empty() && decision.status().is_finished();
        self.idle = if is_idle { self.idle + 1 } else { 0 };
        self.is_gone = self.world.is_deleted() && !self.world.has_finalizer();
        decision
    }

    fn record(&mut self, decision: &Decision<W::Step>, status: &Status) {
        status::check_findings(decision.findings(), status, &mut self.checks);
        let (from, to) = (self.recorded.replace(status.phase()), status.phase());
        self.log(|| format!("  {to} {}: {}", status.reason(), status.message()));
        let is_legal = status.illegal_transition().is_none()
            && W::KIND.table().allows(from, to)
            && (to == Phase::Terminating) == self.world.is_deleted();
        self.checks.require(LegalTransitions, is_legal);
        let ready = status.condition(ConditionType::Ready);
        let is_ready = ready.is_some_and(|it| it.status == true.into());
        self.checks
            .require_if(HonestStatus, to == Phase::Ready, is_ready);
        let mut conditions = status.conditions().iter();
        let has_placeholder = conditions.any(|it| it.message.contains("{name}"));
        self.checks.require(HonestStatus, !has_placeholder);
        if W::KIND != Kind::Cluster {
            let lacks_cluster = status.reason() == Reason::ClusterNotFound;
            self.checks.require_if(
                HonestStatus,
                lacks_cluster,
                status.message().contains("default/c"),
            );
        }
        if from != Some(to) {
            self.coverage.count(Item::Edge(from, to));
            self.phases.push((to, status.is_finished()));
        }
    }
}
