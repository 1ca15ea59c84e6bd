//! `kubectl rivven plan`, compared with what the operator then does.

use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::{CLUSTERS, Served, World, change, changed, cluster, items, topic, topic_of_x};
use crate::terminal::{Output, Terminal, USER};
use chrono::Timelike;
use rivven_test_support::certificates::Ca;
use serde_json::{Value, json};

/// Creates a cluster, and waits until it is ready.
async fn at_rest<B: Served>(spec: &Value) -> (World<B>, Terminal) {
    let world = World::<B>::started();
    world.apply(cluster(spec));
    crate::support::ready(
        &world,
        u32::try_from(spec["replicas"].as_u64().unwrap()).unwrap(),
    )
    .await
    .unwrap();
    let terminal = Terminal::at(&world.sim);
    (world, terminal)
}

/// Plans the cluster's spec with these fields changed.
fn plan<B: Served>(world: &World<B>, terminal: &Terminal, fields: &Value) -> Output {
    let mut object = world.get(CLUSTERS, "x");
    merge(&mut object["spec"], fields);
    let file = json!({ "apiVersion": object["apiVersion"], "kind": object["kind"], "metadata": { "name": "x" }, "spec": object["spec"] });
    terminal.file("x.yaml", &file.to_string());
    let pods = world.list("pods");
    let output = terminal.run("plan -f x.yaml");
    let log = world.sim.log().of(USER);
    let writes = log.writes().only(|entry| entry.key.plural != "pods");
    assert_eq!(
        (writes.0.len(), world.list("pods")),
        (0, pods),
        "only a dry run is sent"
    );
    assert_eq!(
        log.0
            .iter()
            .filter(|entry| entry.key.plural == "secrets")
            .count(),
        0,
        "nor is a Secret read"
    );
    output
}

fn merge(into: &mut Value, fields: &Value) {
    for (name, value) in fields.as_object().unwrap() {
        if value.is_object() {
            merge(&mut into[name], value);
        } else {
            into[name] = value.clone();
        }
    }
}

/// The brokers that the output of `plan` lists for a restart, in order.
fn reported(output: &Output) -> Vec<String> {
    let steps = output
        .out
        .lines()
        .filter_map(|line| line.split_once(". restart broker "))
        .map(|(_, broker)| broker.to_owned());
    steps.collect()
}

/// The brokers that the operator evicts, in order.
fn evicted<B: Served>(world: &World<B>) -> Vec<String> {
    let log = world.log().effective();
    let evictions = log.0.iter().filter(|entry| entry.subresource == "eviction");
    evictions
        .map(|entry| entry.key.name.rsplit('-').next().unwrap().to_owned())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn the_plan_of_a_rollout_matches_what_the_operator_does() {
    let (world, terminal) =
        at_rest::<Clustered>(&json!({ "replicas": 3, "version": "0.1.0" })).await;
    world.apply(topic_of_x(
        "orders",
        &json!({ "partitions": 4, "replicationFactor": 3 }),
    ));
    world.settle().await.unwrap();
    let nothing = plan(&world, &terminal, &json!({}));
    assert_eq!(
        (nothing.code, reported(&nothing)),
        (0, vec![]),
        "{nothing:?}"
    );
    insta::assert_snapshot!("nothing", nothing.out);
    let quiet = plan(&world, &terminal, &json!({ "minReadySeconds": 5 }));
    assert_eq!(reported(&quiet), Vec::<String>::new(), "{quiet:?}");
    let output = plan(
        &world,
        &terminal,
        &json!({ "config": { "logLevel": "debug" } }),
    );
    insta::assert_snapshot!("a_rollout", output.out);
    change(&world, &json!({ "config": { "logLevel": "debug" } }));
    crate::support::ready(&world, 3).await.unwrap();
    assert_eq!(
        (output.code, reported(&output)),
        (0, evicted(&world)),
        "{output:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_plan_of_scaling_and_expansion_matches_what_the_operator_does() {
    let spec = json!({ "replicas": 3, "version": "0.1.0", "storage": { "size": "1Gi" } });
    let (world, terminal) = at_rest::<Clustered>(&spec).await;
    let spread = json!({ "clusterRef": { "name": "x" }, "partitions": 6, "replicationFactor": 2 });
    world.apply_and_settle(topic("orders", &spread)).await;
    let more = plan(
        &world,
        &terminal,
        &json!({ "replicas": 4, "rebalance": true }),
    );
    insta::assert_snapshot!("one_more_broker", more.out);
    let larger = plan(&world, &terminal, &json!({ "storage": { "size": "2Gi" } }));
    insta::assert_snapshot!("larger_volumes", larger.out);
    change(
        &world,
        &json!({ "replicas": 4, "rebalance": true, "storage": { "size": "2Gi" } }),
    );
    crate::support::ready(&world, 4).await.unwrap();
    assert_eq!(evicted(&world), Vec::<String>::new());
    assert_eq!(
        (more.code, reported(&more), larger.code, reported(&larger)),
        (0, vec![], 0, vec![])
    );
    let fewer = plan(&world, &terminal, &json!({ "replicas": 3 }));
    assert_eq!(fewer.code, 0, "{fewer:?}");
    insta::assert_snapshot!("one_broker_less", fewer.out);
}

#[tokio::test(start_paused = true)]
async fn plan_refuses_a_spec_with_the_same_message_as_the_operator() {
    let (world, terminal) = at_rest::<Fleet>(
        &json!({ "replicas": 1, "version": "0.0.22", "storage": { "size": "1Gi" } }),
    )
    .await;
    let restart = plan(
        &world,
        &terminal,
        &json!({ "config": { "logLevel": "debug" } }),
    );
    assert_eq!(
        (restart.code, reported(&restart)),
        (0, vec!["0".to_owned()])
    );
    insta::assert_snapshot!("a_broker_alone", restart.out);
    let larger = plan(&world, &terminal, &json!({ "storage": { "size": "2Gi" } }));
    insta::assert_snapshot!("a_larger_volume_of_a_broker_alone", larger.out);
    let refused = plan(&world, &terminal, &json!({ "replicas": 3 }));
    assert_eq!(refused.code, 1);
    insta::assert_snapshot!("refused", refused.out);
    changed(&world, json!({ "replicas": 3 })).await;
    let status = crate::support::status(&world);
    let accepted = items(&status["conditions"])
        .find(|c| c["type"] == "SpecAccepted")
        .unwrap();
    let words = refused.out.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        words.contains(
            accepted["message"]
                .as_str()
                .unwrap()
                .split("; ")
                .next()
                .unwrap()
        ),
        "{words}\n{accepted}"
    );
    let back = plan(&world, &terminal, &json!({ "replicas": 1 }));
    assert_eq!(
        (back.code, reported(&back)),
        (0, vec![]),
        "what was refused never ran: {back:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_is_planned_and_invalid_files_are_rejected() {
    let world = World::<Fleet>::new(1);
    let terminal = Terminal::at(&world.sim);
    terminal.file(
        "new.yaml",
        "kind: RivvenCluster\nmetadata: {name: new}\nspec: {replicas: 3, version: 0.1.0}\n---\nkind: RivvenTopic\n",
    );
    let output = terminal.run("plan -f new.yaml");
    insta::assert_snapshot!("a_new_cluster", output.out);
    assert_eq!((output.code, output.err.as_str()), (0, ""));
    for (file, wrong) in [
        (
            "kind: RivvenCluster\nmetadata: {name: a}\nspec: {replica: 3, storage: {sise: 1Gi}}",
            "no spec.replica, spec.storage.sise",
        ),
        (
            "kind: RivvenCluster\nmetadata: {name: a}\nspec: {replicas: many}",
            "spec.replicas",
        ),
        ("kind: RivvenCluster\nspec: {replicas: 1}", "metadata.name"),
        ("kind: RivvenTopic", "no RivvenCluster in it"),
        ("a: [", "wrong.yaml: "),
    ] {
        terminal.file("wrong.yaml", file);
        let output = terminal.run("plan -f wrong.yaml");
        assert!(
            output.code == 2 && output.out.is_empty() && output.err.contains(wrong),
            "{file}: {output:?}"
        );
    }
    assert_eq!(terminal.run("plan -f missing.yaml").code, 2);
}

#[tokio::test(start_paused = true)]
async fn plan_removes_omitted_fields_like_kubectl_apply() {
    let (world, terminal) = at_rest::<Fleet>(
        &json!({ "replicas": 1, "version": "0.0.22", "config": { "logLevel": "debug" } }),
    )
    .await;
    let file = |spec: &Value| json!({ "kind": "RivvenCluster", "metadata": { "name": "x" }, "spec": spec });
    let without = file(&json!({ "version": "0.0.22" }));
    terminal.file("x.yaml", &without.to_string());
    let others = terminal.run("plan -f x.yaml");
    assert_eq!(
        (others.code, reported(&others)),
        (0, vec![]),
        "nobody applied it, so others did: {others:?}"
    );
    let last = file(&json!({ "version": "0.0.22", "config": { "logLevel": "debug" } })).to_string();
    let edit = |change: &dyn Fn(&mut Value)| {
        world.edit(CLUSTERS, "x", change);
    };
    edit(&|x| {
        x["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"] =
            json!(last);
    });
    let removed = terminal.run("plan -f x.yaml");
    assert_eq!(
        (removed.code, reported(&removed)),
        (0, vec!["0".to_owned()]),
        "{removed:?}"
    );
    let fields = json!({ "f:spec": { "f:version": {} } });
    let entry = json!({ "manager": "kubectl", "operation": "Apply", "fieldsType": "FieldsV1", "fieldsV1": fields });
    edit(&|x| x["metadata"]["managedFields"] = json!([entry]));
    let served = terminal.run("plan -f x.yaml");
    assert_eq!(
        (served.code, reported(&served)),
        (0, vec![]),
        "the one on the server's side did not set it: {served:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_foreign_secret_is_reported_without_reading_it() {
    let world = World::<Fleet>::started();
    let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "rivven-x-auth" }, "stringData": { "token": "forged" } });
    world.apply(secret);
    let spec = json!({ "replicas": 1, "version": "0.0.22" });
    let terminal = Terminal::at(&world.sim);
    terminal.file("x.yaml", &cluster(&spec).to_string());
    let new = terminal.run("plan -f x.yaml");
    let words = |output: &Output| output.out.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        words(&new).contains("Unknown whether a Secret rivven-x-auth with another owner"),
        "{new:?}"
    );
    world.apply_and_settle(cluster(&spec)).await;
    let held = plan(
        &world,
        &terminal,
        &json!({ "config": { "logLevel": "debug" } }),
    );
    assert!(
        held.code == 1 && words(&held).contains("Blocked Secret with the required name exists"),
        "{held:?}"
    );
}

#[test]
fn file_errors_do_not_reveal_the_file_content() {
    let terminal = Terminal::at(&crate::status::model());
    let cluster = "kind: RivvenCluster\nmetadata: {name: a}\nspec:\n  env:\n  - name: PASSWORD\n";
    for (file, wrong) in [
        (
            format!("{cluster}    value: 1234567\n"),
            "a: spec.env[0].value: expected a string",
        ),
        (
            format!("{cluster}    value: hunter2\n   replicas: 1\n"),
            "line 7",
        ),
        (
            format!("{cluster}    value: 'hunter2\n---\n"),
            "wrong.yaml: ",
        ),
        (format!("{cluster}    value: \"hunter2\\q\"\n"), "line 6"),
        (format!("{cluster}    value: *hunter2\n"), "line 6"),
        (
            "kind: Secret\nstringData: {password: hunter2}\n---\nkind: [".to_owned(),
            "line 4",
        ),
    ] {
        terminal.file("wrong.yaml", &file);
        let output = terminal.run("plan -f wrong.yaml");
        assert!(
            output.code == 2 && output.err.contains(wrong),
            "{file}: {output:?}"
        );
        assert!(
            !output.err.contains("hunter") && !output.err.contains("1234567"),
            "{file}: {output:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_tls_cluster_is_planned_without_reading_its_certificate() {
    let world = World::<Clustered>::started();
    let secret = Ca::new("ca").issue(&["*.rivven-x-headless.default.svc.cluster.local"]);
    world.secret("brokers", &secret.data());
    let tls = json!({ "enabled": true, "certSecretName": "brokers" });
    world.apply(cluster(
        &json!({ "replicas": 3, "version": "0.1.0", "tls": tls }),
    ));
    crate::support::ready(&world, 3).await.unwrap();
    let terminal = Terminal::at(&world.sim);
    let nothing = plan(&world, &terminal, &json!({}));
    assert_eq!(
        (nothing.code, reported(&nothing)),
        (0, vec![]),
        "{nothing:?}"
    );
    assert!(
        nothing
            .out
            .contains("whether the content of Secret brokers is valid"),
        "{nothing:?}"
    );
    let restart = plan(
        &world,
        &terminal,
        &json!({ "config": { "logLevel": "debug" } }),
    );
    assert_eq!(
        (restart.code, reported(&restart).len()),
        (0, 3),
        "{restart:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn plan_shows_the_wait_for_the_next_maintenance_window() {
    let (world, terminal) = at_rest::<Fleet>(&json!({ "replicas": 1, "version": "0.0.22" })).await;
    let hour = (chrono::Utc::now().hour() + 12) % 24;
    let window = json!([{ "schedule": format!("0 {hour} * * *"), "durationMinutes": 60 }]);
    let output = plan(
        &world,
        &terminal,
        &json!({ "maintenanceWindows": window, "config": { "logLevel": "debug" } }),
    );
    let steps: Vec<&str> = output
        .out
        .lines()
        .filter_map(|line| line.split_once(". ").map(|(_, step)| step))
        .collect();
    assert!(
        output.code == 0
            && steps[1].starts_with("wait until ")
            && steps.last() == Some(&"restart broker 0"),
        "{output:?}"
    );
    assert!(steps[1].contains(&format!("T{hour:02}:00:0")), "{output:?}");
}

#[tokio::test(start_paused = true)]
async fn enabling_tls_plans_one_restart_and_lists_the_affected_clients() {
    let (world, terminal) = at_rest::<Fleet>(&json!({ "replicas": 1, "version": "0.0.22" })).await;
    let output = plan(
        &world,
        &terminal,
        &json!({ "tls": { "enabled": true, "certSecretName": "brokers" } }),
    );
    assert_eq!(
        output.out.matches("restart broker 0").count(),
        1,
        "{output:?}"
    );
    assert!(
        output.out.contains("Applications must connect with TLS"),
        "{output:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn only_a_connect_that_cannot_follow_its_broker_must_change_for_tls() {
    let (world, terminal) = at_rest::<Fleet>(&json!({ "replicas": 1, "version": "0.0.22" })).await;
    // The operator chooses the released worker only for a connector that the bundled one lacks.
    for (name, connector) in [("released", "mqtt"), ("chosen", "datagen")] {
        let source = json!({ "name": "a", "connector": connector, "topic": "t" });
        let mut connect = crate::support::connect(&json!({ "sources": [source] }));
        connect["metadata"]["name"] = json!(name);
        world.apply_and_settle(connect).await;
    }
    let tls = json!({ "tls": { "enabled": true, "certSecretName": "brokers" } });
    let output = plan(&world, &terminal, &tls).out;
    assert!(
        output.contains("default/released: set image to bundled")
            && !output.contains("default/chosen"),
        "{output}"
    );
}

#[tokio::test(start_paused = true)]
async fn plan_refuses_a_pod_that_cannot_start_and_names_the_field() {
    let (world, terminal) = at_rest::<Fleet>(&json!({ "replicas": 1, "version": "0.0.22" })).await;
    for node in world.list("nodes") {
        let name = node["metadata"]["name"].as_str().unwrap();
        world.sim.edit("nodes", "", name, |node| {
            node["status"]["allocatable"] = json!({ "cpu": "8", "memory": "16Gi" });
        });
    }
    world.behave(|pod| {
        let why = "no PriorityClass with name hihg was found".to_owned();
        (pod["spec"]["priorityClassName"] == "hihg")
            .then_some(rivven_sim::Behaviour::Forbidden(why))
    });
    let requests = |requests| json!({ "resources": { "requests": requests } });
    for (fields, code, text) in [
        (
            requests(json!({ "cpu": "64" })),
            1,
            "resources.requests.cpu: no node has 64",
        ),
        (
            requests(json!({ "memory": "500Gi" })),
            1,
            "resources.requests.memory: no node",
        ),
        (
            json!({ "nodeSelector": { "pool": "brokres" } }),
            1,
            "nodeSelector: no node matches",
        ),
        (
            json!({ "priorityClassName": "hihg" }),
            1,
            "priorityClassName: Kubernetes would",
        ),
        (requests(json!({ "cpu": "8" })), 0, "Broker 0 restarts"),
    ] {
        plan(&world, &terminal, &fields).assert(code, &[text]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_plan_says_which_safeguards_an_untested_version_loses() {
    let (world, terminal) = at_rest::<Fleet>(&json!({ "replicas": 1 })).await;
    let says = |version: &str, parts: &[&str]| {
        let output = plan(&world, &terminal, &json!({ "version": version }));
        let text = output.out.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(parts.iter().all(|it| text.contains(it)), "{text}");
    };
    says("latest", &["No broker restarts"]);
    says(
        "0.0.99",
        &["Refused version 0.0.99", "volume check", "To run without"],
    );
    world.annotate(CLUSTERS, "x", "rivven.io/force-version", Some("0.0.99"));
    says(
        "0.0.99",
        &["Loses version 0.0.99", "volume check", "Broker 0 restarts"],
    );
}
