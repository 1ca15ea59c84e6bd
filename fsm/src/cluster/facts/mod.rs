//! The observed state of a cluster as plain values, with queries such as: is this broker available,
//! which broker leads, which partitions are out of sync. Unknown never counts as "yes".

pub mod canary;
mod contents;
pub mod diagnosis;
mod disk;
pub(crate) mod findings;
pub mod members;
mod node;
pub mod objects;
pub mod observation;
mod operations;
pub mod partitions;
pub mod rebuild;
pub mod restore;
pub mod spec;
pub mod tls;

pub use crate::facts::{attempts, broker, pod, volume};
pub use broker::{Answer, Broker, External, Membership};
pub use contents::{CompactionLimit, CompactionNeed, Contents, TopicFiles};
pub use disk::{GuardedDisk, Provisioning, ResizeReport, Stall};
pub use node::FailedNode;
pub use objects::{Certificate, Object, Outdated, Prerequisite, Presence, StatefulSet};
pub use observation::{Deletion, Observation};
pub use operations::{Operations, PodResize, Trimmer};
pub use partitions::{Move, Partition, Partitions};
pub use pod::{Container, LastExit, MissingPod, Pod, Unschedulable};
pub use restore::{Restore, Restored};
pub use spec::{Admission, AutoExpand, Capabilities, Exposure, ReclaimPolicy, RequestedSpec};
pub use volume::{Claim, Figures, RejectedRequest, Resize, Usage, quantity};
