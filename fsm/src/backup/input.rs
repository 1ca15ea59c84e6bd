//! The whole decision for a backup, as the operator calls it.

use super::decide::decide;
use super::findings::Findings;
use super::losses::report_losses;
use super::observation::Observation;
use super::step::Step;
use crate::decision::Decision;
use crate::phase::Kind;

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
        let mut decision = subject.name_cluster(decide(observed, subject.now));
        decision = report_losses(decision, observed, subject.key, &findings.protected);
        decision = findings.report(decision, observed, subject.now);
        if let Some(missed) = &findings.missed {
            decision = missed.report(decision, observed, subject.key);
        }
        if let Some(deadline) = &findings.deadline {
            decision = deadline.report(decision, observed, subject.now);
        }
        decision = findings
            .job
            .jobs
            .report(decision, findings.deadline.is_some());
        let records = |step: &mut Step| matches!(step, Step::Note(_));
        let is_running = observed.running.is_some();
        findings.job.apply(
            decision,
            (Kind::Backup, observed.recorded),
            is_running,
            records,
        )
    }
}
