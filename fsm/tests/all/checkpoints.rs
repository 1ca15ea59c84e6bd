//! Which checkpoints of a CDC source expire, and when their topic is read.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;
use rivven_fsm::retention::{
    Attachment, AwaitedBackup, Backups, CHECKPOINT_PERIOD, Checkpoint, Expired, Kept, KeptTopics,
    Listed, Millis, Rules, Schedule, Scope, expired_checkpoints,
};

use crate::runner;

const TOPIC: &str = "rivven-connect-state.db.1";
const PERIOD: Duration = Duration::from_millis(3);
const GRACE: Duration = Duration::from_mins(10);
const MINUTE: Millis = 60_000;

fn attachment(offset: u64, expected: Option<u32>, found: Option<u32>) -> Attachment {
    let mut it = Attachment::default();
    (it.offset, it.expected, it.found) = (offset, expected, found);
    it
}

/// A checkpoint whose references are right. The ranges are small, so that values are often equal.
fn checkpoint(times: std::ops::Range<Millis>) -> impl Strategy<Value = Checkpoint> {
    let attachments = prop::collection::vec((1..5_u64, any::<bool>()), 0..4);
    (
        4..9_u64,
        times,
        0..6_u64,
        prop::option::of(0..5_u64),
        attachments,
    )
        .prop_map(|(offset, at, window, requests, attachments)| {
            let mut it = Checkpoint::default();
            (it.offset, it.at) = (offset, at);
            it.replay_window = Some(Duration::from_millis(window));
            it.requests_end = requests.map(|back| offset - back);
            for (back, has_checksum) in attachments {
                it.attachments.push(attachment(
                    offset - back,
                    has_checksum.then_some(7),
                    Some(7),
                ));
            }
            it
        })
}

fn needs(checkpoint: &Checkpoint, offset: u64) -> bool {
    checkpoint.offset == offset
        || checkpoint.requests_end == Some(offset)
        || checkpoint.attachments.iter().any(|it| it.offset == offset)
}

#[test]
fn exactly_the_records_before_the_first_needed_one_expire_once_a_checkpoint_is_old_enough() {
    let cases = (0..4_u64, checkpoint(-1..6), checkpoint(4..10), 4..10_i64);
    let outcome = runner(4000).run(&cases, |(first, oldest, newest, now)| {
        let is_old_at = |time: Millis| {
            let age = u64::try_from(time - oldest.at).map(Duration::from_millis);
            age.is_ok_and(|age| age >= PERIOD && Some(age) >= newest.replay_window)
        };
        let is_old = oldest.at > 0 && is_old_at(newest.at) && is_old_at(now);
        let unneeded = (0..9).take_while(|it| !needs(&oldest, *it) && !needs(&newest, *it));
        let last = unneeded.filter(|it| is_old && *it >= first).last();
        prop_assert_eq!(
            expired_checkpoints(first, &oldest, &newest, PERIOD, now),
            last.map(|it| it + 1)
        );
        Ok(())
    });
    outcome.unwrap();
}

#[test]
fn nothing_expires_if_a_reference_is_wrong_or_the_replay_window_is_unknown_or_endless() {
    let faults: [fn(&mut Checkpoint); 6] = [
        |it| it.requests_end = Some(it.offset + 1),
        |it| it.attachments.push(attachment(it.offset, Some(7), Some(7))),
        |it| {
            it.attachments
                .push(attachment(it.offset + 1, None, Some(7)));
        },
        |it| it.attachments.push(attachment(3, Some(7), Some(8))),
        |it| it.attachments.push(attachment(3, Some(7), None)),
        |it| it.attachments.insert(0, attachment(3, None, None)),
    ];
    let decide =
        |[oldest, newest]: &[Checkpoint; 2]| expired_checkpoints(0, oldest, newest, PERIOD, 10);
    let outcome = runner(200).run(&[checkpoint(1..3), checkpoint(8..10)], |right| {
        prop_assume!(decide(&right).is_some());
        for (fault, index) in faults.iter().flat_map(|it| [(it, 0), (it, 1)]) {
            let mut wrong = right.clone();
            fault(&mut wrong[index]);
            prop_assert_eq!(decide(&wrong), None);
        }
        for window in [None, Some(Duration::MAX)] {
            let mut edited = right.clone();
            edited[0].replay_window = window;
            prop_assert_eq!(
                decide(&edited),
                decide(&right),
                "only the present window counts"
            );
            edited[1].replay_window = window;
            prop_assert_eq!(decide(&edited), None);
        }
        Ok(())
    });
    outcome.unwrap();
}

fn rules(all_read: bool) -> Rules {
    Rules {
        scope: Scope::Managed,
        default: Kept::ALL,
        named: BTreeMap::new(),
        released: KeptTopics::default(),
        all_read,
    }
}

/// Runs the checks that are due in these minutes, and returns those in which the checkpoint topic is read.
fn reads(
    schedule: &mut Schedule,
    rules: &Rules,
    topics: &[&str],
    minutes: std::ops::Range<Millis>,
) -> Vec<Millis> {
    let mut reads = Vec::new();
    for minute in minutes {
        let now = minute * MINUTE;
        if schedule.is_due("broker", rules, now) {
            let listed = topics.iter().map(|it| Listed {
                name: (*it).to_owned(),
                shown: None,
            });
            schedule.begin(rules, listed.collect(), now, now);
            for topic in schedule.take_checkpoint_topics(CHECKPOINT_PERIOD, GRACE) {
                assert_eq!(topic, TOPIC);
                reads.push(minute);
            }
            schedule.over(GRACE);
        }
    }
    reads
}

#[test]
fn a_topic_is_found_within_two_days_and_read_twenty_times_in_as_many_after_the_grace() {
    let (mut schedule, both) = (Schedule::default(), [TOPIC, "orders"]);
    assert!(reads(&mut schedule, &rules(true), &["orders"], 0..20).is_empty());
    assert_eq!(
        reads(&mut schedule, &rules(true), &both, 20..3200),
        [2900, 3044, 3188]
    );
    assert!(reads(&mut schedule, &rules(false), &both, 3200..9000).is_empty());
}

#[test]
fn a_backup_of_other_topics_holds_checkpoints_back_and_they_are_read_again_when_it_ends() {
    let (mut schedule, rules) = (Schedule::default(), rules(true));
    assert_eq!(reads(&mut schedule, &rules, &[TOPIC], 0..20), [10]);
    let (mut backups, mut backup) = (Backups::default(), AwaitedBackup::default());
    (backup.include, backup.exclude) = (vec!["orders".to_owned()], vec!["rivven*".to_owned()]);
    backups.0.push(backup);
    let expired = Expired {
        topic: TOPIC.to_owned(),
        offsets: vec![(0, 5)],
    };
    assert_eq!(
        schedule.deletable(&backups, expired, &BTreeMap::new()),
        None
    );
    schedule.review_holds(&Backups::default(), &rules);
    assert_eq!(reads(&mut schedule, &rules, &[TOPIC], 20..30), [20]);
}
