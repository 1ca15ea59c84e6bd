//! What the Jobs of backups and restores have in common.

use std::time::Duration;

use crate::access::Confirmation;
use crate::decision::Decision;
use crate::warning::Warning;

/// The login of a backup or restore, and its risky settings, which earlier releases accepted.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ArchiveJob {
    pub login: Confirmation,
    pub not_allowed: Vec<String>,
    pub on_broker_volume: Option<String>,
}

impl ArchiveJob {
    pub(crate) fn apply<S>(&self, mut decision: Decision<S>, is_running: bool) -> Decision<S> {
        decision = self.login.hold(decision);
        if is_running {
            // No watch reports the Job's progress.
            decision = decision.look_again_in(Duration::from_secs(10));
        }
        decision = Warning::NOT_ALLOWED.report(decision, &self.not_allowed);
        Warning::ARCHIVE_ON_BROKER_VOLUME.report(decision, self.on_broker_volume.as_slice())
    }
}
