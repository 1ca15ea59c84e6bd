//! Writes objects, statuses and Events, while this process holds the Lease.

pub(crate) mod apply;
pub(crate) mod error;
mod event_correlator;
pub(crate) mod events;
pub(crate) mod executor;
mod jobs;
pub(crate) mod patch;
pub(crate) mod status;
