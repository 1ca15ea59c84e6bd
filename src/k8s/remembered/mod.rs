//! Keeps the operator's records in the annotations of a custom resource, with a copy in `status.remembered`.
//!
//! Either can be lost. A status may be cleared, and deployment tools remove annotations, or set them to those of an
//! export. The operator writes the annotations first, so they may be newer than their copy. An [`Index`] therefore
//! tells which value counts, and every object is corrected in memory as it is read.
//!
//! Recorded requests and confirmations are restored too, because Flux removes whatever `kubectl` has written.

mod index;
mod restore;

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rivven_fsm::status::{Record, loss_id};
use serde_json::{Value, json};

use self::index::{INDEX, Index};
pub(crate) use self::restore::restore;
use crate::annotations::{self, Annotations, copied, recorded, records};

/// Returns the annotations that are copied to the status.
pub fn of(annotations: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let entry = |key: &str| Some((key.to_owned(), annotations.get(key)?.clone()));
    copied().filter_map(entry).collect()
}

/// Returns whether an object of this kind has a record, a request or a confirmation that its `status` lacks.
pub(crate) fn is_unrecorded(
    kind: &str,
    annotations: &BTreeMap<String, String>,
    status: &Value,
) -> bool {
    recorded(kind).chain([INDEX.key]).any(|key| {
        annotations
            .get(key)
            .is_some_and(|value| status["remembered"][key] != *value)
    })
}

/// Applies `changes` to the annotations of an object in memory, and updates its index. Returns the annotations of the
/// merge patch that stores the result, unless the stored records are the same already.
pub(crate) fn update(
    kind: &str,
    object: &mut ObjectMeta,
    changes: &Value,
    now: DateTime<Utc>,
) -> Option<Value> {
    records(kind).next()?;
    let mut patch = changes.as_object().cloned().unwrap_or_default();
    for (key, value) in &patch {
        object.set_text(key, value.as_str().map(str::to_owned));
    }
    let uid = object.uid.clone().unwrap_or_default();
    let before = Index::of(object, &uid).unwrap_or(Index {
        uid,
        ..Index::default()
    });
    for key in before.repair.iter().flat_map(|it| &it.keys) {
        patch.insert(key.clone(), json!(object.text(key)));
    }
    let values = records(kind).filter_map(|key| Some((key, object.text(key)?)));
    let index = before.updated(values, now);
    object.store(INDEX, &index);
    (!patch.is_empty()).then(|| {
        patch.insert(INDEX.key.to_owned(), json!(object.text(INDEX.key)));
        patch.into()
    })
}

/// Gives the metadata of a response the annotations that were in memory, because the response has no status from
/// which to restore them.
pub(crate) fn carry_over(kind: &str, before: &ObjectMeta, written: &mut ObjectMeta) {
    for key in records(kind).chain([INDEX.key]) {
        written.set_text(key, before.text(key).cloned());
    }
    for key in recorded(kind) {
        let value = written.text(key).or_else(|| before.text(key));
        written.set_text(key, value.cloned());
    }
}

/// Returns the id that confirms a record as it is now. `None`: the object lacks the record, or has no index of it yet.
pub(crate) fn record_id(object: &ObjectMeta, record: Record) -> Option<String> {
    let (key, uid) = (annotations::key_of(record), object.uid.as_deref()?);
    let value = object.text(key)?;
    let since = Index::of(object, uid)?.since(key, value)?;
    let since = DateTime::from_timestamp_millis(since)?;
    Some(loss_id(uid, key, value, since))
}

/// Returns the ids that a person has confirmed.
pub(crate) fn confirmed_losses(object: &ObjectMeta) -> impl Iterator<Item = &str> {
    let list = object.load(annotations::CONFIRM_LOSS);
    list.into_iter().flat_map(|it| it.split(',')).map(str::trim)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    const KIND: &str = "RivvenCluster";
    const LOST: &str = annotations::RECORDS_LOST.key;
    const RESTORED: &str = annotations::RESTORED.key;
    const RECOVERY: &str = annotations::RECOVERY.key;

    /// A cluster as the API server stores it.
    #[derive(Clone)]
    struct Stored(Value);

    impl Stored {
        fn new(uid: &str, records: &Value) -> Self {
            let mut object = Self(json!({ "kind": KIND, "metadata": { "uid": uid } }));
            object.write(records);
            object.copy();
            object
        }

        fn annotations(&mut self) -> &mut Value {
            &mut self.0["metadata"]["annotations"]
        }

        fn read(&self) -> ObjectMeta {
            let mut object = self.0.clone();
            restore(&mut object);
            serde_json::from_value(object["metadata"].take()).unwrap()
        }

        fn record(&self, key: &str) -> Option<String> {
            self.read().text(key).cloned()
        }

        /// Writes the annotations as the operator does, and returns whether that needed a request.
        fn write(&mut self, changes: &Value) -> bool {
            let Some(patch) = update(KIND, &mut self.read(), changes, DateTime::UNIX_EPOCH) else {
                return false;
            };
            for (key, value) in patch.as_object().unwrap() {
                self.annotations()[key] = value.clone();
            }
            let annotations = self.annotations().as_object_mut().unwrap();
            annotations.retain(|_, value| !value.is_null());
            true
        }

        fn copy(&mut self) {
            let mut object = self.read();
            update(KIND, &mut object, &json!({}), DateTime::UNIX_EPOCH);
            self.0["status"] = json!({ "remembered": of(&object.annotations.unwrap()) });
        }
    }

    #[test]
    fn the_operators_own_write_counts_before_the_status_has_it() {
        for value in [Some("second"), None] {
            let mut cluster = Stored::new("a", &json!({ LOST: "first" }));
            cluster.write(&json!({ LOST: value }));
            assert_eq!(cluster.record(LOST).as_deref(), value);
            assert!(!cluster.write(&json!({})));
        }
    }

    #[test]
    fn neither_a_removal_nor_an_export_changes_a_record() {
        let mut cluster = Stored::new("a", &json!({ LOST: "first" }));
        let old_export = cluster.annotations().clone();
        cluster.write(&json!({ LOST: "second" }));
        cluster.copy();
        let mut staging = Stored::new("b", &json!({ LOST: "other", "rivven.io/ca": "1" }));
        let manifests = [
            Value::Null,
            json!({ LOST: "" }),
            old_export,
            staging.annotations().clone(),
        ];
        for manifest in manifests {
            let mut deployed = cluster.clone();
            *deployed.annotations() = manifest;
            assert_eq!(deployed.record(LOST).unwrap(), "second");
            assert_eq!(deployed.record("rivven.io/ca"), None);
            assert!(deployed.write(&json!({})));
            assert_eq!(deployed.annotations()[LOST], "second");
            assert!(!deployed.write(&json!({})));
        }
    }

    #[test]
    fn a_foreign_value_is_overwritten_once_and_a_missing_one_each_time() {
        for (manifest, expected) in [
            (json!({ LOST: "other" }), [true, false]),
            (json!({}), [true, true]),
        ] {
            let mut cluster = Stored::new("a", &json!({ LOST: "first" }));
            let writes = [(); 2].map(|()| {
                *cluster.annotations() = manifest.clone();
                let has_written = cluster.write(&json!({}));
                cluster.copy();
                has_written
            });
            assert_eq!(writes, expected);
            assert_eq!(cluster.record(LOST).unwrap(), "first");
        }
    }

    #[test]
    fn the_plugin_adds_and_erases_its_records_but_confirms_no_restore() {
        let mut cluster = Stored::new("uid-a", &json!({}));
        for (key, value, expected) in [
            (RECOVERY, "of uid-a", Some("of uid-a")),
            (RECOVERY, "of uid-b", Some("of uid-a")),
            (RECOVERY, "", None),
            (RESTORED, "pv-1", Some("pv-1")),
            (RESTORED, "pv-2", Some("pv-1")),
            (RESTORED, "", Some("pv-1")),
        ] {
            cluster.annotations()[key] = json!(value);
            assert_eq!(cluster.record(key).as_deref(), expected, "{key}={value}");
            cluster.write(&json!({}));
            cluster.copy();
        }
    }

    #[test]
    fn a_status_without_an_own_index_only_fills_gaps() {
        let mut restored = Stored::new("a", &json!({ LOST: "first", RESTORED: "pv-1" }));
        restored.0["metadata"] = json!({ "uid": "b", "annotations": { LOST: "second" } });
        assert_eq!(restored.record(LOST).unwrap(), "second");
        assert_eq!(restored.record(RESTORED).unwrap(), "pv-1");
    }

    #[test]
    fn the_same_loss_gets_another_id_when_it_happens_again() {
        let mut cluster = Stored::new("a", &json!({ LOST: "same" }));
        let id = |it: &Stored| record_id(&it.read(), Record::RecordsLost).unwrap();
        let first = id(&cluster);
        assert_ne!(first, id(&Stored::new("b", &json!({ LOST: "same" }))));
        cluster.write(&json!({ RESTORED: "pv-1" }));
        assert_eq!(first, id(&cluster));
        cluster.write(&json!({ LOST: null }));
        cluster.write(&json!({ LOST: "same" }));
        assert_ne!(first, id(&cluster));
    }
}
