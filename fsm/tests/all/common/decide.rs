//! Calls `Input::decision` of each kind with the same arguments as the operator.

use std::fmt::Debug;

use chrono::{DateTime, Utc};
use rivven_fsm::access::Confirmation;
use rivven_fsm::cluster::Operations;
use rivven_fsm::cluster::canary::Canary;
use rivven_fsm::cluster::plan::rollout::{Priority, Restart, plan_restart};
use rivven_fsm::cluster::plan::{Facts, Plan};
use rivven_fsm::reconcile::{AnyStep, Decision, HasRules};
use rivven_fsm::{Subject, backup, cluster, connect, restore, topic, user};

/// The observation of one kind.
pub trait Observed {
    type Step: HasRules;
    type Findings;

    /// The findings of an object that has its login, and nothing to report.
    fn no_findings() -> Self::Findings;

    fn decision(&self, findings: &Self::Findings, now: DateTime<Utc>) -> Decision<Self::Step>;
}

pub fn decide<O: Observed>(observed: &O, now: DateTime<Utc>) -> Decision<O::Step> {
    observed.decision(&O::no_findings(), now)
}

pub fn subject(now: DateTime<Utc>) -> Subject<'static> {
    Subject {
        key: ("default", "x"),
        now,
        ..Subject::default()
    }
}

/// Decides for a cluster without predicting later steps, which would slow exhaustive tests.
pub fn next(observed: &cluster::Observation, now: DateTime<Utc>) -> Decision<cluster::Step> {
    next_during(observed, &Operations::default(), now)
}

pub fn next_during(
    observed: &cluster::Observation,
    operations: &Operations,
    now: DateTime<Utc>,
) -> Decision<cluster::Step> {
    let canary = Canary::default();
    let mut input = cluster::Input::new(observed, operations, Some(&canary), now);
    input.forecast = false;
    decide_input(&input)
}

/// The operator always passes findings, and some warnings depend on that even if they are empty.
pub fn decide_input(input: &cluster::Input<'_>) -> Decision<cluster::Step> {
    input
        .with_findings(&subject(input.now), &cluster::Findings::default())
        .decision()
}

/// Plans the upgrade of the next desired broker, or else the next repair, if only the observation is known.
pub fn plan_rollout(observed: &cluster::Observation) -> Plan {
    let facts = Facts::of(observed);
    match plan_restart(&facts, Priority::Upgrade) {
        Plan::Done => plan_restart(&facts, Priority::Repair),
        upgrade => upgrade,
    }
}

/// The ordinal of the broker that restarts next.
pub fn next_to_restart(observed: &cluster::Observation) -> Option<u32> {
    Some(Restart::next(&Facts::of(observed))?.broker.ordinal)
}

pub trait OwnSteps<S> {
    /// Returns all steps. It fails on a common step, so that no test overlooks one.
    fn own(&self) -> Vec<S>;
}

impl<S: Clone + Debug> OwnSteps<S> for Decision<S> {
    #[track_caller]
    fn own(&self) -> Vec<S> {
        let steps = self.steps();
        assert!(
            steps.iter().all(|it| matches!(it, AnyStep::Own(_))),
            "an unexpected common step: {steps:?}"
        );
        self.own_steps().cloned().collect()
    }
}

impl Observed for cluster::Observation {
    type Step = cluster::Step;
    type Findings = cluster::Findings;

    fn no_findings() -> Self::Findings {
        cluster::Findings::default()
    }

    fn decision(&self, findings: &Self::Findings, now: DateTime<Utc>) -> Decision<Self::Step> {
        cluster::Input::new(self, &Operations::default(), Some(&Canary::default()), now)
            .with_findings(&subject(now), findings)
            .decision()
    }
}

impl Observed for topic::Observation {
    type Step = topic::Step;
    type Findings = topic::Findings;

    fn no_findings() -> Self::Findings {
        topic::Findings::default()
    }

    fn decision(&self, findings: &Self::Findings, now: DateTime<Utc>) -> Decision<Self::Step> {
        topic::Input::new(&subject(now), self, findings).decision()
    }
}

impl Observed for connect::Observation {
    type Step = connect::Step;
    type Findings = connect::Findings;

    fn no_findings() -> Self::Findings {
        connect::Findings {
            login: Confirmation::Confirmed,
            ..connect::Findings::default()
        }
    }

    fn decision(&self, findings: &Self::Findings, now: DateTime<Utc>) -> Decision<Self::Step> {
        connect::Input::new(&subject(now), self, findings).decision()
    }
}

impl Observed for backup::Observation {
    type Step = backup::Step;
    type Findings = backup::Findings;

    fn no_findings() -> Self::Findings {
        let mut findings = backup::Findings::default();
        findings.job.login = Confirmation::Confirmed;
        findings
    }

    fn decision(&self, findings: &Self::Findings, now: DateTime<Utc>) -> Decision<Self::Step> {
        backup::Input::new(&subject(now), self, findings).decision()
    }
}

impl Observed for restore::Observation {
    type Step = restore::Step;
    type Findings = restore::Findings;

    fn no_findings() -> Self::Findings {
        let mut findings = restore::Findings::default();
        findings.job.login = Confirmation::Confirmed;
        findings
    }

    fn decision(&self, findings: &Self::Findings, now: DateTime<Utc>) -> Decision<Self::Step> {
        restore::Input::new(&subject(now), self, findings).decision()
    }
}

impl Observed for user::Observation {
    type Step = user::Step;
    type Findings = ();

    fn no_findings() -> Self::Findings {}

    fn decision(&self, findings: &Self::Findings, now: DateTime<Utc>) -> Decision<Self::Step> {
        user::Input::new(&subject(now), self, findings).decision()
    }
}
