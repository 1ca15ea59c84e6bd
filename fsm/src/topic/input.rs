//! The whole decision for a topic, as the operator calls it.

use super::decide::decide;
use super::observation::Observation;
use super::step::Step;
use crate::access::{TopicRules, report_withheld};
use crate::decision::Decision;
use crate::reason::Cause;
use crate::retention::report_holds;

/// What was found besides the [`Observation`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Findings {
    /// Why retention waits for a backup, or no longer can.
    pub hold: Option<Cause>,
    /// Why its namespace may not use the topic's name.
    pub withheld: Option<Cause>,
    pub rules: Option<TopicRules>,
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
        let mut decision = subject.name_cluster(decide(observed, subject.now));
        decision = report_withheld(decision, findings.withheld.as_ref());
        if let Some(rules) = &findings.rules {
            decision = rules.report(decision);
        }
        report_holds(decision, findings.hold.as_ref())
    }
}
