//! Checks, and their outcomes.

use std::fmt;
use std::path::Path;
use std::pin::Pin;

use anyhow::Result;
use rivven_fsm::cluster::Capabilities;
use serde::Serialize;

use crate::cluster::Cluster;
use crate::single::Single;

/// A feature that not every broker has. The operator's capability table lists them by version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capability {
    /// Several brokers form one cluster.
    Clustering,
    /// The advertised address may be a host name.
    DnsAddresses,
    /// TLS is served.
    Tls,
    /// Leader, replicas and in-sync set of each partition can be read.
    PartitionMetadata,
    /// `/health/live`, `/health/ready` and `/health/startup` exist.
    HealthSplit,
    /// Records can be read after `kill -9`, however many there were.
    ///
    /// The released broker re-appends the records of its write-ahead log, each with offset 0. As soon as
    /// such a record gets an entry in the sparse index (one every 4096 bytes of a segment), lookups start
    /// after all earlier records, which are still on disk but no longer reachable by offset.
    CrashSafeRecords,
}

impl Capability {
    /// The name in the operator's capability table.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Clustering => "clustering",
            Self::DnsAddresses => "dns_addresses",
            Self::Tls => "tls",
            Self::PartitionMetadata => "partition_metadata",
            Self::HealthSplit => "health_split",
            Self::CrashSafeRecords => "crash_safe_records",
        }
    }

    /// Whether this row of the capability table includes the capability.
    pub fn of(self, row: &Capabilities) -> bool {
        match self {
            Self::Clustering => row.clustering,
            Self::DnsAddresses => row.dns_addresses,
            Self::Tls => row.tls,
            Self::PartitionMetadata => row.partition_metadata,
            Self::HealthSplit => row.health_split,
            Self::CrashSafeRecords => row.crash_safe_records,
        }
    }
}

/// A running check.
pub type Running<'a> = Pin<Box<dyn Future<Output = Result<()>> + Send + 'a>>;

/// What a check runs on.
#[derive(Clone, Copy)]
pub enum On {
    /// One standalone broker that the checks share. Each check uses its own topics.
    Single(for<'a> fn(&'a mut Single) -> Running<'a>),
    /// Brokers that the check starts itself from this binary.
    Own(for<'a> fn(&'a Path) -> Running<'a>),
    /// Running brokers that have not formed a cluster yet.
    Unformed(for<'a> fn(&'a mut Cluster) -> Running<'a>),
    /// A formed cluster in which every broker is running.
    Formed(for<'a> fn(&'a mut Cluster) -> Running<'a>),
}

/// One thing that a broker must do.
#[derive(Clone, Copy)]
pub struct Check {
    /// The operation and its expected result.
    pub operation: &'static str,
    /// The capabilities without which the check does not apply.
    pub needs: &'static [Capability],
    /// The function that runs the check, and the brokers it needs.
    pub on: On,
}

/// What a check found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "outcome", content = "what")]
pub enum Outcome {
    /// The broker behaved as expected.
    Ok,
    /// The broker behaved differently, as the text describes.
    Differs(String),
    /// The broker lacks this capability.
    NotApplicable(&'static str),
}

impl fmt::Display for Outcome {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ok => write!(out, "ok"),
            Self::Differs(what) => write!(out, "differs: {what}"),
            Self::NotApplicable(capability) => write!(out, "not applicable: {capability}"),
        }
    }
}
