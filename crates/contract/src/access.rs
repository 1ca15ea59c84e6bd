//! What the proxy reports about logins, rules and quotas.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// What happens to a request without a login or a right.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// It is refused.
    #[default]
    Enforce,
    /// It is logged, counted and served.
    Audit,
}

/// Whether records go to the broker or come from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Direction {
    Produce,
    Consume,
}

impl Direction {
    /// The name in metrics and messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Produce => "produce",
            Self::Consume => "consume",
        }
    }
}

/// The logins that a quota has recently delayed.
pub type LimitedLogins = BTreeMap<String, BTreeSet<Direction>>;

/// The field `access` of `GET /proxy/status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// The hash of the policy in force. Without one, the proxy refuses everybody.
    pub policy: Option<String>,
    /// The mode of that policy.
    pub mode: Mode,
    /// Why the mounted file is not in force.
    pub error: Option<String>,
    /// The proxy follows the policy's `auditRules`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub audit_rules: bool,
    /// The proxy enforces quotas. An older one ignores them.
    #[serde(default)]
    pub quotas: bool,
    /// The usage of each guest namespace. `None`: the proxy does not limit what guests store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guests: Option<BTreeMap<String, Usage>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub limited_logins: LimitedLogins,
}

/// What the topics of a guest namespace take, beside the limits in force.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    pub partitions: u64,
    pub partition_limit: u64,
    /// The size of the closed segments.
    pub stored_bytes: u64,
    pub storage_limit: Option<u64>,
}

impl Usage {
    /// The limit of stored bytes, if it is reached.
    pub fn reached_storage(&self) -> Option<u64> {
        self.storage_limit.filter(|it| self.stored_bytes >= *it)
    }

    /// The limit of partitions, if it is reached.
    pub fn reached_partitions(&self) -> Option<u64> {
        Some(self.partition_limit).filter(|it| self.partitions >= *it)
    }
}

/// An element of `GET /proxy/refusals`: requests that were refused, or in audit mode would be.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Refusal {
    /// `None` for a client without a login.
    pub user: Option<String>,
    /// The address of the last such client.
    pub address: String,
    /// `topic:NAME`, `group:NAME`, `producer` or `cluster`.
    pub resource: String,
    /// The right that the requests need.
    pub right: String,
    /// The number of requests.
    pub count: u64,
    /// The age of the last request.
    pub seconds_ago: u64,
    /// The mode at the last request.
    pub mode: Mode,
}
