//! Tests the decisions for a topic in specific situations.

use std::collections::BTreeMap;

use crate::common::decide::{OwnSteps, decide};
use crate::common::topics::a_topic;
use crate::common::values::text;
use crate::common::{assert_status, now};
use rivven_fsm::status::{ConditionStatus, ConditionType, Reason};
use rivven_fsm::{Phase, topic};

#[test]
fn acl_condition_is_reported_even_with_an_invalid_spec() {
    let shown = |acls, problems: &[&str]| {
        let problems = problems.iter().map(|&problem| problem.to_owned()).collect();
        let decision = decide(
            &a_topic(|o| (o.acls, o.requested.problems) = (acls, problems)),
            now(),
        );
        decision
            .status()
            .condition(ConditionType::AclsApplied)
            .map(|shown| (shown.status, shown.reason))
    };
    let no = |reason| Some((ConditionStatus::False, reason));
    assert_eq!(shown(topic::Acls::None, &[]), None);
    assert_eq!(
        shown(topic::Acls::NotSupported, &[]),
        no(Reason::NotSupportedByBroker)
    );
    assert_eq!(
        shown(topic::Acls::Anybody, &[]),
        no(Reason::AuthenticationOff)
    );
    assert_eq!(shown(topic::Acls::Missing, &[]), no(Reason::AclsNotWritten));
    assert_eq!(shown(topic::Acls::TooMany, &[]), no(Reason::TooManyAcls));
    let written = Some((ConditionStatus::Unknown, Reason::EnforcementUnknown));
    assert_eq!(shown(topic::Acls::Written, &["partitions: 0"]), written);
}

#[test]
fn topic_with_a_refused_change_stays_ready_and_is_still_reconciled() {
    let requested = |value: &str| BTreeMap::from([("retention.ms".to_owned(), value.to_owned())]);
    let shrunk = a_topic(|o| o.requested.partitions = 2);
    let copies = |partitions| {
        a_topic(|o| (o.requested.replication, o.requested.partitions) = (2, partitions))
    };
    for (mut o, reason) in [
        (shrunk.clone(), Reason::PartitionShrinkRefused),
        (copies(3), Reason::BrokerCannotReplicate),
        (copies(9), Reason::BrokerCannotReplicate),
    ] {
        let decision = decide(&o, now());
        assert_status(&decision, Phase::Ready, reason);
        let accepted = decision
            .status()
            .condition(ConditionType::SpecAccepted)
            .unwrap();
        assert_eq!(
            (accepted.status, accepted.reason),
            (ConditionStatus::False, reason)
        );
        assert!(
            decision.status().message().starts_with(&accepted.message),
            "{}",
            decision.status().message()
        );
        // A configuration change is still applied.
        o.requested.config = requested("1");
        let decision = decide(&o, now());
        let status = decision.status();
        assert_eq!(
            (status.phase(), status.cause()),
            (Phase::Upgrading, Reason::ConfigAltering)
        );
        assert_ne!(status.reason(), status.cause(), "the row shows the refusal");
        assert_eq!(
            decision.own(),
            [topic::Step::Configure {
                entries: requested("1")
            }]
        );
        o.reported = topic::Reported::Unknown { why: text() };
        assert_eq!(
            decide(&o, now()).status().reason(),
            Reason::BrokerUnreachable
        );
    }
    // A topic that is not adopted yet has never been in use under this spec, so it stays Pending.
    let adopted = topic::Observation {
        mark: None,
        adopt: true,
        recorded: None,
        ..shrunk
    };
    let decision = decide(&adopted, now());
    assert_eq!(
        (decision.status().phase(), decision.steps().len()),
        (Phase::Pending, 0)
    );
}
