//! Limits on the traffic of a login or of a namespace.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// The bytes a second that may be produced and consumed. The proxy delays requests above a limit, and refuses none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Quota {
    /// The bytes a second of publish requests. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1024))]
    pub produce_bytes_per_second: Option<u64>,
    /// The bytes a second of fetched records. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1024))]
    pub consume_bytes_per_second: Option<u64>,
}
