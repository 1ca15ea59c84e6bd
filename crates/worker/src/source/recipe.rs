//! The settings that determine the records of a table and where they go.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::selection::{Rule, Visibility};

/// By `stream` name. A table has one from the moment that the source captures it.
pub(crate) type Recipes = BTreeMap<String, Recipe>;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Recipe {
    pub(crate) topic: String,
    pub(crate) rule: Rule,
    pub(crate) has_types: bool,
    /// The settings have stopped selecting the table, so its records lack the changes since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_deselected: bool,
}

impl Recipe {
    /// Why the records that `old` has made of a table with `columns` are not the ones that this makes.
    /// It compares effects, so that writing the same selection in another way causes no copy.
    pub(crate) fn difference(&self, old: &Self, columns: &[String]) -> Option<String> {
        let own = columns.iter().filter(|it| !self.rule.is_added_by_heir(it));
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
