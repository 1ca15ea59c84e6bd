//! A backup that has completed no run for two intervals is overdue, unless it makes progress.

use std::time::Duration;

use rivven_fsm::Subject;
use rivven_fsm::backup::{Deadline, Findings, Input};
use rivven_fsm::status::Reason;

use crate::common::backups::a_backup;
use crate::common::now;

#[test]
fn only_recent_progress_excuses_two_intervals_without_a_backup() {
    let subject = Subject {
        now: now(),
        ..Subject::default()
    };
    for (since_success, since_progress, reason) in [
        (5, None, Reason::AsWanted),
        (11, None, Reason::BackupOverdue),
        (600, Some(14), Reason::AsWanted),
        (600, Some(15), Reason::BackupOverdue),
    ] {
        let since = now() - Duration::from_mins(since_success);
        let mut deadline = Deadline::after(since, "*/5 * * * *", "Etc/UTC").unwrap();
        deadline.since_progress = since_progress.map(Duration::from_mins);
        let findings = Findings {
            deadline: Some(deadline),
            ..Findings::default()
        };
        assert_eq!(
            Input::new(&subject, &a_backup(|_| {}), &findings)
                .decision()
                .status()
                .reason(),
            reason
        );
    }
}
