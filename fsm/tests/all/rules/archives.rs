//! When backups and restores run, what they write, and how their failures are reported.

use rivven_fsm::Phase;
use rivven_fsm::backup::Missed;
use rivven_fsm::cluster::rebuild::Stage;
use rivven_fsm::cluster::{Object, Permissions, Restore, Step, Summary};
use rivven_fsm::facts::{Container, Presence};
use rivven_fsm::status::{ConditionType, Reason};

use super::{Case, for_all, says};
use crate::common::backups::a_backup;
use crate::common::decide::{Foreground, decide};
use crate::common::edit::claim_mut;
use crate::common::restores::a_restore;
use crate::common::values::{exit, text};
use crate::common::{State, now, pod};

#[test]
fn backups_run_while_a_broker_serves_and_restores_while_it_is_safe_to_change() {
    for_all(|[serves, is_safe, are_gone, is_stopped]| {
        let (mut it, mut summary) = (Permissions::default(), Summary::default());
        (
            it.is_serving,
            it.is_safe_to_change,
            it.are_records_gone,
            it.is_stopped,
        ) = (serves, is_safe, are_gone, is_stopped);
        summary.permissions = Some(it);
        assert_eq!(summary.serves() ^ summary.needs_backups(), serves);
        assert_eq!(
            summary.serves() ^ summary.needs_restores(),
            serves && is_safe
        );
        assert_eq!(
            (summary.allows_pruning(), summary.suspends_backups()),
            (!are_gone, is_stopped)
        );
    });
}

#[test]
fn a_backup_is_written_only_to_a_new_volume_or_to_one_that_is_being_written() {
    for wanted in [None, Some(&"a"), Some(&"b")] {
        assert_eq!(
            Restore::of(wanted, false, None),
            wanted.map(|_| Restore::Wanted)
        );
        assert_eq!(Restore::of(wanted, true, None), None);
        assert!(matches!(
            (wanted, Restore::of(wanted, true, Some(&"a"))),
            (None, Some(Restore::Abandoned))
                | (Some(&"a"), Some(Restore::Writing { .. }))
                | (Some(&"b"), Some(Restore::Outdated))
        ));
    }
    let since = now();
    let stages = [
        Stage::Off,
        Stage::Protected,
        Stage::Lost { since },
        Stage::Rebuilding { since, bytes: 1 },
    ];
    assert_eq!(
        stages.map(|it| it.source(Some("first"), Some("own"))),
        [Some("first"), None, None, Some("own")]
    );
}

#[test]
fn the_job_of_an_earlier_rebuild_does_not_keep_a_deleted_claim() {
    let mut case = Case::released(State::Absent);
    case.seen.recovery.rebuild.mode = Some(rivven_fsm::cluster::rebuild::Mode::OnRequest);
    case.seen.recovery.rebuild.stage = Stage::Protected;
    claim_mut(&mut case.seen, 0).deleting = true;
    case.seen.objects.stateful_set = None;
    case.seen
        .objects
        .compared
        .push((Object::RestoreJob, Presence::Surplus { uid: text() }));
    assert!(case.decide().foreground().eq(&[Step::DeleteObject {
        object: Object::RestoreJob,
        uid: text()
    }]));
}

#[test]
fn a_gap_stays_open_until_its_own_id_is_confirmed_whatever_report_comes_last() {
    let report = |id: &str, records| {
        let mut it = Missed::default();
        (it.id, it.records) = (id.to_owned(), records);
        Some(it)
    };
    let history = [
        None,
        report("gap-9", 1),
        report("gap-9", 0),
        report("gap-10", 1),
    ];
    for (one, other) in (0..16).map(|n| (n % 4, n / 4)) {
        let latest = Missed::latest(history[one].clone(), history[other].clone());
        assert_eq!(latest, history[one.max(other)]);
        let is_open = |confirmed| latest.as_ref().is_some_and(|it| it.is_open(confirmed));
        assert_eq!(is_open(None), one.max(other) % 2 == 1);
        assert_eq!(is_open(Some("gap-9")), one.max(other) == 3);
    }
}

#[test]
fn a_failed_attempt_is_reported_from_its_exit_on_with_its_cause_and_what_follows() {
    for (code, why, of_backup, of_restore) in [
        (2, "Error", Reason::BackupFailed, Reason::RestoreFailed),
        (
            3,
            "Error",
            Reason::ArchiveOwnedByAnotherCluster,
            Reason::RestoreFailed,
        ),
        (137, "OOMKilled", Reason::OutOfMemory, Reason::OutOfMemory),
    ] {
        for_all(|[has_pod_ended, retries]| {
            let mut attempt = pod(0, "", false);
            (attempt.container, attempt.last_exit) =
                (Container::Terminated, Some(exit(code, why, "")));
            let pods = if has_pod_ended {
                (Some(attempt), None)
            } else {
                (None, Some(attempt))
            };
            let backup = a_backup(|it| (it.runs.failed, it.runs.running) = pods.clone());
            assert_eq!(decide(&backup, now()).status().reason(), of_backup);
            let mut restore = a_restore(|it| (it.failed, it.running) = pods);
            restore.archive_job.jobs.retries = Some(retries);
            let decision = decide(&restore, now());
            crate::common::assert_status(&decision, Phase::Degraded, of_restore);
            assert_eq!(says(&decision, "another attempt follows"), retries);
            assert!(
                retries
                    || decision
                        .status()
                        .condition(ConditionType::Stalled)
                        .is_some()
            );
        });
    }
}
