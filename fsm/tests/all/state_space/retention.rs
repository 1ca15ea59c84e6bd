//! Whether records may be deleted, in every state of a cluster and of its backups and sinks.

use std::time::Duration;

use rivven_fsm::retention::{
    AwaitedBackup, Backups, Expired, Filling, Kept, KeptTopics, Listed, Log, Millis, Permission,
    Preconditions, Progress, Rules, Schedule, Scope, Share, Undelivered,
};
use rivven_fsm::status::Reason;

const NOW: Millis = 1_000_000_000;
const HOUR: Millis = 3_600_000;

#[test]
fn retention_deletes_records_only_if_every_precondition_holds() {
    assert_eq!(Preconditions::default().permission(), Permission::Unknown);
    for scope in [None, Some(Scope::Managed), Some(Scope::All)] {
        for bits in 0..128 {
            let [stale, down, enforced, deleted, paused, lost, restored] =
                [1, 2, 4, 8, 16, 32, 64].map(|bit| bits & bit != 0);
            let mut seen = Preconditions::default();
            (seen.scope, seen.is_current, seen.serves) = (scope, !stale, !down);
            (seen.brokers_enforce, seen.is_deleted, seen.is_paused) = (enforced, deleted, paused);
            (seen.has_open_loss, seen.awaits_confirmation) = (lost, restored);
            let permission = seen.permission();
            let is = |expected: fn(Scope) -> Permission| Some(permission) == scope.map(expected);
            assert_eq!(
                is(Permission::Delete),
                scope.is_some() && bits == 0,
                "{seen:?}"
            );
            assert_eq!(
                is(Permission::Count),
                scope.is_some() && bits == 64,
                "{seen:?}"
            );
            let may_ask = !(stale || down || enforced || deleted);
            assert_eq!(permission.scope(), scope.filter(|_| may_ask), "{seen:?}");
        }
    }
}

fn rules(time: Millis) -> Rules {
    crate::retention::rules(Kept { time, ..Kept::ALL })
}

fn backups(caught_up: &[Option<Millis>]) -> Backups {
    let backup = |&caught_up: &Option<Millis>| AwaitedBackup {
        progress: Progress::Continuous {
            pod_created: Some(0),
            caught_up,
            recoverable_until: None,
        },
        ..AwaitedBackup::default()
    };
    Backups(caught_up.iter().map(backup).collect())
}

/// Runs retention on a partition whose first 100 records have expired, and of which a backup has
/// `saved` some. Returns the offset before which they are deleted.
fn run(backups: &Backups, saved: Option<u64>) -> (Schedule, u64) {
    let mut schedule = Schedule::default();
    assert!(schedule.is_due("broker", &rules(HOUR), NOW));
    let listed = Listed {
        name: "orders".to_owned(),
        shown: None,
    };
    schedule.begin(&rules(HOUR), vec![listed], NOW, NOW);
    let saved = schedule.saved_until(backups, "orders").and(saved);
    let saved = saved.map(|offset| (0, offset)).into_iter().collect();
    let expired = Expired {
        topic: "orders".to_owned(),
        offsets: vec![(0, 100)],
    };
    let deleted = schedule.deletable(backups, expired, &saved);
    schedule.over(Duration::ZERO);
    (schedule, deleted.map_or(0, |deleted| deleted.offsets[0].1))
}

fn reported(schedule: &Schedule, topic: Option<&str>) -> Option<Reason> {
    let cause = schedule.holds()?.cause(topic, NOW);
    cause.map(|cause| cause.reason)
}

#[test]
fn records_that_a_backup_has_not_saved_never_expire() {
    let late = Some(NOW - 2 * HOUR);
    let progress: [&[Option<Millis>]; 5] =
        [&[], &[None], &[late], &[Some(NOW), late], &[late, None]];
    for caught_up in progress {
        for saved in [None, Some(40), Some(100), Some(150)] {
            let (schedule, deleted) = run(&backups(caught_up), saved);
            let safe = match saved.filter(|_| !caught_up.contains(&None)) {
                _ if caught_up.is_empty() => 100,
                saved => saved.unwrap_or(0).min(100),
            };
            let expected = (safe, (safe < 100).then_some(Reason::WaitingForBackup));
            let case = format!("{caught_up:?} {saved:?}");
            assert_eq!(
                (deleted, reported(&schedule, Some("orders"))),
                expected,
                "{case}"
            );
            assert_eq!(reported(&schedule, None), expected.1, "{case}");
            assert_eq!(reported(&schedule, Some("other")), None, "{case}");
        }
    }
}

#[test]
fn retention_that_waits_for_a_backup_is_rechecked_only_when_its_inputs_change() {
    let late = NOW - 2 * HOUR;
    for (then, time, ends) in [
        (backups(&[Some(late + 999)]), HOUR, false),
        (backups(&[None]), HOUR, false),
        (backups(&[Some(NOW)]), HOUR, true),
        (backups(&[]), HOUR, true),
        (backups(&[Some(late)]), 9 * HOUR, true),
    ] {
        let (mut schedule, _) = run(&backups(&[Some(late)]), Some(40));
        schedule.review_holds(&then, &rules(time));
        assert_eq!(
            schedule.is_due("broker", &rules(time), NOW),
            ends,
            "{then:?}"
        );
        assert_eq!(reported(&schedule, None).is_none(), ends, "{then:?}");
    }
    let (schedule, deleted) = run(&backups(&[Some(NOW - 5000)]), Some(40));
    assert_eq!(
        (deleted, reported(&schedule, None)),
        (40, None),
        "a working backup is no news"
    );
}

#[test]
fn records_count_as_backed_up_only_by_the_current_backup_pod_and_for_its_topics() {
    let mut all = backups(&[Some(NOW)]);
    let backup = &mut all.0[0];
    for (pod_created, caught_up, saved) in [
        (Some(0), Some(NOW), Some(NOW)),
        (Some(0), None, Some(NOW - HOUR - 60_000)),
        (None, Some(NOW), None),
        (Some(NOW + 1), Some(NOW), None),
    ] {
        backup.progress = Progress::Continuous {
            pod_created,
            caught_up,
            recoverable_until: Some(NOW - HOUR),
        };
        assert_eq!(backup.saved_until(), saved);
    }
    (backup.include, backup.exclude) = (vec!["o*".to_owned()], vec!["other".to_owned()]);
    let saves = ["orders", "other", "events"].map(|topic| all.slowest(topic).is_some());
    assert_eq!(saves, [true, false, false]);
}

#[test]
fn there_is_room_only_while_the_usage_is_known_and_below_every_threshold() {
    let share = |used| Share { used, total: 100 };
    for (expands_at, limit) in [(None, 80), (Some(95), 80), (Some(60), 60)] {
        for used in (0..=100).map(Some).chain([None]) {
            for topics in [None, Some(79), Some(80)] {
                let filling = Filling {
                    file_system: used.map(share),
                    topics: topics.map(share),
                    expands_at,
                };
                let expected = used.is_some_and(|it| it < limit) && topics != Some(80);
                assert_eq!(filling.has_room(), expected, "{filling:?}");
            }
        }
    }
}

#[test]
fn retention_deletes_up_to_a_sink_and_checks_again_once_that_has_moved() {
    let at = |from: [u64; 2]| Undelivered {
        sink: "s".to_owned(),
        from: (0..).zip(from).collect(),
    };
    let expired = Expired {
        topic: "orders".to_owned(),
        offsets: vec![(0, 100), (1, 100), (2, 100)],
    };
    for (then, ends) in [
        (Some(at([40, 10])), false),
        (Some(at([41, 10])), true),
        (None, true),
    ] {
        let (mut schedule, _) = run(&backups(&[]), None);
        let logs = [Log {
            first: 10,
            next: 200,
        }; 3];
        let deleted = schedule.delivered(expired.clone(), at([40, 10]), &logs);
        assert_eq!(deleted.unwrap().offsets, [(0, 40), (2, 100)]);
        assert_eq!(
            reported(&schedule, Some("orders")),
            Some(Reason::WaitingForSink)
        );
        assert_eq!(schedule.awaiting_sinks(), std::slice::from_ref(&expired));

        schedule.review_sinks("orders", then.as_ref());
        assert_eq!(schedule.is_due("broker", &rules(HOUR), NOW), ends);
        assert_eq!(reported(&schedule, None).is_none(), ends);
    }
}

#[test]
fn kept_topics_fit_into_an_annotation_and_none_loses_its_limits() {
    let limits = |nth: i64| Kept {
        time: HOUR + nth,
        ..Kept::ALL
    };
    let name = |nth: i64| format!("{nth:0>200}");
    let all = (0..400).fold(KeptTopics::default(), |all, nth| {
        all.with(&name(nth), Some(limits(nth)))
    });
    assert!(format!("{all:?}").len() < 64 * 1024);
    for nth in 0..400 {
        assert!(all.of(&name(nth)).unwrap().time >= limits(nth).time);
    }
    let one = KeptTopics::default().with("orders", Some(Kept::ALL));
    assert_eq!((one.of("orders"), one.of("other")), (Some(Kept::ALL), None));
    assert_eq!(one.with("orders", None), KeptTopics::default());
}
