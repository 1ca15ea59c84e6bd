//! Tests the decisions for a topic in specific situations.

use std::collections::BTreeMap;

use crate::common::decide::{Foreground, decide};
use crate::common::topics::a_topic;
use crate::common::values::{ready_cluster, text};
use crate::common::{assert_status, combinations, now};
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
            decision.only_foreground(),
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
    let mut adopted = shrunk;
    (
        adopted.owners.owned_on_cluster,
        adopted.adopt,
        adopted.meta.last_phase,
    ) = (None, true, None);
    let decision = decide(&adopted, now());
    assert_eq!(
        (decision.status().phase(), decision.steps().len()),
        (Phase::Pending, 0)
    );
}

#[test]
fn only_records_that_predate_a_topic_on_its_own_volume_are_deleted_as_leftovers() {
    const CLAIMED: i64 = 10;
    const MADE: i64 = 20;
    for facts @ [was_claimed, had_records, has_grown, is_owned, replicates] in combinations() {
        for volume_since in [None, Some(CLAIMED), Some(MADE), Some(MADE + 1)] {
            let creation = topic::Creation {
                claimed_at: was_claimed.then_some(CLAIMED),
                made_at: had_records.then_some(MADE),
                grown_from: has_grown.then_some(3),
            };
            let leftovers = creation.leftovers(is_owned, replicates, || volume_since);
            let deletes = |partition, written| {
                leftovers.is_some_and(|it| partition >= it.first_partition && written < it.before)
            };
            let case = format!("{facts:?} {volume_since:?}");
            assert!(!deletes(3, MADE), "a record of this topic: {case}");
            assert!(had_records || !deletes(2, 0), "a wrong clock: {case}");
            let is_adopted = !was_claimed && !had_records;
            let may_be_recovered = volume_since.is_none_or(|it| it > MADE);
            if is_adopted || may_be_recovered || !is_owned || replicates {
                assert!(!deletes(3, 0), "a record that may be wanted: {case}");
            } else if volume_since == Some(CLAIMED) {
                assert_eq!(deletes(0, 0), had_records, "{case}");
                assert_eq!(deletes(3, 0), had_records || has_grown, "{case}");
            } else {
                assert!(had_records || !deletes(3, 0), "a later volume: {case}");
            }
        }
    }
}

#[test]
fn compaction_never_begins_over_packs_and_packs_refuse_nothing_else() {
    for [wants_compaction, has_packs] in combinations() {
        for (policy, is_compacted) in [
            (None, false),
            (Some("delete"), false),
            (Some("compact"), true),
            (Some("compact,delete"), true),
        ] {
            let problem =
                topic::compaction_problem(wants_compaction, policy, || has_packs.then(text));
            let observed = a_topic(|o| {
                o.requested.problems.extend(problem);
                let wanted = if wants_compaction {
                    "compact"
                } else {
                    "delete"
                };
                o.requested.config = [("cleanup.policy".to_owned(), wanted.to_owned())].into();
            });
            let is_maintained = !decide(&observed, now()).steps().is_empty();
            let would_lose_changes = has_packs && wants_compaction && !is_compacted;
            assert_ne!(is_maintained, would_lose_changes, "{policy:?} {observed:?}");
        }
    }
}

#[test]
fn only_a_ready_topic_says_when_its_records_expire() {
    for [is_ready, expires] in combinations() {
        let observed = a_topic(|o| {
            o.requested.partitions += u32::from(!is_ready);
            o.retention.operator_deletes_records = expires;
            o.retention.is_not_inherited = !expires;
        });
        let decision = decide(&observed, now());
        let says = |text| decision.status().message().contains(text);
        assert_eq!(says("; its records "), is_ready && expires);
        assert_eq!(says("does not inherit"), is_ready && !expires);
    }
}

#[test]
fn a_new_topic_is_configured_separately_only_if_its_creation_cannot_carry_the_settings() {
    for [replicates, has_settings] in combinations() {
        let observed = a_topic(|o| {
            o.cluster = ready_cluster(if replicates { 3 } else { 1 });
            o.reported = topic::Reported::Absent;
            let setting = ("retention.ms".to_owned(), "1".to_owned());
            o.requested.config.extend(has_settings.then_some(setting));
        });
        let decision = decide(&observed, now());
        let steps = decision.steps();
        assert!(matches!(steps[0], topic::Step::Create { .. }), "{steps:?}");
        let configures = steps
            .iter()
            .any(|it| matches!(it, topic::Step::Configure { .. }));
        assert_eq!(configures, has_settings && !replicates, "{steps:?}");
    }
}
