//! Records that the broker deleted before a backup had saved them.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use crate::phase::Kind;
use crate::status::{Confirmation, Finding, Reason};

/// The report of `rivven-backup` on records that were deleted before they were saved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Missed {
    /// The id of the newest gap in the archive. Empty for a restore.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// An upper bound on the missed records. 0 once the user's confirmation is stored in the archive.
    pub records: u64,
    /// The affected topics and offsets, as human-readable text.
    pub offsets: String,
}

impl Missed {
    /// Parses the number in the id of a gap. Later gaps have higher numbers.
    pub fn number(id: &str) -> Option<u64> {
        id.strip_prefix("gap-")?.parse().ok()
    }

    /// Returns the more recent report. Backup Jobs and the continuous backup read the archive at
    /// different times, and a missing or outdated report must not clear a loss.
    pub fn latest(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        let both = other.into_iter().chain(one);
        both.max_by_key(|it| (Self::number(&it.id), Reverse(it.records)))
    }

    /// Whether the user still has to confirm this loss. `confirmed` is the last id that they confirmed.
    pub fn is_open(&self, confirmed: Option<&str>) -> bool {
        self.records > 0 && confirmed != Some(&self.id)
    }

    pub fn describe(&self) -> String {
        format!(
            "up to {} records that were never saved ({})",
            self.records, self.offsets
        )
    }

    pub(crate) fn finding(&self, backup: (&str, &str)) -> Option<Finding> {
        let confirmation = Confirmation::set(Confirmation::GAPS, &self.id);
        let command = confirmation.command(Kind::Backup, backup);
        let seen = format!(
            "the archive lacks {}, because the broker deleted them first",
            self.describe()
        );
        let finding = Finding::warning(Reason::RecordsNotSaved, [seen])?
            .with_action(format!("to confirm the loss, run `{command}`"))
            .confirmed_by(confirmation);
        Some(finding)
    }
}
