//! Merges a desired object into the live one, and preserves the fields that others own.
//!
//! Users, `kubectl rollout restart`, admission policies and load balancer controllers write too.
//!
//! | Part of an object | Owned by the operator |
//! |---|---|
//! | labels and annotations, also of the pod template | those desired now or at the last write |
//! | owners and finalizers | the controller reference |
//! | fields of `spec` | the desired ones and [`ALWAYS_OURS`], but never [`MANAGED_SEPARATELY`] |
//! | the pod template | all, but only once it has to change, because each write restarts pods |
//! | the rest, such as `data` | all |
//!
//! [`carry_over`] applies these rules to an object that is recreated.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::admitted::Admitted;
use super::compare::{DESIRED_HASH, MANAGED_SEPARATELY, contains, hash};
use super::object;
use crate::annotations::{self, Annotations};
use crate::names;

/// Fields that the operator owns even when it does not set them, by kind: they were removed from
/// the spec, or conflict with it. The API server itself preserves the addresses of a Service that
/// fit the `ipFamilyPolicy`.
const ALWAYS_OURS: [(&str, &str); 8] = [
    ("Deployment", "paused"),
    ("Ingress", "tls"),
    ("PodDisruptionBudget", "maxUnavailable"),
    ("PodDisruptionBudget", "minAvailable"),
    ("Service", "clusterIPs"),
    ("Service", "ipFamilies"),
    ("Service", "ipFamilyPolicy"),
    // Only the spec's `reclaimPolicy` and `scaleInPolicy` decide whether volumes are deleted.
    ("StatefulSet", "persistentVolumeClaimRetentionPolicy"),
];

/// The prefixes of the labels and annotations that the operator may remove.
const PREFIXES: [&str; 2] = [names::PREFIX, "app.kubernetes.io/"];

/// The prefix of kubectl's annotations, which are preserved even if recorded as ours.
const KUBECTL: &str = "kubectl.kubernetes.io/";

/// Returns the desired object with annotations that record its hashes and its pod metadata keys.
pub fn with_hashes(desired: &Value) -> Value {
    let mut object = desired.clone();
    let annotations = &mut object["metadata"]["annotations"];
    annotations.store(annotations::DESIRED_HASH, &hash(desired));
    if let Some(template) = desired.pointer("/spec/template") {
        annotations.store(annotations::TEMPLATE, &hash(template));
        let entries = entries(template);
        if !entries.is_empty() {
            annotations.store(annotations::POD_METADATA, &entries);
        }
    }
    object
}

/// Returns the keys of a pod template's labels and annotations that come from the spec.
fn entries(template: &Value) -> String {
    let all = ["labels", "annotations"]
        .into_iter()
        .filter_map(|field| template["metadata"][field].as_object());
    let keys = all.flat_map(Map::keys).map(String::as_str);
    let keys: BTreeSet<&str> = keys
        .filter(|key| !PREFIXES.iter().any(|prefix| key.starts_with(prefix)))
        .collect();
    keys.into_iter().collect::<Vec<_>>().join(",")
}

/// Returns the live object with the operator's fields set as desired.
pub fn merged(desired: &Value, live: &Value) -> Value {
    let mut object = with_hashes(desired);
    let metadata = &live["metadata"];
    let before = &metadata["annotations"];
    for (field, annotation) in [
        ("labels", annotations::LABELS.key),
        ("annotations", annotations::ANNOTATIONS.key),
    ] {
        let owned = before[annotation].as_str().unwrap_or_default();
        object["metadata"][field] =
            merge_map(&object["metadata"][field], &metadata[field], Some(owned));
    }
    let owners = owners(
        &desired["metadata"]["ownerReferences"],
        &metadata["ownerReferences"],
    );
    if !owners.is_empty() {
        object["metadata"]["ownerReferences"] = json!(owners);
    }
    for field in ["uid", "resourceVersion", "finalizers"] {
        if let Some(value) = metadata.get(field) {
            object["metadata"][field] = value.clone();
        }
    }
    merge_spec(&mut object, live);
    if let (Some(ours), Some(theirs)) = (
        desired.pointer("/spec/template"),
        live.pointer("/spec/template"),
    ) {
        object["spec"]["template"] =
            if is_template_written(desired, live) && has_template(desired, live) {
                theirs.clone()
            } else {
                template(ours, theirs, before)
            };
        object["metadata"]["annotations"].store_any(
            Admitted::ANNOTATION,
            before.load(Admitted::ANNOTATION).as_ref(),
        );
    }
    object
}

/// The finalizers of Kubernetes' garbage collector.
const DELETION: [&str; 2] = ["foregroundDeletion", "orphan"];

/// Returns the parts of an object that [`merged`] needs to recreate it as if it were updated.
pub fn carry_over(live: &Value) -> Value {
    let metadata = &live["metadata"];
    let mut annotations = metadata["annotations"].clone();
    if let Some(annotations) = annotations.as_object_mut() {
        let rewritten = [
            DESIRED_HASH,
            annotations::ACCEPTED_SPEC.key,
            annotations::PROVEN_SPEC.key,
            annotations::HALTED.key,
        ];
        annotations.retain(|key, _| !rewritten.contains(&key.as_str()));
    }
    let mut spec = live["spec"].clone();
    if let Some(spec) = spec.as_object_mut() {
        spec.retain(|field, _| !MANAGED_SEPARATELY.contains(&field.as_str()));
    }
    let finalizers = metadata["finalizers"].as_array().into_iter().flatten();
    let finalizers: Vec<&str> = finalizers
        .filter_map(Value::as_str)
        .filter(|finalizer| !DELETION.contains(finalizer))
        .collect();
    json!({
        "metadata": {
            "labels": metadata["labels"],
            "annotations": annotations,
            "ownerReferences": metadata["ownerReferences"],
            "finalizers": finalizers,
        },
        "spec": spec,
    })
}

/// Merges our labels or annotations with those of others. `owned` lists our keys at the last write.
/// A stored pod template can lack that record; then only kubectl's are preserved.
fn merge_map(ours: &Value, live: &Value, owned: Option<&str>) -> Value {
    let was_ours = |key: &str| owned.is_none_or(|owned| owned.split(',').any(|owned| owned == key));
    let is_ours = |key: &str| {
        !key.starts_with(KUBECTL)
            && (PREFIXES.iter().any(|prefix| key.starts_with(prefix)) || was_ours(key))
    };
    let entries = |of: &Value| of.as_object().cloned().unwrap_or_default();
    let mut all: Map<String, Value> = entries(live)
        .into_iter()
        .filter(|(key, _)| !is_ours(key))
        .collect();
    all.extend(entries(ours));
    Value::Object(all)
}

fn owners(ours: &Value, live: &Value) -> Vec<Value> {
    let mut owners = ours.as_array().cloned().unwrap_or_default();
    let is_known = |uid: &Value| {
        ours.as_array()
            .is_some_and(|ours| ours.iter().any(|owner| owner["uid"] == *uid))
    };
    let others = live.as_array().into_iter().flatten();
    owners.extend(
        others
            .filter(|owner| owner["controller"] != true && !is_known(&owner["uid"]))
            .cloned(),
    );
    owners
}

fn merge_spec(object: &mut Value, live: &Value) {
    let kind = object["kind"].as_str().unwrap_or_default().to_owned();
    let before = &live["metadata"]["annotations"];
    let had_ranges = before.has(annotations::SOURCE_RANGES);
    // A Certificate passes inherited metadata on to its Secret. Without any, the template is somebody else's.
    let had_inherited = before.has(annotations::LABELS) || before.has(annotations::ANNOTATIONS);
    let Some(live) = live["spec"].as_object() else {
        return;
    };
    let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) else {
        return;
    };
    // The valid fields of a Service depend on its type.
    let changes_type = kind == "Service"
        && spec
            .get("type")
            .is_some_and(|desired| live.get("type") != Some(desired));
    for (field, value) in live {
        let is_separate = kind == "StatefulSet" && MANAGED_SEPARATELY.contains(&field.as_str());
        let is_ours = spec.contains_key(field)
            || ALWAYS_OURS.contains(&(kind.as_str(), field.as_str()))
            || (had_ranges && field == "loadBalancerSourceRanges")
            || (had_inherited && field == "secretTemplate");
        if is_separate || !(is_ours || changes_type) {
            spec.insert(field.clone(), value.clone());
        }
    }
}

fn template(ours: &Value, live: &Value, before: &Value) -> Value {
    let written = before.load(annotations::TEMPLATE);
    let owned = written.map(|_| {
        before
            .load(annotations::POD_METADATA)
            .map_or("", String::as_str)
    });
    let mut template = ours.clone();
    for field in ["labels", "annotations"] {
        template["metadata"][field] =
            merge_map(&ours["metadata"][field], &live["metadata"][field], owned);
    }
    template
}

/// Returns whether writing the desired workload keeps its pod template. The first release recorded
/// no hash of the template, so there a removed field is noticed only after the write.
pub(crate) fn has_template(desired: &Value, live: &Value) -> bool {
    let (ours, recorded) = (
        &desired["spec"]["template"],
        live["metadata"]["annotations"].load(annotations::TEMPLATE),
    );
    recorded.is_none_or(|it| *it == hash(ours))
        && (contains(ours, &live["spec"]["template"])
            || Admitted::of(&object::typed(live)).is_some())
}

/// Returns whether the live pod template was written from the desired one. Where they differ, an
/// admission policy has changed it.
pub(crate) fn is_template_written(desired: &Value, live: &Value) -> bool {
    live["metadata"]["annotations"].load(annotations::TEMPLATE)
        == Some(&hash(&desired["spec"]["template"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_keeps_foreign_fields_and_removes_obsolete_ones() {
        let owner = json!({ "uid": "o", "controller": true });
        let desired = json!({
            "kind": "Service",
            "metadata": { "name": "x", "labels": { "rivven.io/cluster": "x" }, "ownerReferences": [owner] },
            "spec": { "a": 1 },
        });
        let live = json!({
            "metadata": {
                "name": "x", "uid": "u", "resourceVersion": "7", "finalizers": ["foreign/hold"],
                "ownerReferences": [{ "uid": "application" }, owner],
                "labels": {"rivven.io/cluster": "x", "rivven.io/gone": "1", "team": "orders", "of-the-spec": "1"},
                "annotations": {
                    "foreign/note": "n", "rivven.io/desired-hash": "old", "rivven.io/annotations": "a/of-the-spec,b",
                    "rivven.io/labels": "of-the-spec",
                    "a/of-the-spec": "1", "b": "2",
                },
            },
            "spec": { "a": 2, "loadBalancerClass": "given", "ipFamilyPolicy": "PreferDualStack" },
        });
        let object = merged(&desired, &live);
        assert_eq!(
            object["metadata"]["labels"],
            json!({"rivven.io/cluster": "x", "team": "orders"})
        );
        assert_eq!(
            object["metadata"]["annotations"],
            json!({"foreign/note": "n", DESIRED_HASH: hash(&desired)})
        );
        assert_eq!(object["metadata"]["resourceVersion"], "7");
        assert_eq!(object["metadata"]["finalizers"], json!(["foreign/hold"]));
        assert_eq!(
            object["metadata"]["ownerReferences"],
            json!([owner, { "uid": "application" }])
        );
        assert_eq!(
            object["spec"],
            json!({ "a": 1, "loadBalancerClass": "given" })
        );
    }

    fn workload(annotations: &Value, image: &str) -> Value {
        let template = json!({ "metadata": { "labels": {}, "annotations": annotations }, "spec": { "image": image } });
        json!({ "kind": "StatefulSet", "metadata": { "name": "x" }, "spec": { "replicas": 3, "template": template } })
    }

    #[test]
    fn a_pod_template_is_written_only_if_it_is_to_change() {
        let desired = workload(&json!({ "of-the-spec": "1" }), "a");
        let mut live = with_hashes(&desired);
        live["spec"]["replicas"] = json!(5);
        live["spec"]["minReadySeconds"] = json!(1);
        live["spec"]["template"]["metadata"]["annotations"]["kubectl.kubernetes.io/restartedAt"] =
            json!("now");
        live["spec"]["template"]["metadata"]["annotations"]["others"] = json!("1");
        live["spec"]["template"]["spec"]["resources"] = json!({ "limits": {} });
        assert_eq!(merged(&desired, &live)["spec"], live["spec"]);
        let mut risky = live.clone();
        risky["spec"]["persistentVolumeClaimRetentionPolicy"] = json!({ "whenDeleted": "Delete" });
        assert_eq!(merged(&desired, &risky)["spec"], live["spec"]);

        let changed = merged(&workload(&json!({}), "b"), &live)["spec"].clone();
        let annotations = json!({ "kubectl.kubernetes.io/restartedAt": "now", "others": "1" });
        assert_eq!(changed["template"]["metadata"]["annotations"], annotations);
        assert_eq!(
            (&changed["template"]["spec"], &changed["replicas"]),
            (&json!({ "image": "b" }), &json!(5))
        );

        // An object without a record of the keys.
        live["metadata"]["annotations"] = json!({ DESIRED_HASH: "old" });
        let annotations = json!({ "of-the-spec": "1", "kubectl.kubernetes.io/restartedAt": "now" });
        assert_eq!(
            merged(&desired, &live)["spec"]["template"]["metadata"]["annotations"],
            annotations
        );
    }
}
