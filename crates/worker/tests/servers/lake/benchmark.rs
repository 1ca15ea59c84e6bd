//! What a query of the view costs, and how that grows with the table.

use rivven_test_support::bounds;
use serde_json::{Value, json};

use super::records::{Pipeline, Table, table};
use crate::support::lake::Readers;

const FOLDER: &str = "tables/t/orders";
const CHANGES: u32 = 5000;
/// A merge of this table writes about as many.
const ROWS_PER_OBJECT: u32 = 75_000;
const ROWS_PER_GROUP: u32 = 6144;
const ONE_ROW: &str = "SELECT COLUMNS(*)::VARCHAR FROM orders WHERE id = 7";
const ROUNDS: usize = 5;
/// How many times longer a query may take with ten times the merged rows. A query has a fixed cost too, so
/// linear growth stays below this.
const MAX_GROWTH: f64 = 10.0;

fn orders(customer: &str) -> Table<'static> {
    let columns = json!([
        ["id", "int64"],
        ["customer", customer],
        ["status", "text"],
        ["total", "decimal(12,2)"],
        ["created", "timestamptz"],
        ["note", "text"]
    ]);
    table("orders", columns)
}

fn order(id: u32) -> Value {
    json!({
        "id": id.to_string(), "customer": "1", "status": "changed", "total": "1.00",
        "created": "2026-01-05 10:00:00+00", "note": format!("{id:032}"),
    })
}

async fn query(readers: &mut Readers, sql: &str) -> Value {
    let mut answer = readers.ask("sql", sql).await;
    assert!(answer.is_array(), "{sql}: {answer}");
    answer[1].take()
}

/// Readers in whose copy of the bucket DuckDB has made `count` merged rows from the only one.
async fn with_merged_rows(pipeline: &Pipeline, count: u32) -> Readers {
    let mut readers = pipeline.lake.readers();
    readers.refresh().await;
    let path = readers.copy.path().join(FOLDER).join("index.json");
    let mut index: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    let entry = index["rows"][0].take();
    let original = entry["name"].as_str().unwrap();
    let objects = count / ROWS_PER_OBJECT;
    let mut entries = Vec::new();
    for object in 1..=objects {
        let name = original.replace("-0.part", &format!("-{object}.part"));
        // As in a merge, each row group has keys from the whole range, so that no filter can skip it.
        let write = format!(
            r#"COPY (SELECT original.* REPLACE (n AS id, (n * 7919 % 5000)::INT AS customer,
                ['new', 'paid', 'sent'][n % 3 + 1] AS status, (n * 31 % 99999 / 100)::DECIMAL(12,2) AS total,
                to_timestamp(1700000000 + n * 60) AS created, md5(n::VARCHAR) AS note,
                n AS _rivven_sequence, '["orders",["' || n || '"]]' AS _rivven_key, n AS _rivven_offset)
            FROM read_parquet('{FOLDER}/{original}') AS original, generate_series({object}, {count}, {objects}) AS numbers(n)
            ORDER BY hash(n))
            TO '{FOLDER}/{name}' (FORMAT parquet, COMPRESSION zstd, ROW_GROUP_SIZE {ROWS_PER_GROUP}, WRITE_BLOOM_FILTER false)"#
        );
        query(&mut readers, &write).await;
        entries.push(json!({ "name": name, "newest": entry["newest"], "listed_at": 0 }));
    }
    index["rows"] = entries.into();
    std::fs::write(path, index.to_string()).unwrap();
    query(&mut readers, "SET threads = 2").await;
    readers
}

/// Limits the memory, without a disk to spill to, and checks that the view has all rows and changes.
async fn with_little_memory(pipeline: &Pipeline, count: u32) -> Readers {
    let mut readers = with_merged_rows(pipeline, count).await;
    query(
        &mut readers,
        "SET memory_limit = '256MB'; SET temp_directory = ''",
    )
    .await;
    let counts = "SELECT count(*), count(*) FILTER (status = 'changed') FROM orders";
    assert_eq!(query(&mut readers, counts).await, json!([[count, CHANGES]]));
    assert_eq!(query(&mut readers, ONE_ROW).await[0][3], "2.17");
    readers
}

/// The seconds of wall time and of processor time for reading one row.
async fn time(readers: &mut Readers) -> [f64; 2] {
    serde_json::from_value(readers.ask("time", ONE_ROW).await).unwrap()
}

mod long {
    use super::*;

    #[tokio::test]
    async fn one_row_of_a_large_table_needs_little_memory_and_time_in_proportion() {
        let mut pipeline = Pipeline::start("none").await;
        pipeline
            .store(0, [orders("int32").insert(0, order(1))])
            .await;
        pipeline.merge_once().await;
        let update = |n| orders("int32").update(10 + n, Value::Null, order(n * 60));
        let updates: Vec<_> = (1..=CHANGES).map(update).collect();
        // While no worker runs, so that each run has the same objects.
        pipeline.worker.process.kill();
        for batch in updates.chunks(500) {
            pipeline.publish(0, batch).await;
        }
        pipeline.sink["config"]["batch_size"] = json!(500);
        pipeline.restart().await;

        let mut small = with_little_memory(&pipeline, 300_000).await;
        let mut large = with_little_memory(&pipeline, 3_000_000).await;
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            rounds.push([time(&mut small).await, time(&mut large).await]);
        }
        let wall_limit = bounds::limit(MAX_GROWTH, 2.0 * MAX_GROWTH);
        for (clock, name, limit) in [(0, "wall", wall_limit), (1, "processor", MAX_GROWTH)] {
            let [small, large] = [0, 1].map(|view| {
                rounds.sort_by(|a, b| a[view][clock].total_cmp(&b[view][clock]));
                rounds[ROUNDS / 2][view][clock]
            });
            let growth = large / small;
            println!(
                "{name} time for one row of 300000: {small:.2} s; of 3000000: {large:.2} s, {growth:.1} times as long"
            );
            assert!(growth <= limit);
        }

        // Until the next merge, the merged rows have the columns from before a migration.
        let migrated = orders("int64").update(20 + CHANGES, Value::Null, order(60));
        pipeline.store(0, [migrated]).await;
        with_little_memory(&pipeline, 300_000).await;
    }
}
