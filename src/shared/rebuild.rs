//! Reads the state of a cluster's rebuild, which its backups and retention depend on.

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::cluster::rebuild::Stage;
use rivven_fsm::recovery::Record;
use serde::{Deserialize, Serialize};

use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::RivvenCluster;

/// The annotation `rivven.io/rebuild-state`.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct State {
    /// The uid of the cluster. An annotation that was copied with a manifest does not count.
    pub cluster: Option<String>,
    #[serde(flatten)]
    pub stage: Stage,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebuilt_at: Option<DateTime<Utc>>,
    /// A person has confirmed an empty start, so `restoreFrom` must not run again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_started_empty: bool,
    /// The `PersistentVolumes` of dead nodes that were retained since the last rebuild.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retained: Vec<String>,
    /// The size that the volume last had, which is lost with its claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_bytes: Option<u64>,
    /// When another cluster's records last replaced those of the volume. Topics from before count as adopted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_records_at: Option<DateTime<Utc>>,
}

pub(crate) const STATE: Annotation<Json<State>> = annotations::REBUILD_STATE.holding();

pub fn recorded(cluster: &RivvenCluster) -> State {
    let state = cluster.annotations().load(STATE);
    state
        .filter(|state| state.cluster == cluster.metadata.uid)
        .unwrap_or_else(|| State {
            cluster: cluster.uid(),
            ..State::default()
        })
}

/// Returns what `kubectl rivven recover` has begun on a cluster.
pub fn recovery(cluster: &RivvenCluster) -> Option<Record> {
    const RECOVERY: Annotation<Json<Record>> = annotations::RECOVERY.holding();
    let record = cluster.annotations().load(RECOVERY);
    record.filter(|it| it.is_valid_for(&cluster.uid().unwrap_or_default()))
}
