//! The columns with values that their type does not hold. Readers get those values in `_rivven_unfit`, unless
//! the column becomes text.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::numeric;
use super::paths::SortKey;
use super::row::Row;
use super::schema::{Column, Schema};
use crate::column_type::ColumnType;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Misfits {
    /// The lists that have had a value with several dimensions. PostgreSQL allows one in any array column, so
    /// only the values show that.
    pub(super) nested: BTreeSet<String>,
    /// The columns that may still have an unfit value, each with a change that is not older than that value.
    pub(super) unfit: BTreeMap<String, SortKey>,
}

impl Misfits {
    /// Examines the rows of an object. `unfit` has the columns in which the object's writer found such a value.
    pub(super) fn find(
        schema: &Schema,
        numeric: &BTreeSet<String>,
        rows: &[Row],
        unfit: &BTreeSet<String>,
        newest: &SortKey,
    ) -> Self {
        let mut misfits = Self::default();
        for (index, Column { name, kind }) in schema.columns.iter().enumerate() {
            let mut texts = rows.iter().filter_map(|row| row.cells[index].text());
            let is_unfit = unfit.contains(name);
            if is_unfit && matches!(kind, ColumnType::List(_)) && texts.any(is_nested) {
                misfits.nested.insert(name.clone());
            }
            // An object has a `numeric` as text, which holds `NaN` too.
            if is_unfit || numeric.contains(name) && !texts.all(numeric::is_finite) {
                misfits.unfit.insert(name.clone(), newest.clone());
            }
        }
        misfits
    }

    pub(super) fn is_empty(&self) -> bool {
        self.nested.is_empty() && self.unfit.is_empty()
    }

    pub(super) fn extend(&mut self, other: &Self) {
        self.nested.extend(other.nested.iter().cloned());
        for (column, sort_key) in &other.unfit {
            self.add_unfit(column, sort_key);
        }
    }

    /// Replaces what was known `before` a merge by the columns in which the merge found unfit values. `newest`
    /// is the newest change that it read.
    pub(super) fn note_merge(&mut self, before: &Self, found: &BTreeSet<String>, newest: &SortKey) {
        self.unfit
            .retain(|column, sort_key| before.unfit.get(column) != Some(sort_key));
        for column in found {
            self.add_unfit(column, newest);
        }
    }

    fn add_unfit(&mut self, column: &str, sort_key: &SortKey) {
        let newest = self.unfit.entry(column.to_owned()).or_default();
        if sort_key > newest {
            newest.clone_from(sort_key);
        }
    }
}

/// Whether an array in PostgreSQL's notation has several dimensions. Its bounds can precede it, as in
/// `[0:1][1:1]={{1},{2}}`.
fn is_nested(array: &str) -> bool {
    array
        .split_once('{')
        .is_some_and(|(_, rest)| rest.starts_with('{'))
}
