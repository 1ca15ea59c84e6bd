//! How far the operator's canary topics were when something was saved.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

/// The operator keeps writing to its canary topic, so the topic shows how old a volume is. An adopted volume
/// has several such topics.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Canaries {
    pub time: DateTime<Utc>,
    /// By topic, the offset before which all records are older than `time`.
    pub ends: BTreeMap<String, u64>,
}
