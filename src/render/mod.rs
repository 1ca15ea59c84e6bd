//! Desired Kubernetes objects of an accepted spec. Pure: nothing is asked, nothing is written.

pub mod acls;
mod archive;
pub mod backup;
mod cluster;
pub mod connect;
mod generation;
pub(crate) mod image_check;
mod input;
mod metadata;
mod pod;
pub mod publish;
pub mod restore;
mod shared;

pub use cluster::{admit_operator_of, cluster, cluster_of, operator_of};
pub use generation::Generation;
pub use input::{Input, Material};
pub use pod::{NOTES, template};
