//! What a CDC source remembers across restarts. Checkpoints are records of a topic, because pods
//! have no volume and a killed broker forgets committed offsets.
//!
//! A restore or a rebuild can bring back that topic and the source's other partitions from different
//! moments. So each checkpoint names the records that it relies on, and the source resumes at the
//! newest one whose records exist.
//!
//! The topic also has the user's requests (`copy`, `start-over`), and attachments: large values that many
//! checkpoints share. A source that cannot resume *starts over*: it begins a new [`Generation`], and copies
//! its tables again.
//!
//! The operator deletes what lies before an old checkpoint and its attachments. So a checkpoint never refers to
//! an earlier attachment than its predecessor does, and a busy source writes its attachments again every day.

mod attachments;
mod checkpoints;
mod intervals;
mod missing_topics;
mod new_sinks;
mod records;
mod requests;
mod start;
mod topic;

pub(crate) use checkpoints::Checkpoints;
pub(crate) use missing_topics::note_missing_topics;
pub(crate) use records::Checkpoint;
pub(crate) use requests::{allow_start_over, request_copy};
pub(crate) use start::{CannotResume, EarlierRuns, Start};
