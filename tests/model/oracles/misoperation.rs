//! Each spec property in the CRD's schema is set to valid and invalid values, then reverted (oracle 10).
//!
//! The model's API server validates no schema, so the operator also sees values that a real one rejects.

use std::collections::BTreeMap;

use kube::CustomResourceExt;
use rivven_operator::api::{
    RivvenCluster, RivvenClusterSpec, RivvenConnect, RivvenConnectSpec, RivvenTopic,
    RivvenTopicSpec,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::level::few;
use crate::support::broker::Fleet;
use crate::support::play::{CLUSTER, CONNECT, Subject, TOPIC, but_for_restarts, differ_nowhere};
use crate::support::{CLAIMS, World, change, cluster, connect, items, ready, released, topic};

/// Fields with a built-in Kubernetes type. They are set as a whole, not property by property.
const KUBERNETES: [&str; 6] = [
    "affinity",
    "resources",
    "topologySpreadConstraints",
    "tolerations",
    "env",
    "imagePullSecrets",
];

/// Returns each property's path with each value to try. In a list, uses the first element in `spec`.
fn plans<K: CustomResourceExt>(spec: &Value) -> Vec<(String, Value)> {
    let schema = serde_json::to_value(K::crd()).unwrap();
    let schema = &schema["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    let mut all = Vec::new();
    for (name, node) in schema["properties"].as_object().unwrap() {
        collect(name, node, spec, &mut all);
    }
    all
}

fn collect(path: &str, node: &Value, spec: &Value, all: &mut Vec<(String, Value)>) {
    let mut add =
        |values: Vec<Value>| all.extend(values.into_iter().map(|value| (path.to_owned(), value)));
    add(vec![Value::Null]);
    let whole = KUBERNETES.contains(&path);
    match node["type"].as_str() {
        Some("integer") => {
            #[allow(clippy::cast_possible_truncation, reason = "bounds are whole numbers")]
            let bound = |name: &str| node[name].as_f64().unwrap_or_default() as i64;
            let (least, most) = (bound("minimum"), bound("maximum"));
            add([least - 1, least, most, most + 1, 0, -7, 4_000_000_000]
                .map(Value::from)
                .to_vec());
            add(vec![json!("seven"), json!(1.5)]);
        }
        Some("boolean") => add(vec![json!(true), json!(false), json!("maybe")]),
        Some("string") => {
            add(node["enum"]
                .as_array()
                .into_iter()
                .flatten()
                .cloned()
                .collect());
            add(vec![
                json!(""),
                json!("0"),
                json!("x"),
                json!("1"),
                json!("a\nb: ${c}"),
                json!("x".repeat(400)),
                json!(7),
            ]);
            if path == "storage.size" {
                add(["512Mi", "8Ei", "99999Ei", "-1Gi", "1.5Gi"]
                    .map(Value::from)
                    .to_vec());
            }
        }
        Some("array") => {
            add(vec![
                json!([]),
                json!(["x"]),
                json!([{}]),
                json!([7, null]),
                json!("x"),
            ]);
            let first = format!("{path}.0");
            let is_there = spec
                .pointer(&format!("/{}", first.replace('.', "/")))
                .is_some_and(Value::is_object);
            for (name, child) in node["items"]["properties"]
                .as_object()
                .into_iter()
                .flatten()
                .filter(|_| is_there)
            {
                collect(&format!("{first}.{name}"), child, spec, all);
            }
        }
        Some("object") if node["properties"].is_object() && !whole => {
            add(vec![json!({}), json!(7)]);
            for (name, child) in node["properties"].as_object().unwrap() {
                collect(&format!("{path}.{name}"), child, spec, all);
            }
        }
        _ => add(vec![
            json!({}),
            json!({ "a": "b" }),
            json!({ "A b/c!": "\n" }),
            json!({ "a": 7 }),
            json!(7),
        ]),
    }
}

fn set(world: &World<Fleet>, (_, resource, object): Subject, path: &str, value: &Value) {
    world.edit(resource, object, |x| {
        let mut parents: Vec<&str> = path.split('.').collect();
        let name = parents.pop().unwrap();
        let mut at = &mut x["spec"];
        for parent in parents {
            at = match at {
                Value::Array(list) => &mut list[parent.parse::<usize>().unwrap()],
                object => &mut object[parent],
            };
            if !at.is_object() && !at.is_array() {
                *at = json!({});
            }
        }
        let parent = at.as_object_mut().unwrap();
        if value.is_null() {
            drop(parent.remove(name));
        } else {
            drop(parent.insert(name.to_owned(), value.clone()));
        }
        next_generation(x);
    });
}

fn next_generation(x: &mut Value) {
    x["metadata"]["generation"] = json!(x["metadata"]["generation"].as_i64().unwrap() + 1);
}

/// Returns the state to compare. Omits the tested object, whose status changes, and the broker's
/// topics, which are kept when they are no longer needed.
fn rest(world: &World<Fleet>, (_, resource, _): Subject) -> BTreeMap<String, Value> {
    let mut rest = world.end();
    rest.retain(|key, _| {
        !key.starts_with(resource.split('.').next().unwrap()) && !key.starts_with("topic ")
    });
    rest
}

/// Applies each value to an idle object and reverts it. Counts the values that were malformed,
/// refused, applied, and reported with another reason.
async fn misused<Spec: DeserializeOwned>(
    world: &World<Fleet>,
    of: Subject,
    plans: impl Iterator<Item = (String, Value)>,
) -> [usize; 4] {
    let (_, resource, name) = of;
    let object = || world.get(resource, name);
    assert_eq!(object()["status"]["reason"], "AsWanted", "{:#}", object());
    let spec = object()["spec"].clone();
    let end = || {
        let mut end = but_for_restarts(world.end());
        // A topic that was created under another name stays on the broker.
        end.retain(|key, _| !key.starts_with("topic ") || *key == format!("topic {name}"));
        // The operator's CA stays when TLS is turned off, so that clients can go on trusting it.
        end.retain(|key, _| !key.starts_with("secrets default/rivven-x-generated-"));
        let cluster = end.get_mut("rivvenclusters.rivven.io default/x").unwrap();
        cluster["metadata"]["annotations"]["rivven.io/ca"].take();
        cluster["status"]["remembered"]["rivven.io/ca"].take();
        end
    };
    let (start, mut counts) = (end(), [0; 4]);
    for (path, value) in plans {
        let what = format!("{path} = {value}");
        let before = rest(world, of);
        set(world, of, &path, &value);
        world
            .settle()
            .await
            .unwrap_or_else(|why| panic!("{what}: {why}"));
        let now = object()["status"].clone();
        let accepted = items(&now["conditions"]).find(|c| c["type"] == "SpecAccepted");
        let refused = accepted.is_some_and(|c| c["status"] != "True");
        let unread = now["reason"] == "Malformed";
        let typed = serde_json::from_value::<Spec>(object()["spec"].clone());
        assert_eq!(
            unread,
            typed.is_err(),
            "{what}: what cannot be read is said: {now:#}"
        );
        if refused || unread {
            assert!(
                now["message"]
                    .as_str()
                    .is_some_and(|message| message.len() > 10),
                "{what}: says why: {now:#}"
            );
            // Renaming a connector removes it, which stops it even if the spec is refused.
            if unread || !["sources.0.name", "sinks.0.name"].contains(&path.as_str()) {
                differ_nowhere(
                    &before,
                    &rest(world, of),
                    &format!("{what}: refused, and nothing is changed"),
                );
            }
            counts[usize::from(!unread)] += 1;
        } else if now["reason"] == "AsWanted" {
            counts[2] += 1;
        } else {
            let shown = items(&now["conditions"]).any(|c| c["reason"] == now["reason"]);
            assert!(shown && now["message"] != "", "{what}: reported: {now:#}");
            counts[3] += 1;
        }
        world.edit(resource, name, |x| {
            x["spec"] = spec.clone();
            next_generation(x);
        });
        // Recovery from the wrong value may take time.
        for _ in 0..20 {
            world
                .settle()
                .await
                .unwrap_or_else(|why| panic!("{what}, set back: {why}"));
            if object()["status"]["reason"] == "AsWanted" {
                break;
            }
        }
        let mut end = end();
        let claims = |world: &BTreeMap<String, Value>| -> Vec<Value> {
            let claims = world.iter().filter(|(key, _)| key.starts_with(CLAIMS));
            claims
                .map(|(_, claim)| claim["status"]["capacity"].clone())
                .collect()
        };
        assert_eq!(claims(&start), claims(&end), "{what}, set back");
        // A claim's request stays just above its capacity: the API server rejects an equal one.
        for (key, claim) in &start {
            if key.starts_with(CLAIMS) {
                end.insert(key.clone(), claim.clone());
            }
        }
        differ_nowhere(&start, &end, &format!("{what}, set back"));
    }
    counts
}

fn tell(what: &str, counts: [usize; 4], total: usize) {
    let ([unread, refused, in_force, reported], plans) = (counts, counts.iter().sum::<usize>());
    println!(
        "{what}, oracle 10: plans: {plans} of {total}: {unread} cannot be read, {refused} refused, {in_force} in force, {reported} reported"
    );
}

/// Tests one quarter of the values of a cluster's properties.
async fn quarter(which: usize) {
    let world = World::<Fleet>::started();
    // Expansions are infeasible here, so that a larger size can be reverted.
    world.sim.volumes(rivven_sim::VolumeBehaviour::Infeasible);
    // The segment size is set, because a revert that only removes it keeps the size in force.
    world.apply(cluster(&json!({
        "replicas": 1, "version": "0.0.22", "storage": { "size": "1Gi" },
        "config": { "logSegmentBytes": 16_777_216 },
    })));
    // The first rollout makes the operator record a working spec to roll back to.
    for level in ["debug", "info"] {
        change(&world, &json!({ "config": { "logLevel": level } }));
        ready(&world, 1).await.unwrap();
    }
    let all = plans::<RivvenCluster>(&Value::Null);
    let total = all.len();
    let some = few(8, all.into_iter().skip(which).step_by(4));
    let counts = misused::<RivvenClusterSpec>(&world, CLUSTER, some.into_iter()).await;
    tell(&format!("a cluster, {which} of 4"), counts, total);
}

/// Tests every `nth` value of the properties of an object that uses a released broker.
async fn every<K: CustomResourceExt, Spec: DeserializeOwned>(
    nth: usize,
    of: Subject,
    object: Value,
) {
    let world = World::<Fleet>::with_ready(released()).await;
    let all = plans::<K>(&object["spec"]);
    world.apply_and_settle(object).await;
    let total = all.len();
    // The partition count cannot be reverted, because partitions are never removed.
    let some = all
        .into_iter()
        .filter(|(path, _)| path != "partitions")
        .step_by(nth);
    let counts = misused::<Spec>(&world, of, some).await;
    tell(of.0, counts, total);
}

#[tokio::test(start_paused = true)]
async fn every_cluster_property_can_be_changed_and_reverted_part_1() {
    quarter(0).await;
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn every_connect_property_can_be_changed_and_reverted() {
        let spec = json!({
            "sources": [{ "name": "a", "connector": "datagen", "topic": "t-a", "datagen": { "eventsPerSecond": 5 } }],
            "sinks": [{ "name": "out", "connector": "stdout", "topics": ["t-a"], "consumerGroup": "g", "startOffset": "earliest" }],
        });
        every::<RivvenConnect, RivvenConnectSpec>(13, CONNECT, connect(&spec)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn every_topic_property_can_be_changed_and_reverted() {
        let spec = json!({ "clusterRef": { "name": "x" }, "partitions": 2 });
        every::<RivvenTopic, RivvenTopicSpec>(1, TOPIC, topic("orders", &spec)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn every_cluster_property_can_be_changed_and_reverted_part_2() {
        quarter(1).await;
    }

    #[tokio::test(start_paused = true)]
    async fn every_cluster_property_can_be_changed_and_reverted_part_3() {
        quarter(2).await;
    }

    #[tokio::test(start_paused = true)]
    async fn every_cluster_property_can_be_changed_and_reverted_part_4() {
        quarter(3).await;
    }
}
