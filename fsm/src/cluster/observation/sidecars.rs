//! The containers beside a single broker, and the limits that they report.

use rivven_contract::proxy::AbortedRanges;

use crate::facts::Pod;

/// What is known of the proxy, the trimmer and the launcher.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sidecars {
    /// The sidecar that keeps the write-ahead log empty. `None`: no broker needs one, or its pod is
    /// of an earlier generation, which `RestartAdvised` reports.
    pub trimmer: Option<Trimmer>,
    /// The compacted topics of a broker whose pod does not limit compaction.
    pub unguarded_compactions: Vec<String>,
    pub connection_limit: Option<String>,
    /// Why no proxy works around the broker's faults.
    pub clients_unprotected: Option<String>,
    /// The claim of the volume says that it may have aborted records.
    pub has_aborted_records: bool,
    /// The proxy may be what keeps the broker from starting, and the spec can disable it.
    pub waits_for_proxy: bool,
    /// `None`: no proxy answers.
    pub proxy: Option<ProxyReport>,
    /// `None`: the broker has no pod, or is not known to keep its segments open.
    pub open_files: Option<OpenFiles>,
}

/// The sidecar that keeps the write-ahead log empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trimmer {
    /// The pod template has no such sidecar, for this reason.
    Omitted(String),
    /// The broker's pod, with the state of the sidecar's container.
    Container(Box<Pod>),
}

/// The files of a broker that holds two for each segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenFiles {
    pub limit: Option<u64>,
    /// The segments at the start of the pod, or those of a full volume if that has more.
    pub segments: u64,
    pub connections: u64,
    /// The topics that the broker runs without.
    pub closed: Option<String>,
    /// Why no launcher has raised the limit.
    pub not_raised: Option<String>,
}

/// What the proxy reports about transactions and losses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProxyReport {
    /// A client has begun a transaction.
    pub has_transactions: bool,
    /// `None`: the proxy is too old to count them.
    pub aborted: Option<AbortedRanges>,
    /// The losses that were never recorded on the cluster.
    pub new_losses: Vec<String>,
    /// A loss is recorded by its text alone, without the id that it has now.
    pub has_unrecorded_ids: bool,
}
