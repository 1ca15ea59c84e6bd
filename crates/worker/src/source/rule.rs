//! The settings of one table: its topic, and which of its columns are published.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The columns from which each generated column of a table is computed.
pub(crate) type Inputs = BTreeMap<String, BTreeSet<String>>;

/// An entry of the setting `tables`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Rule {
    pub(crate) schema: String,
    pub(crate) table: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) topic: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    columns: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    exclude_columns: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    column_masks: BTreeMap<String, String>,
    #[serde(skip)]
    pub(crate) ancestor: Option<Ancestor>,
    /// The settings do not name this table: `tables` is empty or has only `*`. A masked column may then be
    /// missing in it, and the end of its capture is reported.
    #[serde(skip)]
    pub(crate) is_implicit: bool,
    /// The database ignores case in the names of columns, as MySQL does.
    #[serde(skip)]
    pub(crate) ignores_case: bool,
    /// The entries that the source has added to `exclude_columns`, each with the hidden columns that it is
    /// computed from.
    #[serde(skip)]
    pub(crate) computed: Inputs,
}

/// The entry of `tables` that a PostgreSQL table is captured for, because it `INHERITS` from that one.
#[derive(Clone, PartialEq)]
pub(crate) struct Ancestor {
    pub(crate) name: String,
    /// The ancestor's columns. Those that the child adds are not published, because the user has not selected
    /// them.
    columns: Vec<String>,
}

/// What records show of a column. The variants are ordered from the least to the most hidden.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Visibility {
    Visible,
    Masked(String),
    Excluded,
}

impl Rule {
    pub(crate) fn name(&self) -> String {
        format!("{}.{}", self.schema, self.table)
    }

    pub(crate) fn for_table(&self, schema: &str, table: &str) -> Self {
        Self {
            schema: schema.to_owned(),
            table: table.to_owned(),
            ..self.clone()
        }
    }

    /// The rule for a table that inherits from this one, which has `topic` and `columns`.
    pub(crate) fn for_child(
        &self,
        schema: &str,
        table: &str,
        topic: &str,
        columns: &[String],
    ) -> Self {
        let mut rule = self.for_table(schema, table);
        rule.topic = Some(topic.to_owned());
        rule.ancestor.get_or_insert_with(|| Ancestor {
            name: self.name(),
            columns: columns.to_vec(),
        });
        rule
    }

    /// Whether an inheriting table has added this column to those of the listed table.
    pub(crate) fn is_added_by_child(&self, column: &String) -> bool {
        self.ancestor
            .as_ref()
            .is_some_and(|it| !it.columns.contains(column))
    }

    pub(crate) fn is_for(&self, schema: &str, table: &str) -> bool {
        self.schema == schema && self.table == table
    }

    fn is_same_column(&self, left: &str, right: &str) -> bool {
        let [folded_left, folded_right] =
            [left, right].map(|name| name.chars().flat_map(char::to_lowercase));
        left == right || (self.ignores_case && folded_left.eq(folded_right))
    }

    /// Whether `names` have this column, as the database compares names.
    pub(crate) fn is_among<'a>(
        &self,
        column: &str,
        names: impl IntoIterator<Item = &'a String>,
    ) -> bool {
        names.into_iter().any(|it| self.is_same_column(it, column))
    }

    /// Whether `columns` is empty or has this column.
    pub(crate) fn lists(&self, column: &str) -> bool {
        self.columns.is_empty() || self.is_among(column, &self.columns)
    }

    /// Whether it masks or excludes this column by name.
    pub(crate) fn hides(&self, column: &str) -> bool {
        self.is_among(column, self.hidden())
    }

    pub(crate) fn visibility(&self, column: &String) -> Visibility {
        if !self.lists(column)
            || self.is_added_by_child(column)
            || self.is_among(column, &self.exclude_columns)
        {
            return Visibility::Excluded;
        }
        let mut masks = self.column_masks.iter();
        let in_other_case = || Some(masks.find(|(name, _)| self.is_same_column(name, column))?.1);
        let mask = self.column_masks.get(column).or_else(in_other_case);
        mask.cloned()
            .map_or(Visibility::Visible, Visibility::Masked)
    }

    /// Whether the table has an entry of its own in `tables`.
    pub(crate) fn is_listed(&self) -> bool {
        !self.is_implicit && self.ancestor.is_none()
    }

    pub(crate) fn shows(&self, column: &String) -> bool {
        self.visibility(column) == Visibility::Visible
    }

    /// The columns that it masks or excludes by name.
    pub(crate) fn hidden(&self) -> impl Iterator<Item = &String> {
        self.exclude_columns.iter().chain(self.column_masks.keys())
    }

    pub(crate) fn named(&self) -> impl Iterator<Item = &String> {
        self.columns.iter().chain(self.hidden())
    }

    pub(crate) fn names_columns(&self) -> bool {
        self.named().next().is_some()
    }

    /// Whether it has no settings besides masks and exclusions.
    pub(crate) fn has_only_masks_and_exclusions(&self) -> bool {
        self.topic.is_none() && self.columns.is_empty()
    }

    pub(crate) fn treats_columns_like(&self, other: &Self) -> bool {
        self.columns == other.columns
            && self.exclude_columns == other.exclude_columns
            && self.column_masks == other.column_masks
    }

    pub(crate) fn mask(&mut self, column: &str, mask: String) {
        self.column_masks.insert(column.to_owned(), mask);
    }

    pub(crate) fn exclude(&mut self, column: &str) {
        self.exclude_columns.push(column.to_owned());
    }

    pub(crate) fn exclude_computed(&mut self, column: &str, hidden_inputs: BTreeSet<String>) {
        self.exclude(column);
        self.computed.insert(column.to_owned(), hidden_inputs);
    }

    /// The rule as the settings have it.
    pub(crate) fn without_computed(&self) -> Self {
        let mut rule = self.clone();
        let computed = std::mem::take(&mut rule.computed);
        rule.exclude_columns.retain(|it| !computed.contains_key(it));
        rule
    }
}
