//! The observed state of a cluster as plain values, with queries such as: is this broker available,
//! which broker leads, which partitions are out of sync. Unknown never counts as "yes".

mod admission;
pub mod canary;
pub mod diagnosis;
pub mod members;
mod membership;
mod node;
mod objects;
pub mod rebuild;
mod recovery;
mod retention;
mod rollout;
mod security;
mod sidecars;
mod spec;
mod storage;
mod whole;

pub use admission::AdmissionState;
pub(crate) use membership::named;
pub use membership::{ELSEWHERE, MembershipState, Move, Partition, Partitions};
pub use node::FailedNode;
pub use objects::{Namespaces, Object, Objects};
pub use recovery::{Copies, Recovery, Restore, Restored, TakenArchive};
pub use retention::Retention;
pub use rollout::{PodResize, Rollout};
pub use security::{Ca, Certificate, Exposure, Issued, OwnCa, OwnSecret, Security, Tls};
pub use sidecars::{OpenFiles, ProxyReport, Sidecars, Trimmer};
pub use spec::{AutoExpand, Capabilities, ReclaimPolicy, RequestedSpec, Spec};
pub use storage::{GuardedDisk, Provisioning, ResizeReport, Stall, Storage, VolumeCheck};
pub use whole::{Deletion, Observation};
