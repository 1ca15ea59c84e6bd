//! Warns of the limits of a single broker and its proxy.

use crate::cluster::observation::{GuardedDisk, OpenFiles, ProxyReport};
use crate::status::{Finding, Reason};

/// What containerd 2 allows. It is assumed for a pod whose limit no check has reported.
const USUAL_FILE_LIMIT: u64 = 1024;

impl OpenFiles {
    /// The messages have no count, so that the status does not change with each segment.
    pub(crate) fn finding(&self) -> Option<Finding> {
        let limit = self.limit.unwrap_or(USUAL_FILE_LIMIT);
        let may = if self.limit.is_some() {
            "only"
        } else {
            "perhaps only"
        };
        let why = self.not_raised.as_ref().map(|why| format!("; {why}"));
        let limited = format!("the broker may open {may} {limit} files");
        let why = why.unwrap_or_default();
        if let Some(topics) = &self.closed {
            let seen = format!("{limited}, so it runs without {topics}{why}");
            let finding = Finding::warning(Reason::TopicsNotOpened, [seen])?;
            return Some(finding.with_summary("topics are missing"));
        }
        let needed = self
            .segments
            .saturating_mul(2)
            .saturating_add(self.connections);
        let seen = format!(
            "{limited}, and can need more than half of them: two for each segment, and one for each connection{why}"
        );
        Finding::warning(Reason::FileLimitLow, (needed > limit / 2).then_some(seen))
    }
}

impl ProxyReport {
    pub(crate) fn many_aborted_records(&self) -> Option<Finding> {
        let aborted = self
            .aborted
            .as_ref()
            .filter(|it| it.count >= (it.limit / 2).max(1))?;
        let most = aborted
            .topic
            .as_ref()
            .map(|topic| format!(", most of them in topic {topic}"));
        let seen = format!(
            "the proxy remembers at least half of its {} ranges of aborted records{}",
            aborted.limit,
            most.unwrap_or_default()
        );
        Finding::warning(Reason::ManyAbortedRecords, [seen])
    }
}

/// Tells other kinds that the proxy refuses the writes, so that the broker still serves everything else.
pub(crate) fn refused_records(disk: &GuardedDisk) -> Option<Finding> {
    let reason = if disk.io_error.is_some() {
        Reason::WriteFailed
    } else {
        Reason::DiskFull
    };
    Finding::warning(reason, disk.refusal())
}
