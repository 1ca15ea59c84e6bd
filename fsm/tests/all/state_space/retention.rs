//! Whether records may be deleted, in every state of a cluster and of its continuous backups.

use std::time::Duration;

use rivven_fsm::Reason;
use rivven_fsm::retention::{
    Backups, Circumstances, ContinuousBackup, Expired, Kept, Listed, Millis, Permission, Room,
    Rules, Schedule, Scope,
};

const NOW: Millis = 1_000_000_000;
const HOUR: Millis = 3_600_000;

#[test]
fn retention_deletes_records_only_if_every_precondition_holds() {
    assert_eq!(Circumstances::default().permission(), Permission::Unknown);
    for scope in [None, Some(Scope::Managed), Some(Scope::All)] {
        for bits in 0..128 {
            let [stale, down, enforced, deleted, paused, lost, restored] =
                [1, 2, 4, 8, 16, 32, 64].map(|bit| bits & bit != 0);
            let mut seen = Circumstances::default();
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

fn backups(room: Room, caught_up: &[Option<Millis>]) -> Backups {
    let backup = |caught_up: &Option<Millis>| {
        let mut backup = ContinuousBackup::default();
        (backup.pod_created, backup.caught_up) = (Some(0), *caught_up);
        backup
    };
    let mut backups = Backups::default();
    (backups.room, backups.continuous) = (room, caught_up.iter().map(backup).collect());
    backups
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
fn records_without_a_backup_expire_only_on_a_filling_volume_and_with_a_report() {
    let late = Some(NOW - 2 * HOUR);
    let progress: [&[Option<Millis>]; 5] =
        [&[], &[None], &[late], &[Some(NOW), late], &[late, None]];
    for room in [Room::Enough, Room::Unknown, Room::Filling] {
        for caught_up in progress {
            for saved in [None, Some(40), Some(100), Some(150)] {
                let (schedule, deleted) = run(&backups(room, caught_up), saved);
                let safe = match saved.filter(|_| !caught_up.contains(&None)) {
                    _ if caught_up.is_empty() => 100,
                    saved => saved.unwrap_or(0).min(100),
                };
                let expected = match room {
                    _ if safe == 100 => (100, None),
                    Room::Filling => (100, Some(Reason::UnsavedRecordsDeleted)),
                    _ => (safe, Some(Reason::WaitingForBackup)),
                };
                let case = format!("{room:?} {caught_up:?} {saved:?}");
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
}

#[test]
fn retention_that_waits_for_a_backup_is_rechecked_only_when_its_inputs_change() {
    let late = NOW - 2 * HOUR;
    for (then, time, ends) in [
        (backups(Room::Enough, &[Some(late + 999)]), HOUR, false),
        (backups(Room::Enough, &[None]), HOUR, false),
        (backups(Room::Enough, &[Some(NOW)]), HOUR, true),
        (backups(Room::Enough, &[]), HOUR, true),
        (backups(Room::Filling, &[Some(late)]), HOUR, true),
        (backups(Room::Enough, &[Some(late)]), 9 * HOUR, true),
    ] {
        let (mut schedule, _) = run(&backups(Room::Enough, &[Some(late)]), Some(40));
        schedule.review_holds(&then, &rules(time));
        assert_eq!(
            schedule.is_due("broker", &rules(time), NOW),
            ends,
            "{then:?}"
        );
        assert_eq!(reported(&schedule, None).is_none(), ends, "{then:?}");
    }
    let (schedule, deleted) = run(&backups(Room::Enough, &[Some(NOW - 5000)]), Some(40));
    assert_eq!(
        (deleted, reported(&schedule, None)),
        (40, None),
        "a working backup is no news"
    );
}

#[test]
fn records_count_as_backed_up_only_by_the_current_backup_pod_and_for_its_topics() {
    let mut all = backups(Room::Enough, &[Some(NOW)]);
    let backup = &mut all.continuous[0];
    backup.recoverable_until = Some(NOW - HOUR);
    assert_eq!(backup.saved_until(), Some(NOW));
    backup.caught_up = None;
    assert_eq!(backup.saved_until(), Some(NOW - HOUR - 60_000));
    backup.caught_up = Some(NOW);
    for created in [None, Some(NOW + 1)] {
        backup.pod_created = created;
        assert_eq!(backup.saved_until(), None);
    }
    (backup.include, backup.exclude) = (vec!["o*".to_owned()], vec!["other".to_owned()]);
    let saves = ["orders", "other", "events"].map(|topic| all.slowest(topic).is_some());
    assert_eq!(saves, [true, false, false]);
}
