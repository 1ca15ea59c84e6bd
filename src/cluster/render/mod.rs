//! Renders the desired Kubernetes objects of an accepted spec. Does no I/O.

pub(crate) mod claim;
mod input;
mod objects;
mod pod;
pub(crate) mod proxy;
pub(crate) mod restore;
pub(crate) mod tls;
pub(crate) mod trimmer;

pub use input::{Input, Material};
pub(crate) use objects::{
    Objects, allow_evictions, allows_no_eviction, cluster_with, restrict_tunnel,
};
pub use objects::{admit_operator_of, cluster, cluster_of, operator_of};
pub use pod::template;
pub(crate) use pod::{NOTES, broker, run_without_clients};
pub use rivven_fsm::change::Generation;
