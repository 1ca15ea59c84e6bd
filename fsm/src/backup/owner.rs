//! The owner of an archive that refuses a backup's broker.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use crate::shell;
use crate::status::{Finding, Reason};

/// `rivven-backup` reports it beside its error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// What a take-over must name.
    pub uid: String,
    /// `NAMESPACE/NAME`. `None`: the owner is the same cluster, on a volume that a rebuild has written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The time of the archive's newest state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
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

    /// Reports that it has taken the archive of a backup whose cluster still has its records.
    pub(super) fn has_taken(&self, (namespace, backup): (&str, &str)) -> Finding {
        let (uid, cluster) = (
            shell::word(&self.uid),
            self.cluster.as_deref().unwrap_or_default(),
        );
        let seen = format!(
            "nothing is saved, because another cluster, {cluster}, has taken the archive over; this backup's own cluster has all its records"
        );
        Finding::new(Reason::ArchiveTakenOver, seen).with_action(format!(
            "unless that was intended, stop the other cluster's backup, and take the archive back: kubectl annotate rivvenbackup {backup} -n {namespace} --overwrite rivven.io/take-over-archive={uid}"
        ))
    }
}
