//! The owner of an archive that refuses a backup's broker.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

/// `rivven-backup` reports it beside its error.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// What a take-over must name.
    pub uid: String,
    /// `NAMESPACE/NAME`. `None`: the owner is the same cluster, on a volume that a rebuild has written.
    pub cluster: Option<String>,
    /// The time of the archive's newest state.
    pub until: Option<DateTime<Utc>>,
}

impl Owner {
    pub const fn new(uid: String, cluster: Option<String>) -> Self {
        Self {
            uid,
            cluster,
            until: None,
        }
    }
}
