//! The functions of each kind that return the released [`Decision`], or its [`Additions`].
#![allow(clippy::wildcard_imports, reason = "all kinds share the imports below")]

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::decision::Decision;
use super::execution::StepRules;
use super::guards::current;
use super::guards::guard::Guard;
use super::later::Additions;
use crate::access::Confirmation;
use crate::input::Subject;
use crate::phase::{Kind, Phase};
use crate::reconcile::{self, HasRules, Intent};

fn at(now: DateTime<Utc>) -> Subject<'static> {
    Subject {
        now,
        ..Subject::default()
    }
}

fn released<S: HasRules>(kind: Kind, recorded: Option<Phase>, intent: Intent<S>) -> Decision<S> {
    reconcile::Decision::new(kind, recorded, intent).released()
}

pub mod backup {
    use super::*;
    use crate::backup::{Findings, Input, Observation, Step};

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    pub fn decide(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
        decide_with(crate::backup::guards::GUARDS, observed, now)
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    pub fn decide_with(
        guards: &[Guard<Observation>],
        observed: &Observation,
        now: DateTime<Utc>,
    ) -> Decision<Step> {
        let mut findings = Findings::default();
        findings.job.login = Confirmation::Confirmed;
        let intent = Input::new(&at(now), observed, &findings).intent(&current(guards));
        released(Kind::Backup, observed.recorded, intent)
    }

    #[cfg_attr(
        any(clippy, doc),
        deprecated = "use reconcile::Decision::status_after_failure"
    )]
    pub fn step_failed(decided: &Decision<Step>, step: &Step, error: &str) -> Decision<Step> {
        step.failed(decided, error)
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    impl Input<'_> {
        pub fn decide(&self) -> Decision<Step> {
            self.decision().released()
        }
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    impl Findings {
        pub fn additions(&self, observed: &Observation) -> Additions {
            Additions::new(self.common_steps(observed), &[])
        }
    }
}

pub mod restore {
    use super::*;
    use crate::restore::{Findings, Input, Observation, Step};

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    pub fn decide(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
        decide_with(crate::restore::guards::GUARDS, observed, now)
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    pub fn decide_with(
        guards: &[Guard<Observation>],
        observed: &Observation,
        now: DateTime<Utc>,
    ) -> Decision<Step> {
        let mut findings = Findings::default();
        findings.job.login = Confirmation::Confirmed;
        let intent = Input::new(&at(now), observed, &findings).intent(&current(guards));
        released(Kind::Restore, observed.recorded, intent)
    }

    #[cfg_attr(
        any(clippy, doc),
        deprecated = "use reconcile::Decision::status_after_failure"
    )]
    pub fn step_failed(decided: &Decision<Step>, step: &Step, error: &str) -> Decision<Step> {
        step.failed(decided, error)
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    impl Input<'_> {
        pub fn decide(&self) -> Decision<Step> {
            self.decision().released()
        }
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    impl Findings {
        pub fn additions(&self, observed: &Observation) -> Additions {
            Additions::new(self.common_steps(observed), &[])
        }
    }
}

pub mod connect {
    use super::*;
    use crate::connect::{Findings, Input, Observation, Step};

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    pub fn decide(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
        decide_with(crate::connect::guards::GUARDS, observed, now)
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    pub fn decide_with(
        guards: &[Guard<Observation>],
        observed: &Observation,
        now: DateTime<Utc>,
    ) -> Decision<Step> {
        let intent = crate::connect::decide::intent(&current(guards), &at(now), observed, false);
        released(Kind::Connect, observed.recorded, intent)
    }

    #[cfg_attr(
        any(clippy, doc),
        deprecated = "use reconcile::Decision::status_after_failure"
    )]
    pub fn step_failed(decided: &Decision<Step>, step: &Step, error: &str) -> Decision<Step> {
        step.failed(decided, error)
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    impl Input<'_> {
        pub fn decide(&self) -> Decision<Step> {
            self.decision().released()
        }
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    impl Findings {
        pub fn additions(&self, observed: &Observation) -> Additions {
            Additions::new(self.common_steps(observed), &[])
        }
    }
}

pub mod topic {
    use super::*;
    use crate::topic::{Findings, Input, Observation, Step};

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    pub fn decide(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
        decide_with(crate::topic::guards::GUARDS, observed, now)
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    pub fn decide_with(
        guards: &[Guard<Observation>],
        observed: &Observation,
        now: DateTime<Utc>,
    ) -> Decision<Step> {
        let intent = Input::new(&at(now), observed, &Findings::default()).intent(&current(guards));
        released(Kind::Topic, observed.recorded, intent)
    }

    #[cfg_attr(
        any(clippy, doc),
        deprecated = "use reconcile::Decision::status_after_failure"
    )]
    pub fn step_failed(decided: &Decision<Step>, step: &Step, error: &str) -> Decision<Step> {
        step.failed(decided, error)
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    impl Input<'_> {
        pub fn decide(&self) -> Decision<Step> {
            self.decision().released()
        }
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use reconcile::Decision::is_transient")]
    pub fn is_passing(decision: &Decision<Step>) -> bool {
        Step::is_transient(decision)
    }
}

pub mod connect_rollout {
    use super::*;
    use crate::change::verdict::Verdict;
    use crate::connect::rollout::Rollout;
    use crate::connect::{Observation, Step, attempt};

    /// The progress of the rollout of the desired pod settings.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[non_exhaustive]
    #[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
    pub enum Progress {
        Starting,
        /// The container of every worker has started.
        Started,
        /// A worker has missed its deadline, for this reason.
        Failed(String),
    }

    #[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
    pub fn progress(
        observed: &Observation,
        since: DateTime<Utc>,
        new_image: bool,
        now: DateTime<Utc>,
    ) -> Progress {
        match attempt::verdict(observed, since, new_image, now) {
            Verdict::Proven => Progress::Started,
            Verdict::Pending { .. } => Progress::Starting,
            Verdict::Failed { replica } => {
                Progress::Failed(attempt::failure(observed, replica, now))
            }
        }
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    pub fn decide(observed: &Observation, rollout: &Rollout, now: DateTime<Utc>) -> Decision<Step> {
        released(
            Kind::Connect,
            observed.recorded,
            rollout.intent(&at(now), observed, false),
        )
    }
}

pub mod user {
    use super::*;
    use crate::user::{Input, Observation, Step};

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    pub fn decide(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
        Input::new(&at(now), observed, &()).decide()
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    impl Input<'_> {
        pub fn decide(&self) -> Decision<Step> {
            self.decision().released()
        }
    }
}

pub mod cluster {
    use super::*;
    use crate::cluster::canary::Canary;
    use crate::cluster::{Findings, Input, Observation, Operations, Step};

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    pub fn decide(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
        Input::new(observed, &Operations::default(), None, now).decide()
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    pub fn decide_next(
        observed: &Observation,
        operations: &Operations,
        now: DateTime<Utc>,
    ) -> Decision<Step> {
        let mut input = Input::new(observed, operations, None, now);
        input.forecast = false;
        input.decide()
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    pub fn decide_with_canary(
        observed: &Observation,
        canary: &Canary,
        now: DateTime<Utc>,
    ) -> Decision<Step> {
        Input::new(observed, &Operations::default(), Some(canary), now).decide()
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    pub fn decide_with_operations(
        observed: &Observation,
        operations: &Operations,
        canary: &Canary,
        now: DateTime<Utc>,
    ) -> Decision<Step> {
        Input::new(observed, operations, Some(canary), now).decide()
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use reconcile::HasRules")]
    pub fn retry_after(decided: &Decision<Step>, failed: &Step, wait: Duration) -> Duration {
        failed.retry_after(decided, wait)
    }

    #[cfg_attr(
        any(clippy, doc),
        deprecated = "use reconcile::Decision::status_after_failure"
    )]
    pub fn step_failed(decided: &Decision<Step>, step: &Step, error: &str) -> Decision<Step> {
        step.failed(decided, error)
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    impl Input<'_> {
        pub fn decide(&self) -> Decision<Step> {
            self.decision().released()
        }
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    impl Findings {
        pub fn additions(&self, observed: &Observation) -> Additions {
            let warnings = self.warnings(("", ""), observed, &Operations::default());
            Additions::new(self.common_steps(observed), &warnings)
        }
    }
}

pub mod cluster_deletion {
    use super::*;
    use crate::cluster::plan::deletion::intent;
    use crate::cluster::{Deletion, Observation, Step};

    #[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
    pub fn decide(observed: &Observation, deletion: Deletion) -> Decision<Step> {
        released(Kind::Cluster, observed.recorded, intent(observed, deletion))
    }
}

pub mod cluster_forecast {
    use super::*;
    use crate::cluster::forecast::{Event, simulate};
    use crate::cluster::{Observation, Operations, Step};

    #[non_exhaustive]
    #[cfg_attr(any(clippy, doc), deprecated = "use forecast::simulate")]
    pub struct Outcome {
        pub events: Vec<Event>,
        pub downtime: Vec<String>,
        pub end: Decision<Step>,
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use forecast::simulate")]
    pub fn run(seen: Observation, operations: Operations, now: DateTime<Utc>) -> Outcome {
        let forecast = simulate(seen, operations, now);
        Outcome {
            events: forecast.events,
            downtime: forecast.downtime,
            end: forecast.end.released(),
        }
    }
}

impl crate::connect::choice::Starts {
    /// Reports a stale ConfigMap as drifted if its write needs offsets, for a decision without `Rollout`.
    #[cfg_attr(any(clippy, doc), deprecated = "use Rollout::needs_offsets")]
    pub fn require_offsets(&self, observed: &mut crate::connect::Observation) {
        use crate::connect::Object;
        use crate::facts::Presence;

        for object in &mut observed.objects {
            if self.may_forget_time() && *object == (Object::ConfigMap, Presence::Stale) {
                object.1 = Presence::Drifted;
            }
        }
    }
}
