//! Which offsets were missed, and their description.

use std::fmt;
use std::ops::Range;

use chrono::{DateTime, Utc};
use rivven_contract::backup::Missed as Summary;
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
    /// Set if they were saved, and their file cannot be read. It names that file and the consequences.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
}

impl Missed {
    /// The offsets of a partition in a file that cannot be read.
    pub fn damaged(of: (&str, u32), offsets: Range<u64>, damage: String) -> Self {
        Self {
            topic: of.0.to_owned(),
            partition: of.1,
            offsets,
            since: Utc::now(),
            damage: Some(damage),
        }
    }

    /// A file that cannot be read, and whose offsets are unknown.
    pub fn damaged_file(damage: String) -> Self {
        Self::damaged(("", 0), 0..0, damage)
    }

    pub fn records(&self) -> u64 {
        // Without a record, a finding would count as confirmed.
        let least = u64::from(self.damage.is_some());
        self.offsets
            .end
            .saturating_sub(self.offsets.start)
            .max(least)
    }

    pub fn of(&self) -> (&str, u32) {
        (&self.topic, self.partition)
    }
}

impl fmt::Display for Missed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, last) = (self.offsets.start, self.offsets.end.saturating_sub(1));
        let offsets = format!(
            "{}/{} from offset {first} to {last}",
            self.topic, self.partition
        );
        match &self.damage {
            None => f.write_str(&offsets),
            Some(damage) if self.offsets.is_empty() => f.write_str(damage),
            Some(damage) => write!(f, "{offsets}: {damage}"),
        }
    }
}

/// Sums up missed offsets, briefly enough for a termination message.
pub(crate) fn summarize(missed: &[Missed]) -> Summary {
    let (damaged, unsaved): (Vec<_>, Vec<_>) = missed.iter().partition(|it| it.damage.is_some());
    Summary {
        id: String::new(),
        records: missed
            .iter()
            .map(Missed::records)
            .fold(0, u64::saturating_add),
        offsets: short_list(unsaved.iter().map(ToString::to_string)),
        damaged: short_list(damaged.iter().map(ToString::to_string)),
    }
}
