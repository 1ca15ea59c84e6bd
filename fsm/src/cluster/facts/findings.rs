//! What is found about a cluster besides its brokers and their operations.

use std::collections::BTreeSet;
use std::time::Duration;

use super::disk::GuardedDisk;
use crate::access::RuleAudit;
use crate::facts::Jobs;
use crate::reason::Cause;
use crate::retention::{Circumstances, Enforcement};
use crate::status::Ignored;

/// What was found besides the [`Observation`](super::Observation).
#[derive(Clone, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Findings {
    pub retention: Option<Enforcement>,
    /// The partitions of all topics, as far as they are known.
    pub partitions: u64,
    /// The compacted topics of a broker whose pod does not limit compaction.
    pub unguarded_compactions: Vec<String>,
    /// What the permission of retention depends on. This decision supplies whether the cluster serves.
    pub retention_circumstances: Option<Circumstances>,
    pub namespaces: Namespaces,
    /// The expired records that are kept until a person confirms a restore.
    pub kept_records: u64,
    /// Why retention waits for a backup, or no longer can.
    pub hold: Option<Cause>,
    /// How often the usage of the volumes is read.
    pub poll_interval: Option<Duration>,
    pub incomplete_restore: Option<String>,
    pub empty_restore: Option<String>,
    pub lost_in_rebuilds: Vec<String>,
    /// The proxy has confirmed a policy in audit mode.
    pub is_audited: bool,
    pub rule_audit: Option<RuleAudit>,
    pub access_problems: Vec<String>,
    /// One of these problems is that the roles or the users that the spec names are not in force.
    pub lacks_access_file: bool,
    /// The fields that make the spec one of a released broker, unless it names a build of its own.
    pub single_broker_edit: Option<String>,
    pub size_without_unit: Option<String>,
    pub connection_limit: Option<String>,
    /// The settings of the accepted spec that this installation does not allow.
    pub not_allowed: Vec<String>,
    /// What the check before the broker's start has repaired.
    pub volume_repaired: Option<String>,
    /// What it could not repair, until a person confirms it.
    pub volume_damaged: Option<String>,
    /// The id that confirms this damage.
    pub damage_id: Option<String>,
    /// Why the volume was not checked.
    pub volume_unchecked: Option<String>,
    /// Why no proxy works around the broker's faults.
    pub clients_unprotected: Option<String>,
    /// A client has begun a transaction.
    pub has_transactions: bool,
    /// The claim of the volume says that it may have aborted records.
    pub has_aborted_records: bool,
    /// The proxy may be what keeps the broker from starting, and the spec can disable it.
    pub waits_for_proxy: bool,
    /// The uid of the broker's pod, while its volume check has not succeeded.
    pub pod_awaiting_check: Option<String>,
    /// `None`: no proxy answers.
    pub proxy: Option<ProxyReport>,
    /// `None`: the broker has no pod, or is not known to keep its segments open.
    pub open_files: Option<OpenFiles>,
    /// The Job that restores the volume.
    pub jobs: Jobs,
    /// Why Kubernetes refuses the disruption budget.
    pub refused_budget: Option<String>,
    /// The names of the claims that lack the inherited metadata.
    pub unlabelled_claims: Vec<String>,
    /// The delay after which the volume of a dead node is rebuilt.
    pub node_loss_delay: Option<Duration>,
    /// The settings that have no effect with this broker version, or in the cluster's present state.
    pub ignored: Vec<Ignored>,
}

/// The files of a broker that holds two for each segment.
#[derive(Clone, Debug, Default)]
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
    pub has_transactions: bool,
    /// `None`: the proxy is too old to count them.
    pub aborted: Option<AbortedRanges>,
    /// The losses that were never recorded on the cluster.
    pub new_losses: Vec<String>,
    /// A loss is recorded by its text alone, without the id that it has now.
    pub has_unrecorded_ids: bool,
    pub disk: Option<GuardedDisk>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Deserialize)]
pub struct AbortedRanges {
    pub count: u64,
    pub limit: u64,
    /// The topic with the most.
    pub topic: Option<String>,
}

/// The namespaces that a cluster is shared with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Namespaces {
    /// Those that had objects on the cluster, as it has recorded.
    pub recorded: BTreeSet<String>,
    /// Those that have objects on it now, and the recorded ones that are unknown.
    pub using: BTreeSet<String>,
    /// The recorded ones that are still allowed, and are not watched.
    pub unwatched: BTreeSet<String>,
    /// The entries of `allowedNamespaces` that are not watched.
    pub unwatched_entries: BTreeSet<String>,
}
