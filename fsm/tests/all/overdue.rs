//! A backup that has completed no run for two intervals is overdue, unless it makes progress.

use std::time::Duration;

use rivven_fsm::backup::Deadline;
use rivven_fsm::status::Reason;

use crate::common::backups::a_backup;
use crate::common::decide::decide;
use crate::common::{now, pod};

#[test]
fn only_recent_progress_excuses_two_intervals_without_a_backup() {
    for (since_success, since_progress, reason) in [
        (5, None, Reason::AsWanted),
        (11, None, Reason::BackupOverdue),
        (600, Some(14), Reason::AsWanted),
        (600, Some(15), Reason::BackupOverdue),
    ] {
        let since = now() - Duration::from_mins(since_success);
        let mut deadline = Deadline::after(since, "*/5 * * * *", "Etc/UTC").unwrap();
        deadline.since_progress = since_progress.map(Duration::from_mins);
        let observed = a_backup(|it| it.schedule.deadline = Some(deadline));
        assert_eq!(decide(&observed, now()).status().reason(), reason);
    }
}

#[test]
fn a_first_backup_can_be_overdue_and_a_failing_one_keeps_its_own_reason() {
    for (has_failed, reason) in [(false, Reason::BackupOverdue), (true, Reason::BackupFailed)] {
        let observed = a_backup(|it| {
            it.runs.recorded = None;
            it.runs.failed = has_failed.then(|| pod(0, "", false));
            it.schedule.deadline =
                Deadline::after(now() - Duration::from_hours(1), "*/5 * * * *", "Etc/UTC");
        });
        let decision = decide(&observed, now());
        assert_eq!(decision.status().reason(), reason);
        let message = decision.status().message();
        assert_eq!(
            message.contains("for two intervals"),
            !has_failed,
            "{message}"
        );
    }
}
