//! The settings of the workers' pods, and their record.

use chrono::{DateTime, Utc};
use rivven_fsm::change::image_check::ImageCheck;
use rivven_fsm::change::pod_check::DryRun;
use rivven_fsm::change::{
    Checks, Inputs, JobProgress, PodOptions, Proposal, Revision, Workload, check_and_choose,
};
use rivven_fsm::connect::{Attempt, Chosen, rollout_history};
use rivven_fsm::facts::Admission;
use rivven_fsm::status::{Cause, Reason};

use super::at_once;
use crate::common::values::text;

#[derive(Clone, PartialEq)]
pub struct Record {
    pub last_good: PodSettings,
    pub attempt: Option<Attempt>,
}

impl Record {
    /// Returns the settings in force, the choice, and whether it has asked for a Job.
    pub fn choose(
        &self,
        requested: &PodSettings,
        is_job_slow: bool,
        now: DateTime<Utc>,
    ) -> (PodSettings, Chosen, bool) {
        if *requested == self.last_good {
            return (requested.clone(), Chosen::default(), false);
        }
        let attempt = self.attempt.as_ref();
        let history = rollout_history(&WorkerPods, self.last_good.clone(), requested, attempt);
        let mut job = CheckJob {
            is_slow: is_job_slow,
            is_needed: false,
        };
        let choice = at_once(check_and_choose(
            &WorkerPods,
            &history,
            requested,
            &Inputs::default(),
            &mut job,
        ));
        let chosen = Chosen::new(&choice, attempt, now);
        let Some(in_force) = choice.in_force else {
            panic!("no settings are in force")
        };
        (in_force, chosen, job.is_needed)
    }
}

struct CheckJob {
    is_slow: bool,
    is_needed: bool,
}

impl Checks<PodSettings> for CheckJob {
    async fn dry_run(&mut self, settings: &PodSettings) -> DryRun {
        if settings.is_refused {
            DryRun::Refused(text())
        } else {
            DryRun::Passed
        }
    }

    async fn lacks_reference(&mut self, _: &PodSettings) -> bool {
        false
    }

    async fn job(&mut self, _: &PodSettings, _: &PodSettings, _: bool) -> JobProgress {
        self.is_needed = true;
        JobProgress {
            state: self.is_slow.then_some(ImageCheck::Pending),
            ..JobProgress::default()
        }
    }
}

#[derive(Clone, PartialEq)]
pub struct PodSettings {
    pub number: u32,
    pub is_refused: bool,
    /// No check finds that.
    pub cannot_start: bool,
    pub options: PodOptions,
}

impl Revision for PodSettings {
    fn options(&self) -> &PodOptions {
        &self.options
    }

    fn options_mut(&mut self) -> &mut PodOptions {
        &mut self.options
    }

    fn has_same_spec(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

struct WorkerPods;

impl Workload for WorkerPods {
    type Revision = PodSettings;
    type Template = u32;

    fn template(&self, it: &PodSettings) -> u32 {
        it.number
    }

    fn hash(&self, it: &PodSettings) -> String {
        it.number.to_string()
    }

    fn restarts(&self, accepted: &PodSettings, next: &PodSettings) -> bool {
        accepted.number != next.number
    }

    fn changed_fields(&self, _: &PodSettings, _: &PodSettings) -> Vec<String> {
        Vec::new()
    }

    fn admit(&self, it: &Proposal<'_, PodSettings>) -> Admission {
        let halted = it.halted.map(|why| Cause::new(Reason::RolloutHalted, why));
        halted.map_or(Admission::Accepted, |cause| Admission::Kept(vec![cause]))
    }
}
