//! Warns of the limits of a single broker and its proxy, and keeps what the proxy would forget.

use crate::cluster::facts::Observation;
use crate::cluster::facts::findings::{OpenFiles, ProxyReport};
use crate::reconcile::CommonStep;
use crate::status::{Finding, Reason};

/// What containerd 2 allows. It is assumed for a pod whose limit no check has reported.
const USUAL_FILE_LIMIT: u64 = 1024;

impl OpenFiles {
    /// The messages have no count, so that the status does not change with each segment.
    pub(super) fn finding(&self) -> Option<Finding> {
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
    pub(super) fn many_aborted_records(&self) -> Option<Finding> {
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

    /// Tells other kinds that the proxy refuses the writes, so that the broker still serves everything else.
    pub(super) fn refused_records(&self) -> Option<Finding> {
        let disk = self.disk.as_ref()?;
        let reason = if disk.io_error.is_some() {
            Reason::WriteFailed
        } else {
            Reason::DiskFull
        };
        Finding::warning(reason, disk.refusal())
    }

    /// `is_marked`: the volume's claim says that it may have aborted records.
    pub(super) fn steps(&self, observed: &Observation, is_marked: bool) -> Vec<CommonStep> {
        let mut steps = Vec::new();
        // Any transaction counts, because it may abort just before the pod dies. An older proxy forgets
        // its transactions when it restarts, so it never clears the mark.
        let has_aborted =
            self.has_transactions || self.aborted.as_ref().map_or(is_marked, |it| it.count > 0);
        if let Some(claim) = observed.broker(0).and_then(|it| it.claim.as_ref())
            && claim.ours
            && has_aborted != is_marked
        {
            steps.push(CommonStep::RecordAborted {
                claim: claim.name.clone(),
                uid: claim.uid.clone(),
                has_aborted,
            });
        }
        if !self.new_losses.is_empty() || self.has_unrecorded_ids {
            let losses = self.new_losses.clone();
            steps.push(CommonStep::RecordLosses { losses });
        }
        steps
    }
}
