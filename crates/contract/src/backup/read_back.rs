//! The report of `rivven-backup` on its check of the archive.

use serde::{Deserialize, Serialize};

/// What a run found when it read back its share of the archive. What it could not repair is [`Missed`](super::Missed).
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReadBack {
    /// About so many days pass until the runs have read the newest restore point. `None` if reading is turned off.
    pub days: Option<u64>,
    /// The files whose records it has saved again, and what was wrong with them.
    pub repaired: Option<String>,
    /// Why the check or a repair did not finish.
    pub error: Option<String>,
}

impl ReadBack {
    /// Returns one sentence for each fact.
    pub fn describe(&self) -> impl Iterator<Item = String> {
        let days = self.days.map(|days| {
            let unit = if days == 1 { "day" } else { "days" };
            format!("a check of all files that a rebuild needs takes about {days} {unit}")
        });
        let repaired = self
            .repaired
            .as_ref()
            .map(|files| format!("the last run saved records again, because {files}"));
        let error = self
            .error
            .as_ref()
            .map(|why| format!("the last check of the archive failed: {why}"));
        [days, repaired, error].into_iter().flatten()
    }
}
