//! Detects from the catalog whether rows were added, removed or changed without a change in the WAL.
//!
//! Rows change without the WAL only if the table gets other files, if its bytes are read in another way,
//! or while it is not published. Each of these counts as a change of rows unless it is known to be none.
//!
//! It compares transaction IDs and OIDs rather than settings, so that it also notices what was done
//! and undone between two reads of the catalog.
//!
//! A *leaf* is a table that holds rows: a partition, or the table itself if it has none.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::catalog::{CapturedTable, CatalogSnapshot};
use super::description::{Attribute, Description, Leaf};
use super::hidden_key;
use super::pgoutput::Lsn;
use super::snapshot::Snapshot;
use crate::json_array::serialize_as_array;
use crate::source::rule::Visibility;
use crate::source::schema_history::{ColumnId, Columns};
use crate::source::table::Row;

const MAX_TRUNCATES: usize = 64;
/// These two limit the remembered enum labels, because a column that is an enum today may have held any text
/// when a change was logged.
const MAX_NEW_LABELS: usize = 1024;
const MAX_LABEL_BYTES: usize = 256;
/// Marks a column that only older records have. A new column with that name would inherit their values.
const DROPPED: ColumnVersion = ColumnVersion {
    number: 0,
    type_oid: 0,
    xmin: 0,
};

/// A column's row in `pg_attribute`.
#[derive(Clone, Copy, PartialEq, Deserialize)]
struct ColumnVersion {
    number: i16,
    type_oid: u32,
    /// The transaction that last altered the column.
    xmin: u32,
}

#[derive(PartialEq, Deserialize)]
struct KeyColumn {
    name: String,
    collation: u32,
}

/// Where a table or partition keeps its rows.
#[derive(Deserialize)]
struct Storage {
    relfilenode: u32,
    /// Changes when the partition is detached and attached again.
    attached_by: u32,
}

/// The entry of `tables` that a table is captured for, because it inherits from that one.
#[derive(PartialEq, Deserialize)]
pub(crate) struct ListedAncestor {
    pub(crate) name: String,
    pub(crate) topic: String,
}

serialize_as_array!(ColumnVersion {
    number,
    type_oid,
    xmin
});
serialize_as_array!(KeyColumn { name, collation });
serialize_as_array!(Storage {
    relfilenode,
    attached_by
});
serialize_as_array!(ListedAncestor { name, topic });

/// A table's catalog state when its records were last known to match the table.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Baseline {
    pub(crate) oid: u32,
    /// Changes when the publication is altered, or when the table leaves and rejoins it.
    publication: String,
    /// The names and collations of the key columns, on which the cursor of a copy also depends.
    key: Vec<KeyColumn>,
    last_column: i16,
    /// Number, type and version of each column that records may have.
    columns: BTreeMap<String, ColumnVersion>,
    /// The file and the attaching transaction of each partition (or of the table itself), by OID.
    #[serde(rename = "parts")]
    leaves: BTreeMap<u32, Storage>,
    /// The TOAST table of each of `leaves`.
    #[serde(default)]
    toasts: BTreeMap<u32, u32>,
    /// The transaction that put the table into its schema.
    #[serde(rename = "placement", default)]
    schema_xmin: Option<u32>,
    /// Marks a blocked table where the checkpoint's `copies` do not. It is only read.
    #[serde(default, skip_serializing)]
    pub(crate) has_problem: bool,
    /// The table's key is hidden, and it had an update or a delete without its old row.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lacks_old_rows: bool,
    /// Columns and partitions seen only in the stream so far, with the position where each first
    /// appeared.
    new_columns: BTreeMap<String, Lsn>,
    #[serde(rename = "new_parts")]
    new_leaves: BTreeMap<u32, Lsn>,
    /// The last transactions that truncated all partitions, which the stream has published.
    truncates: Vec<u32>,
    /// The snapshot of a keyless table's last copy, kept while the stream may repeat changes in that
    /// copy.
    pub(crate) copy: Option<Snapshot>,
    /// The versions of the enum labels and composite types in its records, by OID.
    #[serde(
        rename = "notation",
        default,
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    type_versions: BTreeMap<u32, String>,
    /// Labels seen only in the stream so far. One can be added, used and renamed between two catalog
    /// snapshots.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    new_labels: BTreeMap<String, Lsn>,
    /// The name and the topic of the listed table for whose sake this one is captured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ancestor: Option<ListedAncestor>,
}

impl Baseline {
    pub(crate) fn new(table: &CapturedTable, catalog: &CatalogSnapshot) -> Self {
        let description = &table.description;
        let publication = catalog.publication.as_ref().map_or("", |it| &it.version);
        let key = description.key.iter();
        let key = key.filter_map(|name| description.attribute(name));
        let leaves = description.leaves.iter();
        let storage = |it: &Leaf| Storage {
            relfilenode: it.relfilenode,
            attached_by: it.attached_by,
        };
        let ancestor = table.rule.ancestor.as_ref();
        Self {
            oid: description.oid,
            publication: format!("{publication}/{}", description.membership),
            key: key
                .map(|it| KeyColumn {
                    name: it.name.clone(),
                    collation: it.collation,
                })
                .collect(),
            last_column: description.last_column,
            columns: published_columns(table)
                .map(|it| (it.name.clone(), column_version(it)))
                .collect(),
            toasts: leaves.clone().map(|it| (it.oid, it.toast)).collect(),
            schema_xmin: description.schema_xmin,
            leaves: leaves.map(|it| (it.oid, storage(it))).collect(),
            type_versions: unmasked_columns(table)
                .flat_map(|column| &column.type_versions)
                .map(|it| (it.oid, it.version.clone()))
                .collect(),
            ancestor: ancestor.map(|it| ListedAncestor {
                name: it.name.clone(),
                topic: table.topic.clone(),
            }),
            ..Self::default()
        }
    }

    /// The columns that its newest records have.
    pub(crate) fn published(&self) -> Columns {
        let id = |number| ColumnId {
            table: self.oid,
            number,
        };
        let present = self.columns.iter().filter(|(_, it)| **it != DROPPED);
        present
            .map(|(name, column)| (name.clone(), Some(id(column.number))))
            .collect()
    }

    pub(crate) fn has_had(&self, column: &str) -> bool {
        self.columns.contains_key(column)
    }

    /// Whether the stream shows another key than the baseline. `key` is empty if the stream shows none.
    pub(crate) fn has_other_key(&self, key: &[String]) -> bool {
        let own: BTreeSet<_> = self.key.iter().map(|column| &column.name).collect();
        !key.is_empty() && !own.is_empty() && own != key.iter().collect()
    }

    pub(crate) fn note_column(&mut self, name: &str, position: Lsn) {
        if self
            .columns
            .get(name)
            .is_none_or(|column| *column == DROPPED)
        {
            self.new_columns.entry(name.to_owned()).or_insert(position);
        }
    }

    /// Whether this is the OID of the table, or of one of its partitions.
    pub(crate) fn has_leaf(&self, oid: u32) -> bool {
        self.oid == oid || self.leaves.contains_key(&oid) || self.new_leaves.contains_key(&oid)
    }

    /// Whether this table has become a partition of `parent`, at any depth.
    pub(crate) fn is_partition_of(&self, parent: &Description) -> bool {
        let is_own = |leaf: &Leaf| self.has_leaf(leaf.oid);
        parent.is_partitioned && parent.oid != self.oid && parent.leaves.iter().any(is_own)
    }

    pub(crate) fn note_leaf(&mut self, oid: u32, position: Lsn) {
        if !self.leaves.contains_key(&oid) {
            self.new_leaves.entry(oid).or_insert(position);
        }
    }

    /// Remembers the enum labels of a streamed row that the catalog did not have.
    pub(crate) fn note_labels(
        &mut self,
        table: &CapturedTable,
        columns: &[String],
        row: &Row<'_>,
        position: Lsn,
    ) {
        for column in table.description.sent().filter(|it| !it.labels.is_empty()) {
            let index = columns.iter().position(|name| *name == column.name);
            if let Some(label) = index.and_then(|index| row.get(index)?.text())
                && !column.labels.iter().any(|known| known == label)
                && table.rule.visibility(&column.name) == Visibility::Visible
                && label.len() <= MAX_LABEL_BYTES
                && self.new_labels.len() < MAX_NEW_LABELS
            {
                self.new_labels.entry(label.to_owned()).or_insert(position);
            }
        }
    }

    pub(crate) fn note_truncate(&mut self, xid: u32) {
        self.truncates.insert(0, xid);
        self.truncates.truncate(MAX_TRUNCATES);
    }

    /// Updates the baseline from a catalog snapshot that the stream has passed. Returns any reason for a new
    /// copy.
    pub(crate) fn advance(
        &mut self,
        table: &CapturedTable,
        catalog: &CatalogSnapshot,
    ) -> Option<String> {
        let old = std::mem::replace(self, Self::new(table, catalog));
        self.lacks_old_rows =
            old.lacks_old_rows && hidden_key::problem(&table.rule, &table.description).is_some();
        let cause = old.compare(self, table, catalog.lsn_before);
        if cause.is_none() {
            for name in old.columns.into_keys() {
                self.columns.entry(name).or_insert(DROPPED);
            }
            // The stream can be ahead of the catalog snapshot, so keep these entries for a later catalog
            // snapshot.
            for (name, position) in old.new_columns {
                self.note_column(&name, position);
            }
            for (oid, position) in old.new_leaves {
                self.note_leaf(oid, position);
            }
            self.new_labels = old.new_labels;
            self.new_labels.retain(|_, at| *at >= catalog.lsn_before);
            self.truncates = old.truncates;
            self.copy = old.copy;
        }
        cause
    }

    /// Says why the table must be copied again, if it must. `catalog_lsn` is the end of the WAL before the
    /// catalog was read.
    fn compare(&self, new: &Self, table: &CapturedTable, catalog_lsn: Lsn) -> Option<String> {
        let cause = if new.oid != self.oid {
            "another table has taken its name"
        } else if new.publication != self.publication {
            "the publication was changed"
        } else if self.schema_xmin.is_some()
            && new.schema_xmin != self.schema_xmin
            && !table.description.is_named_by_publication()
        {
            "it was in another schema for some time"
        } else if new.key != self.key {
            "its key was changed"
        } else if new.ancestor != self.ancestor {
            "it is captured by another entry of tables"
        } else if self.has_altered_type(new, table, catalog_lsn) {
            "an enum label was renamed, or a composite type was altered"
        } else {
            let by_leaves = self.compare_leaves(new, &table.description, catalog_lsn);
            return by_leaves.or_else(|| self.compare_columns(new, table, catalog_lsn));
        };
        Some(cause.to_owned())
    }

    fn has_altered_type(&self, new: &Self, table: &CapturedTable, catalog_lsn: Lsn) -> bool {
        let is_altered = |(oid, old)| new.type_versions.get(oid).is_some_and(|now| now != old);
        let is_gone = |(label, at): (&String, &Lsn)| {
            *at < catalog_lsn
                && !unmasked_columns(table).any(|column| column.labels.contains(label))
        };
        self.type_versions.iter().any(is_altered) || self.new_labels.iter().any(is_gone)
    }

    fn compare_leaves(&self, new: &Self, table: &Description, catalog_lsn: Lsn) -> Option<String> {
        let streamed = self.new_leaves.iter().filter(|(_, at)| **at < catalog_lsn);
        let mut earlier = self.leaves.keys().chain(streamed.map(|(oid, _)| oid));
        if earlier.any(|oid| !new.leaves.contains_key(oid)) {
            return Some("a partition was detached or dropped".to_owned());
        }
        table.leaves.iter().find_map(|leaf| {
            let what = match self.leaves.get(&leaf.oid) {
                None if !leaf.began_empty && !self.truncates.contains(&leaf.version) => "attached",
                Some(old) if old.attached_by != leaf.attached_by => "detached and attached",
                Some(old)
                    if old.relfilenode != leaf.relfilenode
                        && !self.explains_new_file(table, leaf) =>
                {
                    "truncated or rewritten"
                }
                _ => return None,
            };
            Some(if table.is_partitioned {
                format!("the partition {} was {what}", leaf.name)
            } else {
                "it was rewritten, and may have been unlogged".to_owned()
            })
        })
    }

    /// Whether the new file is known to have the rows that the stream has shown.
    fn explains_new_file(&self, table: &Description, leaf: &Leaf) -> bool {
        let has_same_toast = self.toasts.get(&leaf.oid) == Some(&leaf.toast);
        if table.is_partitioned {
            // The stream lacks the `TRUNCATE` of one partition, which looks like `VACUUM FULL`.
            has_same_toast && self.truncates.contains(&leaf.version)
        } else {
            // The server refuses `SET UNLOGGED` for a table that a publication names.
            table.is_named_by_publication() || (has_same_toast && leaf.toast != 0)
        }
    }

    fn compare_columns(
        &self,
        new: &Self,
        table: &CapturedTable,
        catalog_lsn: Lsn,
    ) -> Option<String> {
        let is_rewritten = self.leaves.iter().any(|(oid, old)| {
            let now = new.leaves.get(oid);
            now.is_some_and(|now| now.relfilenode != old.relfilenode)
        });
        // Detect a column that was added and dropped again, because a new column may reuse its name.
        let numbers: BTreeSet<_> = table
            .description
            .attributes
            .iter()
            .map(|it| it.number)
            .collect();
        let has_no_gap = (self.last_column + 1..=new.last_column).all(|it| numbers.contains(&it));
        let cause = published_columns(table).find_map(|column| {
            let ColumnVersion {
                number,
                type_oid,
                xmin,
            } = column_version(column);
            let what = match self.columns.get(&column.name) {
                Some(old) if old.number != number => "replaced",
                Some(old) if old.type_oid != type_oid || (old.xmin != xmin && is_rewritten) => {
                    "converted"
                }
                None if number <= self.last_column => "renamed, or newly selected",
                None if column.fills_old_rows || is_rewritten => "added with values",
                // The stream has left it out, because it could have been a column of this table only.
                None if self.ancestor.is_some() => "added to its parent",
                None if !has_no_gap => "added while another one was dropped",
                _ => return None,
            };
            Some(format!("the column {} was {what}", column.name))
        });
        let mut streamed = self.new_columns.iter();
        cause.or_else(|| {
            let (name, _) = streamed
                .find(|(name, at)| **at < catalog_lsn && !new.columns.contains_key(*name))?;
            Some(format!("the column {name} was renamed or dropped"))
        })
    }
}

/// The columns that records have.
fn published_columns(table: &CapturedTable) -> impl Iterator<Item = &Attribute> {
    let columns = table.description.sent();
    columns.filter(|column| table.rule.visibility(&column.name) != Visibility::Excluded)
}

/// The columns whose values records have.
fn unmasked_columns(table: &CapturedTable) -> impl Iterator<Item = &Attribute> {
    published_columns(table)
        .filter(|column| table.rule.visibility(&column.name) == Visibility::Visible)
}

fn column_version(column: &Attribute) -> ColumnVersion {
    const TEXT: u32 = 25;
    const VARCHAR: u32 = 1043;
    // A change between `varchar` and `text` does not alter the values.
    let kind = match column.type_oid {
        VARCHAR => TEXT,
        other => other,
    };
    ColumnVersion {
        number: column.number,
        type_oid: kind,
        xmin: column.version,
    }
}
