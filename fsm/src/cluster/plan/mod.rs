//! One module for each part of a change to a cluster. Each computes a [`Plan`] from the [`Facts`]
//! alone; nothing is carried over from the last reconcile.

mod answer;
pub(super) mod canary;
pub mod deletion;
mod facts;
pub mod formation;
pub(super) mod lost_node;
pub mod objects;
pub mod own_ca;
pub(super) mod rebuild;
pub(super) mod resize;
pub mod restore;
pub mod rollout;
pub mod scaling;
pub mod storage;

pub use answer::Plan;
pub use facts::Facts;
pub(crate) use facts::Faults;
