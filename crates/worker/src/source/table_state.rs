//! The states of a CDC source's table, and the one function that changes them. Both databases use it.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use super::event::CopyId;

/// Whether the records of a table add up to its rows. `is_copied` says whether a copy has ever ended.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum TableState {
    /// Its changes are published, but not the rows from before.
    #[default]
    Uncopied,
    InSync,
    Copying(CopyAttempt),
    /// The copy has met a row that it cannot publish. It waits for a person, so that it does not loop.
    CopyFailed(CopyAttempt, String),
    Stale {
        staleness: Staleness,
        is_copied: bool,
    },
    /// It has the rows of an excluded table, as after a rename, so nothing of it is published.
    Hidden,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CopyAttempt {
    pub(crate) copy: PendingCopy,
    /// Why the table may still be stale after this copy.
    pub(crate) staleness: Option<Staleness>,
    pub(crate) is_copied: bool,
}

/// Why the records of a table may differ from it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Staleness {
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
    /// Only when the user asks for it, because an automatic copy would probably not help.
    OnRequest,
    /// When the cause has ended. Changes may be missing for as long as it lasts.
    AfterCause,
}

/// The progress of an unfinished copy, as checkpoints store it.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PendingCopy {
    pub(crate) rows: u64,
    /// If `None`, the copy starts at the first row.
    pub(crate) cursor: Option<Cursor>,
    /// Set once a copy whose records have `metadata.copy` has begun.
    pub(crate) id: Option<CopyId>,
    /// A requested copy also runs in the snapshot mode `never`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_requested: bool,
    /// Why the table is stale until this copy ends.
    pub(crate) repairs: Option<String>,
    /// The copy needs no `truncate`. It is not saved, because a killed run may have published rows.
    #[serde(skip)]
    pub(crate) skips_truncate: bool,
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
    MarkedStale(Staleness),
    /// The cause that [`Repair::AfterCause`] waits for has ended.
    Unblocked,
    /// A comparison or a `TRUNCATE` has shown that the records equal the table.
    Matched,
    /// The clock has reached this time, at which a delayed copy may be due.
    Time(DateTime<Utc>),
    /// The copy publishes its first row next, and so repairs all that has happened before.
    CopyBegan,
    /// A delayed copy that is due after this one moves to the given time.
    CopyEnded(Option<DateTime<Utc>>),
    CopyFailed(String),
    /// The table can no longer be read.
    CopyCancelled,
    RenamedFromExcluded,
}

/// What has started a copy.
#[derive(Clone, Copy, PartialEq)]
enum Trigger {
    Request,
    Automatic,
}

impl TableState {
    /// The state after an event. `may_copy` is false in the snapshot mode `never`.
    pub(crate) fn next(self, event: Event, may_copy: bool) -> Self {
        use Repair::{AfterCause, At, WhenAllowed};
        use TableState::{CopyFailed, Copying, Hidden, InSync, Stale, Uncopied};

        let is_copied = self.is_copied();
        let repair = self.staleness().map(|staleness| staleness.repair);
        let invalidated = |cause: &str| Event::Invalidated(cause.to_owned());
        match (self, event) {
            (state, Event::Requested) => state.restart(Trigger::Request),
            (Hidden, _) | (_, Event::RenamedFromExcluded) => Hidden,

            (state @ (Uncopied | Stale { .. }), Event::Found) if may_copy && !is_copied => {
                state.restart(Trigger::Automatic)
            }
            (Uncopied, Event::Created) if may_copy => InSync,
            (state, Event::Invalidated(_)) if may_copy || state.copy().is_some() => {
                state.restart(Trigger::Automatic)
            }
            (state @ Stale { .. }, Event::Time(now))
                if may_copy
                    && (repair == Some(WhenAllowed)
                        || matches!(repair, Some(At(at)) if at <= now)) =>
            {
                state.restart(Trigger::Automatic)
            }

            (state, Event::Invalidated(cause)) => {
                let repair = WhenAllowed;
                state.next(Event::MarkedStale(Staleness { cause, repair }), may_copy)
            }
            // The first cause stays, unless the new one lasts: its end brings a copy in any case.
            (state, Event::MarkedStale(staleness))
                if repair.is_none() || staleness.repair == AfterCause =>
            {
                state.with_staleness(Some(staleness))
            }
            (state, Event::Unblocked) if repair == Some(AfterCause) => {
                let event = invalidated("it was not fully captured for some time");
                state.with_staleness(None).next(event, may_copy)
            }
            (state, Event::Matched) if repair != Some(AfterCause) => state.with_staleness(None),

            (state, Event::Started)
                if !may_copy && state.copy().is_some_and(|it| !it.is_requested) =>
            {
                let state = state.next(Event::CopyCancelled, may_copy);
                state.next(invalidated("its copy was not finished"), may_copy)
            }
            (CopyFailed(attempt, _), Event::Started) => Copying(attempt),
            (Copying(mut attempt), Event::CopyBegan) => {
                let repaired = attempt.staleness.take_if(|it| it.repair != AfterCause);
                attempt.copy.repairs = repaired.map(|it| it.cause).or(attempt.copy.repairs);
                attempt.copy.rows = 0;
                attempt.copy.cursor = None;
                Copying(attempt)
            }
            (Copying(CopyAttempt { mut staleness, .. }), Event::CopyEnded(next)) => {
                if let (Some(Staleness { repair: At(at), .. }), Some(next)) = (&mut staleness, next)
                {
                    *at = next;
                }
                InSync.with_staleness(staleness)
            }
            (Copying(mut attempt), Event::CopyFailed(cause)) => {
                attempt.copy.skips_truncate = false;
                CopyFailed(attempt, cause)
            }
            (Copying(attempt) | CopyFailed(attempt, _), Event::CopyCancelled) => {
                Uncopied.with_staleness(attempt.staleness)
            }
            (state, _) => state,
        }
    }

    /// Copies the table from its first row.
    fn restart(self, trigger: Trigger) -> Self {
        let old = self.copy();
        Self::Copying(CopyAttempt {
            copy: PendingCopy {
                is_requested: trigger == Trigger::Request || old.is_some_and(|it| it.is_requested),
                repairs: self
                    .failure()
                    .cloned()
                    .or(old.and_then(|it| it.repairs.clone())),
                ..PendingCopy::default()
            },
            staleness: self.staleness().cloned(),
            is_copied: self.is_copied(),
        })
    }

    pub(crate) fn with_staleness(mut self, new: Option<Staleness>) -> Self {
        let is_copied = self.is_copied();
        match (&mut self, new) {
            (Self::Copying(attempt) | Self::CopyFailed(attempt, _), new) => attempt.staleness = new,
            (Self::Hidden, _) => {}
            (_, Some(staleness)) => {
                return Self::Stale {
                    staleness,
                    is_copied,
                };
            }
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
    pub(crate) fn copy(&self) -> Option<&PendingCopy> {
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

    pub(crate) fn staleness(&self) -> Option<&Staleness> {
        match self {
            Self::Copying(attempt) | Self::CopyFailed(attempt, _) => attempt.staleness.as_ref(),
            Self::Stale { staleness, .. } => Some(staleness),
            _ => None,
        }
    }

    /// The lasting problem that keeps the table from being captured, if there is one.
    pub(crate) fn blocker(&self) -> Option<&String> {
        let staleness = self
            .staleness()
            .filter(|it| it.repair == Repair::AfterCause);
        staleness.map(|it| &it.cause)
    }

    /// Why the status lists the table.
    pub(crate) fn report(&self) -> Option<String> {
        let staleness = self
            .staleness()
            .map(|Staleness { cause, repair }| match (self, repair) {
                (Self::Stale { .. }, Repair::At(at)) => {
                    format!("{cause}; it is copied again at {}", at.format("%F %T UTC"))
                }
                _ => cause.clone(),
            });
        match self {
            Self::Hidden => Some(HIDDEN.to_owned()),
            Self::CopyFailed(_, cause) => Some(format!("its copy has failed, because {cause}")),
            _ => staleness.or_else(|| self.copy()?.repairs.clone()),
        }
    }
}

const HIDDEN: &str = "an excluded table was renamed to it, or is or was its parent or partition: add it to exclude_tables, or request a copy to capture it";
