//! The watch caches, one per kind and watched namespace. Readers only: the controllers drive the
//! watches that fill them.

mod all;
mod cache;
pub(crate) mod known;
pub(crate) mod lean;
pub(crate) mod lists;
pub(crate) mod live;
mod overlay;
pub(crate) mod packed;
pub(crate) mod packed_store;
pub(crate) mod progress;
mod recent;
pub mod shallow;
mod topic_names;

pub use self::all::Caches;
pub use self::cache::Cache;
pub use self::topic_names::TopicNames;
