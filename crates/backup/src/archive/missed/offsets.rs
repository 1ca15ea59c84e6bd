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

/// Short enough for a termination message.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// What a person confirms. A restore has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    pub records: u64,
    /// Of the records that were never saved.
    pub offsets: String,
    /// The files that cannot be read, with their offsets.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub damaged: String,
}

impl Summary {
    pub(crate) fn of(missed: &[Missed]) -> Self {
        let (damaged, unsaved): (Vec<_>, Vec<_>) =
            missed.iter().partition(|it| it.damage.is_some());
        Self {
            id: None,
            records: missed
                .iter()
                .map(Missed::records)
                .fold(0, u64::saturating_add),
            offsets: short_list(unsaved.iter().map(ToString::to_string)),
            damaged: short_list(damaged.iter().map(ToString::to_string)),
        }
    }

    /// The same as the operator reads it, which has the words for it.
    pub(crate) fn report(&self) -> rivven_contract::backup::Missed {
        rivven_contract::backup::Missed {
            records: self.records,
            offsets: self.offsets.clone(),
            damaged: self.damaged.clone(),
            ..rivven_contract::backup::Missed::default()
        }
    }
}
