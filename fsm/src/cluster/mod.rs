//! The state machine of RivvenCluster.
//!
//! From the bottom up: `observation` (what was observed), `step` (what the operator may do), [`admission`] (which spec
//! is in force), [`plan`] (the next steps of each part of a change), `report` (the findings), `intent` (which plan has
//! precedence), [`forecast`] (the remaining steps), and [`decide()`].

pub mod admission;
mod budget;
mod decide;
mod deleted_claims;
pub mod forecast;
mod intent;
mod observation;
mod permissions;
pub mod plan;
mod report;
mod restoring;
mod retry;
mod step;
pub mod successor;
mod summary;

pub use budget::{Budget, LiveBudget};
pub use decide::{decide, decide_without_plan};
pub use deleted_claims::claim_deleted_with_pod;
pub use intent::parts::{PARTS, Part, PartRule};
pub use intent::phases::{PHASES, PhaseRule, Reasons};
pub use observation::{
    AdmissionState, AutoExpand, Ca, Capabilities, Certificate, Copies, Deletion, ELSEWHERE,
    Exposure, FailedNode, GuardedDisk, Issued, MembershipState, Move, Namespaces, Object, Objects,
    Observation, OpenFiles, OwnCa, OwnSecret, Partition, Partitions, PodResize, Provisioning,
    ProxyReport, ReclaimPolicy, Recovery, RequestedSpec, ResizeReport, Restore, Restored,
    Retention, Rollout, Security, Sidecars, Spec, Stall, Storage, TakenArchive, Tls, Trimmer,
    VolumeCheck, canary, diagnosis, members, rebuild,
};
pub use permissions::Permissions;
pub use step::{Leadership, Step};
pub use summary::Summary;
