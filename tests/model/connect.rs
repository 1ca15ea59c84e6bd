//! RivvenConnect objects, with the real operator on the Kubernetes model: no connector runs twice while
//! workers scale, secret values stay in Secrets, and a failing connector does not affect the others.

pub(crate) mod defaults;
mod edits;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::support::broker::Fleet;
use crate::support::connects::CONNECTS;
use crate::support::{
    CLUSTERS, SETS, World, assert_in_phase, assert_message, assert_phase, cluster, connect, items,
    over, topic_of_x,
};
use k8s_openapi::ByteString;
use rivven_sim::{Behaviour, Kind};
use serde_json::{Value, json};

const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

fn sources(names: &[&str]) -> Value {
    names
        .iter()
        .map(|name| json!({ "name": name, "connector": "datagen", "topic": format!("t-{name}") }))
        .collect()
}

/// Creates a Ready cluster, and a RivvenConnect with six sources and a sink.
async fn begun(world: &mut World<Fleet>, spec: Value) {
    world.apply(cluster(&json!({ "replicas": 1 })));
    world.settle().await.unwrap();
    let all = over(
        json!({
            "sources": sources(&NAMES),
            "sinks": [{ "name": "out", "connector": "stdout", "topics": ["t-*"], "consumerGroup": "g" }],
        }),
        &spec,
    );
    world.apply_and_settle(connect(&all)).await;
}

fn change(world: &World<Fleet>, spec: &Value) {
    world.change("RivvenConnect", "p", spec);
}

fn status(world: &World<Fleet>) -> Value {
    world.get(CONNECTS, "p")["status"].take()
}

fn state(world: &World<Fleet>, name: &str) -> String {
    let status = status(world);
    let found = items(&status["connectors"])
        .find(|c| c["name"] == name)
        .unwrap();
    found["state"].as_str().unwrap().to_owned()
}

/// Returns the connectors that each worker pod runs, by pod name.
fn running(world: &World<Fleet>) -> BTreeMap<String, BTreeSet<String>> {
    let pods = world.list("pods");
    pods.iter()
        .filter_map(|pod| {
            let runs = pod["metadata"]["annotations"]["rivven.io/connectors"].as_str()?;
            Some((
                pod["metadata"]["name"].as_str()?.to_owned(),
                runs.split(',').map(str::to_owned).collect(),
            ))
        })
        .collect()
}

/// Checks that no connector runs in two pods at once, until this guard is dropped.
struct Guard(tokio::task::JoinHandle<()>);

impl Guard {
    fn over(world: &World<Fleet>) -> Self {
        let sim = world.sim.clone();
        Self(tokio::spawn(async move {
            loop {
                let mut seen = BTreeSet::new();
                for pod in sim.list("pods") {
                    let runs = pod["metadata"]["annotations"]["rivven.io/connectors"]
                        .as_str()
                        .unwrap_or_default();
                    for connector in runs.split(',').filter(|c| !c.is_empty()) {
                        assert!(
                            seen.insert(connector.to_owned()),
                            "{connector} is active twice"
                        );
                    }
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }))
    }

    /// Fails the test if a connector ran in two pods at once.
    async fn end(self) {
        self.0.abort();
        assert!(
            self.0.await.unwrap_err().is_cancelled(),
            "a connector was active twice"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn connector_waits_for_a_topic_that_a_rivven_topic_manages() {
    let mut world = World::<Fleet>::started();
    // This topic cannot be created yet, because the broker does not replicate.
    world.apply(topic_of_x(
        "orders",
        &json!({ "partitions": 12, "replicationFactor": 2 }),
    ));
    let source = json!({ "name": "a", "connector": "datagen", "topic": "orders", "topicConfig": { "partitions": 4 } });
    begun(
        &mut world,
        json!({ "sources": [source, sources(&["b"])[0]], "sinks": [] }),
    )
    .await;
    assert_eq!(world.fleet.writes(), ["create t-b 1"]);
    assert_eq!(
        (state(&world, "a").as_str(), state(&world, "b").as_str()),
        ("Refused", "Running")
    );
    assert_message(&status(&world), "RivvenTopic default/orders");

    world.apply(topic_of_x(
        "orders",
        &json!({ "partitions": 12, "replicationFactor": 1 }),
    ));
    tokio::time::sleep(Duration::from_mins(1)).await;
    world.settle().await.unwrap();
    assert_eq!(world.fleet.topics()["orders"].partitions, 12);
    assert_eq!(
        (
            state(&world, "a").as_str(),
            world.phase(CONNECTS, "p").as_str()
        ),
        ("Running", "Ready")
    );
}

#[tokio::test(start_paused = true)]
async fn foreign_objects_are_left_unchanged_and_deletion_completes() {
    let mut world = World::<Fleet>::new(1);
    world.apply(json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "rivven-connect-p", "namespace": "default" },
        "spec": {
            "replicas": 0, "selector": { "matchLabels": { "a": "b" } },
            "template": { "metadata": { "labels": { "a": "b" } }, "spec": { "containers": [{ "name": "c", "image": "i" }] } },
        },
    }));
    let foreign = world.get("deployments.apps", "rivven-connect-p")["spec"].clone();
    world.start(|_| {});
    begun(&mut world, json!({})).await;
    assert_eq!(status(&world)["reason"], "NameCollision");
    assert_eq!(
        world.get("deployments.apps", "rivven-connect-p")["spec"],
        foreign
    );
    world.delete("deployments.apps", "rivven-connect-p");
    tokio::time::sleep(Duration::from_mins(1)).await;
    world.settle().await.unwrap();
    assert_eq!(world.phase(CONNECTS, "p"), "Ready");

    // The cluster is deleted first. The RivvenConnect reports that, and can still be deleted.
    world.delete(CLUSTERS, "x");
    world.settle().await.unwrap();
    assert_eq!(status(&world)["reason"], "ClusterNotFound");
    world.delete(CONNECTS, "p");
    world.settle().await.unwrap();
    assert!(world.find(CONNECTS, "p").is_none());
    assert!(running(&world).is_empty());
    assert!(
        world
            .sim
            .world()
            .keys()
            .all(|key| !key.contains("rivven-connect-p")),
        "everything went with it"
    );
}

/// Makes finite sources end soon after they start.
fn let_end(world: &World<Fleet>) {
    world.behave(|pod| (pod["spec"]["restartPolicy"] == "OnFailure").then_some(Behaviour::Ends));
}

#[tokio::test(start_paused = true)]
async fn unused_service_monitor_service_and_secret_data_are_removed() {
    let mut world = World::<Fleet>::new(1);
    let monitors = Kind {
        status: false,
        ..Kind::custom(
            "monitoring.coreos.com",
            "v1",
            "servicemonitors",
            "ServiceMonitor",
        )
    };
    world.sim.serve(monitors);
    world.start(|_| {});
    let data = json!({ "password": "aHVudGVyMg==" });
    world.apply(json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "login" }, "data": data }));
    let sink = json!({ "name": "out", "connector": "stdout", "topics": ["t-a"], "consumerGroup": "g", "configSecretRef": "login" });
    let monitored = json!({ "metrics": { "serviceMonitor": true } });
    begun(
        &mut world,
        json!({ "sources": sources(&["a"]), "sinks": [sink], "settings": monitored }),
    )
    .await;
    let held = || {
        let secret = world.get("secrets", "rivven-connect-p");
        secret["data"]
            .as_object()
            .unwrap()
            .keys()
            .cloned()
            .collect::<Vec<_>>()
    };
    let is_there = |resource: &str| world.find(resource, "rivven-connect-p").is_some();
    assert_eq!(held(), ["SINK_KEY_out_KEY_password", "salt"]);
    assert!(is_there("servicemonitors.monitoring.coreos.com") && is_there("services"));

    change(
        &world,
        &json!({ "sinks": [], "settings": { "metrics": { "serviceMonitor": false } } }),
    );
    world.settle().await.unwrap();
    assert_eq!(held(), ["salt"]);
    assert!(!is_there("servicemonitors.monitoring.coreos.com") && is_there("services"));
    change(
        &world,
        &json!({ "settings": { "metrics": { "enabled": false }, "health": { "enabled": false } } }),
    );
    world.settle().await.unwrap();
    assert!(!is_there("services"));
    let before = world.log().0.len();
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_eq!(
        world.log().0.len(),
        before,
        "nobody looks for it any more: {:?}",
        world.log().lines().last()
    );

    let all = json!({ "metrics": { "enabled": true, "serviceMonitor": true }, "health": { "enabled": true } });
    change(&world, &json!({ "settings": all }));
    world.settle().await.unwrap();
    assert!(is_there("servicemonitors.monitoring.coreos.com") && is_there("services"));
    assert_eq!(world.phase(CONNECTS, "p"), "Ready", "{:#}", status(&world));
}

#[tokio::test(start_paused = true)]
async fn worker_whose_pods_are_refused_is_reported() {
    let mut world = World::<Fleet>::started();
    let full = "exceeded quota: compute, requested: pods=1, used: pods=3, limited: pods=3";
    world.behave(|pod| {
        let is_worker = pod["metadata"]["annotations"]["rivven.io/connectors"].is_string();
        is_worker.then(|| Behaviour::Forbidden(full.to_owned()))
    });
    begun(&mut world, json!({})).await;
    let reported = status(&world);
    assert_phase(&reported, "Degraded", "PodRefused");
    assert_message(&reported, full);
    world.behave(|_| Some(Behaviour::Ok));
    world.settle().await.unwrap();
    assert_eq!(world.phase(CONNECTS, "p"), "Ready");
}

#[tokio::test(start_paused = true)]
async fn deleted_secret_does_not_leak_through_a_worker_error() {
    let mut world = World::<Fleet>::started();
    let login = json!({ "url": "aHVudGVyMg==" });
    world.apply(json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "login" }, "data": login }));
    let mut source = sources(&["a"])[0].clone();
    source["configSecretRef"] = json!("login");
    begun(&mut world, json!({ "sources": [source], "sinks": [] })).await;
    assert_eq!(state(&world, "a"), "Running", "{:#}", status(&world));
    // Without the cluster, the operator renders nothing and no longer knows the Secret's values.
    world.delete(CLUSTERS, "x");
    world.delete("secrets", "login");
    tokio::time::sleep(Duration::from_mins(6)).await;
    world.fleet.fail("source/a", Some("no route to hunter2"));
    tokio::time::sleep(Duration::from_mins(1)).await;
    let reported = status(&world);
    assert_eq!(reported["connectors"][0]["errors"], 1, "{reported:#}");
    assert!(!reported.to_string().contains("hunter2"), "{reported:#}");
}

#[tokio::test(start_paused = true)]
async fn object_mutated_by_an_admission_policy_is_written_once() {
    let mut world = World::<Fleet>::new(1);
    let from = |registry: &'static str| {
        move |object: &mut Value| {
            let image = object.pointer_mut("/spec/template/spec/containers/0/image");
            if let Some(image) = image {
                *image = json!(format!(
                    "{registry}/{}",
                    image.as_str().unwrap().rsplit('/').next().unwrap()
                ));
            }
        }
    };
    world.sim.mutate(from("mirror.example"));
    world.start(|_| {});
    begun(&mut world, json!({})).await;
    let is_well = |world: &World<Fleet>| {
        assert_in_phase(&crate::support::status(world), "Ready");
        assert_eq!(world.phase(CONNECTS, "p"), "Ready", "{:#}", status(world));
    };
    is_well(&world);
    let before = world.log().0.len();
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_eq!(
        world.log().0.len(),
        before,
        "{:?}",
        world.log().lines().last()
    );

    // Outside changes are still reverted, and a changed spec is still applied.
    world.apply(json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "rivven-connect-p" }, "spec": { "replicas": 0 },
    }));
    crate::support::change(&world, &json!({ "config": { "logLevel": "debug" } }));
    world.settle().await.unwrap();
    is_well(&world);
    assert_eq!(running(&world).len(), 1);
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn no_connector_is_active_twice_while_workers_scale() {
        let mut world = World::<Fleet>::started();
        begun(&mut world, json!({})).await;
        assert_eq!(world.phase(CONNECTS, "p"), "Ready", "{:#}", status(&world));
        assert_eq!(running(&world).len(), 1);
        let guard = Guard::over(&world);
        for workers in [3, 2, 5, 0, 1, 4] {
            change(&world, &json!({ "replicas": workers }));
            world.settle().await.unwrap();
            let active: usize = running(&world).values().map(BTreeSet::len).sum();
            assert_eq!(
                active,
                if workers == 0 { 0 } else { 7 },
                "{workers} workers: {:?}",
                running(&world)
            );
            assert!(running(&world).len() <= workers, "{:?}", running(&world));
            assert_eq!(world.phase(CONNECTS, "p"), "Ready", "{:#}", status(&world));
        }
        guard.end().await;
        let deployments = world.list("deployments.apps").len();
        assert_eq!(
            deployments,
            running(&world).len(),
            "workers without connectors do not exist"
        );
        let status = status(&world);
        assert_eq!(
            status["selector"],
            "app.kubernetes.io/component=worker,app.kubernetes.io/instance=p,app.kubernetes.io/name=rivven-connect,!batch.kubernetes.io/job-name"
        );
        assert_eq!(status["running"], "7/7");
        // While idle, the operator only polls the workers.
        let before = world.log().0.len();
        tokio::time::sleep(Duration::from_mins(1)).await;
        assert_eq!(world.log().0.len(), before, "a connect at rest is silent");
    }

    #[tokio::test(start_paused = true)]
    async fn topics_are_created_first_and_patterns_match_new_topics() {
        let mut world = World::<Fleet>::started();
        let source = json!({ "name": "a", "connector": "datagen", "topic": "t-a", "topicConfig": { "partitions": 4 } });
        // The bundled worker would match the pattern itself.
        let spec = json!({ "image": "rivven-worker", "sources": [source] });
        begun(&mut world, spec).await;
        assert_eq!(world.fleet.writes(), ["create t-a 4"]);
        assert_eq!(world.fleet.topics()["t-a"].partitions, 4);
        let files = |world: &World<Fleet>| {
            let mut data = world.get("configmaps", "rivven-connect-p-config")["data"].take();
            data["accepted.json"].take();
            data.to_string()
        };
        assert!(
            files(&world).contains("t-a") && !files(&world).contains("t-*"),
            "{}",
            files(&world)
        );

        // A connector waits for a topic that is not created automatically, and blocks no other connector.
        change(
            &world,
            &json!({
                "settings": { "topic": { "autoCreate": false } },
                "sinks": [
                    { "name": "out", "connector": "stdout", "topics": ["t-*"], "consumerGroup": "g" },
                    { "name": "late", "connector": "stdout", "topics": ["late"], "consumerGroup": "g" },
                ],
            }),
        );
        world.settle().await.unwrap();
        assert_eq!(
            (
                state(&world, "out").as_str(),
                state(&world, "late").as_str()
            ),
            ("Running", "Refused")
        );
        assert_eq!(status(&world)["phase"], "Degraded");
        let topic = crate::support::broker::Topic {
            partitions: 1,
            config: crate::support::broker::defaults(),
        };
        world.fleet.put("data-rivven-x-0", "late", topic);
        tokio::time::sleep(Duration::from_mins(6)).await;
        world.settle().await.unwrap();
        assert_eq!(state(&world, "late"), "Running");
        assert_eq!(status(&world)["phase"], "Ready");
    }

    #[tokio::test(start_paused = true)]
    async fn refused_topic_blocks_only_the_connectors_that_need_it() {
        let mut world = World::<Fleet>::started();
        world.fleet.refuse("t-b", true);
        let sink = |name: &str, topic: &str| json!({ "name": name, "connector": "stdout", "topics": [topic], "consumerGroup": "g" });
        let mut bad = sources(&["b"])[0].clone();
        bad["topicConfig"] = json!({ "partitions": 9 });
        let all = json!([sources(&["a"])[0], bad, sources(&["c"])[0]]);
        begun(
            &mut world,
            json!({ "sources": all, "sinks": [sink("of-a", "t-a"), sink("of-b", "t-b")] }),
        )
        .await;
        let states =
            |world: &World<Fleet>| ["a", "b", "c", "of-a", "of-b"].map(|name| state(world, name));
        assert_eq!(
            states(&world),
            ["Running", "Refused", "Running", "Running", "Refused"],
            "{:#}",
            status(&world)
        );
        let reported = status(&world);
        assert_phase(&reported, "Degraded", "ConnectorRefused");
        assert_message(&reported, "topic t-b: the broker did not create it");

        // The operator retries creating the topic periodically, and reports nothing new until it succeeds.
        let before = (world.log().writes().0.len(), world.fleet.writes().len());
        tokio::time::sleep(Duration::from_mins(10)).await;
        let asked = world.fleet.writes().len() - before.1;
        assert!(
            (3..=5).contains(&asked),
            "asked {asked} times in ten minutes"
        );
        assert_eq!(
            world.log().writes().0.len(),
            before.0,
            "{:?}",
            world.log().writes().lines().last()
        );
        world.fleet.refuse("t-b", false);
        tokio::time::sleep(Duration::from_mins(3)).await;
        world.settle().await.unwrap();
        assert_eq!(world.phase(CONNECTS, "p"), "Ready", "{:#}", status(&world));
        assert_eq!(
            world.fleet.topics()["t-b"].partitions,
            9,
            "as its source asks for it"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn secrets_do_not_leak_and_a_change_restarts_only_their_workers() {
        let mut world = World::<Fleet>::started();
        let login = |password: &str| {
            let value = |text: &str| json!(ByteString(text.as_bytes().to_vec()));
            json!({
                "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "login", "namespace": "default" },
                "data": { "host": value("db"), "database": value("shop"), "user": value("cdc"), "password": value(password) },
            })
        };
        world.apply(login("hunter2\"$"));
        let mut all = sources(&NAMES);
        let pg = json!({ "name": "pg", "connector": "postgres-cdc", "topic": "cdc", "configSecretRef": "login" });
        all.as_array_mut().unwrap().push(pg);
        // The released worker would be refused for PostgreSQL, so use another image.
        let own = "registry.example/connect";
        begun(
            &mut world,
            json!({ "sources": all, "replicas": 2, "image": own }),
        )
        .await;
        assert_eq!(world.phase(CONNECTS, "p"), "Ready", "{:#}", status(&world));
        let before = running(&world);
        let user: BTreeSet<&String> = before
            .iter()
            .filter(|(_, runs)| runs.contains("source/pg"))
            .map(|(pod, _)| pod)
            .collect();
        assert_eq!(user.len(), 1);
        // Secret values are also removed from the worker's errors.
        world.fleet.fail(
            "source/pg",
            Some("no such user: cdc at db with hunter2\"$, tried twice"),
        );
        tokio::time::sleep(Duration::from_mins(1)).await;
        assert!(
            status(&world)
                .to_string()
                .contains("with [redacted], tried twice"),
            "{:#}",
            status(&world)
        );
        for (key, object) in world.sim.world() {
            let text = object.to_string();
            assert!(
                key.starts_with("secrets") || !text.contains("hunter2"),
                "a secret is in {key}"
            );
        }
        world.fleet.fail("source/pg", None);
        tokio::time::sleep(Duration::from_mins(4)).await;

        world.apply(login("another"));
        tokio::time::sleep(Duration::from_mins(6)).await;
        world.settle().await.unwrap();
        let after = running(&world);
        let kept: BTreeSet<&String> = before
            .keys()
            .filter(|pod| after.contains_key(*pod))
            .collect();
        let rest: BTreeSet<&String> = before.keys().filter(|pod| !user.contains(pod)).collect();
        assert_eq!(kept, rest, "only the worker that uses it is restarted");

        world.delete("secrets", "login");
        tokio::time::sleep(Duration::from_mins(6)).await;
        world.settle().await.unwrap();
        assert_phase(&status(&world), "Degraded", "ConnectorRefused");
        assert_eq!(running(&world), after);
    }

    #[tokio::test(start_paused = true)]
    async fn failing_or_refused_connector_is_reported_and_the_others_run() {
        let mut world = World::<Fleet>::started();
        let mut all = sources(&NAMES[..2]);
        all.as_array_mut()
            .unwrap()
            .push(json!({ "name": "odd", "connector": "my-plugin", "topic": "t" }));
        begun(&mut world, json!({ "sources": all })).await;
        assert_eq!(status(&world)["phase"], "Degraded");
        assert_eq!(status(&world)["reason"], "ConnectorRefused");
        assert_eq!(
            (state(&world, "odd").as_str(), state(&world, "a").as_str()),
            ("Refused", "Running")
        );

        change(&world, &json!({ "sources": sources(&NAMES[..2]) }));
        world.settle().await.unwrap();
        assert_eq!(status(&world)["phase"], "Ready");
        world.fleet.fail("source/b", Some("refused"));
        tokio::time::sleep(Duration::from_secs(61)).await;
        assert_eq!(
            (state(&world, "b").as_str(), state(&world, "a").as_str()),
            ("Failing", "Running")
        );
        assert_eq!(status(&world)["reason"], "ConnectorFailing");
        world.fleet.fail("source/b", None);
        tokio::time::sleep(Duration::from_mins(4)).await;
        assert_eq!(status(&world)["phase"], "Ready");

        // A requested restart replaces every worker.
        let before = running(&world);
        world.apply(json!({
            "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenConnect",
            "metadata": { "name": "p", "annotations": { "rivven.io/restarted-at": "now" } },
        }));
        world.settle().await.unwrap();
        let after = running(&world);
        assert!(before.keys().all(|pod| !after.contains_key(pod)) && after.len() == before.len());
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_that_ends_by_itself_runs_once() {
        let mut world = World::<Fleet>::started();
        let import = |events: u32| {
            json!({
                "name": "import", "connector": "datagen", "topic": "t-import", "configSecretRef": "login",
                "datagen": { "maxEvents": events },
            })
        };
        let of_import = |events| json!({ "sources": [import(events), sources(&["a"])[0]] });
        let login = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "login" }, "data": { "seed": "Nw==" } });
        world.apply(login);
        begun(&mut world, of_import(5)).await;
        assert_eq!(
            (
                state(&world, "import").as_str(),
                world.phase(CONNECTS, "p").as_str()
            ),
            ("Running", "Ready")
        );
        let sim = world.sim.clone();
        let job = || {
            sim.get("jobs.batch", "default", "rivven-connect-p-w100")
                .unwrap()
        };
        let (first, guard) = (job(), Guard::over(&world));
        assert_eq!(
            running(&world).len(),
            2,
            "alone on its worker: {:?}",
            running(&world)
        );
        let_end(&world);
        world.settle().await.unwrap();
        let completed = |world: &World<Fleet>, workers: &str| {
            let status = status(world);
            assert_eq!(
                (state(world, "import").as_str(), &status["phase"]),
                ("Completed", &json!("Ready")),
                "{status:#}"
            );
            assert_eq!(status["running"], "2/2", "{status:#}");
            assert_eq!(status["ready"], workers, "{status:#}");
        };
        completed(&world, "1/1");
        let held = world.get("secrets", "rivven-connect-p-w100")["data"].clone();
        assert_eq!(
            held.as_object().unwrap().keys().collect::<Vec<_>>(),
            ["salt"],
            "nothing needs its Secret any more"
        );

        // The source does not run again after an operator restart, a change of the workers, or the deletion
        // of its Secret and its finished pod.
        world.restart();
        change(&world, &json!({ "version": "0.0.22", "replicas": 2 }));
        world.delete("secrets", "login");
        let pods = world
            .list("pods")
            .into_iter()
            .filter(|pod| pod["status"]["phase"] == "Succeeded");
        for pod in pods.collect::<Vec<_>>() {
            world.delete("pods", pod["metadata"]["name"].as_str().unwrap());
        }
        tokio::time::sleep(Duration::from_mins(6)).await;
        world.settle().await.unwrap();
        completed(&world, "2/2");
        assert_eq!(job()["metadata"]["uid"], first["metadata"]["uid"]);

        // The source runs again when its own spec changes or its Job is deleted.
        change(
            &world,
            &json!({ "sources": [sources(&["import"])[0], sources(&["a"])[0]] }),
        );
        world.settle().await.unwrap();
        assert_eq!(state(&world, "import"), "Running");
        assert!(
            world.list("jobs.batch").is_empty(),
            "it goes on for ever now"
        );
        change(
            &world,
            &json!({ "sources": [{ "name": "import", "connector": "datagen", "topic": "t-import", "datagen": { "maxEvents": 7 } }] }),
        );
        world.settle().await.unwrap();
        assert_eq!(
            (
                state(&world, "import").as_str(),
                world.phase(CONNECTS, "p").as_str()
            ),
            ("Completed", "Ready")
        );
        let second = job();
        world.delete("jobs.batch", "rivven-connect-p-w100");
        world.settle().await.unwrap();
        assert_eq!(state(&world, "import"), "Completed");
        assert_ne!(job()["metadata"]["uid"], second["metadata"]["uid"]);
        guard.end().await;
    }

    #[tokio::test(start_paused = true)]
    async fn inherited_metadata_is_added_to_and_removed_from_every_object() {
        let mut world = World::<Fleet>::started();
        let data = json!({ "password": "aHVudGVyMg==" });
        world.apply(json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "login" }, "data": data }));
        let sink = json!({ "name": "out", "connector": "stdout", "topics": ["t-a"], "consumerGroup": "g", "configSecretRef": "login" });
        begun(
            &mut world,
            json!({ "sources": sources(&["a"]), "sinks": [sink] }),
        )
        .await;
        let kinds = [
            "configmaps",
            "deployments.apps",
            "networkpolicies.networking.k8s.io",
            "pods",
            "poddisruptionbudgets.policy",
        ];
        let of_operator = |object: &Value| {
            object["metadata"]["labels"]["app.kubernetes.io/managed-by"] == "rivven-operator"
        };
        let labels = || -> Vec<(String, Value)> {
            let all = kinds.into_iter().chain(["secrets", "services", SETS]);
            let all = all.flat_map(|kind| world.list(kind)).filter(of_operator);
            all.map(|o| {
                (
                    format!("{} {}", o["kind"], o["metadata"]["name"]),
                    o["metadata"]["labels"]["team"].clone(),
                )
            })
            .collect()
        };
        for team in [json!("orders"), Value::Null] {
            let inherited = json!({ "inheritedMetadata": { "labels": { "team": team } } });
            crate::support::change(&world, &inherited);
            world.settle().await.unwrap();
            change(&world, &inherited);
            world.settle().await.unwrap();
            let labels = labels();
            assert!(
                labels.len() >= 12 && labels.iter().all(|(_, found)| *found == team),
                "{labels:#?}"
            );
        }
        assert_eq!(world.phase(CONNECTS, "p"), "Ready", "{:#}", status(&world));
    }
}
