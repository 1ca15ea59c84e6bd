//! The sources of `rivven-worker`: the ports of webhooks, the settings that need this worker, and what
//! CDC sources report about their tables.

use serde_json::{Value, json};

use crate::one_broker::running;
use crate::support::connects::CONNECTS;
use crate::support::{World, condition, connect};

const NAME: &str = "rivven-connect-p";

async fn apply(world: &World, spec: &Value) -> Value {
    world.sim.apply(connect(spec));
    world.settle().await.unwrap();
    world.status(CONNECTS, "p")
}

fn object(world: &World, resource: &str) -> Value {
    world.sim.get(resource, "default", NAME).unwrap_or_default()
}

fn secret(world: &World, name: &str, data: &Value) {
    let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "stringData": data });
    world.sim.apply(secret);
}

fn webhook(name: &str, config: &Value) -> Value {
    json!({ "name": name, "connector": "webhook", "topic": "t", "configSecretRef": "hook", "config": config })
}

fn mysql(name: &str, host: &str) -> Value {
    json!({ "name": name, "connector": "mysql-cdc", "topic": "t", "configSecretRef": "login", "config": { "host": host } })
}

/// One field of each item.
fn each(list: &Value, field: &str) -> Value {
    let items = list.as_array().into_iter().flatten();
    items.map(|item| item[field].clone()).collect()
}

fn files(world: &World) -> String {
    let map = world
        .sim
        .get("configmaps", "default", "rivven-connect-p-config");
    map.unwrap()["data"].to_string()
}

#[tokio::test(start_paused = true)]
async fn the_service_sends_each_webhook_to_its_worker() {
    let world = running().await;
    secret(&world, "hook", &json!({ "token": "open-sesame" }));
    let mut spec = json!({
        "replicas": 9, "networkPolicy": {},
        "sources": [webhook("a", &json!({})), webhook("b", &json!({ "port": 9000 }))],
    });
    let status = apply(&world, &spec).await;
    assert_eq!(status["phase"], "Ready", "{status:#}");
    let host = "rivven-connect-p.default.svc.cluster.local";
    let addresses = json!([format!("{host}:8090"), format!("{host}:9000")]);
    assert_eq!(each(&status["connectors"], "address"), addresses);
    let ports = || each(&object(&world, "services")["spec"]["ports"], "targetPort");
    let all = ["health", "metrics", "webhook-8090", "webhook-9000"];
    assert_eq!(ports(), json!(all));
    for (index, port) in [(0, 8090), (1, 9000)] {
        let pod = status["connectors"][index]["worker"].as_str().unwrap();
        let pod = world.sim.get("pods", "default", pod).unwrap();
        let container = &pod["spec"]["containers"][0];
        assert_eq!(container["command"], json!(["/rivven-worker"]));
        let ports = &container["ports"];
        assert_eq!(each(ports, "containerPort"), json!([8080, 9091, port]));
        assert_eq!(ports[2]["name"], all[2 + index]);
        // Without the broker it must still get requests, and answer 503.
        assert_eq!(container["readinessProbe"]["httpGet"]["path"], "/live");
    }
    assert!(files(&world).contains("${SOURCE_KEY_a_KEY_token}"));
    assert!(!files(&world).contains("sesame"));
    let rule = || object(&world, "networkpolicies.networking.k8s.io")["spec"]["ingress"][1].clone();
    assert_eq!(each(&rule()["ports"], "port"), json!([8090, 9000]));
    assert_eq!(rule()["from"], Value::Null);

    let requests = world.log().0.len();
    world.pass(100).await;
    assert_eq!(world.log().0.len(), requests);

    spec["networkPolicy"] = json!({ "webhookFrom": ["ingress"] });
    spec["settings"] = json!({ "health": { "enabled": false }, "metrics": { "enabled": false } });
    spec["sources"][0]["enabled"] = json!(false);
    apply(&world, &spec).await;
    assert_eq!(ports(), json!(["webhook-9000"]));
    assert!(rule()["from"].to_string().contains("\"ingress\""));
    spec["sources"] = json!([]);
    apply(&world, &spec).await;
    assert_eq!((ports(), rule()), (json!([]), Value::Null));
}

#[tokio::test(start_paused = true)]
async fn a_source_cannot_take_the_port_or_the_server_id_of_another() {
    let world = running().await;
    secret(&world, "hook", &json!({ "token": "open-sesame" }));
    secret(&world, "hidden", &json!({ "port": "9001" }));
    secret(&world, "login", &json!({ "user": "u", "password": "p" }));
    secret(
        &world,
        "with-id",
        &json!({ "user": "u", "password": "p", "server_id": "7" }),
    );
    let with = |mut source: Value, field: &str, value: Value| {
        source[field] = value;
        source
    };
    let id = |name, host, id: u32| with(mysql(name, host), "mysqlCdc", json!({ "serverId": id }));
    let in_secret = |source| with(source, "configSecretRef", json!("with-id"));
    let running = [webhook("old", &json!({})), id("old-db", "h", 7)];
    apply(&world, &json!({ "sources": running })).await;

    let hidden = with(
        webhook("e", &json!({ "port": 9002 })),
        "configSecretRef",
        json!("hidden"),
    );
    let cases = [
        (webhook("a", &json!({})), "source old listens on 8090"),
        (webhook("b", &json!({ "port": 9091 })), "metrics port"),
        (webhook("c", &json!({ "port": 80 })), "from 1024"),
        (
            webhook("d", &json!({ "port": 9000, "address": "::1" })),
            "address",
        ),
        (hidden, "not in the Secret"),
        (id("f", "h", 7), "source old-db uses the same"),
        (id("g", "elsewhere", 7), ""),
        (id("h", "h", 8), ""),
        (mysql("i", "h"), ""),
        (mysql("j", "h"), ""),
        (in_secret(mysql("k", "third")), ""),
        (in_secret(id("l", "third", 9)), "source k uses the same"),
    ];
    let cases = cases.into_iter().chain(running.map(|source| (source, "")));
    let (sources, refusals): (Vec<_>, Vec<_>) = cases.unzip();
    let status = apply(&world, &json!({ "sources": sources })).await;
    for (index, refusal) in refusals.into_iter().enumerate() {
        let source = &status["connectors"][index];
        let state = if refusal.is_empty() {
            "Running"
        } else {
            "Refused"
        };
        assert_eq!(source["state"], state, "{source}");
        assert!(source["message"].to_string().contains(refusal), "{source}");
    }
    assert_eq!(status["connectors"][0]["address"], Value::Null);
}

#[tokio::test(start_paused = true)]
async fn other_workers_get_no_port() {
    let world = running().await;
    secret(&world, "hook", &json!({ "token": "open-sesame" }));
    let image = "ghcr.io/hupe1980/rivven-connect:0.0.22";
    let mut spec = json!({ "image": image, "sources": [webhook("a", &json!({}))] });
    let status = apply(&world, &spec).await;
    let message = status["connectors"][0]["message"].to_string();
    assert!(message.contains("set image to bundled"), "{message}");

    spec["image"] = json!("example.com/own");
    let status = apply(&world, &spec).await;
    assert_eq!(status["connectors"][0]["state"], "Running");
    assert_eq!(status["connectors"][0]["address"], Value::Null);
    let ports = &object(&world, "services")["spec"]["ports"];
    assert_eq!(each(ports, "name"), json!(["health", "metrics"]));
}

#[tokio::test(start_paused = true)]
async fn settings_of_the_bundled_worker_select_it_and_reach_it() {
    let world = running().await;
    let login = json!({ "host": "h", "database": "d", "user": "u", "password": "p" });
    secret(&world, "login", &login);
    let source = |connector: &str, config: Value| json!({ "sources": [{ "name": "a", "connector": connector, "topic": "t", "config": config }] });
    let sink = |connector: &str, config: Value| json!({ "sinks": [{ "name": "a", "connector": connector, "topics": ["t"], "consumerGroup": "g", "config": config }] });
    let mut cdc = source(
        "postgres-cdc",
        json!({ "include_types": true, "tls": { "mode": "verify-ca" } }),
    );
    cdc["sources"][0]["configSecretRef"] = json!("login");
    for (spec, settings) in [
        (
            source("datagen", json!({ "ordering": "row" })),
            &["ordering"][..],
        ),
        (cdc, &["include_types", "verify-ca"]),
        (
            sink("s3", json!({ "bucket": "b", "layout": "tables" })),
            &["layout"],
        ),
        (
            sink("elasticsearch", json!({ "document_id": "key" })),
            &["document_id"],
        ),
    ] {
        let status = apply(&world, &spec).await;
        assert_eq!(status["phase"], "Ready", "{status:#}");
        let pod = &object(&world, "deployments.apps")["spec"]["template"]["spec"];
        assert_eq!(pod["containers"][0]["command"], json!(["/rivven-worker"]));
        assert!(settings.iter().all(|word| files(&world).contains(word)));
        let deleted = world.sim.delete(CONNECTS, "default", "p", &json!({}));
        deleted.unwrap();
        world.settle().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn copies_and_stale_tables_are_reported_without_idle_writes() {
    let world = running().await;
    let login = json!({ "database": "shop", "user": "u", "password": "hunter22" });
    secret(&world, "login", &login);
    apply(&world, &json!({ "sources": [mysql("db", "h")] })).await;
    let after = async |state: &str, mut report: Value| {
        (report["name"], report["status"]) = (json!("db"), json!(state));
        (report["errors_count"], report["events_processed"]) = (json!(0), json!(9));
        world.fleet.report("source/db", report);
        world.pass(100).await;
        world.status(CONNECTS, "p")
    };
    let report = json!({
        "copy": { "table": "shop.a", "rows": 41, "estimated_rows": u64::MAX, "tables_left": 3, "waiting_for": "a lock of hunter22" },
        "stale_tables": [{ "table": "shop.it's", "cause": "hunter22 replaced it" }],
    });
    let status = after("running", report.clone()).await;
    let copy = json!({ "table": "shop.a", "rows": 41, "tablesLeft": 3, "waitingFor": "a lock of [redacted]" });
    assert_eq!(status["connectors"][0]["copy"], copy);
    assert_eq!(status["phase"], "Ready");
    assert_eq!(status["reason"], "TablesStale");
    let stale = condition(&status, "TablesInSync");
    let finding = r#"table shop.it's of source db differs from its topic ([redacted] replaced it): unless that names another remedy, run `kubectl rivven copy -n default p db "shop.it's"`"#;
    assert_eq!(stale["status"], "False");
    assert!(
        stale["message"].as_str().unwrap().starts_with(finding),
        "{stale}"
    );
    let writes = world.log().writes().0.len();
    after("running", report).await;
    assert_eq!(world.log().writes().0.len(), writes);

    // A new worker has not read its checkpoint yet.
    let status = after("starting", json!({})).await;
    assert_eq!(condition(&status, "TablesInSync"), stale);
    let status = after("running", json!({})).await;
    assert_eq!(condition(&status, "TablesInSync"), Value::Null);
    assert_eq!(status["connectors"][0]["copy"], Value::Null);
    assert_eq!(status["reason"], "AsWanted");

    let many = vec![json!({ "table": "t", "cause": "c" }); 1000];
    let status = after("running", json!({ "stale_tables": many })).await;
    let listed = status["connectors"][0]["staleTables"].as_array().unwrap();
    assert_eq!(listed.len(), 20);
    let message = condition(&status, "TablesInSync")["message"].to_string();
    assert_eq!(message.matches("rivven copy").count(), 4, "{message}");
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn warnings_comparisons_and_incomplete_tables_of_sinks_are_reported() {
        let world = running().await;
        secret(
            &world,
            "login",
            &json!({ "database": "shop", "user": "u", "password": "hunter22" }),
        );
        let sink =
            json!({ "name": "db", "connector": "stdout", "topics": ["*"], "consumerGroup": "g" });
        apply(
            &world,
            &json!({ "sources": [mysql("db", "h")], "sinks": [sink] }),
        )
        .await;
        let compared =
            |verdict| json!({ "verify": { "verdict": verdict, "message": "of hunter22" } });
        let warned =
            json!({ "warnings": [{ "reason": "StreamStalled", "message": "of hunter22" }] });
        let stale = json!({ "stale_tables": [{ "table": "t", "cause": "of hunter22" }] });
        for (id, mut report, reason) in [
            ("source/db", warned, "ConnectorWarning"),
            ("source/db", compared("differs"), "TablesStale"),
            ("source/db", compared("unknown"), "ConnectorWarning"),
            ("source/db", compared("equal"), "AsWanted"),
            ("sink/db", stale, "TablesStale"),
        ] {
            (report["name"], report["status"], report["errors_count"]) =
                (json!("db"), json!("running"), json!(0));
            world.fleet.report(id, report);
            world.pass(100).await;
            let (status, writes) = (world.status(CONNECTS, "p"), world.log().writes().0.len());
            assert_eq!(status["reason"], reason, "{status:#}");
            assert!(status["connectors"].to_string().contains("of [redacted]"));
            assert!(!status.to_string().contains("hunter22"));
            world.pass(100).await;
            assert_eq!(world.log().writes().0.len(), writes);
        }
    }
}
