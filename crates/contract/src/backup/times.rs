//! The times in the reports of `rivven-backup`.

use std::collections::BTreeMap;

use chrono::{DateTime, SecondsFormat, Utc};
use serde::{Serialize, Serializer};

/// For each protected restore point, the time up to which a restore has all that was saved before the loss.
pub type LossTimes = BTreeMap<String, DateTime<Utc>>;

/// Writes a time as exactly as records have their timestamps.
#[expect(clippy::ref_option, reason = "serde passes a reference to the field")]
pub(super) fn in_milliseconds<S: Serializer>(
    time: &Option<DateTime<Utc>>,
    out: S,
) -> Result<S::Ok, S::Error> {
    time.map(|it| it.to_rfc3339_opts(SecondsFormat::Millis, true))
        .serialize(out)
}
