//! The whole decision for a restore, as the operator calls it.

use super::decide::decide;
use super::observation::Observation;
use super::step::Step;
use crate::decision::Decision;
use crate::facts::ArchiveJob;
use crate::later::Additions;
use crate::phase::Kind;
use crate::warning::Warning;

/// What was found besides the [`Observation`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Findings {
    /// What the restored backup lacks.
    pub incomplete: Option<String>,
    pub job: ArchiveJob,
}

impl Findings {
    /// Decides the steps that a [`Decision`] cannot hold.
    pub fn additions(&self, observed: &Observation) -> Additions {
        self.job
            .jobs
            .additions(observed.unnoted.is_none() && observed.done().is_some())
    }
}

pub type Input<'a> = crate::input::Input<'a, Observation, Findings>;

impl Input<'_> {
    /// Decides what to record and what to do next.
    pub fn decide(&self) -> Decision<Step> {
        let Self {
            subject,
            observed,
            findings,
        } = *self;
        let mut observed = observed.clone();
        observed.failed.take_if(|it| {
            findings
                .job
                .restart_explains(it, &observed.cluster, observed.recorded)
        });
        let observed = &observed;
        let decision = subject.name_cluster(decide(observed, subject.now));
        let decision = findings.job.jobs.report(decision, false);
        let lacks = findings.incomplete.as_deref();
        let decision = Warning::RESTORE_INCOMPLETE.report_prominently(decision, lacks);
        let records = |step: &mut Step| matches!(step, Step::Note(_));
        let is_running = observed.running.is_some();
        findings.job.apply(
            decision,
            (Kind::Restore, observed.recorded),
            is_running,
            records,
        )
    }
}
