//! The JSON value of a record, as `rivven-connect` writes it.

use std::fmt::Display;

use chrono::{DateTime, SecondsFormat, Utc};
use serde::{Deserialize, Serialize, Serializer};

#[derive(Serialize)]
pub(crate) struct Event<'a, Data, Metadata> {
    #[serde(rename = "event_type")]
    pub(crate) kind: &'a str,
    pub(crate) stream: &'a str,
    pub(crate) namespace: Option<&'a str>,
    #[serde(serialize_with = "rfc3339")]
    pub(crate) timestamp: DateTime<Utc>,
    pub(crate) data: Data,
    pub(crate) metadata: Metadata,
}

/// Writes the same text as chrono's `Serialize`, which passes each digit to the serializer separately.
fn rfc3339<S: Serializer>(time: &DateTime<Utc>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&time.to_rfc3339_opts(SecondsFormat::AutoSi, true))
}

/// A number that increases when a source starts over, so that its new records sort after all earlier
/// ones. Positions of different servers or logs cannot be compared. It starts at 0.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Generation(pub(crate) i64);

impl Generation {
    /// Uses the time, not a counter, because consumers may have seen a generation that the broker has
    /// lost.
    pub(crate) fn next(self) -> Self {
        Self(Utc::now().timestamp_millis().max(self.0 + 1))
    }

    /// Reads the generation from a text that [`Self::position`] has made.
    pub(crate) fn of(position: &str) -> Self {
        let number = position.strip_prefix('~').and_then(|it| it.split_once('/'));
        Self(
            number
                .and_then(|(digits, _)| digits.parse().ok())
                .unwrap_or(0),
        )
    }

    /// Formats `metadata.position`. Later generations get a prefix with `~`, which sorts after the positions
    /// of generation 0.
    pub(crate) fn position(self, position: &impl Display) -> String {
        match self.0 {
            0 => position.to_string(),
            generation => format!("~{generation:013}/{position}"),
        }
    }
}

/// The position and the sequence at which a copy began. They tell it from other copies of its table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct CopyId {
    pub(crate) position: String,
    pub(crate) sequence: u64,
}

/// `metadata.copy`. The end of a copy is a field of its last record, because consumers would take an
/// event of a new type for a row.
#[derive(Serialize)]
pub(crate) struct CopyMark {
    #[serde(flatten)]
    id: CopyId,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) end: bool,
    /// At the end: whether the table's records have a key, which a `truncate` does not show.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) keyed: Option<bool>,
    /// At the end: rows from before the copy are obsolete, even if it has no `truncate`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) replaces: bool,
}

/// Where a change is in the database's log. `position` and `sequence` order changes, and are the
/// same when a change is delivered again.
#[serde_with::skip_serializing_none]
#[derive(Serialize)]
pub(crate) struct Origin {
    pub(crate) position: String,
    pub(crate) sequence: u64,
    pub(crate) transaction_id: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) snapshot: bool,
    pub(crate) copy: Option<CopyMark>,
    /// The first copy of the changed table has not ended.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) awaits_copy: bool,
    #[serde(skip)]
    pub(crate) timestamp: DateTime<Utc>,
}

impl Origin {
    pub(crate) fn log(position: String, timestamp: DateTime<Utc>) -> Self {
        Self {
            position,
            sequence: 0,
            transaction_id: None,
            snapshot: false,
            copy: None,
            awaits_copy: false,
            timestamp,
        }
    }

    /// The first copy's sequence starts at 1, to sort after a `TRUNCATE` at the same position. Later
    /// copies start at the current time, because an idle MySQL is still at the previous copy's position.
    fn snapshot(position: String, kind: CopyKind) -> Self {
        let now = Utc::now();
        Self {
            snapshot: true,
            sequence: if kind == CopyKind::First {
                1
            } else {
                now.timestamp_micros().unsigned_abs()
            },
            ..Self::log(position, now)
        }
    }
}

/// Whether readers may already have rows of the copied tables.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum CopyKind {
    /// The source is new, and has published nothing.
    First,
    Repeated,
}

/// Numbers the records of copies, and says how each copy begins and ends.
pub(crate) struct CopyPass {
    /// The metadata of the next record.
    pub(crate) origin: Origin,
    /// Each table begins with a `truncate`, which removes the rows whose deletes readers missed.
    pub(crate) replaces: bool,
    /// The last record of a copy with `metadata.copy` lets readers remove earlier rows. For an empty table,
    /// that record is a `truncate`.
    pub(crate) end_replaces_rows: bool,
}

impl CopyPass {
    pub(crate) fn new(position: String, kind: CopyKind) -> Self {
        Self {
            origin: Origin::snapshot(position, kind),
            replaces: kind == CopyKind::Repeated,
            end_replaces_rows: true,
        }
    }

    /// Sets `metadata.copy` of the next records. Without an ID, they have none.
    pub(crate) fn mark(&mut self, id: Option<CopyId>) {
        self.origin.copy = id.map(|id| CopyMark {
            id,
            end: false,
            keyed: None,
            replaces: false,
        });
    }

    /// Continues with a chunk that belongs at `position`. The sequence keeps growing, because the
    /// log may stand still between chunks.
    pub(crate) fn move_to(&mut self, position: String) {
        self.origin.position = position;
        self.origin.timestamp = Utc::now();
    }
}
