//! Limits on what a login or a namespace takes of a broker.

use std::borrow::Cow;

use kube::KubeSchema;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use super::quantity;

/// The bytes a second that may be produced and consumed. The proxy delays requests above a limit.
#[serde_with::skip_serializing_none]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Quota {
    /// The bytes a second of publish requests, such as `1Mi`. Default: no limit.
    pub produce_bytes_per_second: Option<ByteCount>,
    /// The bytes a second of fetched records, such as `1Mi`. Default: no limit.
    pub consume_bytes_per_second: Option<ByteCount>,
}

/// The traffic that the logins of a namespace share, and what its topics may store.
#[serde_with::skip_serializing_none]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.storageBytes) || has(self.partitions)").message("storageBytes needs partitions, because the last segment of each partition does not count"))]
pub struct NamespaceQuota {
    /// The limits of the traffic.
    #[serde(flatten)]
    pub traffic: Quota,
    /// The partitions of all topics of the namespace. Needs enforced rules. Default: at most 4096.
    #[schemars(range(min = 1))]
    pub partitions: Option<u32>,
    /// The size of the closed segments of those topics, such as `10Gi`. At this size, writes to them are refused. Needs
    /// `partitions`. Default: no limit.
    pub storage_bytes: Option<ByteCount>,
}

/// A number of bytes, which a manifest writes as a number or as a quantity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Written")]
pub struct ByteCount(pub u64);

#[derive(Deserialize)]
#[serde(untagged)]
enum Written {
    Number(u64),
    Quantity(String),
}

impl TryFrom<Written> for ByteCount {
    type Error = &'static str;

    fn try_from(written: Written) -> Result<Self, Self::Error> {
        let bytes = match written {
            Written::Number(bytes) => Some(bytes),
            Written::Quantity(text) => quantity::bytes(&text),
        };
        bytes.map(Self).ok_or("expected a quantity such as 1Mi")
    }
}

impl JsonSchema for ByteCount {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "ByteCount".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "x-kubernetes-int-or-string": true,
            "minimum": 1024,
            "pattern": r"^([1-9][0-9]{3,17}|([1-9][0-9]{0,5}(\.[0-9]{1,3})?|0\.[1-9][0-9]{0,2})([KMGT]i|[kMGT]))$",
        })
    }
}
