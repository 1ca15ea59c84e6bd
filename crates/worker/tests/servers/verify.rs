//! `rivven-worker verify`. `generated` also runs it, on random tables that are being written.

use std::process::Stdio;

use mysql_async::prelude::Queryable;
use rivven_protocol::{BatchRecord, MessageData, Request, Response};
use rivven_test_support::bounds;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::generated::{Database, Engine};
use crate::support::broker::Broker;
use crate::support::mysql::{Flavor, Mysql};
use crate::support::postgres::Postgres;
use crate::support::process::{Process, until};
use crate::support::worker::Worker;

const TOPIC: &str = "cdc.events";

/// Checks the exit code and some parts of the output, which it returns.
async fn expect(worker: &Worker, arguments: &[&str], code: i32, parts: &[&str]) -> String {
    let (found, text) = worker.exec(&[&["verify", "in"], arguments].concat()).await;
    assert_eq!(found, code, "{text}");
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
    assert!(!text.contains("secret"), "{text}");
    text
}

/// Publishes changes that the database never made, right after the last one that it made.
pub(crate) async fn forge(broker: &Broker, changes: &[(&str, &str, Value)]) {
    let events = broker.events(TOPIC, 1).await;
    let place = |event: &Value| {
        let position = event["metadata"]["position"].as_str()?.to_owned();
        Some((position, event["metadata"]["sequence"].as_u64()?))
    };
    let (position, sequence) = events.iter().filter_map(place).max().unwrap();
    let records = changes.iter().zip(1..).map(|((kind, stream, data), step)| {
        json!({
            "event_type": kind, "stream": stream, "timestamp": "2026-01-05T10:00:00Z", "data": data,
            "metadata": { "position": position, "sequence": sequence + step },
        })
        .to_string()
    });
    broker.publish(TOPIC, 0, records).await;
}

/// Runs the command that the output names, and waits until it has repaired the table.
async fn repair(worker: &Worker, text: &str, table: &str) {
    let command = format!(" copy in {table}`");
    assert!(text.contains(&command), "{text}");
    assert_eq!(worker.exec(&["copy", "in", table]).await.0, 0);
    let is_equal = async || (worker.exec(&["verify", "in", table]).await.0 == 0).then_some(());
    until("an equal table", is_equal).await;
}

async fn writes_in_flight_are_no_difference(database: &Postgres, worker: &Worker) {
    // The source publishes a commit that no query sees until a standby has it.
    database.sql("ALTER SYSTEM SET synchronous_standby_names = 'nobody'");
    database.sql("SELECT pg_reload_conf()");
    let waits = "EXISTS(SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep')";
    let mut writer = database.psql(
        "DO $$ BEGIN LOOP
            UPDATE orders SET total = total + 1 WHERE id = 7; COMMIT; PERFORM pg_sleep(0.02);
        END LOOP; END $$",
    );
    let mut writer = writer.stderr(Stdio::null()).spawn().unwrap();
    database.wait_for(waits).await;
    expect(worker, &["orders"], 2, &["wait for a standby"]).await;

    database.sql("ALTER SYSTEM RESET synchronous_standby_names");
    database.sql("SELECT pg_reload_conf()");
    database.wait_for(&format!("NOT {waits}")).await;
    expect(worker, &["orders"], 0, &[]).await;
    database.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query LIKE 'DO %'");
    writer.wait().unwrap();
}

async fn a_source_that_is_behind_is_reported(database: &Postgres, worker: &Worker) {
    let sender = database.sql("SELECT active_pid FROM pg_replication_slots WHERE active");
    let sender = Pid::from_raw(sender.parse().unwrap()).unwrap();
    kill_process(sender, Signal::STOP).unwrap();
    database.sql("UPDATE orders SET total = -1 WHERE id = 20");
    let (code, text) = worker.exec(&["verify", "in", "--timeout-secs", "1"]).await;
    kill_process(sender, Signal::CONT).unwrap();
    assert_eq!(code, 2, "{text}");
    assert!(text.contains("has not reached the end of the"), "{text}");

    // A copy cannot read a table that another session has locked.
    let mut lock = database.psql("LOCK visits; SELECT pg_sleep(600)");
    let mut lock = lock.stderr(Stdio::null()).spawn().unwrap();
    let sleeper = "FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    database.wait_for(&format!("count(*) = 1 {sleeper}")).await;
    // Newer servers cannot even list the published tables meanwhile.
    let mut list = database.psql("SET lock_timeout = 100; TABLE pg_publication_tables");
    let can_list = list.output().unwrap().status.success();
    let or_locked = |part| {
        if can_list {
            part
        } else {
            "has locked a published table"
        }
    };
    let parts = ["visits: not compared", "lock timeout"].map(or_locked);
    expect(worker, &["visits"], 2, &parts).await;
    worker.exec(&["copy", "in", "public.visits"]).await;
    worker.reports("in", |it| it["copy"].is_object()).await;
    let parts = ["a copy of public.visits is still running"].map(or_locked);
    expect(worker, &["visits", "--timeout-secs", "1"], 2, &parts).await;
    database.sql(&format!("SELECT pg_terminate_backend(pid) {sleeper}"));
    lock.wait().unwrap();
    expect(worker, &["visits"], 0, &[]).await;
}

async fn expired_records_are_reported(broker: &Broker, worker: &Worker) {
    let bounds = Request::GetOffsetBounds {
        topic: TOPIC.into(),
        partition: 0,
    };
    let Response::OffsetBounds { latest, .. } = broker.request(bounds).await else {
        panic!("no bounds")
    };
    let delete = Request::DeleteRecords {
        topic: TOPIC.into(),
        partition_offsets: vec![(0, latest)],
    };
    broker.request(delete).await;
    let text = expect(worker, &["orders"], 2, &["retention has removed"]).await;
    // Retention can explain a different row whose record lacks columns, but no extra row.
    let partial = json!({ "id": "1", "total": "-5" });
    forge(broker, &[("insert", "public.orders", partial)]).await;
    expect(worker, &["orders"], 2, &["1 different"]).await;
    forge(broker, &[("insert", "public.orders", json!({ "id": "0" }))]).await;
    expect(worker, &["orders"], 1, &["extra: id=\"0\""]).await;
    repair(worker, &text, "public.orders").await;
    // The new copy needs no older record, so a difference counts again.
    forge(broker, &[("delete", "public.orders", json!({ "id": "1" }))]).await;
    expect(worker, &["orders"], 1, &["1 missing, 0 extra"]).await;
}

#[tokio::test]
async fn mariadb_tables_are_compared_with_their_topic() {
    compare_on(Flavor::Mariadb).await;
}

async fn compare_on(flavor: Flavor) {
    let broker = Broker::start().await;
    let database = Mysql::start(flavor, &[]).await;
    database
        .sql(
            "USE shop; CREATE TABLE orders (id int PRIMARY KEY, email text, total decimal(6,2) zerofill);
            INSERT INTO orders VALUES (1, 'secret', 1), (2, 'secret', 2), (3, NULL, NULL);
            CREATE TABLE visits (page binary(2)); INSERT INTO visits VALUES ('a'), ('a')",
        )
        .await;
    let orders = json!({ "schema": "shop", "table": "orders", "column_masks": { "email": "*" } });
    let worker = Worker::source(&broker, &database.source(&json!([orders, "shop.visits"])));
    expect(&worker, &[], 0, &["shop.orders: equal (3 rows)"]).await;
    database
        .sql(
            "USE shop; ALTER TABLE orders ADD new int; UPDATE orders SET id = 4 WHERE id = 3;
            INSERT INTO visits VALUES ('b'); DELETE FROM visits WHERE page < 'b' LIMIT 1; FLUSH LOGS",
        )
        .await;
    expect(&worker, &[], 0, &["shop.visits: equal (2 rows)"]).await;

    let mut session = database.connect().await;
    let lock = "LOCK TABLES shop.visits WRITE";
    session.query_drop(lock).await.unwrap();
    let parts = ["shop.orders: equal", "shop.visits: not compared"];
    expect(&worker, &[], 2, &parts).await;
    session.disconnect().await.unwrap();

    database
        .sql(
            "USE shop; SET sql_log_bin = 0; UPDATE orders SET total = 9 WHERE id = 1;
            UPDATE orders SET id = 5 WHERE id = 2; INSERT INTO visits VALUES ('b'), ('b')",
        )
        .await;
    let parts = [
        "\n  missing: id=\"5\"\n  extra: id=\"2\"\n  different: id=\"1\"\n",
        "shop.visits: differs (4 rows in the table; 2 missing, 0 extra, 0 different)",
    ];
    let text = expect(&worker, &[], 1, &parts).await;
    repair(&worker, &text, "shop.orders").await;

    // Another change with the position and the sequence of the last one.
    let events = broker.events(TOPIC, 1).await;
    let mut twin = events
        .into_iter()
        .rfind(|it| it["stream"] == "shop.orders")
        .unwrap();
    twin["event_type"] = json!("delete");
    broker.publish(TOPIC, 0, [twin.to_string()]).await;
    expect(&worker, &["orders"], 1, &["the same position"]).await;
}

mod long {
    use super::*;

    mod with_mysql {
        use super::*;

        #[tokio::test]
        async fn mysql_tables_are_compared_with_their_topic() {
            compare_on(Flavor::Mysql).await;
        }
    }

    mod benchmark {
        use super::*;

        /// The source copies nothing, so that every row is missing, and stays in memory to the end.
        #[tokio::test]
        async fn a_large_table_needs_little_memory_and_gives_way_to_ddl() {
            for engine in [Engine::Postgres, Engine::Mariadb] {
                let (broker, database) = (Broker::start().await, Database::start(engine).await);
                let (rows, lock) = match engine {
                    Engine::Postgres => {
                        ("generate_series(1, 700000) seq", "BEGIN; LOCK big; COMMIT")
                    }
                    _ => ("seq_1_to_700000", "LOCK TABLES big WRITE"),
                };
                let create = "CREATE TABLE big (id int PRIMARY KEY)".to_owned();
                let insert = format!("INSERT INTO big SELECT seq FROM {rows}");
                database.execute(&[create, insert]).await;
                let mut source = database.source(&json!([format!("{}.big", database.schema())]));
                source["config"]["snapshot"] = json!({ "mode": "never" });
                let worker = Worker::source(&broker, &source);
                let verify = Process::start(worker.command(&["verify", "in"]), Signal::KILL);
                until("a cancelled read", async || {
                    database.execute(&[lock.to_owned()]).await;
                    let log = verify.log();
                    log.contains("another session waits").then_some(())
                })
                .await;
                drop(verify);

                let mut verify = Process::start(worker.command(&["verify", "in"]), Signal::KILL);
                let has_finished_a_pass =
                    async || verify.log().contains("another pass").then_some(());
                until("the second pass", has_finished_a_pass).await;
                let peak = verify.peak_mib();
                println!("{engine:?}: {peak} MiB");
                assert!(peak < bounds::limit(75, 90), "{peak} MiB");
                assert_eq!(verify.exit_code().await, Some(1));
                let log = verify.log();
                assert!(log.contains("700000 missing, 0 extra"), "{log}");
            }
        }
    }

    #[tokio::test]
    async fn postgres_tables_are_compared_with_their_topic() {
        let broker = Broker::start().await;
        let database = Postgres::start(
        "CREATE TABLE orders (id int PRIMARY KEY, total int, notes text, old text, email text, card text);
        ALTER TABLE orders ALTER notes SET STORAGE EXTERNAL;
        INSERT INTO orders SELECT id, id, repeat('n', 3000 * (id < 9)::int), 'o', 'secret', 'secret'
            FROM generate_series(1, 300) id;
        CREATE TABLE visits (page text);
        INSERT INTO visits VALUES ('a'), ('a'), ('a'), (NULL);
        CREATE TABLE people (email text PRIMARY KEY, town text);
        CREATE TABLE guests (LIKE people INCLUDING ALL);
        ALTER TABLE visits REPLICA IDENTITY FULL;
        ALTER TABLE people REPLICA IDENTITY FULL;
        ALTER TABLE guests REPLICA IDENTITY FULL;
        INSERT INTO people VALUES ('secret1', 'Oslo'), ('secret2', 'Oslo');
        INSERT INTO guests TABLE people",
    )
    .await;
        let masked = |table| json!({ "table": table, "column_masks": { "email": "*" } });
        let mut orders = masked("orders");
        orders["exclude_columns"] = json!(["card"]);
        let mut source = database.source(&json!([
            orders,
            "visits",
            masked("people"),
            masked("guests")
        ]));
        source["topic_config"] = json!({ "partitions": 2 });
        let mut worker = Worker::source(&broker, &source);
        expect(&worker, &[], 0, &["public.guests: equal (2 rows)"]).await;

        database.sql(
        "UPDATE orders SET total = 0 WHERE id < 5; DELETE FROM orders WHERE id IN (2, 3);
        INSERT INTO orders (id) VALUES (2); ALTER TABLE orders DROP old, ADD new text;
        UPDATE orders SET new = 'n' WHERE id = 1;
        TRUNCATE visits; INSERT INTO visits VALUES ('a'), ('a'), ('b'), (NULL);
        DELETE FROM visits WHERE ctid = '(0,1)'; UPDATE people SET town = 'Rome' WHERE email = 'secret1'",
    );
        expect(&worker, &[], 0, &["orders: equal (299 rows)"]).await;
        // Repeats, in another order and partition, and a record of somebody else.
        let mut repeats = broker.records(TOPIC).await;
        repeats.retain(|record| record.key.is_none() || record.offset % 8 == 0);
        let repeat = |MessageData { key, value, .. }| BatchRecord { key, value };
        let request = Request::PublishBatch {
            topic: TOPIC.into(),
            partition: Some(1),
            records: repeats.into_iter().rev().map(repeat).collect(),
            leader_epoch: None,
        };
        broker.request(request).await;
        broker
            .publish(TOPIC, 1, [r#"{"event_type": "record"}"#])
            .await;
        expect(&worker, &[], 0, &["visits: equal (3 rows)"]).await;

        let update = |after| json!({ "before": null, "after": after });
        let mut changes = vec![
            ("insert", "public.orders", json!({ "id": "999\u{1b}" })),
            (
                "update",
                "public.orders",
                update(json!({ "id": "4", "notes": "x" })),
            ),
            ("insert", "public.visits", json!({ "page": "a" })),
            (
                "update",
                "public.visits",
                json!({ "before": { "page": "z" }, "after": { "page": "z" } }),
            ),
            (
                "delete",
                "public.people",
                json!({ "email": "*", "town": "Oslo" }),
            ),
        ];
        let delete = |id: u32| ("delete", "public.orders", json!({ "id": id.to_string() }));
        changes.extend((100..112).map(delete));
        forge(&broker, &changes).await;
        let parts = [
            "public.guests: equal",
            "public.orders: differs (299 rows in the table; 12 missing, 1 extra, 1 different)",
            r#"extra: id="999\u001b""#,
            r#"different: id="4""#,
            "public.visits: differs (3 rows in the table; 0 missing, 2 extra, 0 different)\n  extra: page=\"a\"",
            "missing: town=\"Oslo\"\n",
        ];
        let text = expect(&worker, &[], 1, &parts).await;
        assert_eq!(text.matches("missing: id=\"1").count(), 10, "{text}");
        let text = expect(&worker, &["--memory-kib", "32"], 1, &parts).await;
        assert!(text.contains("another pass"), "{text}");
        expect(&worker, &["guests"], 0, &[]).await;
        expect(&worker, &["gests"], 2, &["captures no table gests"]).await;
        repair(&worker, &text, "public.orders").await;

        database.sql("ALTER TABLE guests REPLICA IDENTITY DEFAULT; DELETE FROM guests WHERE email = 'secret1'");
        expect(&worker, &["guests"], 2, &["lack the old row"]).await;

        writes_in_flight_are_no_difference(&database, &worker).await;
        a_source_that_is_behind_is_reported(&database, &worker).await;
        expired_records_are_reported(&broker, &worker).await;
        worker.process.kill();
        let arguments = ["--timeout-secs", "0"];
        expect(
            &worker,
            &arguments,
            2,
            &["run verify where that worker runs"],
        )
        .await;
    }
}
