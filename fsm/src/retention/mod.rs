//! Decides which records exceed their retention, for brokers that do not delete them by themselves.
//!
//! By time: a broker timestamps each record when it is published, so a record is at least as old as any
//! later one. A record without a valid timestamp is kept until a later one proves it old enough. By
//! size: the sizes of a partition's newest records are added up, and records that cannot be measured
//! count as zero. So no record within its retention is deleted.
//!
//! If the operator's or the broker's clock is set back by more than a minute, retention pauses for two resyncs (by
//! default ten minutes), as it does after a new limit.
//!
//! Retention pauses again when the clock returns to the time from which it was set back, so that correcting the clock
//! cannot cut the pause short. For example, a clock is set from 12:00 to 11:00 by mistake, and corrected to 12:01 a
//! minute later. Retention then resumes at 12:11.

mod aged;
mod checkpoint_reads;
mod checkpoints;
mod count;
mod enforcement;
mod holds;
mod kept;
mod limits;
mod memory;
mod permission;
mod room;
#[cfg(test)]
mod samples;
mod schedule;
mod shortened;
mod sizes;
mod tail;
mod undelivered;
mod wording;

pub use aged::{Aged, Dated, Millis, Question};
pub use checkpoints::{Attachment, CHECKPOINT_PERIOD, Checkpoint, expired_checkpoints};
pub use count::RecordCount;
pub(crate) use enforcement::kept_records;
pub use enforcement::{Enforcement, LARGEST_SEGMENT, default_segment};
pub(crate) use holds::hold_finding;
pub use holds::{AwaitedBackup, Backups, Holds, Progress, Undelivered};
pub use kept::{Config, Kept, KeptTopics, NO_LIMIT, Owner, Rules, Scope, kept};
pub use limits::{ClusterLimits, topic_limits};
pub use permission::{Permission, Preconditions};
pub use room::{Filling, Share};
pub use schedule::{Expired, Listed, Schedule};
pub use shortened::Shortened;
pub use sizes::Unread;
pub use tail::{Log, Weighed};
pub(crate) use undelivered::risk_finding;
pub use undelivered::{Losses, Risk, Risks};
