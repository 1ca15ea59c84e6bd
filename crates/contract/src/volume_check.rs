//! What `rivven-wal-trimmer check` reports before a single broker starts.

use serde::{Deserialize, Serialize};

/// The exit code with which the check and the launcher refuse a blank volume.
pub const BLANK_VOLUME: u8 = 66;

/// The termination message. Each text lists the findings of its kind, and ends with advice.
#[serde_with::skip_serializing_none]
#[derive(Default, Serialize, Deserialize)]
pub struct Summary {
    pub repaired: Option<String>,
    pub damaged: Option<String>,
    pub failed: Option<String>,
    pub files: Option<Files>,
}

/// The files that the broker needs, and those that it may open.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Files {
    pub limit: u64,
    pub segments: u64,
    /// The topics that do not fit, as far as the summary has room for their names.
    pub closed: Vec<String>,
    /// The number of further ones.
    pub more: u64,
}

impl Files {
    /// Returns true if a topic that the broker does not list may still be on its volume.
    pub fn may_have_closed(&self, topic: &str) -> bool {
        self.more > 0 || self.closed.iter().any(|it| it == topic)
    }
}
