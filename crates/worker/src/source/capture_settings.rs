//! The settings that determine the records of a table and where they go.
//!
//! Checkpoints store them, so that a restarted source notices an edit, and copies the affected tables again.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::rule::{Rule, Visibility};
use super::schema_history::Columns;

/// The settings of every table that the source captures or has captured, by `schema.table`.
pub(crate) type SettingsByTable = BTreeMap<String, CaptureSettings>;

#[derive(Clone, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "checkpoints store this form")]
pub(crate) struct CaptureSettings {
    pub(crate) topic: String,
    pub(crate) rule: Rule,
    pub(crate) has_types: bool,
    /// `rule` has also hidden the columns that its names match in another case, and those that are computed
    /// from hidden ones. Settings without this field have hidden only exact names.
    #[serde(default)]
    pub(crate) hides_related: bool,
    /// The settings have stopped selecting the table, so its records lack the changes since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_deselected: bool,
    /// The table has no entry in `tables`, so its capture can end without the user ever naming it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_implicit: bool,
    /// Why such a table is no longer captured. The status reports it until the settings name the table.
    #[serde(rename = "departure", default, skip_serializing_if = "Option::is_none")]
    pub(crate) removal_cause: Option<String>,
    /// No copy has begun since the settings changed. Even if `verify` finds the table equal it stays stale,
    /// because `verify` does not see old values of a column that is now excluded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_edited: bool,
    /// Whether its records have no key. Each start reads that from the catalog.
    #[serde(skip)]
    pub(crate) is_keyless: bool,
    /// The number of partitions of `topic`, if the records have no key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) partitions: Option<u32>,
}

/// How the settings of a column were changed. The greater is reported first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ColumnEdit<'a> {
    Other(&'a String),
    NewlyHidden(&'a String),
}

impl CaptureSettings {
    /// Whether nobody has edited the settings, and they differ from `old` only by [`Self::hides_related`].
    pub(crate) fn is_upgrade_of(&self, old: &Self) -> bool {
        !old.hides_related
            && !old.is_deselected
            && (&self.topic, self.has_types) == (&old.topic, old.has_types)
            && self.rule.without_computed().treats_columns_like(&old.rule)
    }

    /// Says why a table with `columns` needs a new copy after its settings have changed from `old` to these.
    /// It compares effects, so that writing the same selection in another way causes no copy.
    pub(crate) fn difference(&self, old: &Self, columns: &Columns) -> Option<String> {
        let mut old_rule = old.rule.clone();
        old_rule.ignores_case = old.hides_related && self.rule.ignores_case;
        // The old rule does not name a generated column that was added since, but has withheld it too.
        let was_withheld = |column: &String| {
            let mut inputs = self.rule.computed.get(column).into_iter().flatten();
            old.hides_related && inputs.any(|it| old_rule.hides(it))
        };
        let own = columns.keys().filter(|it| !self.rule.is_added_by_child(it));
        let edits = own.filter(|it| !was_withheld(it)).filter_map(|column| {
            let before = old_rule.visibility(column);
            let now = self.rule.visibility(column);
            match before {
                _ if before == now => None,
                Visibility::Visible => Some(ColumnEdit::NewlyHidden(column)),
                Visibility::Masked(_) | Visibility::Excluded => Some(ColumnEdit::Other(column)),
            }
        });
        Some(match edits.max() {
            Some(ColumnEdit::NewlyHidden(column)) => format!(
                "the settings now hide its column {column}, whose old values remain in the topic {}, in backups and in the older output of sinks",
                old.topic
            ),
            Some(ColumnEdit::Other(column)) => {
                format!("the settings of its column {column} were changed")
            }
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
