//! The record that a rehearsal leaves on its backup.

use chrono::{DateTime, Utc};
use rivven_operator::annotations::LAST_REHEARSAL;
use serde_json::Value;

/// When a rehearsal of this backup last succeeded.
pub fn last_rehearsal(backup: &Value) -> Option<DateTime<Utc>> {
    // `kubectl replace` removes the annotation, but not the operator's copy in the status.
    let times = [
        &backup["metadata"]["annotations"][LAST_REHEARSAL.key],
        &backup["status"]["lastRehearsal"],
    ];
    times
        .into_iter()
        .find_map(|time| time.as_str()?.parse().ok())
}
