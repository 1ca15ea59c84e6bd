//! The states of a CDC source's table, and the one function that changes them. Both databases use it.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use super::event::CopyId;

/// `is_copied` says whether a copy of the table has ever ended.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum TableState {
    /// Its changes are published, but not the rows from before.
    #[default]
    Uncopied,
    InSync,
    Copying(Attempt),
    /// The copy has met a row that it cannot publish. It waits for a person, so that it does not loop.
    CopyFailed(Attempt, String),
    Stale {
        doubt: Doubt,
        is_copied: bool,
    },
    /// An excluded table was renamed to it, so nothing of it is published.
    Hidden,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Attempt {
    pub(crate) copy: Pending,
    /// What this copy may not repair.
    pub(crate) doubt: Option<Doubt>,
    pub(crate) is_copied: bool,
}

/// Why the records of a table may differ from it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Doubt {
    pub(crate) cause: String,
    pub(crate) repair: Repair,
}

/// When a stale table is copied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Repair {
    /// As soon as the snapshot mode allows it.
    #[default]
    WhenAllowed,
    /// Later, because the cause is likely to recur.
    At(DateTime<Utc>),
    /// A copy that nobody has asked for would probably not help.
    OnRequest,
    /// The cause lasts, and changes may be missing for as long as it does.
    AfterCause,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Pending {
    pub(crate) rows: u64,
    /// If `None`, the copy starts at the first row.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cursor: Option<Cursor>,
    /// Set once a copy with marks has begun.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<CopyId>,
    /// A requested copy also runs in the snapshot mode `never`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_requested: bool,
    /// Why the table is stale until this copy ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) repairs: Option<String>,
    /// The copy needs no `truncate`. It is not saved, because a killed run may have published rows.
    #[serde(skip)]
    pub(crate) is_clean: bool,
}

/// The range of keys that is left. Only the database compares keys, because of collations.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    /// The last key that was copied.
    pub(crate) after: Vec<String>,
    /// The highest key when the copy began. Later rows arrive as changes, so the copy has an end.
    pub(crate) last: Vec<String>,
}

#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// The worker has started, perhaps with another snapshot mode.
    Started,
    /// The database has the table, and the source can capture it.
    Found,
    /// The log has every row of the table, because it has its creation.
    Created,
    Requested,
    /// Its records are wrong, and a copy makes them right.
    Invalidated(String),
    Doubted(Doubt),
    /// The cause of a doubt with [`Repair::AfterCause`] has ended.
    Unblocked,
    /// A comparison or a `TRUNCATE` has shown that the records equal the table.
    Matched,
    Time(DateTime<Utc>),
    /// The copy publishes its first row next, and so repairs all that has happened before.
    CopyBegan,
    /// A delayed copy that is due after this one moves to the given time.
    CopyEnded(Option<DateTime<Utc>>),
    CopyFailed(String),
    /// The table can no longer be read.
    CopyCancelled,
    Concealed,
}

impl TableState {
    /// `may_copy` is false in the snapshot mode `never`.
    pub(crate) fn next(self, event: Event, may_copy: bool) -> Self {
        use Repair::{AfterCause, At, WhenAllowed};
        use TableState::{CopyFailed, Copying, Hidden, InSync, Stale, Uncopied};

        let (is_copied, repair) = (self.is_copied(), self.doubt().map(|doubt| doubt.repair));
        let invalidated = |cause: &str| Event::Invalidated(cause.to_owned());
        match (self, event) {
            (state, Event::Requested) => state.restart(true),
            (Hidden, _) | (_, Event::Concealed) => Hidden,

            (state @ (Uncopied | Stale { .. }), Event::Found) if may_copy && !is_copied => {
                state.restart(false)
            }
            (Uncopied, Event::Created) if may_copy => InSync,
            (state, Event::Invalidated(_)) if may_copy || state.copy().is_some() => {
                state.restart(false)
            }
            (state @ Stale { .. }, Event::Time(now))
                if may_copy
                    && (repair == Some(WhenAllowed)
                        || matches!(repair, Some(At(at)) if at <= now)) =>
            {
                state.restart(false)
            }

            (state, Event::Invalidated(cause)) => {
                let repair = WhenAllowed;
                state.next(Event::Doubted(Doubt { cause, repair }), may_copy)
            }
            // The first cause stays, unless the new one lasts: its end brings a copy in any case.
            (state, Event::Doubted(doubt)) if repair.is_none() || doubt.repair == AfterCause => {
                state.with_doubt(Some(doubt))
            }
            (state, Event::Unblocked) if repair == Some(AfterCause) => {
                let event = invalidated("it was not fully captured for some time");
                state.with_doubt(None).next(event, may_copy)
            }
            (state, Event::Matched) if repair != Some(AfterCause) => state.with_doubt(None),

            (state, Event::Started)
                if !may_copy && state.copy().is_some_and(|it| !it.is_requested) =>
            {
                let state = state.next(Event::CopyCancelled, may_copy);
                state.next(invalidated("its copy was not finished"), may_copy)
            }
            (CopyFailed(attempt, _), Event::Started) => Copying(attempt),
            (Copying(mut attempt), Event::CopyBegan) => {
                let repaired = attempt.doubt.take_if(|it| it.repair != AfterCause);
                attempt.copy.repairs = repaired.map(|it| it.cause).or(attempt.copy.repairs);
                (attempt.copy.rows, attempt.copy.cursor) = (0, None);
                Copying(attempt)
            }
            (Copying(Attempt { mut doubt, .. }), Event::CopyEnded(next)) => {
                if let (Some(Doubt { repair: At(at), .. }), Some(next)) = (&mut doubt, next) {
                    *at = next;
                }
                InSync.with_doubt(doubt)
            }
            (Copying(mut attempt), Event::CopyFailed(cause)) => {
                attempt.copy.is_clean = false;
                CopyFailed(attempt, cause)
            }
            (Copying(attempt) | CopyFailed(attempt, _), Event::CopyCancelled) => {
                Uncopied.with_doubt(attempt.doubt)
            }
            (state, _) => state,
        }
    }

    /// Copies the table from its first row.
    fn restart(self, is_requested: bool) -> Self {
        let old = self.copy();
        Self::Copying(Attempt {
            copy: Pending {
                is_requested: is_requested || old.is_some_and(|it| it.is_requested),
                repairs: self
                    .failure()
                    .cloned()
                    .or(old.and_then(|it| it.repairs.clone())),
                ..Pending::default()
            },
            doubt: self.doubt().cloned(),
            is_copied: self.is_copied(),
        })
    }

    pub(crate) fn with_doubt(mut self, new: Option<Doubt>) -> Self {
        let is_copied = self.is_copied();
        match (&mut self, new) {
            (Self::Copying(attempt) | Self::CopyFailed(attempt, _), new) => attempt.doubt = new,
            (Self::Hidden, _) => {}
            (_, Some(doubt)) => return Self::Stale { doubt, is_copied },
            (_, None) if is_copied => return Self::InSync,
            (_, None) => return Self::Uncopied,
        }
        self
    }

    pub(crate) fn is_copied(&self) -> bool {
        match self {
            Self::InSync => true,
            Self::Uncopied | Self::Hidden => false,
            Self::Copying(attempt) | Self::CopyFailed(attempt, _) => attempt.is_copied,
            Self::Stale { is_copied, .. } => *is_copied,
        }
    }

    /// The copy that has not ended, even if it has failed.
    pub(crate) fn copy(&self) -> Option<&Pending> {
        match self {
            Self::Copying(attempt) | Self::CopyFailed(attempt, _) => Some(&attempt.copy),
            _ => None,
        }
    }

    pub(crate) fn failure(&self) -> Option<&String> {
        match self {
            Self::CopyFailed(_, cause) => Some(cause),
            _ => None,
        }
    }

    pub(crate) fn doubt(&self) -> Option<&Doubt> {
        match self {
            Self::Copying(attempt) | Self::CopyFailed(attempt, _) => attempt.doubt.as_ref(),
            Self::Stale { doubt, .. } => Some(doubt),
            _ => None,
        }
    }

    /// The cause, if one lasts.
    pub(crate) fn blocker(&self) -> Option<&String> {
        let doubt = self.doubt().filter(|it| it.repair == Repair::AfterCause);
        doubt.map(|it| &it.cause)
    }

    /// Why the status lists the table.
    pub(crate) fn report(&self) -> Option<String> {
        let doubt = self
            .doubt()
            .map(|Doubt { cause, repair }| match (self, repair) {
                (Self::Stale { .. }, Repair::At(at)) => {
                    format!("{cause}; it is copied again at {}", at.format("%F %T UTC"))
                }
                _ => cause.clone(),
            });
        match self {
            Self::Hidden => Some(HIDDEN.to_owned()),
            Self::CopyFailed(_, cause) => Some(format!("its copy has failed, because {cause}")),
            _ => doubt.or_else(|| self.copy()?.repairs.clone()),
        }
    }
}

const HIDDEN: &str = "an excluded table was renamed to it: add it to exclude_tables, or request a copy to capture it";
