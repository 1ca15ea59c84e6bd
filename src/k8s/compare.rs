//! Compares desired and live objects.
//!
//! Two checks must pass. The hash of the desired object, stored in an annotation of the live one,
//! detects fields that are no longer desired. The subset comparison detects changes by others.

use std::borrow::Cow;

use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::annotations::{self, Annotations};
use crate::api::quantity::nanos;
use crate::names::{ACCEPTED_KEY, ACLS_KEY, EXPECTS_RECORDS_KEY};

/// The annotation with the hash of the desired object at its last write.
pub const DESIRED_HASH: &str = annotations::DESIRED_HASH.key;

/// The parts of a ConfigMap that do not come from the spec: the ACLs of topics, whether the volume must have
/// records, the fields that others set on a StatefulSet that is being replaced, and the records of its owner.
const NON_SPEC: [(&str, &str); 8] = [
    ("/metadata/annotations", annotations::CANARY.key),
    ("/metadata/annotations", annotations::NEW_DEFAULTS.key),
    ("/data", ACCEPTED_KEY),
    ("/metadata/annotations", annotations::SLOTS.key),
    ("/data", ACLS_KEY),
    ("/data", EXPECTS_RECORDS_KEY),
    ("/metadata/annotations", annotations::REPLACED.key),
    ("/metadata/annotations", annotations::ROLLOUT.key),
];

/// Returns the object without the fields in [`MANAGED_SEPARATELY`] and [`NON_SPEC`].
fn comparable(desired: &Value) -> Cow<'_, Value> {
    let separate = MANAGED_SEPARATELY.map(|field| ("/spec", field));
    let ignored: &[(&str, &str)] = match desired["kind"].as_str() {
        Some("StatefulSet") => &separate,
        Some("ConfigMap") => &NON_SPEC,
        _ => return Cow::Borrowed(desired),
    };
    if ignored.iter().all(|place| at(desired, *place).is_none()) {
        return Cow::Borrowed(desired);
    }
    let mut rest = desired.clone();
    for &(part, field) in ignored {
        if let Some(fields) = rest.pointer_mut(part).and_then(Value::as_object_mut) {
            fields.remove(field);
        }
    }
    Cow::Owned(rest)
}

fn at<'a>(object: &'a Value, (part, field): (&str, &str)) -> Option<&'a Value> {
    // `pointer` allocates for each segment.
    let mut path = part.split('/').skip(1).chain([field]);
    path.try_fold(object, Value::get)
}

/// Returns whether a ConfigMap differs in the parts that do not come from the spec.
pub fn is_stale(desired: &Value, live: &Value) -> bool {
    let differs = |place: &(&str, &str)| at(desired, *place) != at(live, *place);
    desired["kind"] == "ConfigMap" && NON_SPEC.iter().any(differs)
}

/// Hashes a desired object to 16 hex digits. Maps are ordered, so equal objects have equal hashes.
pub fn hash(desired: &Value) -> String {
    // `to_string` would pass each token through a formatter.
    let text = serde_json::to_vec(&comparable(desired)).unwrap_or_default();
    format!("{:.16x}", Sha256::digest(text))
}

/// Returns whether the live object is up to date. `desired` has no hash annotation itself.
pub fn is_current(desired: &Value, live: &Value) -> bool {
    let desired = comparable(desired);
    hash_matches(&desired, live) && contains(&desired, live)
}

fn hash_matches(desired: &Value, live: &Value) -> bool {
    live["metadata"]["annotations"].load(annotations::DESIRED_HASH) == Some(&hash(desired))
}

/// Returns whether the live object was last written from `desired`, and still has its metadata.
pub fn was_written(desired: &Value, live: &Value) -> bool {
    hash_matches(desired, live)
        && is_subset(&comparable(desired)["metadata"], &live["metadata"], false)
}

/// Returns whether an object that differs does so only because somebody else changed it.
pub fn was_changed_by_others(desired: &Value, live: &Value) -> bool {
    hash_matches(desired, live) && !is_stale(desired, live)
}

/// Returns whether `desired` is a subset of `live`.
pub(crate) fn contains(desired: &Value, live: &Value) -> bool {
    is_subset(desired, live, false)
}

/// Lists must have the same length. Null, an empty string, an empty list and an empty map are
/// equal.
fn is_subset(desired: &Value, live: &Value, quantities: bool) -> bool {
    match (desired, live) {
        (Value::Object(desired), Value::Object(live)) => {
            desired.iter().all(|(key, value)| match live.get(key) {
                // The object may have other owners too.
                Some(found) if key == "ownerReferences" => has_owners(value, found),
                Some(found) => is_subset(value, found, quantities || holds_quantities(key)),
                None => is_empty(value),
            })
        }
        (Value::Array(desired), Value::Array(live)) => {
            desired.len() == live.len()
                && desired
                    .iter()
                    .zip(live)
                    .all(|(value, found)| is_subset(value, found, quantities))
        }
        (Value::String(desired), Value::String(live)) => {
            desired == live || (quantities && same_quantity(desired, live))
        }
        _ => desired == live || (is_empty(desired) && is_empty(live)),
    }
}

fn has_owners(desired: &Value, live: &Value) -> bool {
    let is_present = |owner: &Value| {
        live.as_array()
            .is_some_and(|live| live.iter().any(|found| contains(owner, found)))
    };
    desired
        .as_array()
        .is_some_and(|desired| desired.iter().all(is_present))
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        // The API server omits empty fields, such as the value of an environment variable.
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.values().all(is_empty),
        _ => false,
    }
}

/// The API server writes quantities in its own canonical form (`1000m` becomes `1`).
fn holds_quantities(key: &str) -> bool {
    matches!(key, "requests" | "limits" | "capacity" | "sizeLimit")
}

fn same_quantity(desired: &str, live: &str) -> bool {
    nanos(desired).is_some_and(|desired| nanos(live) == Some(desired))
}

/// The fields of a StatefulSet's spec that an ordinary write preserves: scaling has its own steps,
/// and claim templates are immutable.
pub const MANAGED_SEPARATELY: [&str; 2] = ["replicas", "volumeClaimTemplates"];

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn written(desired: &Value, mut live: Value) -> Value {
        live["metadata"]["annotations"][DESIRED_HASH] = json!(hash(desired));
        live
    }

    #[test]
    fn defaults_of_the_api_server_are_no_difference() {
        let desired = json!({"metadata": {"name": "x"}, "spec": {"replicas": 1, "selector": {}, "ports": [{"port": 1}]}});
        let live = json!({"metadata": {"name": "x", "uid": "u"}, "spec": {"replicas": 1, "ports": [{"port": 1, "protocol": "TCP"}], "x": 2}});
        assert!(is_current(&desired, &written(&desired, live)));
    }

    #[test]
    fn omitted_empty_field_is_not_drift() {
        let desired = json!({"metadata": {}, "spec": {"env": [{"name": "A", "value": ""}]}});
        let live = json!({"metadata": {}, "spec": {"env": [{"name": "A"}]}});
        assert!(is_current(&desired, &written(&desired, live)));
        let other = json!({"metadata": {}, "spec": {"env": [{"name": "A", "value": "1"}]}});
        assert!(!is_current(&desired, &written(&desired, other)));
    }

    #[test]
    fn quantities_are_compared_as_quantities() {
        let desired = json!({"metadata": {}, "spec": {"resources": {"requests": {"cpu": "1000m", "memory": "1024Mi"}}}});
        let live = json!({"metadata": {}, "spec": {"resources": {"requests": {"cpu": "1", "memory": "1Gi"}}}});
        assert!(is_current(&desired, &written(&desired, live)));
        let other = json!({"metadata": {}, "spec": {"resources": {"requests": {"cpu": "1", "memory": "2Gi"}}}});
        assert!(!is_current(&desired, &written(&desired, other)));
    }

    #[test]
    fn a_changed_field_is_seen_although_the_hash_agrees() {
        let desired = json!({"metadata": {}, "spec": {"replicas": 1}});
        let live = written(&desired, json!({"metadata": {}, "spec": {"replicas": 2}}));
        assert!(!is_current(&desired, &live));
        assert!(was_changed_by_others(&desired, &live));
    }

    #[test]
    fn removed_field_is_detected_by_the_hash() {
        let before = json!({"metadata": {}, "spec": {"replicas": 1, "extra": true}});
        let live = written(&before, before.clone());
        let desired = json!({"metadata": {}, "spec": {"replicas": 1}});
        assert!(!is_current(&desired, &live));
        assert!(!was_changed_by_others(&desired, &live));
    }

    #[test]
    fn brokers_and_claims_of_a_stateful_set_are_no_difference() {
        let desired = json!({"kind": "StatefulSet", "metadata": {}, "spec": {"replicas": 3, "serviceName": "x"}});
        let mut live = written(&desired, desired.clone());
        live["spec"]["replicas"] = json!(5);
        assert!(is_current(&desired, &live));
        live["spec"]["serviceName"] = json!("y");
        assert!(!is_current(&desired, &live));
    }

    #[test]
    fn a_list_element_too_many_is_a_difference() {
        let desired = json!({"metadata": {}, "spec": {"ports": [1]}});
        let live = json!({"metadata": {}, "spec": {"ports": [1, 2]}});
        assert!(!is_current(&desired, &written(&desired, live)));
    }
}
