//! What `rivven-backup` reports.

pub mod exit;
mod missed;
mod owner;
mod progress;
mod read_back;
mod restored;
mod saved;

use std::collections::BTreeMap;

use chrono::{DateTime, SecondsFormat, Utc};
use serde::{Serialize, Serializer};

pub use missed::{DAMAGE_ID_PREFIX, EFFECTS_OF_GAPS, Missed};
pub use owner::Owner;
pub use progress::{FollowerStatus, Progress};
pub use read_back::ReadBack;
pub use restored::{Compared, Lost, RestoredRecords, RestoredVolume};
pub use saved::{Refusal, Saved, Shortfalls, Times};

/// For each protected restore point, the time up to which a restore has all that was saved before the loss.
pub type LossTimes = BTreeMap<String, DateTime<Utc>>;

/// Writes a time as exactly as records have their timestamps.
#[expect(clippy::ref_option, reason = "serde passes a reference to the field")]
fn in_milliseconds<S: Serializer>(time: &Option<DateTime<Utc>>, out: S) -> Result<S::Ok, S::Error> {
    time.map(|it| it.to_rfc3339_opts(SecondsFormat::Millis, true))
        .serialize(out)
}
