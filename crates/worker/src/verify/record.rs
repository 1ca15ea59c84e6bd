//! Reduces the rows of records and of tables to hashes.

use std::hash::{BuildHasher, RandomState};
use std::ops::RangeInclusive;

use chrono::{TimeDelta, Utc};

use crate::change_record::{Fields, Kind, Record};
use crate::database::Table;

/// Identifies a row: the index of its table, followed by 96 bits of the hash of its primary key.
pub(crate) type RowId = u128;

const HASH_BITS: u32 = 96;
const MAX_VALUE_CHARS: usize = 80;
const MAX_LABEL_CHARS: usize = 400;
const UNMASKED: &str = "not masked";

pub(crate) fn table_of(key: RowId) -> usize {
    usize::try_from(key >> HASH_BITS).unwrap_or(usize::MAX)
}

pub(crate) fn row_ids_of(table: usize) -> RangeInclusive<RowId> {
    let first = (table as RowId) << HASH_BITS;
    first..=first + ((1 << HASH_BITS) - 1)
}

/// The values of the visible columns, and then NULL for each masked column that has its mask.
pub(crate) struct Row {
    /// A column that the record lacks reads as NULL.
    pub(crate) values: Vec<Option<String>>,
    /// Whether the record has each column.
    pub(crate) has: Vec<bool>,
}

/// A row before and after a change.
pub(crate) struct Images {
    pub(crate) old: Option<Row>,
    pub(crate) new: Option<Row>,
}

impl Record<'_> {
    /// The record's transaction ID, unless it is older than a day. IDs wrap around, and every read sees an
    /// old transaction anyway.
    pub(crate) fn recent_transaction(&self) -> Option<u32> {
        let is_recent = Utc::now() - self.timestamp? < TimeDelta::days(1);
        if !is_recent {
            return None;
        }
        self.metadata.transaction_id.as_ref()?.parse().ok()
    }

    /// The row before and after the change. `None` if `data` has another form.
    pub(crate) fn rows(&self, table: &Table) -> Option<Images> {
        let row = |mut fields: Fields| {
            let visible = table.columns.iter().map(|name| (name, None));
            let masked = table.masks.iter().map(|it| (&it.name, Some(&it.mask)));
            let cell = |(name, mask): (&String, Option<&String>)| match (fields.remove(name), mask)
            {
                (None, _) => (None, false),
                (Some(value), None) => (value, true),
                // The value goes no further than here, so nothing can print it.
                (Some(value), mask) => {
                    ((value.as_ref() != mask).then(|| UNMASKED.to_owned()), true)
                }
            };
            let (values, has) = visible.chain(masked).map(cell).unzip();
            Row { values, has }
        };
        let (before, fields) = self.fields()?;
        Some(match self.kind {
            Kind::Insert | Kind::Update => Images {
                old: before.map(row),
                new: Some(row(fields)),
            },
            Kind::Delete => Images {
                old: Some(row(fields)),
                new: None,
            },
            Kind::Truncate => Images {
                old: None,
                new: None,
            },
        })
    }
}

/// A table that is being compared.
pub(crate) struct ComparedTable {
    pub(crate) table: Table,
    /// Without a key in its records, a row is known by all its values, and can exist several times.
    pub(crate) is_keyless: bool,
    /// The indexes of the columns by which a row is known.
    pub(crate) identity: Vec<usize>,
    first_key: RowId,
    /// Random, so that no data can be made to have equal hashes.
    hasher: RandomState,
}

impl ComparedTable {
    pub(crate) fn new(table_index: usize, table: Table) -> Self {
        let index = |name| table.columns.iter().position(|column| column == name);
        let key: Option<Vec<_>> = table.key.iter().map(index).collect();
        let key = key.filter(|key| !key.is_empty());
        Self {
            is_keyless: key.is_none(),
            identity: key.unwrap_or_else(|| (0..table.columns.len() + table.masks.len()).collect()),
            first_key: *row_ids_of(table_index).start(),
            hasher: RandomState::new(),
            table,
        }
    }

    /// Hashes the columns that identify a row. `values` may lack the masked columns, as a row from the
    /// database does.
    pub(crate) fn key(&self, values: &[Option<impl AsRef<str>>]) -> RowId {
        let text = |index: &usize| values.get(*index)?.as_ref().map(AsRef::as_ref);
        let identity: Vec<Option<&str>> = self.identity.iter().map(text).collect();
        let half = |half: u8| RowId::from(self.hasher.hash_one((half, &identity)));
        self.first_key | (half(0) >> 32) << 64 | half(1)
    }

    /// Hashes one value. The digest of a row is 1 plus the sum of these hashes, so 0 can stand for no row.
    pub(crate) fn hash(&self, column: usize, value: Option<&str>) -> u64 {
        value.map_or(0, |value| self.hasher.hash_one((column, value)))
    }

    /// Names a row for a person. JSON keeps control characters from the terminal.
    pub(crate) fn label(&self, values: &[Option<impl AsRef<str>>]) -> String {
        let short = |text: &str, limit| match text.char_indices().nth(limit) {
            Some((end, _)) => format!("{}…", &text[..end]),
            None => text.to_owned(),
        };
        let field = |index: &usize| {
            let value = values[*index]
                .as_ref()
                .map(|value| short(value.as_ref(), MAX_VALUE_CHARS));
            let name = self.table.columns[*index].escape_debug();
            format!("{name}={}", serde_json::Value::from(value))
        };
        let visible = self.table.columns.len();
        let identity = self.identity.iter().filter(|index| **index < visible);
        let mut fields: Vec<_> = identity.map(field).collect();
        let masked = self.table.masks.iter().zip(&values[visible..]);
        let unmasked = masked.filter(|(_, value)| value.is_some());
        fields.extend(
            unmasked.map(|(column, _)| format!("{} is {UNMASKED}", column.name.escape_debug())),
        );
        short(&fields.join(", "), MAX_LABEL_CHARS)
    }
}
