//! The facts that several kinds observe.

mod admission;
mod archive_job;
pub mod attempts;
mod broker;
mod cluster;
pub(crate) mod damaged_files;
mod jobs;
mod ownership;
pub mod placement;
mod pod;
mod pod_fault;
mod presence;
pub mod restart;
mod stateful_set;
pub mod version;
mod volume;

pub use admission::Admission;
pub use archive_job::ArchiveJob;
pub use broker::{Answer, Broker, External, Membership};
pub use cluster::Cluster;
pub use jobs::{Held, Jobs};
pub use ownership::{Claimant, Ownership};
pub use pod::{Container, LastExit, MissingPod, Pod, Unschedulable};
pub(crate) use pod::{READY_WITHIN, START_DEADLINE};
pub(crate) use pod_fault::SCHEDULING_GRACE;
pub use pod_fault::pod_fault;
pub use presence::{Prerequisite, Presence};
pub use rivven_contract::checkpoint::is_checkpoint;
pub use stateful_set::{Outdated, StatefulSet};
pub use volume::PERCENT_STEP;
pub use volume::{Claim, Figures, RejectedRequest, Resize, Usage, percent, quantity};
