//! The columns of a table at one time, with the types that `metadata.columns` names.

use std::collections::{BTreeSet, HashSet};

use serde::{Deserialize, Serialize};

use crate::column_type::ColumnType;
use crate::json_array::serialize_as_array;

/// The names of the sink's own columns begin with this.
const RESERVED: &str = "_rivven_";

pub(super) type Columns = Vec<Column>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) kind: ColumnType,
}

serialize_as_array!(Column { name, kind });

/// A type that some readers of Parquet refuse, and that `current` can therefore have as text.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TextType {
    Uuid,
    Time,
    Json,
}

/// A hash of this type's JSON names a folder in the bucket, so the JSON format must not change.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Schema {
    pub(super) columns: Columns,
    /// The records have a key.
    pub(super) keyed: bool,
    /// The table may have other columns too: the records are truncates, or deletes without types.
    pub(super) partial: bool,
}

impl Schema {
    /// Whether this schema can serve as the columns of a view.
    pub(super) fn describes_table(&self) -> bool {
        !self.partial && !self.columns.is_empty()
    }

    pub(super) fn is_truncate_schema(&self) -> bool {
        self.partial && self.columns.is_empty()
    }

    /// Whether the table had no such column at that time.
    pub(super) fn lacks(&self, name: &str) -> bool {
        !self.partial && self.find(name).is_none()
    }

    /// Makes each `numeric` text, and returns the names of those that are no lists. Stored records can
    /// call the same column `text`, and all its objects must be in the folder that loaded views read.
    pub(super) fn take_numeric(&mut self) -> BTreeSet<String> {
        let mut numeric = BTreeSet::new();
        for Column { name, kind } in &mut self.columns {
            match kind {
                ColumnType::Numeric => {
                    numeric.insert(name.clone());
                    *kind = ColumnType::Text;
                }
                ColumnType::List(element) if **element == ColumnType::Numeric => {
                    **element = ColumnType::Text;
                }
                _ => {}
            }
        }
        numeric
    }

    /// Makes these types text, also in lists.
    pub(super) fn with_text(mut self, types: &BTreeSet<TextType>) -> Self {
        for Column { kind, .. } in &mut self.columns {
            let scalar = match kind {
                ColumnType::List(element) => &mut **element,
                scalar => scalar,
            };
            let text = match scalar {
                ColumnType::Uuid => TextType::Uuid,
                ColumnType::Time => TextType::Time,
                ColumnType::Json => TextType::Json,
                _ => continue,
            };
            if types.contains(&text) {
                *scalar = ColumnType::Text;
            }
        }
        self
    }

    pub(super) fn find(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name)
    }

    /// The names in Parquet. None begins with [`RESERVED`].
    pub(super) fn stored_names(&self) -> Vec<String> {
        distinct(self.columns.iter().map(|Column { name, .. }| {
            let is_reserved = name.to_ascii_lowercase().starts_with(RESERVED);
            format!("{}{name}", if is_reserved { "~" } else { "" })
        }))
    }

    /// The names in the view.
    pub(super) fn shown_names(&self) -> Vec<String> {
        distinct(self.columns.iter().map(|Column { name, .. }| name.clone()))
    }
}

/// DuckDB ignores the case of names, so the later of `id` and `ID` becomes `ID~2`.
fn distinct(names: impl Iterator<Item = String>) -> Vec<String> {
    let mut names: Vec<_> = names.collect();
    let mut taken: HashSet<_> = names.iter().map(|name| name.to_ascii_lowercase()).collect();
    let mut seen = HashSet::new();
    for name in &mut names {
        let lower = name.to_ascii_lowercase();
        if !seen.insert(lower.clone()) {
            let mut number = 2;
            while !taken.insert(format!("{lower}~{number}")) {
                number += 1;
            }
            *name = format!("{name}~{number}");
        }
    }
    names
}
