//! `kubectl rivven status` on the operator's real statuses of clusters in various phases.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Instant;

use crate::support::cluster::Clustered;
use crate::support::{CLUSTERS, World, change, cluster, text, topic};
use crate::terminal::{Terminal, operator};
use rivven_fsm::status::Reason;
use rivven_sim::Sim;
use rivven_test_support::bounds;
use serde_json::{Value, json};

/// Sets every time in the status, and the start time of every pod, to three hours ago.
pub fn three_hours_ago(sim: &Sim) {
    let then = chrono::Utc::now() - chrono::TimeDelta::hours(3);
    for pod in sim.list("pods") {
        let of = |field: &str| text(&pod["metadata"][field]);
        sim.edit("pods", &of("namespace"), &of("name"), |pod| {
            if let Some(running) = pod.pointer_mut("/status/containerStatuses/0/state/running") {
                running["startedAt"] =
                    json!(then.to_rfc3339_opts(chrono::SecondsFormat::Secs, true));
            }
        });
    }
    for cluster in sim.list(CLUSTERS) {
        let of = |field: &str| text(&cluster["metadata"][field]);
        sim.edit(CLUSTERS, &of("namespace"), &of("name"), |cluster| {
            for condition in cluster["status"]["conditions"]
                .as_array_mut()
                .into_iter()
                .flatten()
            {
                condition["lastTransitionTime"] =
                    json!(then.to_rfc3339_opts(chrono::SecondsFormat::Secs, true));
            }
        });
    }
}

fn three() -> Value {
    cluster(&json!({ "replicas": 3, "version": "0.1.0", "storage": { "size": "1Gi" } }))
}

#[tokio::test(start_paused = true)]
async fn a_rollout_is_shown_on_one_screen() {
    let mut world = World::<Clustered>::new(1);
    let _session = world.start(|_| {});
    operator(&world.sim);
    world.apply(three());
    crate::support::ready(&world, 3).await.unwrap();
    let orders = json!({ "clusterRef": { "name": "x" }, "partitions": 2, "replicationFactor": 3 });
    let crowded = json!({ "clusterRef": { "name": "x" }, "partitions": 2, "replicationFactor": 5 });
    world.apply(topic("orders", &orders));
    world.apply_and_settle(topic("crowded", &crowded)).await;
    three_hours_ago(&world.sim);
    let terminal = Terminal::at(&world.sim);
    insta::assert_snapshot!("ready_but_for_a_topic", terminal.run("status").out);
    // Keep the restarted broker from becoming ready.
    world.fleet.hold("rivven-x-2", true);
    change(&world, &json!({ "config": { "logLevel": "debug" } }));
    world.settle().await.ok();
    three_hours_ago(&world.sim);
    let printed = terminal.run("status x");
    assert_eq!(printed.code, 1);
    insta::assert_snapshot!("a_broker_restarts", printed.out);
}

/// Builds an object with a status like the operator's, from its kind, name, spec, phase and reason.
pub fn with_status(
    kind: &str,
    (namespace, name): (&str, &str),
    spec: &Value,
    phase: &str,
    (reason, message): (&str, &str),
) -> Value {
    let condition = |kind: &str, holds: bool| json!({ "type": kind, "status": if holds { "True" } else { "False" }, "reason": reason, "message": message, "lastTransitionTime": "2026-01-01T00:00:00Z" });
    let conditions = json!([
        condition("Ready", phase == "Ready"),
        condition("SpecAccepted", phase == "Ready")
    ]);
    json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": kind, "metadata": { "name": name, "namespace": namespace }, "spec": spec,
        "status": { "phase": phase, "reason": reason, "message": message, "observedGeneration": 1, "ready": "1/1", "version": "0.0.22", "conditions": conditions },
    })
}

/// Stores objects with their statuses, without an operator.
pub fn put(sim: &Sim, objects: Vec<Value>) {
    for object in objects {
        let of = |field: &str| text(&object["metadata"][field]);
        let resource = format!(
            "{}s.rivven.io",
            object["kind"].as_str().unwrap().to_lowercase()
        );
        sim.apply(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": of("namespace") } }));
        let status = object["status"].clone();
        sim.apply(object.clone());
        sim.edit(&resource, &of("namespace"), &of("name"), |object| {
            object["status"] = status;
        });
    }
}

/// Stores the cluster `name` of the namespace `default` with a status.
pub fn put_cluster(sim: &Sim, name: &str, spec: &Value, phase: &str, why: (&str, &str)) {
    let object = with_status("RivvenCluster", ("default", name), spec, phase, why);
    put(sim, vec![object]);
}

pub fn model() -> Sim {
    let sim = Sim::new(1);
    for crd in rivven_operator::api::crds() {
        sim.apply(json!(crd));
    }
    operator(&sim);
    sim.settle();
    sim
}

const WELL: (&str, &str) = ("AsWanted", "1 of 1 brokers ready");

#[test]
fn exit_codes_reflect_health() {
    let sim = model();
    let terminal = Terminal::at(&sim);
    let code = |arguments: &str| {
        let printed = terminal.run(arguments);
        assert_eq!(
            printed.err.is_empty(),
            printed.code != 2,
            "{arguments}: {printed:?}"
        );
        printed.code
    };
    assert_eq!(code("status"), 0, "there is nothing that is not well");
    put_cluster(&sim, "good", &json!({}), "Ready", WELL);
    put_cluster(&sim, "new", &json!({}), "Pending", ("Accepted", ""));
    assert_eq!(
        (code("status good"), code("status new"), code("status")),
        (0, 1, 1)
    );
    assert_eq!(
        (
            code("status none"),
            code("status --context nowhere"),
            code("status --kubeconfig nowhere")
        ),
        (2, 2, 2)
    );
    assert_eq!(
        (
            code("status --context elsewhere"),
            code("-n default status good")
        ),
        (0, 0)
    );
    sim.apply(json!({ "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenCluster", "metadata": { "name": "good" }, "spec": { "replicas": 2 } }));
    let printed = terminal.run("status good");
    printed.assert_printed(1, "has not processed the newest spec yet");
    let refused = with_status(
        "RivvenTopic",
        ("default", "t"),
        &json!({ "clusterRef": { "name": "gone" } }),
        "Pending",
        ("ClusterNotFound", "no gone"),
    );
    put(&sim, vec![refused]);
    assert!(
        terminal.run("status").out.contains("t: no gone"),
        "also of a cluster that is not there"
    );
}

#[test]
fn advice_about_its_topics_is_shown_once_and_leaves_a_connect_healthy() {
    let sim = model();
    put_cluster(&sim, "good", &json!({}), "Ready", WELL);
    let terminal = Terminal::at(&sim);
    let spec = json!({ "clusterRef": { "name": "good" } });
    let mut connect = with_status("RivvenConnect", ("default", "p"), &spec, "Ready", WELL);
    for (kind, reason, code) in [
        ("TopicsExpire", Reason::TopicNeverExpires, 0),
        ("TopicConfigApplied", Reason::TopicConfigIgnored, 0),
        ("SettingsApplied", Reason::SettingIgnored, 0),
        ("SinksReliable", Reason::SinkLosesRecords, 1),
    ] {
        let message = format!("{kind} fails. {}", reason.remedy());
        let conditions = connect["status"]["conditions"].as_array_mut().unwrap();
        conditions.push(json!({ "type": kind, "status": "False", "reason": reason.as_str(), "message": message }));
        put(&sim, vec![connect.clone()]);
        let printed = terminal.run("status");
        printed.assert_printed(code, &format!("p: {kind} fails"));
        assert!(!printed.out.contains('→'), "{}", printed.out);
    }
    put_cluster(&sim, "second", &json!({}), "Ready", WELL);
    let listed = terminal.run("status -A");
    listed.assert_printed(1, "TopicNeverExpires: connect default/p");
}

#[test]
fn no_remedy_is_printed_with_a_placeholder() {
    let sim = model();
    put_cluster(&sim, "good", &json!({}), "Ready", WELL);
    let terminal = Terminal::at(&sim);
    let spec = json!({ "clusterRef": { "name": "good" } });
    for reason in Reason::ALL.iter().filter(|it| it.remedy().contains('{')) {
        let why = (reason.as_str(), "it fails");
        put(
            &sim,
            vec![with_status(
                "RivvenBackup",
                ("default", "nightly"),
                &spec,
                "Degraded",
                why,
            )],
        );
        let printed = terminal.run("status");
        printed.assert_printed(1, "-nightly");
        assert!(!printed.out.contains('{'), "{}", printed.out);
    }
}

#[test]
fn a_ready_object_that_the_operator_cannot_observe_is_unhealthy() {
    let sim = model();
    put_cluster(&sim, "good", &json!({}), "Ready", WELL);
    let spec = json!({ "clusterRef": { "name": "good" } });
    let mut connect = with_status("RivvenConnect", ("default", "p"), &spec, "Ready", WELL);
    let conditions = connect["status"]["conditions"].as_array_mut().unwrap();
    conditions.push(json!({ "type": "Reconciling", "status": "True", "reason": "Unreadable", "message": "a read fails" }));
    put(&sim, vec![connect]);
    Terminal::at(&sim)
        .run("status")
        .assert_printed(1, "a read fails");
}

#[test]
fn topic_waiting_for_a_cluster_in_another_namespace_is_unhealthy() {
    let sim = model();
    put_cluster(&sim, "good", &json!({}), "Ready", WELL);
    let terminal = Terminal::at(&sim);
    assert_eq!(terminal.run("status").code, 0);
    let elsewhere = json!({ "clusterRef": { "name": "shared", "namespace": "platform" } });
    let waits = ("ClusterNotReady", "cluster platform/shared is not ready");
    put(
        &sim,
        vec![with_status(
            "RivvenTopic",
            ("default", "t"),
            &elsewhere,
            "Pending",
            waits,
        )],
    );
    let printed = terminal.run("status");
    printed.assert_printed(1, "t: cluster platform/shared is not ready");
}

#[test]
fn status_is_unknown_without_an_operator() {
    let sim = model();
    sim.delete(
        "pods",
        "kube-system",
        "rivven-operator-1",
        &json!({ "gracePeriodSeconds": 0 }),
    )
    .unwrap();
    let terminal = Terminal::at(&sim);
    assert_eq!(
        terminal.run("status").code,
        0,
        "that there is no cluster needs nobody to tell"
    );
    put_cluster(&sim, "good", &json!({}), "Ready", WELL);
    let printed = terminal.run("status");
    printed.assert_printed(2, "No operator pod was found");
}

#[test]
fn suggested_commands_keep_the_context_and_namespace() {
    let sim = model();
    let message = "to restart: kubectl annotate rivvencluster c --namespace default a=b";
    put_cluster(
        &sim,
        "c",
        &json!({}),
        "Provisioning",
        ("BrokersStarting", message),
    );
    let terminal = Terminal::at(&sim);
    let printed = |arguments: &str| {
        terminal
            .run(arguments)
            .out
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    };
    let status = printed("status c --context elsewhere -n default");
    assert!(
        status.contains(
            "kubectl --context elsewhere annotate rivvencluster c --namespace default a=b"
        ),
        "{status}"
    );
    assert!(
        status.contains("`kubectl --context elsewhere -n default get pods`"),
        "{status}"
    );
    let paused = printed("pause c --context elsewhere -n default");
    assert!(
        paused.ends_with("kubectl rivven --context elsewhere -n default resume c"),
        "{paused}"
    );
    let path = terminal.kubeconfig().display().to_string();
    let restarted = printed(&format!("restart c --kubeconfig {path}"));
    assert!(
        restarted.ends_with(&format!(
            "To resume: kubectl rivven --kubeconfig {path} resume c"
        )),
        "{restarted}"
    );
}

#[test]
fn json_and_colour_are_printed_on_request() {
    let sim = model();
    put_cluster(&sim, "good", &json!({}), "Ready", WELL);
    let terminal = Terminal::at(&sim);
    let json: Value = serde_json::from_str(&terminal.run("status -o json").out).unwrap();
    assert_eq!(
        (&json["clusters"][0]["name"], &json["clusters"][0]["well"]),
        (&json!("good"), &json!(true))
    );
    let coloured = |name: &str, value: &str| {
        let output = terminal
            .command("status")
            .env(name, value)
            .output()
            .unwrap();
        output.stdout.contains(&0x1b)
    };
    assert!(!coloured("A", "pipe"));
    assert!(coloured("CLICOLOR_FORCE", "1"));
    let both = terminal
        .command("status")
        .env("NO_COLOR", "1")
        .env("TERM", "xterm")
        .output()
        .unwrap();
    assert!(!both.stdout.contains(&0x1b));
}

#[test]
fn output_escapes_control_characters_and_omits_specs() {
    let sim = model();
    let secret = json!({ "env": [{ "name": "KEY", "value": "hunter2" }], "clusterRef": { "name": "c" }, "sources": [{ "config": { "password": "hunter2" } }] });
    let evil = ("Evil\u{1b}[2J", "\u{1b}]0;title\u{7}\u{202e}gone");
    let mut cluster = with_status("RivvenCluster", ("default", "c"), &secret, "Degraded", evil);
    let broker = json!({ "ordinal": 0, "name": "p", "ready": false, "version": "\u{1b}[31m", "reason": "X", "message": "\u{9b}2J" });
    cluster["status"]["brokers"] = json!([broker]);
    let dependents = ["RivvenTopic", "RivvenConnect", "RivvenBackup"]
        .map(|kind| with_status(kind, ("default", "d"), &secret, "Degraded", evil));
    put(&sim, [vec![cluster], dependents.to_vec()].concat());
    sim.apply(json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "rivven-c-auth" }, "stringData": { "token": "hunter2" } }));
    let terminal = Terminal::at(&sim);
    terminal.file("c.yaml", &json!({ "kind": "RivvenCluster", "metadata": { "name": "c" }, "spec": { "env": [{ "name": "KEY", "value": "hunter3" }] } }).to_string());
    for arguments in [
        "status",
        "status c",
        "status -A -o wide",
        "status -o json",
        "plan -f c.yaml",
    ] {
        let printed = terminal.run(arguments);
        assert!(!printed.out.is_empty(), "{arguments}: {printed:?}");
        assert!(
            !printed
                .out
                .contains(|c: char| c != '\n' && c.is_control() || c == '\u{202e}'),
            "{arguments}: {printed:?}"
        );
        assert!(!printed.out.contains("hunter"), "{arguments}: {printed:?}");
    }
    let read = sim.log().of(crate::terminal::USER);
    assert!(
        read.0.iter().all(|entry| entry.key.plural != "secrets"),
        "no Secret is ever read"
    );
}

#[test]
fn watch_prints_a_phase_change() {
    let sim = model();
    put_cluster(&sim, "c", &json!({}), "Ready", WELL);
    let terminal = Terminal::at(&sim);
    let mut watching = terminal
        .command("status c --watch")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(watching.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    assert!(lines.any(|line| line.contains("  Ready  ")));
    sim.edit(CLUSTERS, "default", "c", |c| {
        c["status"]["phase"] = json!("Upgrading");
    });
    assert!(lines.any(|line| line.contains("  Upgrading  ")));
    watching.kill().unwrap();
    watching.wait().unwrap();
}

#[test]
fn a_planned_resize_is_shown_as_the_next_step() {
    let sim = model();
    let why = ("ResizingPod", "broker 0 gets its new CPU and memory");
    let mut object = with_status(
        "RivvenCluster",
        ("default", "x"),
        &json!({}),
        "Upgrading",
        why,
    );
    object["status"]["plan"] = json!([{ "step": "ResizePod", "on": "0" }]);
    put(&sim, vec![object]);
    Terminal::at(&sim)
        .run("status x")
        .assert(1, &["Next resize broker 0 in place"]);
}

mod benchmark {
    use super::*;

    #[test]
    fn status_of_100_clusters_takes_under_300_ms() {
        let sim = model();
        let of = |name: &str| json!({ "clusterRef": { "name": name } });
        let names: Vec<String> = (0..100).map(|n| format!("c{n:02}")).collect();
        for (n, name) in names.iter().enumerate() {
            let crash = ("CrashLoop", "broker 0: it exited with code 1 (Error)");
            let (phase, why) = if n == 42 {
                ("Degraded", crash)
            } else {
                ("Ready", WELL)
            };
            let topic = |n: u32| {
                with_status(
                    "RivvenTopic",
                    ("team", &format!("{name}-{n}")),
                    &of(name),
                    "Ready",
                    WELL,
                )
            };
            put(
                &sim,
                vec![
                    with_status("RivvenCluster", ("team", name), &json!({}), phase, why),
                    topic(1),
                    topic(2),
                ],
            );
        }
        three_hours_ago(&sim);
        let terminal = Terminal::at(&sim);
        let timed = || {
            let began = Instant::now();
            let printed = terminal.run("status -A");
            (began.elapsed(), printed)
        };
        // Retry, because the first run also loads the program, and the machine may be busy.
        let (took, printed) = (0..50)
            .map(|_| timed())
            .find(|(took, _)| took.as_millis() < bounds::limit(300, 5000))
            .expect("one run within the limit");
        let before = sim.log().of(crate::terminal::USER).0.len();
        let mut all: Vec<u128> = (0..9).map(|_| timed().0.as_millis()).collect();
        all.sort_unstable();
        let requests = (sim.log().of(crate::terminal::USER).0.len() - before) / all.len();
        println!(
            "100 clusters with 200 topics: {} ms, in the middle {} ms, with {requests} requests",
            took.as_millis(),
            all[4]
        );
        assert_eq!(
            requests, 7,
            "clusters, topics, connects, backups, restores, users and the operator, however many there are"
        );
        assert_eq!((printed.code, printed.err.as_str()), (1, ""));
        insta::assert_snapshot!("a_hundred_clusters", printed.out);
        assert_eq!(
            terminal
                .run("status -A -o wide")
                .out
                .matches(" Ready ")
                .count(),
            99
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_user_of_a_cluster_without_logins_is_healthy() {
    let world: crate::support::World =
        crate::support::World::with_ready(crate::support::released()).await;
    operator(&world.sim);
    world.change(
        "RivvenUser",
        "app",
        &json!({ "clusterRef": { "name": "x" } }),
    );
    world.settle().await.unwrap();
    Terminal::at(&world.sim)
        .run("status")
        .assert(0, &["Users 1 app:"]);
}
