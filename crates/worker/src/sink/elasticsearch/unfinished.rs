//! The note with what the sink still has to do or to report for a table. It lasts through restarts, because no
//! later record may remind the sink.

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::change::Note;
use super::gap::Gap;
use super::notes::Notes;
use super::replacement::Replacement;
use super::stamps::Stamp;

/// Sorts after the order of every change, so that no truncate deletes the note.
const LAST_ORDER: &str = "~~";
const EXPIRED: &str = "records of its topic expired before the sink read them, so the index lacks rows until it gets a whole copy";
const OLD_ROWS: &str = "the index has documents of it that its snapshot could not replace, as from another database or an earlier pipeline: delete those and copy the table again, or give the sink a new index";

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Unfinished {
    pub(super) gap: Option<Gap>,
    pub(super) replacement: Option<Replacement>,
    /// Why a column does not fit the type of its field.
    pub(super) type_conflict: Option<String>,
}

impl Unfinished {
    pub(super) fn of(notes: &Notes<'_>) -> Result<Self> {
        let stored = notes
            .get(Note::Unfinished)
            .and_then(|it| it.unfinished.as_ref());
        let parsed = stored.map(|it| Self::deserialize(&**it)).transpose();
        let parsed = parsed.context("the index has a note that this worker cannot read, perhaps from a newer one: upgrade the worker, or give the sink a new index")?;
        Ok(parsed.unwrap_or_default())
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Writes or deletes the note, unless it is unchanged.
    pub(super) async fn store(&self, notes: &Notes<'_>, topic: &str) -> Result<()> {
        if *self == Self::of(notes)? {
            return Ok(());
        }
        if self.is_empty() {
            return notes.delete(Note::Unfinished).await;
        }
        let stamp = Stamp {
            topic: Some(topic.to_owned()),
            unfinished: Some(Box::new(serde_json::to_value(self)?)),
            ..notes.table.stamp(LAST_ORDER)
        };
        notes.put(Note::Unfinished, &stamp).await
    }

    /// Whether [`Self::advance`] must wait until the sink has passed the ends of all partitions.
    pub(super) fn depends_on_other_partitions(&self) -> bool {
        self.gap.as_ref().is_some_and(|it| !it.is_reported)
            || self.replacement.as_ref().is_some_and(|it| !it.is_applied)
    }

    /// Does what is due, and removes what is resolved. No row may be written meanwhile.
    pub(super) async fn advance(
        &mut self,
        notes: &Notes<'_>,
        starts_at_earliest: bool,
    ) -> Result<()> {
        let is_copying = notes.get(Note::DeferredTruncate).is_some();
        if let Some(gap) = &mut self.gap {
            gap.is_reported |= !gap.partitions.is_empty();
        }
        self.gap
            .take_if(|it| it.partitions.is_empty() && !is_copying);
        if let Some(replacement) = self.replacement.as_mut().filter(|_| !is_copying) {
            if !replacement.is_applied {
                replacement.apply(notes, starts_at_earliest).await?;
            }
            if !replacement.leaves_old_rows(notes).await? {
                self.replacement = None;
            }
        }
        Ok(())
    }

    /// Why the table is stale, if it is.
    pub(super) fn cause(&self) -> Option<&str> {
        if self.gap.as_ref().is_some_and(|it| it.is_reported) {
            Some(EXPIRED)
        } else if self.replacement.as_ref().is_some_and(|it| it.is_applied) {
            Some(OLD_ROWS)
        } else {
            self.type_conflict.as_deref()
        }
    }
}
