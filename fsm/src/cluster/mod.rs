//! The state machine of RivvenCluster.
//!
//! From the bottom up: [`facts`] (what was observed), [`step`] (what the operator may do), [`admission`]
//! (which spec is in force), [`plan`] (the next steps of each part of a change), and [`Input::decision`] (which
//! part has precedence).

pub mod admission;
mod budget;
pub mod decide;
mod deleted_claims;
pub mod effects;
pub mod facts;
mod permissions;
pub mod plan;
mod restoring;
pub(crate) mod retry;
pub mod step;
pub mod successor;
mod summary;

pub use admission::{Candidate, admit};
pub use budget::{Budget, LiveBudget};
pub use decide::{AbortedRanges, Findings, Input, Namespaces, OpenFiles, ProxyReport, forecast};
pub use deleted_claims::claim_deleted_with_pod;
pub use facts::*;
pub use permissions::Permissions;
pub use plan::{Plan, formation, storage};
pub use step::{Leadership, Step};
pub use summary::Summary;
