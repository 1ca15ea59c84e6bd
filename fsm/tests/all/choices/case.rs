//! One choice for a released broker, with any history and any answers.
#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

use rivven_fsm::change::image_check::ImageCheck;
use rivven_fsm::change::pod_check::DryRun;
use rivven_fsm::change::{Answers, Choice, Halt, Inputs, Query, Workload, choose};
use rivven_fsm::facts::Pod;

use crate::common::edit::pod_mut;
use crate::common::values::{secret, text, waiting};
use crate::sequences::cluster::spec::{BrokerPods, History, Spec};
use crate::sequences::cluster::{Cluster, RELEASED};
use crate::sequences::run::Run;
use crate::sequences::world::SETTLE;

/// The revision of the pod that has halted the rollout.
pub const FAILED: &str = "failed";

pub struct Case {
    pub world: Cluster,
    pub facts: Inputs<'static>,
    pub dry_run: Box<dyn Fn(&Spec) -> DryRun>,
    pub job: ImageCheck,
    pub lacks_reference: bool,
}

impl Case {
    /// A broker that serves on the requested spec. Every check passes.
    pub fn serving() -> Self {
        let world = Run::<Cluster>::after(&[RELEASED, SETTLE]).world;
        let facts = Inputs {
            now: world.objects.meta.now,
            image: Some("1"),
            ..Inputs::default()
        };
        Self {
            world,
            facts,
            dry_run: Box::new(|_| DryRun::Passed),
            job: ImageCheck::Passed,
            lacks_reference: false,
        }
    }

    /// A new setting and this change are accepted, and not yet verified.
    pub fn edited(change: impl Fn(&mut Spec)) -> Self {
        let mut case = Self::serving();
        case.world.history.last_good = case.world.history.accepted.clone();
        for spec in case
            .world
            .history
            .accepted
            .iter_mut()
            .chain([&mut case.world.spec])
        {
            spec.pod.setting += 1;
            change(spec);
        }
        case
    }

    pub fn halt(&mut self) {
        self.world.history.halt = Some(Halt {
            template: self.pods().rollout_id(&self.world.spec),
            revision: FAILED.to_owned(),
            broker: 0,
            message: text(),
        });
    }

    /// Edits the pod in a way that a guard refuses.
    pub fn name_missing_secret(&mut self) {
        self.world.spec.pod.secret += 1;
        self.world.spec.candidate.prerequisites = secret(Some(false));
    }

    pub fn accepted(&mut self) -> &mut Spec {
        self.world.history.accepted.as_mut().unwrap()
    }

    pub fn last_good(&mut self) -> &mut Spec {
        self.world.history.last_good.as_mut().unwrap()
    }

    pub fn pod(&mut self) -> &mut Pod {
        pod_mut(&mut self.world.objects, 0)
    }

    pub fn keep_waiting(&mut self, reason: &str) {
        self.pod().ready = false;
        self.pod().container = waiting(reason);
    }

    fn pods(&self) -> BrokerPods<'_> {
        BrokerPods {
            seen: &self.world.objects,
            history: &self.world.history,
            live: self.world.template,
            has_no_volume: false,
            restarts: self.world.restarts,
        }
    }

    fn all_facts(&self) -> Inputs<'_> {
        let mut facts: Inputs<'_> = self.facts.clone();
        facts.set = self.world.objects.objects.stateful_set.as_ref();
        facts.brokers = &self.world.objects.brokers[..1];
        facts.start.broker = self.world.pod(0).cloned();
        facts
    }

    pub fn choice(&self) -> Choice<Spec> {
        let mut answers = Answers {
            lacks_reference: Some(self.lacks_reference),
            ..Answers::default()
        };
        answers.job.get_or_insert_default().state = Some(self.job.clone());
        let Cluster { history, spec, .. } = &self.world;
        loop {
            match choose(&self.pods(), history, spec, &self.all_facts(), &answers) {
                Ok(choice) => return choice,
                Err(Query::DryRun(spec)) => {
                    answers.dry_runs.push((spec.clone(), (self.dry_run)(&spec)));
                }
                _ => panic!("only dry runs are unanswered"),
            }
        }
    }

    pub fn in_force(&self) -> Spec {
        self.choice().in_force.unwrap()
    }

    pub fn next_history(&self) -> History {
        let facts = self.all_facts();
        self.choice()
            .next_history(&self.pods(), facts.set, facts.brokers)
    }
}
