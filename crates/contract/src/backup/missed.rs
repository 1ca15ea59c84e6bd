//! Records that the broker deleted before a backup had saved them, or whose files cannot be read.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use crate::keys::CONFIRM_DAMAGE;

/// How the id of an archive's damaged files begins. That of a volume's damage, in the same annotation, does not.
pub const DAMAGE_ID_PREFIX: &str = "files-";
/// What follows if a restore leaves out damaged files.
pub const EFFECTS_OF_GAPS: &str =
    "without these files, deleted keys can return, and CDC tables need a new copy";

/// Returns the annotation that confirms damaged files. The error of a restore has it before any topic or file.
pub fn damage_annotation(id: &str) -> String {
    format!("{CONFIRM_DAMAGE}={id}")
}

/// Reads the id back from that error.
pub fn damage_id(error: &str) -> Option<&str> {
    let (_, rest) = error.split_once(&damage_annotation(""))?;
    rest.split(|c: char| !c.is_ascii_alphanumeric() && c != '-')
        .next()
}

/// The report of `rivven-backup` on records that an archive or a restore lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Missed {
    /// The id of the newest gap in the archive. Empty for a restore.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// An upper bound on the missed records. 0 once the user's confirmation is stored in the archive.
    pub records: u64,
    /// The topics and offsets that were never saved, as human-readable text.
    pub offsets: String,
    /// The same for those whose files cannot be read, with these files.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub damaged: String,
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

    /// Describes what a restore lacks.
    pub fn describe(&self) -> String {
        self.join("", &format!("; {EFFECTS_OF_GAPS}"))
    }

    /// Describes what an archive lacks, and why.
    pub fn describe_with_cause(&self) -> String {
        self.join(
            ", which was never saved because the broker deleted it first",
            "",
        )
    }

    fn join(&self, after_unsaved: &str, after_damaged: &str) -> String {
        let unsaved = format!(
            "the content of up to {} offsets ({}){after_unsaved}",
            self.records, self.offsets
        );
        let damaged = format!(
            "the content of files that cannot be read ({}{after_damaged})",
            self.damaged
        );
        if self.damaged.is_empty() {
            unsaved
        } else if self.offsets.is_empty() {
            damaged
        } else {
            format!("{unsaved}, and {damaged}")
        }
    }
}
