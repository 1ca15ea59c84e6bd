//! The whole decision for a topic, as the operator calls it.

use super::decide::{MATCHES, decide};
use super::observation::Observation;
use super::step::Step;
use crate::access::{TopicRules, report_withheld};
use crate::decision::{ConditionType, Decision};
use crate::reason::{Cause, Reason};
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
    /// The fields that differ from their defaults, and that the cluster does not enforce.
    pub ignored: Vec<&'static str>,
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
        decision = report_ignored(decision, findings.ignored.clone());
        report_holds(decision, findings.hold.as_ref())
    }
}

/// The topic stays Ready, but does not claim to match its spec.
fn report_ignored(mut decision: Decision<Step>, mut fields: Vec<&str>) -> Decision<Step> {
    let acls = decision
        .condition(ConditionType::AclsApplied)
        .map(|it| it.reason);
    if matches!(
        acls,
        Some(Reason::AuthenticationOff | Reason::RulesOff | Reason::NotSupportedByBroker)
    ) {
        fields.push("acls");
    }
    if !fields.is_empty() {
        let ignored = format!(
            "but these settings have no effect on its cluster: {}; see kubectl explain rivventopic.spec.{}",
            fields.join(", "),
            fields[0]
        );
        let conditions = decision.conditions.iter_mut().map(|it| &mut it.message);
        for message in conditions.chain([&mut decision.message]) {
            *message = message.replace(MATCHES, &ignored);
        }
    }
    decision
}
