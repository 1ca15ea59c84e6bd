//! Speed and memory. `RIVVEN_BENCHMARK_SCALE=10` gives the long form.

use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use futures::future::join_all;
use serde_json::json;

use crate::support::broker::Broker;
use crate::support::minio::Minio;
use crate::support::postgres::Postgres;
use crate::support::worker::Worker;

const MAX_MIB: u64 = 128;

fn scale() -> u32 {
    std::env::var("RIVVEN_BENCHMARK_SCALE").map_or(1, |scale| scale.parse().unwrap())
}

fn change(id: u32) -> String {
    let (customer, note) = (fastrand::u32(..100_000), fastrand::u128(..));
    format!(
        r#"{{"event_type":"insert","stream":"public.orders","namespace":null,"timestamp":"{}","data":{{"id":"{id}","customer_id":"{customer}","note":"{note:x}"}},"metadata":{{"position":"00000000/{id:08X}","sequence":0,"transaction_id":"{id}"}}}}"#,
        Utc::now()
    )
}

/// From the start of the process to its last commit. The log is more exact than polling.
async fn time_sink(broker: &Broker, minio: &Minio, group: &str, records: u32) -> (Duration, u64) {
    let started = Utc::now();
    let mut worker = Worker::sink(broker, &minio.sink(group, "t"));
    worker.processed("out", records.into()).await;
    let peak = worker.process.peak_mib();
    worker.process.terminate().await;
    let log = worker.process.log();
    let line = log
        .lines()
        .rfind(|line| line.contains("committed offset"))
        .unwrap();
    let ended: DateTime<Utc> = line.split_once(' ').unwrap().0.parse().unwrap();
    ((ended - started).to_std().unwrap(), peak)
}

#[tokio::test]
async fn the_s3_sink_keeps_up_with_a_bare_consumer() {
    let broker = Broker::start_alone().await;
    let minio = Minio::start().await;
    let (partitions, records) = (3, 90_000 * scale());
    broker.create("t", partitions).await;
    // The broker syncs each record, and only concurrent requests share a sync.
    for round in 0..scale() {
        join_all((round * 90..(round + 1) * 90).map(|page| {
            broker.publish(
                "t",
                page % partitions,
                (page * 1000..(page + 1) * 1000).map(change),
            )
        }))
        .await;
    }
    let mut ratios = Vec::new();
    for round in 0..5 {
        let (started, mut read) = (Instant::now(), 0);
        let mut client = broker.connect().await;
        for partition in 0..partitions {
            client
                .consume("t", partition, |page| read += page.len())
                .await;
        }
        let bare = started.elapsed();
        assert_eq!(read, records as usize);
        let (sink, peak) = time_sink(&broker, &minio, &format!("round{round}"), records).await;
        let [bare, sink] = [bare, sink].map(|time| f64::from(records) / time.as_secs_f64());
        println!(
            "{records} records: consumer {bare:.0}/s, S3 sink {sink:.0}/s, ratio {:.2}, peak {peak} MiB",
            sink / bare
        );
        assert!(peak < MAX_MIB);
        ratios.push(sink / bare);
    }
    ratios.sort_by(f64::total_cmp);
    assert!(ratios[2] >= 0.8);
}

#[tokio::test]
async fn memory_does_not_grow_with_tables_or_transactions() {
    let broker = Broker::start().await;
    let (minio, database) = tokio::join!(Minio::start(), Postgres::start(""));
    // Rows of 100 kB, so that the larger table is larger than the limit.
    for (table, rows) in [
        ("small", 140 * u64::from(scale())),
        ("large", 1400 * u64::from(scale())),
    ] {
        database.sql(&format!(
            "CREATE TABLE {table} (id serial PRIMARY KEY, body text COMPRESSION lz4);
            INSERT INTO {table} (body) SELECT repeat(md5(n::text), 3125) FROM generate_series(1, {rows}) n"
        ));
        broker.create(table, 3).await;
        let source = database.source(&json!([{ "table": table, "topic": table }]));
        let config =
            json!({ "sources": { "in": source }, "sinks": { "out": minio.sink(table, table) } });
        let mut worker = Worker::start(&broker, config);
        // In steps, each with its own timeout.
        let delivered = async |end| {
            for count in (0..=end).step_by(140) {
                worker.processed("out", count).await;
            }
        };
        delivered(rows).await;
        let snapshot = worker.process.peak_mib();
        database.sql(&format!(
            "INSERT INTO {table} (body) SELECT body FROM {table}"
        ));
        delivered(2 * rows).await;
        let transaction = worker.process.peak_mib();
        database.sql(&format!("INSERT INTO {table} (body) SELECT repeat('x', size) FROM unnest(ARRAY[3500000, 8300000]) size"));
        worker.processed("out", 2 * rows + 2).await;
        let peak = worker.process.peak_mib();
        println!(
            "{} MB: peak {snapshot} MiB after the snapshot, {transaction} MiB after a transaction as large, {peak} MiB after a row of 8.3 MB",
            rows / 10
        );
        assert!(peak < MAX_MIB);
        assert_eq!(worker.process.terminate().await, Some(0));
    }
}
