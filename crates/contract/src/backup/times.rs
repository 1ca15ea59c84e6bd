//! The times in the reports of `rivven-backup`, and in the names of its restore points.

use std::collections::BTreeMap;

use chrono::{DateTime, NaiveDateTime, SecondsFormat, Utc};
use serde::{Serialize, Serializer};

/// For each protected restore point, the time up to which a restore has all that was saved before the loss.
pub type LossTimes = BTreeMap<String, DateTime<Utc>>;

const POINT_NAME: &str = "%Y%m%dT%H%M%SZ";

/// The name of a restore point of this time. Names sort as times do.
pub fn point_name(time: DateTime<Utc>) -> String {
    time.format(POINT_NAME).to_string()
}

/// The inverse of [`point_name`].
pub fn point_time(name: &str) -> Option<DateTime<Utc>> {
    let time = NaiveDateTime::parse_from_str(name, POINT_NAME);
    Some(time.ok()?.and_utc())
}

/// Writes a time as exactly as records have their timestamps.
#[expect(clippy::ref_option, reason = "serde passes a reference to the field")]
pub(super) fn in_milliseconds<S: Serializer>(
    time: &Option<DateTime<Utc>>,
    out: S,
) -> Result<S::Ok, S::Error> {
    time.map(|it| it.to_rfc3339_opts(SecondsFormat::Millis, true))
        .serialize(out)
}
