//! Corrects the annotations of an object that was just read, from their copy in its status.

use serde_json::{Value, json};

use super::index::{INDEX, Index, Repair, checksum};
use crate::annotations::{self, Annotations, RESTART_NOW, RESTARTED_AT, recorded, records};

/// Restores, in memory, the annotations that only the operator may change or erase.
pub(crate) fn restore(object: &mut Value) {
    let (copy, metadata) = (&object["status"]["remembered"], &object["metadata"]);
    let (Some(kind), true) = (
        object["kind"].as_str(),
        copy.is_object() && metadata.is_object(),
    ) else {
        return;
    };
    let both = Both {
        uid: metadata["uid"].as_str().unwrap_or_default(),
        stored: &metadata["annotations"],
        copy,
    };
    let mut changes = both.requests(kind);
    changes.extend(both.records(kind));
    if changes.is_empty() {
        return;
    }
    let annotations = &mut object["metadata"]["annotations"];
    let mut all = annotations.as_object().cloned().unwrap_or_default();
    for (key, value) in changes {
        match value {
            Some(value) => all.insert(key.to_owned(), value.into()),
            None => all.remove(key),
        };
    }
    *annotations = all.into();
}

/// A key with the value that counts.
type Change = (&'static str, Option<String>);

/// The annotations of an object, and their copy.
struct Both<'a> {
    uid: &'a str,
    stored: &'a Value,
    copy: &'a Value,
}

impl Both<'_> {
    fn requests(&self, kind: &str) -> Vec<Change> {
        let (stored, copy) = (self.stored, self.copy);
        // `restart-now` belongs to one restart.
        let restart = stored.load(RESTARTED_AT).or(copy.load(RESTARTED_AT));
        let is_spent = |key: &str| key == RESTART_NOW.key && restart != copy.load(RESTART_NOW);
        recorded(kind)
            .filter(|key| stored.text(key).is_none() && !is_spent(key))
            .filter_map(|key| Some((key, Some(copy.text(key)?.clone()))))
            .collect()
    }

    fn records(&self, kind: &str) -> Vec<Change> {
        let is_copied = |key| self.stored.text(key) == self.copy.text(key);
        if records(kind).chain([INDEX.key]).all(is_copied) {
            return Vec::new();
        }
        let [of_annotations, of_status] =
            [self.stored, self.copy].map(|it| Index::of(it, self.uid));
        // An earlier operator drops the index from the status, but leaves an outdated one in the annotations.
        let is_indexed = of_status.is_some();
        let newest = [of_annotations, of_status].into_iter().flatten();
        let mut index = newest.max_by_key(|it| it.at).unwrap_or_else(|| Index {
            uid: self.uid.to_owned(),
            ..Index::default()
        });
        let mut changes = Vec::new();
        for key in records(kind) {
            let value = if is_indexed {
                self.indexed(&index, key)
            } else {
                self.unindexed(key)
            };
            if value != self.stored.text(key) {
                changes.push((key, value.cloned()));
            }
        }
        index.repair = self.repair(&changes, &index);
        changes.push((INDEX.key, Some(json!(index).to_string())));
        changes
    }

    fn indexed(&self, index: &Index, key: &str) -> Option<&String> {
        let stored = self.stored.text(key);
        let written = stored.filter(|it| index.since(key, it).is_some());
        let recorded = written
            .or(self.copy.text(key))
            .filter(|_| index.records.contains_key(key));
        match stored {
            Some(input) if self.is_input(key, input, recorded.is_some()) => {
                stored.filter(|it| !it.is_empty())
            }
            _ => recorded,
        }
    }

    /// For an object that this operator has not seen yet: one of an earlier release, or a restored one.
    fn unindexed(&self, key: &str) -> Option<&String> {
        let values = [self.stored.text(key), self.copy.text(key)];
        let mut own = values.into_iter().flatten();
        own.find(|it| it.contains(self.uid))
            .or(values[0])
            .or(values[1])
    }

    /// Whether the plugin or a script of the manual may have written this value. An empty one erases the record.
    fn is_input(&self, key: &str, value: &str, is_recorded: bool) -> bool {
        if key == annotations::RECOVERY.key {
            value.is_empty() || value.contains(self.uid)
        } else if key == annotations::RESTORED.key || key == annotations::PACKED_TOPICS.key {
            !is_recorded
        } else if key == annotations::LOSSES_SEEN.key {
            value.is_empty()
        } else {
            key == annotations::LAST_REHEARSAL.key
        }
    }

    /// Leaves foreign values alone that have returned after they were overwritten. A tool would bring them again and
    /// again, and the status keeps the records meanwhile.
    fn repair(&self, changes: &[Change], index: &Index) -> Option<Repair> {
        let found = |key| self.stored.text(key).filter(|it| !it.is_empty());
        let keys = || changes.iter().map(|(key, _)| *key);
        let values: Vec<_> = keys().filter_map(|key| Some((key, found(key)?))).collect();
        let foreign = (!values.is_empty()).then(|| checksum(&json!(values).to_string()));
        let has_returned = foreign == index.overwritten;
        let keys = keys().filter(|key| !has_returned || found(key).is_none());
        let keys: Vec<_> = keys.map(str::to_owned).collect();
        (!keys.is_empty()).then(|| Repair {
            keys,
            foreign: foreign.filter(|_| !has_returned),
        })
    }
}
