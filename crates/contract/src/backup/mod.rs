//! What `rivven-backup` reports.

pub mod exit;
mod missed;
mod owner;
mod read_back;

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};

pub use missed::{DAMAGE_ID_PREFIX, EFFECTS_OF_GAPS, Missed};
pub use owner::Owner;
pub use read_back::ReadBack;

/// For each protected restore point, the time up to which a restore has all that was saved before the loss.
pub type LossTimes = BTreeMap<String, DateTime<Utc>>;
