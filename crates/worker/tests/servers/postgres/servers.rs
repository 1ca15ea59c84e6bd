//! What the source requires of a PostgreSQL server, and how it avoids disturbing the server.

use rustix::process::Signal;
use serde_json::json;

use super::copies::hold;
use crate::support::broker::Broker;
use crate::support::cdc::{Cdc, waits_for, warns};
use crate::support::certificate::Certificate;
use crate::support::postgres::{PASSWORD, Postgres, default_programs, programs_of_18};
use crate::support::process::until;
use crate::support::worker::Worker;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'a');";

#[tokio::test]
async fn errors_from_the_server_are_reported_with_a_remedy() {
    let mut cdc = Cdc::start(&format!(
        "{TABLE} CREATE TABLE parent (id int PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE part PARTITION OF parent DEFAULT;
        CREATE TABLE deferred (id int PRIMARY KEY DEFERRABLE);
        CREATE TABLE secured AS TABLE t; ALTER TABLE secured ADD PRIMARY KEY (id), ENABLE ROW LEVEL SECURITY;
        CREATE PUBLICATION rivven_pub FOR TABLE t, parent, secured;
        CREATE USER reader REPLICATION PASSWORD $q${PASSWORD}$q$; GRANT SELECT ON t, secured TO reader"
    ))
    .await;
    let verify_ca = |ca: String| json!({ "tls": { "mode": "verify-ca", "ca_cert": ca } });
    for (tables, settings, error) in [
        (
            json!(["parent"]),
            json!({}),
            "SET (publish_via_partition_root",
        ),
        (json!(["deferred"]), json!({}), "is deferrable"),
        (
            json!([{ "table": "t", "exclude_columns": ["V"] }]),
            json!({}),
            "has no column \"V\"",
        ),
        (
            json!(["t"]),
            verify_ca(Certificate::new().pem()),
            "TLS handshake",
        ),
        (
            json!(["t"]),
            json!({ "tls": { "mode": "verify-ca" } }),
            "there is no CA",
        ),
    ] {
        cdc.worker(&tables, &settings)
            .assert_error("in", "unhealthy", error)
            .await;
    }

    // The other table is copied meanwhile, and no row is published twice.
    let mut worker = cdc.worker(&json!(["secured", "t"]), &json!({ "user": "reader" }));
    worker.assert_error("in", "unhealthy", "BYPASSRLS").await;
    cdc.converges("t").await;
    waits_for(&worker, "a retry").await;
    cdc.database.sql("ALTER USER reader BYPASSRLS");
    cdc.converges("secured").await;
    worker.running("in").await;
    assert_eq!(worker.process.terminate().await, Some(0));
    assert_eq!(cdc.events("secured").await.len(), 1);

    let fill = "CREATE TABLE other (); DROP TABLE other; SELECT pg_switch_wal()";
    cdc.database
        .sql("ALTER SYSTEM SET max_slot_wal_keep_size = 0");
    cdc.database.sql("SELECT pg_reload_conf()");
    until("a lost slot", async || {
        cdc.database.sql(fill);
        let status = cdc
            .database
            .sql("CHECKPOINT; SELECT wal_status FROM pg_replication_slots");
        (status == "lost").then_some(())
    })
    .await;
    worker.process.restart();
    worker
        .assert_error("in", "unhealthy", "dropped or invalidated")
        .await;
    drop(worker);

    cdc.database.become_standby().await;
    let worker = cdc.worker(&json!(["t"]), &json!({ "slot_name": "standby" }));
    worker.assert_error("in", "unhealthy", "is a standby").await;
    assert_eq!(
        cdc.database
            .sql("SELECT slot_name FROM pg_replication_slots"),
        "rivven_slot"
    );
}

#[tokio::test]
async fn verify_ca_accepts_a_certificate_for_another_name() {
    let broker = Broker::start().await;
    let certificate = Certificate::for_name("instance.example");
    let database = Postgres::start_with(default_programs(), certificate, TABLE).await;
    let start = |mode: &str| {
        let mut source = database.source(&json!(["t"]));
        source["config"]["tls"] = json!({ "mode": mode, "ca_cert": database.certificate.pem() });
        Worker::source(&broker, &source)
    };
    start("verify-full")
        .assert_error("in", "unhealthy", "TLS handshake")
        .await;
    start("verify-ca").processed("in", 1).await;
}

#[tokio::test]
async fn a_stalled_broker_neither_ends_the_stream_nor_blocks_a_postgres_shutdown() {
    let mut cdc = Cdc::start(TABLE).await;
    // Without a timeout, the server can shut down only if the source disconnects.
    cdc.database
        .sql("ALTER USER postgres SET wal_sender_timeout = 0");
    let worker = cdc.worker(&json!(["t"]), &json!({}));
    cdc.database.published().await;
    cdc.broker.process.signal(Signal::STOP);
    cdc.database.sql("INSERT INTO t VALUES (2)");
    for _ in 0..3 {
        let last = cdc
            .database
            .sql("SELECT extract(epoch FROM reply_time) FROM pg_stat_replication");
        let has_answered =
            format!("extract(epoch FROM reply_time) > {last} FROM pg_stat_replication");
        cdc.database.wait_for(&has_answered).await;
    }
    cdc.database.process.signal(Signal::INT);
    assert_eq!(cdc.database.process.exit_code().await, Some(0));
    // Otherwise the first error would be the broker's timeout.
    worker.reports("in", |it| it["errors_count"] != 0).await;
    let log = worker.process.log();
    let first = log.lines().find(|line| line.contains("ERROR")).unwrap();
    assert!(first.contains("shutting down"), "{first}");
    cdc.broker.process.signal(Signal::CONT);
    cdc.database.process.restart();
    cdc.database.wait_for("true").await;
    cdc.converges("t").await;
}

mod long {
    use super::*;

    mod with_postgres_18 {
        use super::*;

        #[tokio::test]
        async fn version_18_is_captured_with_a_failover_slot_without_breaking_updates() {
            let generated = |name: &str, kind: &str| {
                format!(
            "CREATE TABLE {name} (id int PRIMARY KEY, g int GENERATED ALWAYS AS (id * 2) {kind});
            ALTER TABLE {name} REPLICA IDENTITY FULL; INSERT INTO {name} VALUES (1);"
        )
            };
            let schema = [
                generated("stored", "STORED"),
                generated("virtual", "VIRTUAL"),
            ]
            .concat();
            let cdc = Cdc {
                broker: Broker::start().await,
                database: Postgres::start_with(programs_of_18(), Certificate::new(), &schema).await,
            };
            let database = &cdc.database;
            database.sql("CREATE PUBLICATION rivven_pub");
            for table in ["stored", "virtual"] {
                let worker = cdc.worker(&json!([table]), &json!({}));
                worker
                    .assert_error("in", "unhealthy", "the generated column g")
                    .await;
                database.sql(&format!("UPDATE {table} SET id = 2"));
            }

            database.sql(&format!(
        "{TABLE} ALTER PUBLICATION rivven_pub SET (publish_generated_columns = stored);
        CREATE USER hurried SUPERUSER PASSWORD $q${PASSWORD}$q$;
        ALTER USER hurried SET transaction_timeout = 1000; ALTER USER hurried SET statement_timeout = 1000;
        CREATE TABLE go (step int)"
    ));
            let _open = hold(&cdc, "INSERT INTO go VALUES (0)", 1).await;
            let mut worker = cdc.worker(&json!(["stored", "t"]), &json!({ "user": "hurried" }));
            // The source reports this only after it has waited for longer than the timeouts.
            waits_for(&worker, "the end of transaction").await;
            database.sql("INSERT INTO go VALUES (1)");
            cdc.converges("stored").await;
            database.sql("UPDATE stored SET id = 3");
            cdc.converges("stored").await;
            assert_eq!(
                database.sql("SELECT failover FROM pg_replication_slots"),
                "t"
            );
            // This version skips the changes without an error.
            database.sql("DROP PUBLICATION rivven_pub; DELETE FROM t; UPDATE stored SET id = 4");
            cdc.converges("t").await;
            cdc.converges("stored").await;
            assert_eq!(worker.process.terminate().await, Some(0));

            database.sql("SELECT pg_create_logical_replication_slot('earlier', 'pgoutput')");
            let _worker = cdc.worker(&json!(["t"]), &json!({ "slot_name": "earlier" }));
            database
                .wait_for("bool_and(failover) FROM pg_replication_slots")
                .await;
        }

        #[tokio::test]
        async fn version_18_fails_over_to_a_standby_without_a_new_copy() {
            let schema = format!(
                "{TABLE} CREATE TABLE keyless (v int); ALTER TABLE keyless REPLICA IDENTITY FULL"
            );
            let mut cdc = Cdc {
                broker: Broker::start().await,
                database: Postgres::start_with(programs_of_18(), Certificate::new(), &schema).await,
            };
            let standby = cdc.database.start_standby().await;
            cdc.database.set("synchronized_standby_slots = 'standby'");
            let worker = cdc.worker(
                &json!(["t", "keyless"]),
                &json!({ "replay_window_secs": 2 }),
            );
            cdc.database.published().await;
            // A standby keeps the slot only once that has moved past what the standby no longer has.
            let is_ready = "SELECT synced AND NOT temporary FROM pg_replication_slots";
            until("the slot on the standby", async || {
                cdc.database.sql("INSERT INTO keyless VALUES (1)");
                cdc.database.sql("SELECT pg_log_standby_snapshot()");
                (standby.sql(is_ready) == "t").then_some(())
            })
            .await;
            // The standby must also accept the odd positions that the source confirms.
            standby
                .wait_for("(confirmed_flush_lsn - '0/0') % 2 = 1 FROM pg_replication_slots")
                .await;
            cdc.database.published().await;

            // Only the new primary can send these changes.
            worker.process.signal(Signal::STOP);
            cdc.database.sql(
        "SELECT pg_terminate_backend(active_pid, 60000) FROM pg_replication_slots WHERE failover",
    );
            cdc.database
                .sql("INSERT INTO t VALUES (2, 'unread'); INSERT INTO keyless VALUES (2)");
            standby.wait_for("count(*) = 2 FROM t").await;
            cdc.database = standby.replace(cdc.database).await;
            worker.process.signal(Signal::CONT);
            cdc.database
                .sql("UPDATE t SET v = 'new' WHERE id = 1; INSERT INTO keyless VALUES (3)");
            cdc.database.published().await;
            // The end of the empty table's first copy is marked on a `truncate`.
            for (table, count) in [("t", 0), ("keyless", 1)] {
                cdc.converges(table).await;
                assert_eq!(cdc.count(table, "truncate").await, count);
            }
        }

        #[tokio::test]
        async fn version_18_names_the_standby_that_holds_back_the_stream() {
            let cdc = Cdc {
                broker: Broker::start().await,
                database: Postgres::start_with(programs_of_18(), Certificate::new(), TABLE).await,
            };
            let worker = cdc.worker(&json!(["t"]), &json!({}));
            cdc.database.published().await;
            cdc.database
                .sql("SELECT pg_create_physical_replication_slot('away', true)");
            cdc.database.set("synchronized_standby_slots = 'away'");
            cdc.database
                .wait_for("current_setting('synchronized_standby_slots') = 'away'")
                .await;
            cdc.database.sql("INSERT INTO t VALUES (2)");
            assert!(
                warns(&worker, "WaitsForStandby")
                    .await
                    .contains("the slot away")
            );
            cdc.database.set("synchronized_standby_slots = ''");
            cdc.converges("t").await;
        }
    }
}
