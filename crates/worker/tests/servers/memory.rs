//! Peak memory of a worker that runs PostgreSQL → topic → S3.

use object_store::ObjectMeta;
use rivven_test_support::depth;
use rivven_test_support::wait::until;
use serde_json::json;

use crate::benchmark::MAX_MIB;
use crate::support::broker::Broker;
use crate::support::lake::Lake;
use crate::support::minio::Minio;
use crate::support::postgres::Postgres;
use crate::support::worker::Worker;

mod long {
    use super::*;

    #[tokio::test]
    async fn memory_does_not_grow_with_table_or_transaction_size() {
        let broker = Broker::start().await;
        let (minio, database) = tokio::join!(Minio::start(), Postgres::start(""));
        // Rows of 100 kB, so that the larger table is larger than the limit.
        for (table, rows, largest) in [("small", 140, 1), ("large", 1400, 6)] {
            let rows = rows * depth::size(1, 1, 3);
            database.sql(&format!(
            "CREATE TABLE {table} (id serial PRIMARY KEY, body text COMPRESSION lz4);
            INSERT INTO {table} (body) SELECT repeat(md5(n::text), 3125) FROM generate_series(1, {rows}) n"
        ));
            broker.create(table, 3).await;
            let mut source = database.source(&json!([{ "table": table, "topic": table }]));
            source["config"]["slot_name"] = json!(table);
            let config = json!({ "sources": { "in": source }, "sinks": { "out": minio.sink(table, table) } });
            let mut worker = Worker::start(&broker, config);
            // Wait in steps, so that each step has its own timeout.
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
            database.sql(&format!("INSERT INTO {table} (body) SELECT repeat('x', 8300000) FROM generate_series(1, {largest})"));
            worker.processed("out", 2 * rows + largest).await;
            let peak = worker.process.peak_mib();
            println!(
                "{} MB: peak {snapshot} MiB after the snapshot, {transaction} MiB after a transaction as large, {peak} MiB after {largest} × 8.3 MB",
                rows / 10
            );
            assert!(peak < MAX_MIB);
            assert_eq!(worker.process.terminate().await, Some(0));
        }
    }

    /// The limit of the worker in `deploy/samples/production.yaml`.
    const SAMPLE_MIB: u64 = 256;

    /// Each change of the bucket's objects has its own timeout, because an unoptimized worker is slow.
    async fn wait_for_merge(lake: &Lake, folder: &str) {
        let current = format!("{folder}/current/rows.parquet");
        let mut objects = Vec::<ObjectMeta>::new();
        loop {
            let is_exported = objects
                .iter()
                .any(|it| it.location.as_ref().ends_with(&current));
            if is_exported && lake.is_merged_in(folder).await {
                return;
            }
            objects = until("progress of the merge", async || {
                Some(lake.objects().await).filter(|now| *now != objects)
            })
            .await;
        }
    }

    /// An element of one digit is the worst case, because batches and merges are measured by their text.
    #[tokio::test]
    async fn the_lake_writes_and_merges_arrays_within_the_limit_of_the_production_sample() {
        const ROWS: u64 = 3000;
        let broker = Broker::start().await;
        let (lake, database) = tokio::join!(Lake::start(), Postgres::start(""));
        for (table, element) in [("numbers", "smallint"), ("texts", "text")] {
            database.sql(&format!(
                "CREATE TABLE {table} (id int PRIMARY KEY, list {element}[]);
                INSERT INTO {table} SELECT id, (SELECT array_agg(abs(hashint4(n)) % 10) FROM generate_series(1, 4000) n)
                    FROM generate_series(1, {ROWS}) id"
            ));
            let mut source = database.source(&json!([{ "table": table, "topic": table }]));
            source["config"]["slot_name"] = json!(table);
            source["config"]["include_types"] = json!(true);
            // All rows wait in the topic, so that the sink's batches are full.
            Worker::source(&broker, &source).processed("in", ROWS).await;
            let worker = Worker::sink(&broker, &lake.merging_sink(table));
            // Wait in steps, so that each step has its own timeout.
            for count in (0..=ROWS).step_by(500) {
                worker.processed("out", count).await;
            }
            let written = worker.process.peak_mib();
            wait_for_merge(&lake, &format!("{table}/public.{table}")).await;
            let peak = worker.process.peak_mib();
            println!(
                "24 MB of {element}[]: peak {written} MiB after writing, {peak} MiB after the merge"
            );
            assert!(peak < SAMPLE_MIB);
        }
    }
}
