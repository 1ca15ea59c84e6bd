//! Renders the desired Kubernetes objects of an accepted spec. Does no I/O.

mod generation;
pub(crate) mod image_check;
mod input;
mod objects;
mod pod;
pub(crate) mod proxy;
pub(crate) mod restore;

pub use generation::Generation;
pub use input::{Input, Material};
pub use objects::{admit_operator_of, cluster, cluster_of, operator_of};
pub use pod::{NOTES, template};
