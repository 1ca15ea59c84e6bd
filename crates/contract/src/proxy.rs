//! What `rivven-proxy` reports about itself and its broker.

use std::net::IpAddr;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use crate::access::{self, LimitedLogins};
use crate::disk::DiskHealth;

/// The field `proxy` that it adds to the broker's `/health`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ProxyHealth {
    /// Clients use transactions.
    pub transactions: bool,
    pub aborted_ranges: Option<AbortedRanges>,
    /// The losses of records that it has found since its start.
    pub losses: Vec<String>,
    /// The id of each loss, in the same order. An older proxy sends none.
    pub loss_ids: Vec<String>,
    /// A client address that has lost a connection to `maxConnectionsPerIp` in the last ten minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limited_address: Option<IpAddr>,
    /// The logins that a quota has delayed in the last two minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limited_logins: Option<LimitedLogins>,
    /// The proxy wants to know which topics have a `RivvenTopic`.
    pub takes_managed_topics: bool,
    /// `None`: the proxy does not guard the disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskHealth>,
}

/// The ranges of aborted records that the proxy remembers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbortedRanges {
    pub count: u64,
    pub limit: u64,
    /// The topic with the most.
    pub topic: Option<String>,
}

/// The response of `/proxy/status`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProxyStatus {
    /// Changes whenever a mounted file does.
    pub files: String,
    /// The reason why the mounted files are not in use.
    pub error: Option<String>,
    /// When the served certificate expires. Older proxies do not say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<DateTime<Utc>>,
    /// Why our own clients cannot use the served certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub defect: Option<String>,
    /// The proxy accepts a certificate without the broker's internal name. Older ones do not.
    #[serde(default)]
    pub public_names: bool,
    /// The policy in force, if the proxy checks logins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access: Option<access::Status>,
}
