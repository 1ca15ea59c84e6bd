//! Calls `decide` of each kind with the same arguments as the operator.

use std::borrow::Cow;

use chrono::{DateTime, Utc};
use rivven_fsm::cluster::plan::rollout::{Priority, Restart, plan_restart};
use rivven_fsm::cluster::plan::{Plan, PlanContext};
use rivven_fsm::reconcile::{Decision, Meta, ReconcileStep};
use rivven_fsm::{backup, cluster, connect, restore, topic, user};

/// The observation of one kind.
pub trait Observed {
    type Step: ReconcileStep;

    fn decision(&self, now: DateTime<Utc>) -> Decision<Self::Step>;
}

pub fn decide<O: Observed>(observed: &O, now: DateTime<Utc>) -> Decision<O::Step> {
    observed.decision(now)
}

pub fn meta(now: DateTime<Utc>) -> Meta {
    Meta {
        namespace: "default".to_owned(),
        name: "x".to_owned(),
        uid: "uid".to_owned(),
        now,
        ..Meta::default()
    }
}

/// Decides for a cluster without predicting later steps, which would slow exhaustive tests.
pub fn next(observed: &cluster::Observation, now: DateTime<Utc>) -> Decision<cluster::Step> {
    cluster::decide_without_plan(&at(observed, now))
}

fn at(observed: &cluster::Observation, now: DateTime<Utc>) -> Cow<'_, cluster::Observation> {
    let mut observed = Cow::Borrowed(observed);
    if observed.meta.now != now {
        observed.to_mut().meta.now = now;
    }
    observed
}

/// Plans the upgrade of the next desired broker, or else the next repair.
pub fn plan_rollout(observed: &cluster::Observation) -> Plan {
    let facts = PlanContext::new(observed);
    match plan_restart(&facts, Priority::Upgrade) {
        Plan::Done => plan_restart(&facts, Priority::Repair),
        upgrade => upgrade,
    }
}

/// The ordinal of the broker that restarts next.
pub fn next_to_restart(observed: &cluster::Observation) -> Option<u32> {
    Some(Restart::next(&PlanContext::new(observed))?.broker.ordinal)
}

pub trait Foreground<S> {
    /// Returns the steps that do not run in the background.
    fn foreground<'a>(&'a self) -> impl Iterator<Item = &'a S>
    where
        S: 'a;

    /// Returns all steps. It fails on a background step, so that no test overlooks one.
    fn only_foreground(&self) -> Vec<S>;
}

impl<S: ReconcileStep> Foreground<S> for Decision<S> {
    fn foreground<'a>(&'a self) -> impl Iterator<Item = &'a S>
    where
        S: 'a,
    {
        self.steps().iter().filter(|it| !it.policy().is_background)
    }

    #[track_caller]
    fn only_foreground(&self) -> Vec<S> {
        let steps = self.steps();
        assert_eq!(
            self.foreground().count(),
            steps.len(),
            "an unexpected background step: {steps:?}"
        );
        steps.to_vec()
    }
}

impl Observed for cluster::Observation {
    type Step = cluster::Step;

    fn decision(&self, now: DateTime<Utc>) -> Decision<Self::Step> {
        cluster::decide(&at(self, now))
    }
}

macro_rules! observed {
    ($($kind:ident),+) => {$(
        impl Observed for $kind::Observation {
            type Step = $kind::Step;

            fn decision(&self, now: DateTime<Utc>) -> Decision<Self::Step> {
                let mut observed = self.clone();
                observed.meta = Meta {
                    last_phase: self.meta.last_phase,
                    ..meta(now)
                };
                $kind::decide(&observed)
            }
        }
    )+};
}

observed!(backup, connect, restore, topic, user);
