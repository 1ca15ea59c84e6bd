//! Tells a user what refuses or delays its requests. A guest can read neither the cluster nor its metrics.
//!
//! No text names another team, and none has a figure that changes with the traffic.

use crate::status::{ConditionType, Finding, Reason};

/// None of these changes the phase, because the login works and its topics must stay manageable.
#[derive(Clone, Debug, Default)]
pub struct Restrictions {
    /// Why the broker takes no records from anybody.
    pub broker_refusal: Option<Reason>,
    /// The namespace's limit of stored bytes, if it is reached.
    pub reached_storage: Option<u64>,
    /// The namespace's limit of partitions, if it is reached.
    pub reached_partitions: Option<u64>,
    pub delays: Vec<Delay>,
}

/// Requests that a quota has recently delayed.
#[derive(Clone, Debug)]
pub struct Delay {
    /// `produce` or `consume`
    pub direction: &'static str,
    /// The bytes a second of the user.
    pub own: Option<u64>,
    /// The bytes a second of its namespace.
    pub shared: Option<u64>,
}

impl Restrictions {
    pub(super) fn findings(&self) -> impl Iterator<Item = Finding> {
        let partitions = self.reached_partitions.map(|limit| {
            format!(
                "the namespace has reached its quota of {limit} partitions, so new ones are refused"
            )
        });
        let delays = self.delays.iter().filter_map(Delay::describe);
        let notes = partitions.into_iter().chain(delays);
        let notes = notes.map(|it| Finding::note(Reason::QuotaExceeded, it));
        self.refused_writes().into_iter().chain(notes)
    }

    fn refused_writes(&self) -> Option<Finding> {
        const TELL_OWNER: &str = "reads continue. Tell the cluster's owner";
        let (reason, seen, action) = match (self.broker_refusal, self.reached_storage) {
            (Some(reason @ Reason::DiskFull), _) => (
                reason,
                "the broker refuses all writes, because its disk is full".to_owned(),
                TELL_OWNER,
            ),
            (Some(reason), _) => (
                reason,
                "the broker refuses all writes, because it had an I/O error".to_owned(),
                TELL_OWNER,
            ),
            (None, limit) => (
                Reason::QuotaExceeded,
                format!(
                    "writes to the namespace's topics are refused, because those have reached the quota of {} storageBytes",
                    limit?
                ),
                "shorten their retention, delete topics, or ask the cluster's owner for more. A RivvenTopic reports WaitingForBackup if a backup still keeps its expired records",
            ),
        };
        let finding = Finding::state(ConditionType::RecordsAccepted, false, reason, seen);
        // Retention can end it, and a deployment tool must still apply the edit that frees space.
        Some(finding.with_action(action).risk().needing_no_user_action())
    }
}

impl Delay {
    fn describe(&self) -> Option<String> {
        let direction = self.direction;
        let quota = match (self.own, self.shared) {
            (Some(own), Some(shared)) => {
                format!("its own quota of {own} or its namespace's quota of {shared}")
            }
            (Some(own), None) => format!("its own quota of {own}"),
            (None, shared) => format!("its namespace's quota of {}", shared?),
        };
        Some(format!(
            "its requests to {direction} are delayed, because it has reached {quota} {direction}BytesPerSecond"
        ))
    }
}
