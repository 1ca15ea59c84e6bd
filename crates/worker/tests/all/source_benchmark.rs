//! The speed of a copy and of a stream. `RIVVEN_BENCHMARK=1` gives the full form, which needs release
//! builds (`RIVVEN_WORKER`, `RIVVEN_RELEASED_BROKER`) and an idle machine.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use chrono::Utc;
use futures::future::join_all;
use rivven_protocol::{BatchRecord, MessageData, Request, Response};
use rivven_test_support::bounds;
use rivven_test_support::proxy::Proxy;
use serde_json::{Value, json};

use crate::benchmark::MAX_MIB;
use crate::support::broker::Broker;
use crate::support::postgres::Postgres;
use crate::support::process::{Process, output};
use crate::support::relay::accepted;
use crate::support::worker::Worker;

const BARE_CONNECTIONS: usize = 90;
const MIN_RATIO: f64 = 0.8;

/// The records per second that plain broker connections reach, each publishing a share of the records.
async fn bare_rate(broker: &Broker, topic: &str, partitions: u32, records: &[MessageData]) -> f64 {
    broker.create(topic, partitions).await;
    let mut parts = Vec::new();
    for (index, partition) in (0..BARE_CONNECTIONS).zip((0..partitions).cycle()) {
        let part = records.iter().skip(index).step_by(BARE_CONNECTIONS);
        let part = part.map(|record| BatchRecord {
            key: record.key.clone(),
            value: record.value.clone(),
        });
        parts.push((accepted(broker).await, partition, part.collect::<Vec<_>>()));
    }
    let started = Instant::now();
    let publish = parts
        .into_iter()
        .map(async |(mut client, partition, part)| {
            for batch in part.chunks(100) {
                let request = Request::PublishBatch {
                    topic: topic.into(),
                    partition: Some(partition),
                    records: batch.to_vec(),
                    leader_epoch: None,
                };
                let response = client.request(&request).await;
                assert!(matches!(response, Response::PublishedBatch { .. }));
            }
        });
    join_all(publish).await;
    f64::from(u32::try_from(records.len()).unwrap()) / started.elapsed().as_secs_f64()
}

/// Changes a second that PostgreSQL sends to a client that stores nothing.
fn recvlogical_rate(database: &Postgres, table: &str, rows: u32) -> f64 {
    let end = database.sql("SELECT pg_current_wal_flush_lsn()");
    let psql = database.psql("");
    let arguments: Vec<_> = psql.get_args().collect();
    let mut command = Command::new(Path::new(psql.get_program()).with_file_name("pg_recvlogical"));
    for pair in arguments.windows(2) {
        if pair[0] == "-h" || pair[0] == "-p" {
            command.args(pair);
        }
    }
    command
        .args([
            "-Upostgres",
            "-dpostgres",
            "--start",
            "--no-loop",
            "-f/dev/null",
        ])
        .args(["--slot=bare", "--option=proto_version=1"])
        .arg(format!("--option=publication_names={table}"))
        .arg(format!("--endpos={end}"));
    let started = Instant::now();
    output(&mut command);
    f64::from(rows) / started.elapsed().as_secs_f64()
}

/// Inserts rows in transactions of 100.
fn insert(database: &Postgres, table: &str, rows: u32) {
    database.sql(&format!(
        "DO $$ BEGIN FOR i IN 1..{rows} / 100 LOOP
            INSERT INTO {table} (customer_id, note) SELECT n, md5(n::text) FROM generate_series(1, 100) n;
            COMMIT;
        END LOOP; END $$"
    ));
}

fn rows_or(default: u32) -> u32 {
    std::env::var("RIVVEN_BENCHMARK_ROWS").map_or(default, |rows| rows.parse().unwrap())
}

/// Creates a table and its topic, and returns their source.
async fn prepare(broker: &Broker, database: &Postgres, table: &str, partitions: u32) -> Value {
    database.sql(&format!(
        "CREATE TABLE {table} (id serial PRIMARY KEY, customer_id int, note text)"
    ));
    broker.create(table, partitions).await;
    let mut source = database.source(&json!([table]));
    source["topic"] = json!(table);
    source["config"]["slot_name"] = json!(table);
    source["config"]["publication_name"] = json!(table);
    source
}

struct Run {
    rate: f64,
    peak_mib: u64,
    records: Vec<MessageData>,
}

/// Times a worker from its start until the broker has the last row. The topic is named after the table.
async fn run(
    (broker, address): (&Broker, SocketAddr),
    database: &Postgres,
    source: &Value,
    table: &str,
    rows: u32,
) -> Run {
    let started = Utc::now().timestamp_millis();
    // With the default number of connections.
    let config =
        json!({ "broker": { "bootstrap_servers": [address] }, "sources": { "in": source } });
    let mut worker = Worker::start(broker, config);
    worker.processed("in", rows.into()).await;
    worker.reports("in", |it| it["copy"].is_null()).await;
    database.published().await;
    let peak_mib = worker.process.peak_mib();
    assert_eq!(worker.process.terminate().await, Some(0));

    let mut records = broker.records(table).await;
    let id = |record: &MessageData| {
        let event: Value = serde_json::from_slice(&record.value).unwrap();
        event["data"]["id"].as_str().unwrap().to_owned()
    };
    let ids: HashSet<_> = records.iter().map(id).collect();
    let count = database.sql(&format!("SELECT count(*) FROM {table}"));
    assert_eq!(
        (ids.len(), records.len().to_string()),
        (records.len(), count)
    );
    records.retain(|record| record.timestamp >= started);
    let ended = records.iter().map(|record| record.timestamp).max().unwrap();
    Run {
        rate: f64::from(rows) * 1000.0 / f64::from(u32::try_from(ended - started).unwrap()),
        peak_mib,
        records,
    }
}

#[tokio::test]
async fn sources_publish_about_as_fast_as_plain_broker_connections() {
    let is_full = std::env::var_os("RIVVEN_BENCHMARK").is_some();
    let rows = rows_or(if is_full { 240_000 } else { 200 });
    let broker = if is_full {
        Broker::start_alone().await
    } else {
        Broker::start().await
    };
    let database = Postgres::start("").await;
    let mut lines = vec![
        "| Work | Partitions | Rows | Worker | 90 bare connections | Ratio | `pg_recvlogical` | Peak memory |".to_owned(),
        "|---|---|---|---|---|---|---|---|".to_owned(),
    ];
    let least = bounds::limit(MIN_RATIO, MIN_RATIO / 3.0);
    let mut holds = true;
    for partitions in [1, 6] {
        let table = &format!("orders{partitions}");
        let mut source = prepare(&broker, &database, table, partitions).await;
        for (work, ordering, rows) in [
            ("copy", None, rows),
            ("stream, `ordering: row`", Some("row"), rows),
            (
                "stream, `ordering: partition`",
                Some("partition"),
                (rows / 3000).max(1) * 100,
            ),
        ] {
            let is_compared = ordering != Some("partition");
            if !is_compared && !is_full {
                continue;
            }
            let mut recvlogical = String::new();
            if ordering == Some("row") {
                database.sql("SELECT pg_create_logical_replication_slot('bare', 'pgoutput')");
                insert(&database, table, rows);
                recvlogical = format!("{:.0}/s", recvlogical_rate(&database, table, rows));
                database
                    .wait_for("NOT bool_or(active) FROM pg_replication_slots")
                    .await;
                database.sql("SELECT pg_drop_replication_slot('bare')");
            } else {
                insert(&database, table, rows);
            }
            if let Some(ordering) = ordering {
                source["config"]["ordering"] = json!(ordering);
            }
            let Run {
                rate,
                peak_mib,
                records,
            } = run((&broker, broker.address), &database, &source, table, rows).await;
            let mut comparison = " | ".to_owned();
            if is_compared {
                let topic = format!("bare{}", lines.len());
                let bare = bare_rate(&broker, &topic, partitions, &records).await;
                comparison = format!("{bare:.0}/s | {:.2}", rate / bare);
                holds &= rate / bare >= least;
            }
            holds &= peak_mib < MAX_MIB;
            lines.push(format!(
                "| {work} | {partitions} | {rows} | {rate:.0}/s | {comparison} | {recvlogical} | {peak_mib} MiB |"
            ));
        }
    }
    // With one test thread, the name of the test is on the current line.
    println!("\n{}", lines.join("\n"));
    assert!(
        holds || !is_full,
        "each ratio must be at least {least:.2}, and the memory below {MAX_MIB} MiB"
    );
}

#[tokio::test]
async fn a_source_is_about_as_fast_through_the_proxy() {
    let is_full = std::env::var_os("RIVVEN_BENCHMARK").is_some();
    let (pairs, rows) = if is_full {
        (5, rows_or(40_000))
    } else {
        (1, 200)
    };
    let broker = Broker::start_on_disk().await;
    let proxy = Proxy::start(env!("CARGO_BIN_EXE_rivven-worker"), &broker, &[]).await;
    let (database, mut ratios) = (Postgres::start("").await, Vec::new());
    for pair in 0..pairs {
        let (mut rates, mut seconds) = ([0.0; 2], [[0.0; 2]; 2]);
        for side in [pair % 2, 1 - pair % 2] {
            let (table, address) = (
                &format!("orders{pair}{side}"),
                [broker.address, proxy.address][side],
            );
            let mut source = prepare(&broker, &database, table, 1).await;
            source["config"]["ordering"] = json!("row");
            let cpu = || [&broker.process, &proxy.process].map(Process::cpu_seconds);
            // The first run copies the table, so that the second one streams.
            for rows in [100, rows] {
                insert(&database, table, rows);
                let before = cpu();
                rates[side] = run((&broker, address), &database, &source, table, rows)
                    .await
                    .rate;
                seconds[side] = [0, 1].map(|index| cpu()[index] - before[index]);
            }
            database
                .wait_for("NOT bool_or(active) FROM pg_replication_slots")
                .await;
            database.sql(&format!("SELECT pg_drop_replication_slot('{table}')"));
        }
        let ([bare, proxied], [of_broker, of_proxy]) = (rates, seconds[1]);
        println!(
            "bare {bare:.0} rows/s, proxy {proxied:.0} rows/s; CPU of the proxy {of_proxy:.2} s, of the broker behind it {of_broker:.2} s"
        );
        ratios.push(proxied / bare);
    }
    ratios.sort_by(f64::total_cmp);
    let (median, peak) = (ratios[pairs / 2], proxy.process.peak_kib());
    println!(
        "{rows} rows with `ordering: row`: ratio {median:.2} (median of {pairs}), peak RSS of the proxy {peak} KiB"
    );
    assert!(peak < 32 * 1024 && (!is_full || median >= bounds::limit(0.9, 0.3)));
}
