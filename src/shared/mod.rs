//! Code that several kinds need, above all to use the cluster that they refer to. No kind imports
//! another.

pub(crate) mod accepted_connect;
pub mod accepted_spec;
pub(crate) mod access;
pub(crate) mod acls;
pub(crate) mod archive;
pub(crate) mod archive_job;
pub(crate) mod auth_secret;
pub(crate) mod broker_tls;
pub(crate) mod brokers;
pub mod canary;
pub(crate) mod certificate;
pub(crate) mod cluster_client;
pub(crate) mod cluster_ref;
pub(crate) mod connect_topics;
pub(crate) mod credentials;
pub mod evidence;
pub(crate) mod last_backup;
pub(crate) mod packs;
pub(crate) mod pod_check;
pub mod rebuild;
pub(crate) mod removed_guests;
pub(crate) mod retention;
pub(crate) mod sinks;
pub(crate) mod summary;
pub(crate) mod topic_owner;
pub(crate) mod topic_spec;
pub(crate) mod volume_check;
