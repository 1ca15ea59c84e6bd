//! The limits that a guest namespace has without any setting, and the refusal at a limit.
//!
//! They are shares of the open files that a container of this pod may have.

use rivven_broker_client::Refused;
use rivven_protocol::Response;
use rustix::process::{Resource, getrlimit};

use crate::frames::error;

/// A partition keeps two files of the broker open.
pub(super) fn partitions() -> u64 {
    (open_files() / 16).min(4096)
}

/// A connection takes two files of the proxy. The broker accepts 10,000 connections.
pub(super) fn connections() -> u64 {
    (open_files() / 8).min(2048)
}

fn open_files() -> u64 {
    getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX)
}

pub(super) fn refusal(why: &str) -> Response {
    error(format!("{}: {why}", Refused::QUOTA_EXCEEDED))
}
