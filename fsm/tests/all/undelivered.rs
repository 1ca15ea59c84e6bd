//! Counting and reporting the records that sinks lose.

use std::ops::Range;

use rivven_fsm::Phase;
use rivven_fsm::connect::{Committed, SharedGroups, Step, Subscription, Warnings};
use rivven_fsm::reconcile::Decision;
use rivven_fsm::retention::{Losses, RecordCount};
use rivven_fsm::status::{ConditionType, Reason};

use crate::common::decide::decide;
use crate::common::{assert_contains, now};
use crate::sequences::connect::a_connect;

/// Decides for a Ready connect with these warnings.
fn reported(change: impl FnOnce(&mut Warnings)) -> Decision<Step> {
    decide(&a_connect(|it| change(&mut it.warnings)), now())
}

/// Returns the count and the number of requests. The broker returns nothing at a `marker`.
fn count(records: &[Range<u64>], marker: Option<u64>, offsets: Range<u64>) -> (u64, u32) {
    let (mut count, mut requests) = (RecordCount::new(offsets), 0);
    while let Some(offset) = count.probe() {
        let run = records
            .iter()
            .find(|run| !run.is_empty() && offset < run.end);
        count.learn(
            run.map(|run| run.start.max(offset))
                .filter(|_| Some(offset) != marker),
        );
        requests += 1;
    }
    (count.records(), requests)
}

#[test]
fn record_count_excludes_the_offset_gap_of_a_rebuild() {
    let sizes = [0, 1, 2, 1149, 9_000_000];
    for gap in [0, 6_000_000, 1_000_000_000] {
        for (older, newer) in sizes
            .into_iter()
            .flat_map(|older| sizes.map(|newer| (older, newer)))
        {
            let runs = [7..7 + older, 7 + older + gap..7 + older + gap + newer];
            for from in [0, 8, runs[0].end, runs[1].start] {
                for to in [runs[0].end, runs[1].start, runs[1].start + 1, runs[1].end] {
                    let within =
                        |run: &Range<u64>| run.end.min(to).saturating_sub(run.start.max(from));
                    let (records, requests) = count(&runs, None, from..to);
                    assert_eq!(
                        records,
                        runs.iter().map(within).sum::<u64>(),
                        "{runs:?} {from}..{to}"
                    );
                    assert!(requests < 500, "{requests} for {runs:?} {from}..{to}");
                }
            }
        }
    }
}

#[test]
fn counting_records_takes_a_bounded_number_of_requests_and_skips_markers() {
    let dense = [0..5, 6..1149];
    assert_eq!(count(&dense, None, 6..1149), (1143, 2));
    assert_eq!(count(&dense, Some(5), 5..1149).0, 1143);
    assert_eq!(
        count(&[0..1, 1..u64::MAX], None, 0..u64::MAX),
        (u64::MAX, 500)
    );
}

#[test]
fn lost_records_are_counted_once_and_the_condition_message_stays_short() {
    let (mut losses, of) = (Losses::default(), ("s", "orders"));
    losses.add(of, (0, 25), 20);
    assert_eq!(losses.uncounted(of, 0, 5..30), 25..30);
    assert_eq!(losses.uncounted(of, 1, 5..30), 5..30);
    losses.add(of, (0, 30), 5);
    for topic in 0..10_000 {
        losses.add(("s", &format!("{topic:0255}")), (0, 1), 1);
    }
    let decision = reported(|it| it.undelivered = Some(losses.clone()));
    assert_eq!(
        decision.status().reason(),
        Reason::UndeliveredRecordsDeleted
    );
    let message = &decision
        .status()
        .condition(ConditionType::RecordsDelivered)
        .unwrap()
        .message;
    assert_contains(message, "25 records of topic orders that sink s");
    assert!(
        message.contains("lost 9993 records") && message.len() < 4096,
        "{message}"
    );
    assert!(format!("{losses:?}").len() < 32 << 10);
}

#[test]
fn a_sink_has_a_read_position_only_once_it_has_started() {
    let topics = ["named".to_owned(), "cdc.*".to_owned()];
    let sink = Subscription::new("g", &topics, None);
    for (topic, offset, committed, position) in [
        ("named", Some(7), Committed::InThisTopic, Some(7)),
        ("named", None, Committed::InThisTopic, Some(0)),
        ("named", None, Committed::InOtherTopics, None),
        ("cdc.new", None, Committed::InOtherTopics, Some(0)),
        ("cdc.new", None, Committed::Nowhere, None),
    ] {
        assert_eq!(
            sink.position(topic, offset, committed),
            position,
            "{topic} {committed:?}"
        );
    }
}

#[test]
fn sinks_share_offsets_if_their_group_and_a_topic_are_the_same() {
    for (own, existing, (group, theirs), is_shared) in [
        ("a", "a", ("g", "a"), true),
        ("a", "a", ("h", "a"), false),
        ("a", "a", ("g", "b"), false),
        ("a.1", "a.1", ("g", "a.*"), true),
        ("a.*", "a.2", ("g", "a.1"), true),
        ("a.*", "a.b", ("g", "*.b"), true),
        ("a.*", "a.c", ("g", "*.b"), false),
        ("dead", "dead", ("g", "*"), false),
        ("rivven-connect-state.a", "", ("g", "*"), false),
    ] {
        let (own, theirs, mut shared) = (
            [own.to_owned()],
            [theirs.to_owned()],
            SharedGroups::default(),
        );
        shared.compare(
            ("one", Subscription::new("g", &own, None)),
            &[existing.to_owned()],
            ("other", Subscription::new(group, &theirs, Some("dead"))),
        );
        let decision = reported(|it| it.shared_groups = shared);
        let condition = decision
            .status()
            .condition(ConditionType::ConsumerGroupsDistinct);
        assert_eq!(condition.is_some(), is_shared, "{own:?} {theirs:?}");
        assert_eq!(decision.status().phase(), Phase::Ready);
    }
}

#[test]
fn other_losses_are_mentioned_only_if_they_are_not_listed() {
    let mut losses = Losses::default();
    for topics in 0..12 {
        let decision = reported(|it| it.undelivered = Some(losses.clone()));
        let message = &decision
            .status()
            .condition(ConditionType::RecordsDelivered)
            .unwrap()
            .message;
        let listed = message.matches("that sink s").count();
        assert_eq!(
            message.contains("other sinks"),
            listed < topics,
            "{message}"
        );
        assert_eq!(message.contains("cannot be read"), topics == 0, "{message}");
        losses.add(("s", &format!("t{topics}")), (0, 1), 1);
    }
}

#[test]
fn sinks_are_compared_up_to_the_limit_of_work() {
    // Each of the two names costs its length and 16 bytes, and the limit is 2 MiB.
    for (length, is_compared) in [((1 << 20) - 16, true), ((1 << 20) - 15, false)] {
        let topics = ["a".repeat(length)];
        let sink = Subscription::new("g", &topics, None);
        let mut shared = SharedGroups::default();
        shared.compare(("one", sink), &[], ("other", sink));
        let decision = reported(|it| it.shared_groups = shared);
        let condition = decision
            .status()
            .condition(ConditionType::ConsumerGroupsDistinct);
        assert_eq!(condition.is_some(), is_compared);
    }
}
