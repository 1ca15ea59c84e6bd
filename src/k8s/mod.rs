//! Reads, compares and writes Kubernetes objects. This module has no logic of a particular kind.

pub mod caches;
pub(crate) mod changes;
pub mod compare;
pub(crate) mod dry_run;
pub(crate) mod error;
pub(crate) mod explain;
pub(crate) mod followed;
pub(crate) mod jobs;
pub(crate) mod key;
pub mod kubelets;
pub(crate) mod malformed;
pub(crate) mod merge;
pub(crate) mod metadata;
pub(crate) mod ownership;
pub(crate) mod permits;
pub mod pod;
pub(crate) mod pod_spec;
pub(crate) mod read;
pub(crate) mod read_cache;
pub(crate) mod redact;
pub(crate) mod remembered;
pub(crate) mod secret;
pub(crate) mod status;
pub(crate) mod write;
pub(crate) mod written;
