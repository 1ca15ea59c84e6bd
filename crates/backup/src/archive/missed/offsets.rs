//! Which offsets were missed, and their description.

use std::fmt;
use std::ops::Range;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use crate::failure::short_list;

/// Offsets of one partition. Markers of transactions take offsets too, so their number is an upper
/// bound for the records.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Missed {
    pub topic: String,
    pub partition: u32,
    pub offsets: Range<u64>,
    /// A restore until this time, or an earlier one, does not lack them.
    pub since: DateTime<Utc>,
}

impl Missed {
    pub fn records(&self) -> u64 {
        self.offsets.end.saturating_sub(self.offsets.start)
    }

    pub fn of(&self) -> (&str, u32) {
        (&self.topic, self.partition)
    }
}

/// Short enough for a termination message.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// What a person confirms. A restore has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    pub records: u64,
    pub offsets: String,
}

impl Summary {
    pub(crate) fn of(missed: &[Missed]) -> Self {
        let describe = |missed: &Missed| {
            let Range { start, end } = missed.offsets;
            let (topic, number) = missed.of();
            format!(
                "{topic}/{number} from offset {start} to {}",
                end.saturating_sub(1)
            )
        };
        Self {
            id: None,
            records: missed
                .iter()
                .map(Missed::records)
                .fold(0, u64::saturating_add),
            offsets: short_list(missed.iter().map(describe)),
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "up to {} records that were never saved ({})",
            self.records, self.offsets
        )
    }
}
