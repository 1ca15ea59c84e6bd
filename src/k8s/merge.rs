//! What is ours in an object that the operator keeps, and what is not.
//!
//! Others write there too: people, `kubectl rollout restart`, admission policies, controllers of
//! load balancers. What they wrote, and the API server kept, stays:
//!
//! | Part of an object | Ours |
//! |---|---|
//! | labels and annotations, of the object and of its pod template | those that are desired, or were when it was last written |
//! | owners and finalizers | the controller |
//! | fields of `spec` | those that are desired, and [`AT_TIMES`]; but never [`MANAGED_SEPARATELY`] |
//! | the pod template | all of it when it is to change. Until then, what others changed beside it stays: each write of it restarts pods |
//! | the rest, such as `data` | all of it |
//!
//! It holds as well where an object is replaced by a new one: [`carry_over`] goes with it.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::compare::{DESIRED_HASH, MANAGED_SEPARATELY, contains, hash};
use crate::names;

/// Fields that are ours although they are not always desired, by kind: the spec stops to ask for
/// them, or they contradict what is desired. The API server keeps the addresses of a Service
/// itself, as far as they fit the `ipFamilyPolicy`.
const AT_TIMES: [(&str, &str); 7] = [
    ("Deployment", "paused"),
    ("Ingress", "tls"),
    ("PodDisruptionBudget", "minAvailable"),
    ("Service", "clusterIPs"),
    ("Service", "ipFamilies"),
    ("Service", "ipFamilyPolicy"),
    // `reclaimPolicy` and `scaleInPolicy` of the spec say what becomes of volumes, and nobody else.
    ("StatefulSet", "persistentVolumeClaimRetentionPolicy"),
];

/// Prefixes of the labels and annotations that are the operator's to take away again.
const PREFIXES: [&str; 2] = [names::PREFIX, "app.kubernetes.io/"];

/// Prefix of the annotations that are kubectl's, whatever is noted.
const KUBECTL: &str = "kubectl.kubernetes.io/";

/// The desired object with notes of what is ours in it.
pub fn with_hashes(desired: &Value) -> Value {
    let mut object = desired.clone();
    let annotations = &mut object["metadata"]["annotations"];
    annotations[DESIRED_HASH] = json!(hash(desired));
    if let Some(template) = desired.pointer("/spec/template") {
        annotations[names::TEMPLATE] = json!(hash(template));
        let entries = entries(template);
        if !entries.is_empty() {
            annotations[names::POD_METADATA] = json!(entries);
        }
    }
    object
}

/// The labels and annotations of a pod template that come from the spec.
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

/// The live object, with what is ours as it is desired.
pub fn merged(desired: &Value, live: &Value) -> Value {
    let mut object = with_hashes(desired);
    let metadata = &live["metadata"];
    let before = &metadata["annotations"];
    for (field, note) in [
        ("labels", names::LABELS),
        ("annotations", names::ANNOTATIONS),
    ] {
        let noted = before[note].as_str().unwrap_or_default();
        object["metadata"][field] =
            shared(&object["metadata"][field], &metadata[field], Some(noted));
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
    share_spec(&mut object, live);
    if let (Some(ours), Some(theirs)) = (
        desired.pointer("/spec/template"),
        live.pointer("/spec/template"),
    ) {
        object["spec"]["template"] = template(ours, theirs, before);
    }
    object
}

/// Finalizers that are Kubernetes' own means to delete an object.
const DELETION: [&str; 2] = ["foregroundDeletion", "orphan"];

/// What is left of an object that is to be replaced: all that [`merged`] needs to make the new one,
/// as if the old one were changed.
pub fn carry_over(live: &Value) -> Value {
    let metadata = &live["metadata"];
    let mut annotations = metadata["annotations"].clone();
    if let Some(annotations) = annotations.as_object_mut() {
        let rewritten = [
            DESIRED_HASH,
            names::ACCEPTED_SPEC,
            names::PROVEN_SPEC,
            names::HALTED,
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

/// Labels or annotations: ours, and beside them those that others wrote. `noted`: those that were
/// ours when the object was last written. An earlier release noted none of pod templates; then only
/// what is kubectl's is known to be another's.
fn shared(ours: &Value, live: &Value, noted: Option<&str>) -> Value {
    let was_ours = |key: &str| noted.is_none_or(|noted| noted.split(',').any(|noted| noted == key));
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

fn share_spec(object: &mut Value, live: &Value) {
    let kind = object["kind"].as_str().unwrap_or_default().to_owned();
    let had_ranges = live["metadata"]["annotations"][names::SOURCE_RANGES].is_string();
    let Some(live) = live["spec"].as_object() else {
        return;
    };
    let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) else {
        return;
    };
    // Which fields a Service may have depends on its type.
    let changes_type = kind == "Service"
        && spec
            .get("type")
            .is_some_and(|wanted| live.get("type") != Some(wanted));
    for (field, value) in live {
        let is_apart = kind == "StatefulSet" && MANAGED_SEPARATELY.contains(&field.as_str());
        let is_ours = spec.contains_key(field)
            || AT_TIMES.contains(&(kind.as_str(), field.as_str()))
            || (had_ranges && field == "loadBalancerSourceRanges");
        if is_apart || !(is_ours || changes_type) {
            spec.insert(field.clone(), value.clone());
        }
    }
}

fn template(ours: &Value, live: &Value, before: &Value) -> Value {
    if before[names::TEMPLATE] == hash(ours) && contains(ours, live) {
        return live.clone();
    }
    let noted = before[names::TEMPLATE]
        .as_str()
        .map(|_| before[names::POD_METADATA].as_str().unwrap_or_default());
    let mut template = ours.clone();
    for field in ["labels", "annotations"] {
        template["metadata"][field] =
            shared(&ours["metadata"][field], &live["metadata"][field], noted);
    }
    template
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_others_wrote_stays_and_what_is_ours_no_more_goes() {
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

        // Written by an earlier release, which noted nothing of it.
        live["metadata"]["annotations"] = json!({ DESIRED_HASH: "old" });
        let annotations = json!({ "of-the-spec": "1", "kubectl.kubernetes.io/restartedAt": "now" });
        assert_eq!(
            merged(&desired, &live)["spec"]["template"]["metadata"]["annotations"],
            annotations
        );
    }
}
