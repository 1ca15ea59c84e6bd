//! `postgres-cdc` with real tables.

mod copies;
mod ddl;
mod extensions;
mod failover;
mod hidden_keys;
mod publications;
mod relatives;
mod rows;
mod servers;

use serde_json::{Value, json};

use crate::support::broker::Broker;
use crate::support::certificate::Certificate;
use crate::support::postgres::Postgres;
use crate::support::worker::Worker;

const TOPIC: &str = "cdc.events";

#[tokio::test]
async fn records_have_the_values_of_the_captured_tables() {
    let broker = Broker::start().await;
    let database = Postgres::start(
        r#"CREATE TABLE "Odd ""name" (id int PRIMARY KEY, n numeric, "at;" timestamptz, j jsonb,
            a text[], b bytea, nothing text, twice int GENERATED ALWAYS AS (id * 2) STORED);
        INSERT INTO "Odd ""name" VALUES (1, 12345678901234567890.123456789012345678900,
            '2026-01-05 12:00:00.5+02', '{"k": [1, null]}', '{"ä b",NULL}', '\x00ff');
        CREATE TABLE notes (id int PRIMARY KEY, n int, body text);
        ALTER TABLE notes ALTER body SET STORAGE EXTERNAL;
        CREATE TABLE keyless (LIKE notes INCLUDING STORAGE);
        ALTER TABLE keyless REPLICA IDENTITY FULL;
        CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE part PARTITION OF parts DEFAULT;
        INSERT INTO parts VALUES (1)"#,
    )
    .await;
    let mut source = database.source(&json!([]));
    source["config"]["topic_routing"] = json!("t.{table}");
    source["config"]["publication_name"] = json!(r#"It's "a\b""#);
    source["config"]["tls"] = json!({ "ca_cert": database.certificate.pem() });
    // Otherwise each empty table would begin with the `truncate` that marks the end of its copy.
    source["config"]["include_types"] = json!(false);
    broker.create("t.parts", 2).await;
    let worker = Worker::source(&broker, &source);
    worker.processed("in", 2).await;
    database.sql(
        r#"UPDATE "Odd ""name" SET id = 1;
        INSERT INTO notes VALUES (1, 0, repeat('x', 10000));
        INSERT INTO keyless SELECT * FROM notes;
        UPDATE notes SET n = 1;
        ALTER TABLE notes ADD added bool;
        UPDATE notes SET id = 2, body = NULL, added = true;
        UPDATE keyless SET n = 1;
        DELETE FROM keyless;
        INSERT INTO parts VALUES (2);
        TRUNCATE notes, parts"#,
    );

    let mut row = json!({
        "id": "1", "n": "12345678901234567890.123456789012345678900", "at;": "2026-01-05 10:00:00.5+00",
        "j": r#"{"k": [1, null]}"#, "a": r#"{"ä b",NULL}"#, "b": r"\x00ff", "nothing": null,
    });
    // Earlier versions cannot send generated columns.
    if database.sql("SELECT current_setting('server_version_num')::int >= 180000") == "t" {
        row["twice"] = json!("2");
    }
    assert_eq!(
        broker.changes("t.Odd__name", 2).await,
        [
            json!(["insert", row]),
            json!(["update", { "before": null, "after": row }])
        ]
    );
    let records = broker.records("t.Odd__name").await;
    assert!(records[0].key.is_some() && records[0].key == records[1].key);

    let note = |n| json!({ "id": "1", "n": n, "body": "x".repeat(10_000) });
    assert_eq!(
        broker.changes("t.notes", 5).await,
        [
            json!(["insert", note("0")]),
            json!(["update", { "before": null, "after": { "id": "1", "n": "1" } }]),
            json!(["delete", { "id": "1" }]),
            json!(["insert", { "id": "2", "n": "1", "body": null, "added": "t" }]),
            json!(["truncate", {}]),
        ]
    );
    assert_eq!(
        broker.events("t.notes", 5).await[1]["metadata"]["unchanged"],
        json!(["body"])
    );
    assert_eq!(
        broker.changes("t.keyless", 3).await,
        [
            json!(["insert", note("0")]),
            json!(["update", { "before": note("0"), "after": note("1") }]),
            json!(["delete", note("1")]),
        ]
    );
    let parts = broker.changes("t.parts", 4).await;
    assert_eq!(
        parts
            .iter()
            .filter(|change| change[0] == "truncate")
            .count(),
        2
    );
}

#[tokio::test]
async fn the_source_reports_an_error_instead_of_leaking_or_losing_data() {
    let broker = Broker::start().await;
    let database = Postgres::start(
        "CREATE TABLE users (email text PRIMARY KEY, photo text); ALTER TABLE users REPLICA IDENTITY FULL;
        CREATE TABLE keyless (n int)",
    )
    .await;
    let masking = |column: &str| {
        database.source(&json!([{ "table": "users", "column_masks": { column: "*" } }]))
    };
    let with = |key: &str, value: Value| {
        let mut source = masking("email");
        source["config"][key] = value;
        source
    };
    for (source, error) in [
        (masking("Email"), "has no column \"Email\""),
        (with("tables", json!(["keyless"])), "REPLICA IDENTITY FULL"),
        (
            with("tables", json!(["absent"])),
            "public.absent does not exist",
        ),
        (
            with("password", json!("incorrect")),
            "password authentication failed",
        ),
        (
            with("tls", json!({ "ca_cert": Certificate::new().pem() })),
            "TLS handshake",
        ),
    ] {
        Worker::source(&broker, &source)
            .assert_error("in", "unhealthy", error)
            .await;
    }
    assert_eq!(database.sql("TABLE pg_publication"), "");
    assert_eq!(database.sql("TABLE pg_replication_slots"), "");

    let worker = Worker::source(&broker, &masking("email"));
    database.published().await;
    database.sql("INSERT INTO users VALUES ('private 1')");
    // The first record marks the end of the empty table's copy.
    worker.processed("in", 2).await;
    database.sql("ALTER TABLE users RENAME email TO mail; INSERT INTO users VALUES ('private 2')");
    worker
        .assert_error("in", "failed", "has no column \"email\"")
        .await;
    database.sql("INSERT INTO users VALUES ('private 3', repeat('x', 9000000))");
    worker
        .reports("in", |report| {
            report["retained_wal_bytes"].as_u64() > Some(100_000)
        })
        .await;
    assert!(
        worker
            .get("/metrics")
            .await
            .1
            .contains("rivven_connect_source_retained_wal_bytes{source=\"in\"} ")
    );

    let mut source = masking("mail");
    Worker::source(&broker, &source)
        .assert_error("in", "failed", "larger than 8 MiB")
        .await;
    source["config"]["tables"][0]["exclude_columns"] = json!(["photo"]);
    let _worker = Worker::source(&broker, &source);
    assert_eq!(
        broker.changes(TOPIC, 4).await[3],
        json!(["insert", { "mail": "*" }])
    );
    assert!(!format!("{:?}", broker.records(TOPIC).await).contains("private"));
}

#[tokio::test]
async fn lag_is_the_age_of_the_last_published_change() {
    let broker = Broker::start().await;
    let database =
        Postgres::start("CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items VALUES (1)")
            .await;
    let source = database.source(&json!(["items"]));
    let worker = Worker::source(&broker, &source);
    worker.processed("in", 1).await;
    let report = worker.reports("in", |_| true).await;
    assert!(report["lag_seconds"].is_null(), "a snapshot has no lag");
    drop(worker);

    database.sql("INSERT INTO items VALUES (2)");
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    let worker = Worker::source(&broker, &source);
    worker
        .reports("in", |report| report["lag_seconds"].as_u64() >= Some(2))
        .await;
    let metrics = worker.get("/metrics").await.1;
    assert!(metrics.contains("rivven_connect_source_lag_seconds{source=\"in\"} "));
}

#[tokio::test]
async fn listed_columns_hide_a_masked_column_whose_name_is_reused() {
    let broker = Broker::start().await;
    let database = Postgres::start("CREATE TABLE users (id int PRIMARY KEY, email text)").await;
    let tables =
        json!([{ "table": "users", "columns": ["id", "email"], "column_masks": { "email": "*" } }]);
    let _worker = Worker::source(&broker, &database.source(&tables));
    database.published().await;
    database.sql("ALTER TABLE users RENAME email TO old_email; ALTER TABLE users ADD email text");
    database.sql("INSERT INTO users VALUES (1, 'private 1', 'private 2')");
    database.published().await;
    let row = json!(["insert", { "id": "1", "email": "*" }]);
    assert!(broker.changes(TOPIC, 2).await.contains(&row));
    assert!(!format!("{:?}", broker.records(TOPIC).await).contains("private"));
}

#[tokio::test]
async fn the_snapshot_mode_decides_which_tables_are_copied_at_startup() {
    let broker = Broker::start().await;
    let database =
        Postgres::start("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (0)").await;
    let start = |mode: &str| {
        let mut source = database.source(&json!(["public.t"]));
        source["config"]["snapshot"] = json!({ "mode": mode });
        source["config"]["tls"] = json!({ "mode": "disable" });
        Worker::source(&broker, &source)
    };
    assert_eq!(start("initial_only").process.exit_code().await, Some(0));
    assert_eq!(database.sql("TABLE pg_replication_slots"), "");
    let mut expected = vec!["insert"];
    for (mode, copies) in [
        ("never", false),
        ("initial", true),
        ("initial", false),
        ("always", true),
        ("when_needed", true),
    ] {
        if mode == "when_needed" {
            database.sql("SELECT pg_drop_replication_slot('rivven_slot')");
            start("initial")
                .assert_error("in", "unhealthy", "changes may be missing")
                .await;
        }
        let mut worker = start(mode);
        database.published().await;
        database.sql("UPDATE t SET id = 0");
        if copies {
            expected.extend(["truncate", "insert"]);
        }
        expected.push("update");
        broker.events(TOPIC, expected.len()).await;
        assert_eq!(worker.process.terminate().await, Some(0));
        let changes = broker.changes(TOPIC, 0).await;
        assert_eq!(
            changes.iter().map(|change| &change[0]).collect::<Vec<_>>(),
            expected,
            "{mode}"
        );
    }
}

#[tokio::test]
async fn an_interrupted_snapshot_and_a_database_crash_lose_nothing() {
    let broker = Broker::start().await;
    // Row 1 fills a chunk and is published. Row 2 is too large and ends the snapshot.
    let mut database = Postgres::start(
        "CREATE TABLE t (id int PRIMARY KEY, v text);
        INSERT INTO t VALUES (1, repeat('x', 4200000)), (2, repeat('x', 34000000)), (3, 'old')",
    )
    .await;
    let mut worker = Worker::source(&broker, &database.source(&json!(["t"])));
    worker
        .assert_error("in", "running", "the limit is 32 MiB")
        .await;
    assert_eq!(worker.process.terminate().await, Some(0));
    database.sql("DELETE FROM t WHERE id < 3; UPDATE t SET v = 'new'");
    worker.process.restart();
    let changes = broker.changes(TOPIC, 5).await;
    assert_eq!(changes[0][1]["id"], "1");
    let row = json!({ "id": "3", "v": "new" });
    assert_eq!(
        changes[1..],
        [
            json!(["delete", { "id": "1" }]),
            json!(["delete", { "id": "2" }]),
            json!(["update", { "before": null, "after": row }]),
            json!(["insert", row]),
        ]
    );

    database.process.restart();
    database.wait_for("true").await;
    database.sql("DELETE FROM t");
    database.published().await;
    assert!(
        broker
            .changes(TOPIC, 6)
            .await
            .contains(&json!(["delete", { "id": "3" }]))
    );
}

#[tokio::test]
async fn a_table_that_left_the_publication_is_copied_again() {
    let broker = Broker::start().await;
    let database =
        Postgres::start("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await;
    let mut worker = Worker::source(&broker, &database.source(&json!(["t"])));
    worker.processed("in", 1).await;
    database.sql("INSERT INTO t VALUES (2)");
    worker.processed("in", 2).await;
    assert_eq!(worker.process.terminate().await, Some(0));

    database.sql("ALTER PUBLICATION rivven_pub DROP TABLE t");
    database.sql("INSERT INTO t VALUES (3)");
    worker.process.restart();
    let changes = broker.changes(TOPIC, 6).await;
    assert_eq!(changes[2], json!(["truncate", {}]));
    assert!(changes.contains(&json!(["insert", { "id": "3" }])));
}
