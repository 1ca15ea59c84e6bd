//! The settings that determine the records of a table and where they go.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::columns::Columns;
use super::rule::{Rule, Visibility};

/// By `stream` name. A table has one from the moment that the source captures it.
pub(crate) type Recipes = BTreeMap<String, Recipe>;

#[derive(Clone, Serialize, Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "earlier worker versions read this form"
)]
pub(crate) struct Recipe {
    pub(crate) topic: String,
    pub(crate) rule: Rule,
    pub(crate) has_types: bool,
    /// The settings have stopped selecting the table, so its records lack the changes since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_deselected: bool,
    /// The table has no entry in `tables`, so it can leave without its owner naming it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_implicit: bool,
    /// Why such a table has left. The status says so until the settings name it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) departure: Option<String>,
    /// No copy has begun since an edit. A comparison cannot see all that readers have kept from before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_edited: bool,
    /// Whether its records have no key. Each start reads that from the catalog.
    #[serde(skip)]
    pub(crate) is_keyless: bool,
    /// The number of partitions of `topic`, if the records have no key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) partitions: Option<u32>,
}

impl Recipe {
    /// Why the records that `old` has made of a table with `columns` are not the ones that this makes.
    /// It compares effects, so that writing the same selection in another way causes no copy.
    pub(crate) fn difference(&self, old: &Self, columns: &Columns) -> Option<String> {
        let own = columns.keys().filter(|it| !self.rule.is_added_by_heir(it));
        let edits = own.filter_map(|column| {
            let (before, now) = (old.rule.visibility(column), self.rule.visibility(column));
            (before != now).then(|| (before == Visibility::Visible, column))
        });
        Some(match edits.max() {
            Some((true, column)) => format!(
                "the settings now hide its column {column}, whose old values remain in the topic {}, in backups and in the older output of sinks",
                old.topic
            ),
            Some((false, column)) => format!("the settings of its column {column} were changed"),
            None if self.topic != old.topic => format!(
                "its topic is now {}, and its old records stay in {}",
                self.topic, old.topic
            ),
            None if self.has_types != old.has_types => "include_types was changed".to_owned(),
            None if old.is_deselected => "it was not selected for some time".to_owned(),
            None => return None,
        })
    }
}
