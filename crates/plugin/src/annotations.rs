//! Reads the annotations that describe a cluster's losses, rebuilds and recoveries.

use chrono::{DateTime, Utc};
use rivven_fsm::cluster::canary;
use rivven_fsm::cluster::rebuild::Stage;
use rivven_fsm::recovery::Record;
use rivven_fsm::status::{Confirmation, Reason};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The annotation that requests a rebuild: `latest`, or a time.
pub const REBUILD: &str = "rivven.io/rebuild";
pub const CANARY: &str = "rivven.io/canary";
pub const RECORDS_LOST: &str = "rivven.io/records-lost";
pub const RESTORED: &str = "rivven.io/restored";
pub const RECOVERY: &str = "rivven.io/recovery";
pub const TAKE_OVER: &str = "rivven.io/take-over-archive";
const REBUILD_STATE: &str = "rivven.io/rebuild-state";
/// The value that erases one of the plugin's own records. The operator restores a record that is merely missing.
pub const ERASED: &str = "";

/// The recovery that was begun on a cluster.
pub fn recovery(cluster: &Value) -> Option<Record> {
    state(cluster, RECOVERY).filter(|it: &Record| {
        it.is_valid_for(cluster["metadata"]["uid"].as_str().unwrap_or_default())
    })
}

/// The same while its claim is not replaced yet. The cluster must not simply be resumed then.
pub fn unswitched_recovery(cluster: &Value) -> Option<Record> {
    recovery(cluster).filter(|it| !it.switched)
}

pub fn canary(cluster: &Value) -> canary::State {
    state(cluster, CANARY).unwrap_or_default()
}

/// Whether a person has confirmed a loss that the status still reports.
pub fn is_confirmed(cluster: &Value, reason: Reason) -> bool {
    let confirmed = annotation(cluster, Confirmation::LOSS).unwrap_or_default();
    let entries = cluster["status"]["confirmations"].as_array().into_iter();
    let mut reported = entries
        .flatten()
        .filter(|it| it["reason"] == reason.as_str());
    reported.any(|it| confirmed.split(',').any(|id| it["id"] == id.trim()))
}

pub fn is_protected(cluster: &Value) -> bool {
    state(cluster, REBUILD_STATE).is_some_and(|it: Stage| it != Stage::Off)
}

/// Since when the cluster has waited for a rebuild, or has been rebuilt.
pub fn volume_lost_at(cluster: &Value) -> Option<DateTime<Utc>> {
    match state(cluster, REBUILD_STATE)? {
        Stage::Lost { since } | Stage::Rebuilding { since, .. } => Some(since),
        Stage::Off | Stage::Protected => None,
    }
}

/// Whether the cluster reports a lost volume although its claim is bound.
pub fn has_blank_volume(cluster: &Value) -> bool {
    let status = &cluster["status"];
    status["reason"] == Reason::VolumeLost.as_str()
        && status["brokers"][0]["volume"]["bound"] == true
}

pub fn rebuilt_at(cluster: &Value) -> Option<DateTime<Utc>> {
    let state: Value = state(cluster, REBUILD_STATE)?;
    state["rebuiltAt"].as_str()?.parse().ok()
}

/// Reads an annotation with JSON, unless it was copied from another cluster.
fn state<T: DeserializeOwned>(cluster: &Value, key: &str) -> Option<T> {
    let state: Value = annotation(cluster, key)?.parse().ok()?;
    let is_own = state["cluster"] == cluster["metadata"]["uid"];
    serde_json::from_value(state).ok().filter(|_| is_own)
}

pub fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object["metadata"]["annotations"][key].as_str()
}
