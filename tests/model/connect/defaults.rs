//! What a connect does with fields that are missing, misspelled or read from files.

use serde_json::{Value, json};

use crate::one_broker::{restart_operator, running};
use crate::support::connects::CONNECTS;
use crate::support::{World, assert_message, assert_phase, connect, over, replace, text};

pub(crate) const CONFIG: &str = "rivven-connect-p-config";

/// Returns the uids of the workers' pods.
pub(crate) fn workers(world: &World) -> Vec<Value> {
    let pods = world.sim.select("pods", |it| {
        it["metadata"]["annotations"]["rivven.io/connectors"].is_string()
    });
    pods.iter()
        .map(|it| it["metadata"]["uid"].clone())
        .collect()
}

/// Restarts the operator on a record without `generationAtUpgrade`, and on what `store` writes meanwhile.
pub(crate) async fn upgrade(world: &mut World, store: impl FnOnce(&World)) {
    world.stop();
    world.edit("configmaps", CONFIG, |it| {
        let file = &mut it["data"]["accepted.json"];
        let mut record: Value = serde_json::from_str(&text(file)).unwrap();
        let fields = record.as_object_mut().unwrap();
        fields.remove("generationAtUpgrade").unwrap();
        *file = json!(record.to_string());
    });
    store(world);
    restart_operator(world).await;
    world.pass(60).await;
}

/// Replaces the connect, as `kubectl replace` does.
async fn replaced(world: &World, spec: &Value) -> Value {
    replace(world, &connect(spec)).await;
    world.settle().await.unwrap();
    world.status(CONNECTS, "p")
}

/// Returns the configuration files of the workers.
fn files(world: &World) -> String {
    let mut data = world.get("configmaps", CONFIG)["data"].take();
    data["accepted.json"].take();
    data.to_string()
}

fn sink(name: &str, more: &Value) -> Value {
    let least =
        json!({ "name": name, "connector": "stdout", "topics": ["t"], "consumerGroup": name });
    over(least, more)
}

fn cdc(connector: &str, more: &Value) -> Value {
    let least =
        json!({ "name": "db", "connector": connector, "topic": "t", "configSecretRef": "login" });
    over(least, more)
}

fn add_login(world: &World, name: &str, [before, after]: [&str; 2]) {
    let [host, database, slot] = ["pg", "shop", "orders"].map(|it| format!("{before}{it}{after}"));
    let names = [
        ("host", &*host),
        ("database", &database),
        ("slot_name", &slot),
    ];
    let login = [("user", "app"), ("password", "hunter22")];
    world.secret(name, &[&names[..], &login].concat());
}

#[tokio::test(start_paused = true)]
async fn a_sink_that_starts_late_gets_the_first_record() {
    let world = running().await;
    let source = json!({ "name": "a", "connector": "datagen", "topic": "t" });
    let late = sink("late", &json!({ "configSecretRef": "late" }));
    let spec = json!({ "sources": [source], "sinks": [late] });
    world.apply_and_settle(connect(&spec)).await;
    world.fleet.publish("t", 0, 5, None);
    world.secret("late", &[("format", "json")]);
    world.pass(60).await;
    assert_phase(&world.status(CONNECTS, "p"), "Ready", "AsWanted");
    assert_eq!(world.fleet.flushed_offsets("late", "t"), [0]);
    assert!(files(&world).contains("earliest"));
}

#[tokio::test(start_paused = true)]
async fn an_accepted_sink_keeps_latest_when_the_stored_default_vanishes() {
    let mut world = running().await;
    let stored = sink("old", &json!({ "startOffset": "latest" }));
    world
        .apply_and_settle(connect(&json!({ "sinks": [stored] })))
        .await;
    let before = (workers(&world), files(&world));
    upgrade(&mut world, |_| {}).await;
    let unset = sink("old", &json!({}));
    replaced(&world, &json!({ "sinks": [unset] })).await;
    restart_operator(&mut world).await;
    assert!(world.get(CONNECTS, "p")["spec"]["sinks"][0]["startOffset"].is_null());
    assert_eq!((workers(&world), files(&world)), before);

    world.fleet.publish("t", 0, 5, None);
    let moved = |group: &str, start: Option<&str>| {
        sink(
            "old",
            &json!({ "consumerGroup": group, "startOffset": start }),
        )
    };
    let added = sink("new", &json!({}));
    replaced(&world, &json!({ "sinks": [moved("kept", None), added] })).await;
    replaced(
        &world,
        &json!({ "sinks": [moved("set", Some("earliest"))] }),
    )
    .await;
    let offsets = ["kept", "new", "set"].map(|it| world.fleet.flushed_offsets(it, "t"));
    assert_eq!(offsets, [[5], [0], [0]]);
}

#[tokio::test(start_paused = true)]
async fn a_start_time_can_be_removed_together_with_its_start_offset() {
    let world = running().await;
    let timed = json!({ "startOffset": "timestamp", "startTime": "2001-01-01T00:00:00Z" });
    world
        .apply_and_settle(connect(&json!({ "sinks": [sink("s", &timed)] })))
        .await;
    let status = replaced(&world, &json!({ "sinks": [sink("s", &json!({}))] })).await;
    assert_phase(&status, "Ready", "AsWanted");
}

#[tokio::test(start_paused = true)]
async fn an_unknown_field_stops_a_cdc_source_and_no_other_connector() {
    let world = running().await;
    add_login(&world, "login", ["", ""]);
    let plain = json!({ "table": "orders" });
    let masked = json!({ "table": "users", "column_masks": { "email": "*" } });
    let spec = |source| json!({ "sources": [source], "sinks": [sink("out", &json!({}))] });
    world.apply(connect(&json!({})));
    for (connector, fields, path) in [
        (
            "postgres-cdc",
            json!({ "tables": [plain, masked] }),
            "tables[1].column_masks",
        ),
        (
            "postgres-cdc",
            json!({ "postgresCdc": { "tables": [plain, masked] } }),
            "postgresCdc.tables[1].column_masks",
        ),
        (
            "postgres-cdc",
            json!({ "tables": [plain], "postgresCdc": { "excludeColumns": ["email"] } }),
            "postgresCdc.excludeColumns",
        ),
        (
            "mysql-cdc",
            json!({ "tables": [plain], "mysqlCdc": { "tables": [masked] } }),
            "mysqlCdc.tables[0].column_masks",
        ),
        (
            "mysql-cdc",
            json!({ "tables": [plain], "columnMasks": { "email": "*" } }),
            "columnMasks",
        ),
    ] {
        let valid = cdc(connector, &json!({ "tables": [plain] }));
        let status = replaced(&world, &spec(valid)).await;
        assert_eq!(status["running"], "2/2", "{status:#}");

        let status = replaced(&world, &spec(cdc(connector, &fields))).await;
        assert_phase(&status, "Degraded", "ConnectorRefused");
        assert_message(&status, &format!("source/db: {path}: unknown field"));
        assert_eq!(status["running"], "1/2", "{status:#}");
        assert!(!files(&world).contains("-cdc"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_worker_gets_no_setting_whose_default_it_must_choose_itself() {
    let world = running().await;
    add_login(&world, "login", ["", ""]);
    let hook = json!({ "name": "hook", "connector": "webhook", "topic": "t", "config": { "allow_unauthenticated": true } });
    let search = json!({ "connector": "elasticsearch", "elasticsearch": { "urls": ["http://search"], "index": "i" } });
    let spec = json!({ "sources": [cdc("postgres-cdc", &json!({})), hook], "sinks": [sink("search", &search)] });
    world.apply_and_settle(connect(&spec)).await;
    assert_phase(&world.status(CONNECTS, "p"), "Ready", "AsWanted");
    for setting in [
        "include_types",
        "decompress",
        "max_body_bytes",
        "document_id",
    ] {
        assert!(!files(&world).contains(setting), "{setting}");
    }
}

#[tokio::test(start_paused = true)]
async fn names_from_a_file_are_compared_and_redacted_as_the_worker_reads_them() {
    let world = running().await;
    add_login(&world, "login", ["\u{feff}", "\r\n"]);
    add_login(&world, "plain", ["", ""]);
    let first = cdc("postgres-cdc", &json!({}));
    world
        .apply_and_settle(connect(&json!({ "sources": [first] })))
        .await;
    world.fleet.fail("source/db", Some("no database shop"));
    world.pass(70).await;
    assert_message(&world.status(CONNECTS, "p"), "no database [redacted]");

    let second = json!({ "name": "second", "configSecretRef": "plain" });
    let sources = [first, cdc("postgres-cdc", &second)];
    let status = replaced(&world, &json!({ "sources": sources })).await;
    assert_message(&status["connectors"][1], "source db uses the same slot");
}
