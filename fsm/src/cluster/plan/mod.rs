//! One module for each part of a change to a cluster. Each computes a [`Plan`] from the [`PlanContext`]
//! alone; nothing is carried over from the last reconcile.

mod answer;
pub(super) mod background;
pub(super) mod canary;
mod context;
pub mod deletion;
pub mod formation;
pub(super) mod lost_node;
pub mod objects;
pub mod own_ca;
pub mod protection;
pub(super) mod rebuild;
pub(super) mod resize;
pub mod restore;
pub mod rollout;
pub mod scaling;
pub mod storage;
mod targets;

pub use answer::Plan;
pub(crate) use context::Faults;
pub use context::PlanContext;
