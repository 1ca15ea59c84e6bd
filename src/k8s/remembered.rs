//! Persists state in annotations, of which some have a copy in `status.remembered`.
//!
//! Either can be lost. The status may be cleared. `kubectl replace`, Argo CD's `Replace=true` and
//! `helm --force` remove the finalizer and every annotation that the manifest lacks. So if the
//! finalizer is missing, missing annotations are restored from the copy. Otherwise only the
//! annotations count, because a user may have removed one on purpose.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::annotations::copied;
use crate::names::FINALIZER;

/// Returns the annotations that are copied to the status.
pub fn of(annotations: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let entry = |key: &str| Some((key.to_owned(), annotations.get(key)?.clone()));
    copied().filter_map(entry).collect()
}

/// Restores, in memory, the annotations that a replace has removed.
pub(crate) fn restore(object: &mut Value) {
    let finalizers = object
        .pointer("/metadata/finalizers")
        .and_then(Value::as_array);
    if finalizers.is_some_and(|finalizers| finalizers.iter().any(|name| name == FINALIZER)) {
        return;
    }
    let Some(Value::Object(copy)) = object.pointer("/status/remembered").cloned() else {
        return;
    };
    let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) else {
        return;
    };
    let annotations = metadata.entry("annotations").or_insert_with(|| json!({}));
    if let Some(annotations) = annotations.as_object_mut() {
        for (key, value) in copy
            .into_iter()
            .filter(|(key, _)| copied().any(|remembered| remembered == key))
        {
            annotations.entry(key).or_insert(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotations_are_restored_only_without_finalizer() {
        let object = |finalizers: &[&str], annotations: Value| {
            let remembered =
                json!({ "rivven.io/formed": "u", "rivven.io/moves": "m", "of/somebody": "1" });
            let mut object = json!({
                "metadata": { "name": "x", "finalizers": finalizers, "annotations": annotations },
                "status": { "remembered": remembered },
            });
            restore(&mut object);
            object["metadata"]["annotations"].take()
        };
        assert_eq!(
            object(&[], json!({})),
            json!({ "rivven.io/formed": "u", "rivven.io/moves": "m" })
        );
        let newer = json!({ "rivven.io/formed": "v" });
        assert_eq!(
            object(&["others/hold"], newer),
            json!({ "rivven.io/formed": "v", "rivven.io/moves": "m" })
        );
        assert_eq!(
            object(&[FINALIZER], json!({})),
            json!({}),
            "taken off on purpose"
        );
    }
}
