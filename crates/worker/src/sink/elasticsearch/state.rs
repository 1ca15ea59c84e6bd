//! Decides what a change does to an index, from the stamps that the index holds.

use std::collections::{HashMap, HashSet};

use anyhow::Result;

use super::bulk::Action;
use super::bulk::Operation;
use super::change::{Change, Effect, Fields, Note, Table, document};
use super::stamps::{Address, Stamp, Stored, deleted_index};

const REPLACE_FIELDS: &str = "ctx._source.putAll(params.doc)";

/// The stamps that decide what some changes do. A stamp has the `order` of the last change applied to a row,
/// of its last delete, or of its table's last truncate.
pub(super) struct State(pub(super) HashMap<Address, Stored>);

pub(super) fn row(change: &Change) -> Address {
    Address {
        index: change.index.clone(),
        id: change.id.clone(),
    }
}

pub(super) fn last_delete(change: &Change) -> Address {
    Address {
        index: deleted_index(&change.index),
        id: change.id.clone(),
    }
}

fn last_truncate(change: &Change) -> Address {
    let table = Table {
        index: change.index.clone(),
        name: change.stamp.table.clone(),
    };
    table.address(Note::LastTruncate)
}

/// The documents that a [`State`] needs for these changes.
pub(super) fn addresses(changes: &[Change]) -> HashSet<Address> {
    let needed = |change| [row(change), last_delete(change), last_truncate(change)];
    changes.iter().flat_map(needed).collect()
}

/// Whether the change has a newer value for a column than the document. Even an old change can: after
/// partitions were added, an update that omits large values can overtake its insert.
fn has_newer_value(change: &Change, document: &Stamp, column: &str) -> bool {
    document
        .order_of(column)
        .is_none_or(|order| order < change.stamp.order.as_str())
}

impl State {
    pub(super) fn order(&self, address: &Address) -> &str {
        self.0.get(address).map_or("", |stored| &stored.stamp.order)
    }

    /// The order of the last change that removed the row.
    fn removed(&self, change: &Change) -> &str {
        (self.order(&last_delete(change))).max(self.order(&last_truncate(change)))
    }

    /// Whether the change is already applied, or completely superseded by newer ones.
    pub(super) fn is_applied(&self, change: &Change) -> bool {
        let order = change.stamp.order.as_str();
        let is_removed = order <= self.removed(change);
        let Some(Stored { stamp, .. }) = self.0.get(&row(change)) else {
            return is_removed;
        };
        let is_old = order <= stamp.order.as_str();
        match &change.effect {
            Effect::Upsert(fields) => {
                is_removed
                    || (is_old
                        && !fields
                            .keys()
                            .any(|name| has_newer_value(change, stamp, name)))
            }
            // A delete has two operations, of which only the first may have succeeded.
            Effect::Delete | Effect::Truncate => is_old,
        }
    }

    /// The operations for an upsert or a delete that is not applied yet.
    pub(super) fn operations(&self, change: &Change) -> Result<Vec<Operation>> {
        if let Effect::Upsert(fields) = &change.effect {
            return Ok(vec![self.upsert(change, fields)?]);
        }
        let mut operations = Vec::new();
        if self.removed(change) < change.stamp.order.as_str() {
            operations.push(self.put(last_delete(change), &Fields::new(), &change.stamp)?);
        }
        operations.extend(self.0.get(&row(change)).map(|stored| Operation {
            action: Action::Delete,
            index: change.index.clone(),
            id: change.id.clone(),
            version: Some(stored.version),
            source: None,
        }));
        Ok(operations)
    }

    /// Builds the write for an insert or an update. A change that is older than the document only fills in
    /// columns, one that omits large values keeps the stored ones, and any other replaces the document.
    fn upsert(&self, change: &Change, fields: &Fields) -> Result<Operation> {
        let new = &change.stamp;
        let stored = self.0.get(&row(change));
        let old = stored.map(|stored| &stored.stamp);
        match old.filter(|old| old.order.as_str() > self.removed(change)) {
            Some(old) if new.order <= old.order => {
                let mut fields = fields.clone();
                let mut stamp = old.clone();
                fields.retain(|column, _| has_newer_value(change, old, column));
                for column in fields.keys() {
                    stamp.keep(column, &new.order);
                }
                self.update(row(change), &fields, &stamp)
            }
            Some(old) if !new.missing.is_empty() => {
                let mut stamp = new.clone();
                for column in &new.missing {
                    if let Some(order) = old.order_of(column) {
                        stamp.keep(column, order);
                    }
                }
                self.update(row(change), fields, &stamp)
            }
            _ => {
                if !new.missing.is_empty() {
                    tracing::warn!(
                        "a row of {} in the index {} lacks the large values of {:?}: if _rivven.missing still lists them later, copy the table again",
                        new.table,
                        change.index,
                        new.missing
                    );
                }
                self.put(row(change), fields, new)
            }
        }
    }

    /// Writes conditionally, so that a timed-out request that arrives late cannot overwrite newer data.
    pub(super) fn put(
        &self,
        address: Address,
        fields: &Fields,
        stamp: &Stamp,
    ) -> Result<Operation> {
        let version = self.0.get(&address).map(|stored| stored.version);
        Ok(Operation {
            action: if version.is_some() {
                Action::Index
            } else {
                Action::Create
            },
            version,
            ..Operation::create(address.index, address.id, document(fields, stamp)?)
        })
    }

    /// Updates only the given fields, so that the large values of the others need not be read.
    fn update(&self, address: Address, fields: &Fields, stamp: &Stamp) -> Result<Operation> {
        let mut operation = self.put(address, fields, stamp)?;
        operation.action = Action::Update;
        // A plain update merges objects, which would keep the keys that were removed from a JSON column.
        let has_object = fields.values().any(|value| value.get().starts_with('{'));
        operation.source = operation.source.map(|doc| {
            if has_object {
                format!(r#"{{"script":{{"source":"{REPLACE_FIELDS}","params":{{"doc":{doc}}}}}}}"#)
            } else {
                format!(r#"{{"doc":{doc}}}"#)
            }
        });
        Ok(operation)
    }
}
