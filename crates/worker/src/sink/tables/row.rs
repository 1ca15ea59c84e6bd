//! A change of a table, as one row of an object.

use super::paths::SortKey;

#[derive(Clone, PartialEq)]
pub(super) enum Cell {
    /// The record does not have the column.
    Absent,
    Null,
    Text(String),
    /// A value of an earlier type of the column, which its present type does not hold.
    Unfit(String),
    /// A number that is stored as a float, and with all its digits as text.
    Rounded(String),
}

impl Cell {
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Absent | Self::Null => None,
            Self::Text(text) | Self::Unfit(text) | Self::Rounded(text) => Some(text),
        }
    }
}

/// `BeforeUpdate` sorts before the `Update` whose sort key it shares.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    #[default]
    Insert,
    BeforeUpdate,
    Update,
    Delete,
    Truncate,
}

impl Operation {
    pub(super) const ALL: [Self; 5] = [
        Self::Insert,
        Self::BeforeUpdate,
        Self::Update,
        Self::Delete,
        Self::Truncate,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Insert => "insert",
            Self::BeforeUpdate => "before_update",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::Truncate => "truncate",
        }
    }

    pub(super) fn sets_row(self) -> bool {
        matches!(self, Self::Insert | Self::Update)
    }
}

#[derive(Default)]
pub(super) struct Row {
    pub(super) operation: Operation,
    pub(super) sort_key: SortKey,
    pub(super) key: Option<String>,
    /// In microseconds.
    pub(super) changed_at: Option<i64>,
    pub(super) transaction: Option<String>,
    pub(super) snapshot: bool,
    pub(super) partition: Option<i64>,
    pub(super) offset: Option<i64>,
    /// In milliseconds.
    pub(super) published_at: i64,
    /// One for each column.
    pub(super) cells: Vec<Cell>,
}

impl Row {
    /// A merge leaves a tombstone for what it removes, so that a repeated change has no effect. It has
    /// no values and no offset, the SHA-256 of its key, and the merge's time as `published_at`.
    pub(super) fn is_tombstone(&self) -> bool {
        self.offset.is_none()
    }

    pub(super) fn absent(&self) -> usize {
        self.cells.iter().filter(|it| **it == Cell::Absent).count()
    }

    /// About how many bytes of memory it takes.
    pub(super) fn size(&self) -> usize {
        const ALLOCATION: usize = 24;
        let own = [
            Some(&*self.sort_key.position),
            self.key.as_deref(),
            self.transaction.as_deref(),
        ];
        let texts = self.cells.iter().map(Cell::text).chain(own).flatten();
        size_of::<Self>()
            + size_of_val(&*self.cells)
            + texts.map(|text| text.len() + ALLOCATION).sum::<usize>()
    }
}
