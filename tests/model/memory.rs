//! The operator's recorded state survives when users replace, rename, delete or restore its objects, or
//! when other tools write to them.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::{
    CLAIMS, CLUSTERS, SETS, Served, TOPICS, World, assert_reason, change, cluster, ready, records,
    released, replace, restarted, status, text, topic, topic_of_x, until, until_reason,
};
use rivven_operator::annotations;
use rivven_operator::names;
use rivven_sim::Verb;
use rivven_test_support::manual;
use serde_json::{Value, json};

fn three() -> Value {
    cluster(&json!({ "replicas": 3, "version": "0.1.0", "storage": { "size": "1Gi" } }))
}

fn metadata<B: Served>(world: &World<B>, resource: &str, name: &str) -> Value {
    let object = world.find(resource, name);
    let mut metadata = object.unwrap_or_default()["metadata"].take();
    metadata["resourceVersion"] = Value::Null;
    // A recorded request stays in the status alone.
    metadata["annotations"][annotations::RESTARTED_AT.key] = Value::Null;
    metadata
}

fn annotate<B: Served>(world: &World<B>, kind: &str, name: &str, annotations: &Value) {
    world.apply(json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": kind,
        "metadata": { "name": name, "annotations": annotations },
    }));
}

/// Returns the phases that the objects of a resource had after version `since`.
fn phases<B: Served>(world: &World<B>, resource: &str, since: u64) -> BTreeSet<String> {
    let changes = world.sim.history().into_iter();
    let of_it = changes.filter(|change| {
        change.version > since && resource.starts_with(&format!("{}.", change.key.plural))
    });
    of_it
        .filter_map(|change| {
            let phase = change.after?.pointer("/status/phase")?.as_str()?.to_owned();
            Some(phase)
        })
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_cluster_keeps_its_state_after_kubectl_replace() {
    let mut world = World::<Clustered>::started();
    world.apply(three());
    let restart = json!({ annotations::RESTARTED_AT.key: "yesterday" });
    annotate(&world, "RivvenCluster", "x", &restart);
    ready(&world, 3).await.unwrap();
    let (pods, before) = (
        world.each("pods", "/metadata/uid"),
        metadata(&world, CLUSTERS, "x"),
    );
    assert!(before["annotations"][annotations::FORMED.key].is_string());
    for runs in [true, false] {
        if !runs {
            world.stop();
        }
        let since = world.sim.version();
        replace(&world, &three()).await;
        if !runs {
            world.start(|_| {});
        }
        ready(&world, 3).await.unwrap();
        assert_eq!(metadata(&world, CLUSTERS, "x"), before);
        assert_eq!(
            world.each("pods", "/metadata/uid"),
            pods,
            "no broker is restarted"
        );
        let ready = BTreeSet::from(["Ready".to_owned()]);
        assert_eq!(phases(&world, CLUSTERS, since), ready);
    }

    // Without its recorded state, the operator would form an empty cluster after all volumes are lost.
    world.stop();
    replace(&world, &three()).await;
    for ordinal in 0..3 {
        let (pod, claim) = (names::pod("x", ordinal), names::claim("x", ordinal));
        world.delete(CLAIMS, &claim);
        world.delete("pods", &pod);
    }
    world.sim.settle();
    world.start(|_| {});
    until_reason(&world, "MembershipLost").await;
    assert_eq!(world.fleet.begun(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_topic_object_still_owns_its_topic_after_kubectl_replace() {
    let mut world = World::<Fleet>::started();
    world.apply(released());
    let file = topic_of_x("a", &json!({ "deleteOnRemove": true }));
    world.apply_and_settle(file.clone()).await;
    let before = metadata(&world, TOPICS, "a");
    assert!(before["annotations"][annotations::TOPIC_MARK.key].is_string());
    for runs in [true, false] {
        if !runs {
            world.stop();
        }
        let since = world.sim.version();
        replace(&world, &file).await;
        if !runs {
            world.start(|_| {});
        }
        world.settle().await.unwrap();
        assert_eq!(metadata(&world, TOPICS, "a"), before);
        let ready = BTreeSet::from(["Ready".to_owned()]);
        assert_eq!(phases(&world, TOPICS, since), ready);
    }
    world.delete(TOPICS, "a");
    world.settle().await.unwrap();
    assert!(world.fleet.topics().is_empty(), "it is still its object's");
}

/// Restarts the brokers by editing their pod template directly. Returns the uids of the new pods.
async fn restart_by_template(world: &World<Clustered>, template: &Value) -> Vec<Value> {
    let before = world.each("pods", "/metadata/uid");
    world.apply(json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": { "name": "rivven-x" },
        "spec": { "template": template },
    }));
    let restarted = || {
        let is_new = |uid: &Value| !before.contains(uid);
        world.each("pods", "/metadata/uid").iter().all(is_new)
            && status(world)["reason"] == "AsWanted"
    };
    until(world, "restarted", |_| restarted()).await;
    ready(world, 3).await.unwrap();
    world.each("pods", "/metadata/uid")
}

#[tokio::test(start_paused = true)]
async fn a_renamed_topic_object_takes_over_the_topic_and_its_records() {
    let world = World::<Fleet>::started();
    world.apply(released());
    let spec =
        json!({ "clusterRef": { "name": "x" }, "topicName": "orders", "deleteOnRemove": true });
    world.apply_and_settle(topic("old", &spec)).await;
    world.fleet.publish("orders", 0, 5, None);
    // A deployment tool first creates the new objects of a commit, then deletes the removed ones.
    world.sim.advance(Duration::from_secs(1));
    world.apply_and_settle(topic("new", &spec)).await;
    let new = || world.get(TOPICS, "new")["status"].take();
    assert_reason(&new(), "TopicConflict");
    world.delete(TOPICS, "old");
    world.settle().await.unwrap();
    assert!(world.find(TOPICS, "old").is_none());
    assert_reason(&new(), "AsWanted");
    assert_eq!(world.fleet.read("orders", 0).0.len(), 5);
    // The new object owns the topic, so deleting the object deletes the topic.
    world.delete(TOPICS, "new");
    world.settle().await.unwrap();
    assert!(world.fleet.topics().is_empty());
}

const AUTH: &str = "rivven-x-auth";

fn token<B: Served>(world: &World<B>) -> Option<Value> {
    let secret = world.find("secrets", AUTH)?;
    Some(secret["data"]["token"].clone())
}

/// The page that documents how to restore a cluster.
const PAGE: &str = include_str!("../../docs/protect/restore.md");

/// The resources that the operator creates, which a backup of the whole namespace includes.
const MADE: [&str; 6] = [
    "secrets",
    "configmaps",
    "services",
    "poddisruptionbudgets.policy",
    "networkpolicies.networking.k8s.io",
    SETS,
];

/// The metadata fields that Velero keeps.
const KEPT: [&str; 4] = ["name", "labels", "annotations", "finalizers"];

/// Deletes the namespace's objects, then restores `kinds` as a backup tool does: with new uids, and
/// without owners or statuses. The operator runs during the restore.
async fn restore<B: Served>(world: &mut World<B>, kinds: &[&str]) {
    world.stop();
    let saved: Vec<Value> = kinds.iter().flat_map(|kind| world.list(kind)).collect();
    for kind in [TOPICS, CLUSTERS, CLAIMS] {
        for object in world.list(kind) {
            let name = object["metadata"]["name"].as_str().unwrap();
            if kind != CLAIMS {
                let release = |object: &mut Value| object["metadata"]["finalizers"] = json!([]);
                world.edit(kind, name, release);
            }
            world.delete(kind, name);
        }
        world.sim.settle();
    }
    let left = |kind: &&str| !world.list(kind).is_empty();
    let left: Vec<_> = MADE
        .into_iter()
        .chain(["pods", CLAIMS])
        .filter(left)
        .collect();
    assert!(left.is_empty(), "{left:?}");
    world.fleet.stopped().await;

    world.start(|_| {});
    for mut object in saved {
        let before = object["metadata"]["uid"].take();
        let metadata = object["metadata"].as_object_mut().unwrap();
        metadata.retain(|field, _| KEPT.contains(&&**field));
        object.as_object_mut().unwrap().remove("status");
        if let Some(Value::Object(spec)) = object.get_mut("spec") {
            // Drops the cluster IPs of a Service and the volume name of a claim.
            spec.retain(|field, _| !matches!(&**field, "clusterIP" | "clusterIPs" | "volumeName"));
        }
        let made = world.sim.apply(object);
        let uid = &made["metadata"]["uid"];
        assert_ne!(*uid, before);
        if made["kind"] == "PersistentVolumeClaim" {
            let (before, uid) = (before.as_str().unwrap(), uid.as_str().unwrap());
            world.fleet.carry(before, uid);
        }
    }
}

/// Runs the commands in a section of `docs/protect/restore.md`.
fn follow<B: Served>(world: &World<B>, section: &str) {
    let code = manual::blocks(manual::section(PAGE, section).unwrap(), "bash").concat();
    let commands = code.lines().filter(|line| line.starts_with("kubectl "));
    let commands: Vec<&str> = commands.collect();
    assert!(!commands.is_empty(), "{section}");
    for command in commands {
        match command.split_whitespace().collect::<Vec<_>>()[..] {
            ["kubectl", "annotate", kind, "--all", annotation] => {
                let (resource, kind) = match kind {
                    "rivvenclusters" => (CLUSTERS, "RivvenCluster"),
                    "rivventopics" => (TOPICS, "RivvenTopic"),
                    other => panic!("{other}"),
                };
                let annotations = match annotation.split_once('=') {
                    Some((key, value)) => json!({ key: value }),
                    None => json!({ annotation.strip_suffix('-').unwrap(): null }),
                };
                for object in world.list(resource) {
                    let name = object["metadata"]["name"].as_str().unwrap();
                    annotate(world, kind, name, &annotations);
                }
            }
            ["kubectl", "delete", kinds, "--selector", selector] => {
                let (selector, required) = selector.split_once(',').unwrap();
                let (label, value) = selector.split_once('=').unwrap();
                for resource in MADE {
                    let kind = resource.split('.').next().unwrap();
                    assert!(kinds.split(',').any(|named| named == kind), "{kind}");
                    for object in world.list(resource) {
                        let metadata = &object["metadata"];
                        if metadata["labels"][label] == value
                            && metadata["labels"][required].is_string()
                        {
                            let name = metadata["name"].as_str().unwrap();
                            world.delete(resource, name);
                        }
                    }
                }
            }
            _ => panic!("{command}"),
        }
    }
}

/// Waits until the cluster and its topic are Ready.
async fn all_ready<B: Served>(world: &World<B>) {
    let is_ready = || {
        let cluster = status(world)["reason"] == "AsWanted";
        cluster && world.phase(TOPICS, "orders") == "Ready"
    };
    until(world, "all Ready", |_| is_ready()).await;
}

#[tokio::test(start_paused = true)]
async fn a_released_broker_is_restored_by_the_documented_steps() {
    let mut world = World::<Fleet>::started();
    world.apply(released());
    let spec = json!({ "clusterRef": { "name": "x" }, "deleteOnRemove": true });
    world.apply(topic("orders", &spec));
    all_ready(&world).await;
    world.fleet.publish("orders", 0, 5, None);
    restore(&mut world, &[CLAIMS, CLUSTERS, TOPICS]).await;
    until_reason(&world, "StaleVolume").await;
    follow(&world, "Adopt volumes and topics");
    all_ready(&world).await;
    follow(&world, "Finish");
    world.settle().await.unwrap();
    all_ready(&world).await;
    assert_eq!(world.fleet.read("orders", 0).0.len(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_restored_from_a_backup_of_its_whole_namespace() {
    let mut world = World::<Clustered>::with_ready(three()).await;
    records::fill(&world, 2).await;
    let spec = json!({ "clusterRef": { "name": "x" }, "partitions": 2, "replicationFactor": 3 });
    world.apply(topic("orders", &spec));
    world.annotate(TOPICS, "orders", annotations::ADOPT_TOPIC.key, Some("true"));
    all_ready(&world).await;
    world.annotate(TOPICS, "orders", annotations::ADOPT_TOPIC.key, None);
    let everything: Vec<&str> = [CLAIMS]
        .into_iter()
        .chain(MADE)
        .chain([CLUSTERS, TOPICS])
        .collect();
    restore(&mut world, &everything).await;
    until_reason(&world, "NameCollision").await;
    let message = status(&world)["message"].clone();
    for kind in ["Secret", "ConfigMap", "StatefulSet"] {
        assert!(message.as_str().unwrap().contains(kind), "{message}");
    }
    follow(&world, "Remove what the operator creates itself");
    follow(&world, "Adopt volumes and topics");
    all_ready(&world).await;
    follow(&world, "Finish");
    ready(&world, 3).await.unwrap();
    all_ready(&world).await;
    assert_eq!(records::lost(&world).await, 0);
    assert_eq!(world.fleet.begun(), 1, "they still are one cluster");
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_change_without_a_restart_is_written_once() {
        let world = World::<Clustered>::with_ready(three()).await;
        // In the second round, the operator has recorded a working spec to roll back to.
        for (seconds, restart) in [(5, "1"), (6, "2")] {
            let before = world.log().counts();
            change(&world, &json!({ "minReadySeconds": seconds }));
            ready(&world, 3).await.unwrap();
            world.settle().await.unwrap();
            let mut written = Vec::new();
            for ((key, verb), count) in world.log().counts() {
                let new = count - before.get(&(key.clone(), verb)).unwrap_or(&0);
                if new > 0 && ["configmaps", "statefulsets"].contains(&key.plural.as_str()) {
                    written.push((key.plural, verb, new));
                }
            }
            let once = ["configmaps", "statefulsets"].map(|of| (of.to_owned(), Verb::Update, 1));
            assert_eq!(written, once);
            let pods = world.each("pods", "/metadata/uid");
            let restart = json!({ annotations::RESTARTED_AT.key: restart });
            annotate(&world, "RivvenCluster", "x", &restart);
            restarted(&world, &pods).await;
            ready(&world, 3).await.unwrap();
            world.settle().await.unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn foreign_fields_survive_stateful_set_replacement() {
        let world = World::<Clustered>::with_ready(three()).await;
        let template = json!({
            "metadata": { "annotations": { "kubectl.kubernetes.io/restartedAt": "now", "tool/config": "7" } },
            "spec": { "hostAliases": [{ "ip": "10.0.0.1", "hostnames": ["mirror"] }] },
        });
        let pods = restart_by_template(&world, &template).await;
        let get = || world.get(SETS, "rivven-x");
        world.apply(
            json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "tool" } }),
        );
        let uid = metadata(&world, "configmaps", "tool")["uid"].take();
        let owner = json!({ "apiVersion": "v1", "kind": "ConfigMap", "name": "tool", "uid": uid });
        world.edit(SETS, "rivven-x", |set| {
            let metadata = &mut set["metadata"];
            metadata["labels"]["tool/team"] = json!("a");
            metadata["annotations"]["tool/checksum"] = json!("1");
            metadata["finalizers"] = json!(["tool/hold"]);
            metadata["ownerReferences"]
                .as_array_mut()
                .unwrap()
                .push(owner.clone());
            set["spec"]["minReadySeconds"] = json!(3);
        });
        let before = get();
        change(&world, &json!({ "storage": { "size": "2Gi" } }));
        until(&world, "deleted", |_| {
            get()["metadata"]["deletionTimestamp"].is_string()
        })
        .await;
        // The other tool removes its finalizer.
        world.edit(SETS, "rivven-x", |set| {
            let finalizers = set["metadata"]["finalizers"].as_array_mut().unwrap();
            finalizers.retain(|one| one != "tool/hold");
        });
        ready(&world, 3).await.unwrap();
        let after = get();
        assert_ne!(after["metadata"]["uid"], before["metadata"]["uid"]);
        for field in ["labels", "finalizers", "ownerReferences"] {
            assert_eq!(after["metadata"][field], before["metadata"][field]);
        }
        assert_eq!(after["metadata"]["annotations"]["tool/checksum"], "1");
        for field in ["template", "minReadySeconds"] {
            assert_eq!(after["spec"][field], before["spec"][field]);
        }
        assert_eq!(world.each("pods", "/metadata/uid"), pods);
        let map = metadata(&world, "configmaps", "rivven-x-config");
        assert!(
            map["annotations"][annotations::REPLACED.key].is_null(),
            "{map:#}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_deleted_token_secret_is_restored_without_restarting_brokers() {
        let world = World::<Clustered>::with_ready(three()).await;
        let (pods, before) = (world.each("pods", "/metadata/uid"), token(&world));
        world.delete("secrets", AUTH);
        until(&world, "the Secret", |_| token(&world).is_some()).await;
        assert!(token(&world) == before, "brokers know no other");
        ready(&world, 3).await.unwrap();
        assert_eq!(world.each("pods", "/metadata/uid"), pods);
    }

    #[tokio::test(start_paused = true)]
    async fn brokers_whose_token_is_lost_keep_running_until_a_user_deletes_their_pods() {
        let mut world = World::<Clustered>::with_ready(three()).await;
        records::fill(&world, 2).await;
        let pods = world.each("pods", "/metadata/uid");
        world.stop();
        world.delete("secrets", AUTH);
        world.start(|_| {});
        until_reason(&world, "TokenRefused").await;
        // A requested restart is not carried out either, because it would split the cluster.
        let restart = json!({ annotations::RESTARTED_AT.key: "now" });
        annotate(&world, "RivvenCluster", "x", &restart);
        tokio::time::sleep(Duration::from_mins(1)).await;
        until_reason(&world, "TokenRefused").await;
        let message = text(&status(&world)["message"]);
        let way_out = "kubectl delete pods --namespace default --selector rivven.io/cluster=x";
        assert!(message.contains(way_out), "{message}");
        assert_eq!(world.each("pods", "/metadata/uid"), pods);
        assert_eq!(records::lost(&world).await, 0, "clients notice nothing");

        for pod in world.list("pods") {
            assert_eq!(pod["metadata"]["labels"]["rivven.io/cluster"], "x");
            let name = pod["metadata"]["name"].as_str().unwrap();
            world.delete("pods", name);
        }
        ready(&world, 3).await.unwrap();
        assert_eq!(records::lost(&world).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn foreign_pod_template_annotations_are_kept_without_a_second_restart() {
        let world = World::<Clustered>::with_ready(three()).await;
        // The annotation of `kubectl rollout restart`, and one of another tool.
        let annotations = json!({ "kubectl.kubernetes.io/restartedAt": "now", "tool/config": "7" });
        let template = json!({ "metadata": { "annotations": annotations } });
        let pods = restart_by_template(&world, &template).await;
        change(&world, &json!({ "minReadySeconds": 5 }));
        ready(&world, 3).await.unwrap();
        let set = world.get(SETS, "rivven-x");
        let accepted = set["metadata"]["annotations"][annotations::ACCEPTED_SPEC.key].as_str();
        let accepted = accepted.unwrap();
        assert!(accepted.contains(r#""minReadySeconds":5"#), "{accepted}");
        let found = &set["spec"]["template"]["metadata"]["annotations"];
        for (key, value) in annotations.as_object().unwrap() {
            assert_eq!(found[key], *value, "{found:#}");
        }
        assert_eq!(world.each("pods", "/metadata/uid"), pods);
    }

    #[tokio::test(start_paused = true)]
    async fn a_kubectl_restart_is_not_repeated_after_the_stateful_set_is_deleted() {
        let world = World::<Clustered>::with_ready(three()).await;
        let annotations = json!({ "kubectl.kubernetes.io/restartedAt": "now" });
        let template = json!({ "metadata": { "annotations": annotations } });
        let pods = restart_by_template(&world, &template).await;
        let sets = world.each(SETS, "/metadata/uid");
        world.orphan(SETS, "rivven-x");
        ready(&world, 3).await.unwrap();
        assert_ne!(world.each(SETS, "/metadata/uid"), sets, "it is made anew");
        assert_eq!(world.each("pods", "/metadata/uid"), pods);
    }
}
