//! Merging the objects of a table, and deleting them.

use std::path::Path;
use std::time::Instant;

use object_store::ObjectStoreExt;
use rivven_test_support::depth;
use rivven_test_support::wait::eventually;
use serde_json::{Value, json};

use super::gate::Gate;
use super::records::{FILMS, Pipeline, commit, expire, films, row, table};
use crate::support::lake::{Rows, rows};
use crate::support::process::until;
use crate::support::worker::Worker;

fn values(rows: Result<Rows, String>) -> Vec<String> {
    let rows = rows.unwrap().into_iter();
    rows.map(|row| row["v"].clone().unwrap()).collect()
}

#[tokio::test]
async fn a_merge_erases_old_values_and_repeated_changes_do_not_bring_them_back() {
    let mut pipeline = Pipeline::start("none").await;
    let people = table("people", json!([["id", "text"], ["v", "text"]]));
    let (log, v) = (
        table("log", json!([["v", "text"]])),
        |v: &str| json!({ "v": v }),
    );
    let changes = [
        people.insert(1, json!({ "id": "private", "v": "private" })),
        people.insert(2, row(2, "private")),
        log.insert(3, v("a")),
        log.insert(4, v("a")),
        log.insert(5, v("private")),
        people.update(6, Value::Null, row(2, "large")),
        people.delete(7, json!({ "id": "private" })),
        log.update(8, v("private"), v("b")),
        log.delete(9, v("a")),
        people.update(10, Value::Null, json!({ "id": "2" })),
    ];
    pipeline.sink["config"]["compression"] = json!("none");
    pipeline.restart().await;
    pipeline.store(0, changes.clone()).await;
    let (mut readers, unmerged) = (pipeline.lake.readers(), pipeline.sink.clone());
    let expected = [("people", &["large"][..]), ("log", &["a", "b"])];
    for repeated in [0..0, 0..5, 8..10] {
        if !repeated.is_empty() {
            pipeline.sink = unmerged.clone();
            pipeline.restart().await;
            pipeline.store(0, &changes[repeated]).await;
        }
        for (table, rows) in expected {
            assert_eq!(values(readers.view(table).await), rows);
        }
        pipeline.merge().await;
        for (table, rows) in expected {
            assert_eq!(values(readers.pyarrow(table).await), rows);
            assert_eq!(values(readers.polars(table).await), rows);
        }
    }
    let objects = pipeline.lake.objects().await;
    for object in &objects {
        let content = pipeline.lake.store.get(&object.location).await.unwrap();
        let content = content.bytes().await.unwrap();
        assert!(
            !String::from_utf8_lossy(&content).contains("private"),
            "{object:?}"
        );
    }
    assert_eq!(objects.len(), 1 + 2 * 8, "{objects:#?}");

    pipeline.restart().await;
    pipeline.lake.merged().await;
    assert_eq!(pipeline.lake.objects().await, objects);
}

#[tokio::test]
async fn a_view_does_not_open_the_objects_that_are_merged() {
    let mut pipeline = Pipeline::start("none").await;
    pipeline.sink["config"]["batch_size"] = json!(1);
    let inserts = |ids: std::ops::Range<u32>| {
        ids.map(|id| films().insert(id, row(id, "a")))
            .collect::<Vec<_>>()
    };
    pipeline.store(1, inserts(0..1)).await;
    pipeline.sink["config"]["merge_interval_secs"] = json!(1);
    pipeline.restart().await;
    pipeline.lake.merged().await;
    let objects = pipeline.lake.objects().await;
    let merged = objects
        .iter()
        .find(|it| it.location.as_ref().ends_with("0_5.parquet"));
    pipeline
        .lake
        .store
        .put(&merged.unwrap().location, "no Parquet".into())
        .await
        .unwrap();

    pipeline
        .lake
        .assert(&[rows("films", json!([["0", "a"]]))])
        .await;

    // More than DuckDB picks by default, and in the long form more than a page of the index has.
    let count = depth::size(55, 300, 300);
    pipeline.sink["config"]["merge_interval_secs"] = json!(3600);
    pipeline.restart().await;
    pipeline.store(1, inserts(1..count)).await;
    pipeline
        .lake
        .assert(&[("SELECT count(*) FROM films".into(), json!([[count]]))])
        .await;
}

#[tokio::test]
async fn merges_continue_after_a_broker_restart_has_failed_a_commit() {
    let mut pipeline = Pipeline::start("none").await;
    let gate = Gate::before(&mut pipeline.sink).await;
    pipeline.merge().await;
    gate.close_at(".parquet", 0);
    pipeline.publish(0, [films().insert(1, row(1, "a"))]).await;
    until("the upload", async || gate.held()).await;
    pipeline.broker.restart().await;
    gate.release();
    pipeline.store(0, [films().insert(2, row(2, "b"))]).await;
    pipeline.lake.merged().await;
    let merged = pipeline.lake.readers().pyarrow("films").await;
    assert_eq!(values(merged), ["a", "b"]);
}

#[tokio::test]
async fn a_failed_merge_is_a_warning_until_one_succeeds() {
    let mut pipeline = Pipeline::start("none").await;
    let gate = Gate::before(&mut pipeline.sink).await;
    gate.close_at("-0.part", 0);
    pipeline.sink["config"]["merge_interval_secs"] = json!(1);
    pipeline.restart().await;
    pipeline.store(0, [films().insert(1, row(1, "a"))]).await;
    until("the merge", async || gate.held()).await;
    let store = pipeline.lake.store.clone();
    let page = pipeline
        .lake
        .objects()
        .await
        .into_iter()
        .find(|it| it.location.as_ref().contains("/work/"));
    let page = page.unwrap().location;
    let content = store.get(&page).await.unwrap().bytes().await.unwrap();
    store.put(&page, "damaged".into()).await.unwrap();
    gate.open();
    pipeline.restart().await;
    let worker = &pipeline.worker;
    let report = worker
        .reports("out", |it| it["warnings"][0]["reason"] == "MergeFailed")
        .await;
    assert_eq!(report["errors_count"], 0);
    store.put(&page, content.into()).await.unwrap();
    worker.reports("out", |it| it["warnings"].is_null()).await;
}

/// Stops the worker, and leaves the bucket and the group as the release without indexes did. It has
/// stored the insert of row 9, a truncate, and the inserts of rows 1 and 2.
async fn inherit(pipeline: &mut Pipeline) {
    pipeline.worker.process.kill();
    pipeline.broker.publish("t", 0, ["expired"; 4]).await;
    commit(&pipeline.broker, 4).await;
    expire(&pipeline.broker, 0, 4).await;
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/servers/lake/released");
    let mut paths = vec![root.clone()];
    while let Some(path) = paths.pop() {
        if let Ok(entries) = path.read_dir() {
            paths.extend(entries.map(|entry| entry.unwrap().path()));
        } else {
            let name = path.strip_prefix(&root).unwrap().display();
            pipeline
                .lake
                .upload(&format!("tables/t/films/{name}"), &path)
                .await;
        }
    }
}

#[tokio::test]
async fn a_table_without_an_index_and_its_saved_view_stay_valid_until_objects_are_deleted() {
    let mut pipeline = Pipeline::start("day").await;
    inherit(&mut pipeline).await;
    let mut old = pipeline.lake.readers();
    old.assert(&[rows("films", json!([["1", "1"], ["2", "2"]]))])
        .await;
    let gate = Gate::before(&mut pipeline.sink).await;
    pipeline.sink["config"]["merge_interval_secs"] = json!(3600);
    pipeline.restart().await;
    let films = table("films", json!([["id", "int32"], ["v", "numeric"]]));
    pipeline.store(0, [films.insert(10, row(3, "3"))]).await;
    pipeline.lake.merged().await;
    let all = [rows(
        "(SELECT v::INT FROM films)",
        json!([["1"], ["2"], ["3"]]),
    )];
    let mut new = pipeline.lake.readers();
    old.assert(&all).await;
    new.assert(&all).await;

    // The old view must fail before the first of its objects goes.
    gate.close_at("must-be-loaded-again", 1);
    pipeline.sink["config"]["delete_merged"] = json!(true);
    pipeline.restart().await;
    until("the second barrier", async || gate.held()).await;
    let changes = async |pipeline: &Pipeline| {
        let names = pipeline.lake.minio.names().await;
        names.iter().filter(|it| it.contains("date=")).count()
    };
    assert_eq!(changes(&pipeline).await, 3);
    gate.open();
    pipeline.merge().await;
    assert_eq!(changes(&pipeline).await, 0);
    old.assert(&[rows("films", json!("_view.sql-must-be-loaded-again"))])
        .await;
    new.assert(&all).await;
}

/// A table whose objects DuckDB has written, because the broker would take hours. Each has `step` rows.
async fn large_table(count: u32, step: u32, value: &str) -> Pipeline {
    let mut pipeline = Pipeline::start("none").await;
    inherit(&mut pipeline).await;
    let mut readers = pipeline.lake.readers();
    for first in (1..=count).step_by(step as usize) {
        let last = count.min(first + step - 1);
        // The CASE makes each column optional, as the sink's are.
        let write = format!(
            r#"COPY (SELECT CASE WHEN random() < 2 THEN COLUMNS(*) END FROM (
            SELECT n::INT AS id, {value} AS v, 'insert' AS _rivven_operation, '~1' AS _rivven_position, n AS _rivven_sequence,
                '["films",["' || n || '"]]' AS _rivven_key, now() AS _rivven_changed_at, NULL::VARCHAR AS _rivven_transaction,
                true AS _rivven_snapshot, 0::BIGINT AS _rivven_partition, n AS _rivven_offset, now()::TIMESTAMP_MS AS _rivven_published_at,
                []::VARCHAR[] AS _rivven_absent, MAP()::MAP(VARCHAR, VARCHAR) AS _rivven_unfit
            FROM generate_series({first}, {last}) AS numbers(n))) TO 'new.parquet' (COMPRESSION zstd)"#
        );
        assert_eq!(
            readers.ask("sql", &write).await[1],
            json!([[last + 1 - first]])
        );
        let name = format!("{FILMS}/0-{first}-{last}-0_~7E1_{last}.parquet");
        pipeline
            .lake
            .upload(&name, &readers.copy.path().join("new.parquet"))
            .await;
    }
    pipeline
        .publish(0, [films().insert(10, row(1, "replaced"))])
        .await;
    pipeline.sink = pipeline.lake.merging_sink("t");
    pipeline
}

async fn assert_merged(pipeline: &Pipeline, count: u32, value: &str) {
    let query = format!(
        "SELECT count(*), count(DISTINCT n) FILTER (v = {value}) FROM (SELECT id AS n, v FROM 'tables/t/films/current/*.parquet')"
    );
    pipeline
        .lake
        .assert(&[(query, json!([[count, count]]))])
        .await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn the_memory_of_a_merge_does_not_grow_with_the_table() {
        // So wide that the sort needs several passes.
        let wide = ([30, 80], 2, "repeat(md5(n::VARCHAR), 100000)");
        let many = ([100_000, 1_000_000], 10_000, "md5(n::VARCHAR)");
        let (counts, step, value) = depth::size(wide, wide, many);
        let mut peaks = Vec::new();
        for count in counts {
            let mut pipeline = large_table(count, step, value).await;
            let started = Instant::now();
            pipeline.restart().await;
            let process = &pipeline.worker.process;
            // It can take longer than one wait, so each waits only for progress.
            let is_done = || process.log().contains("merged tables/t/films");
            while !is_done() {
                let later = process.cpu_seconds() + 1.0;
                assert!(
                    !["cannot merge", "lacks rows"]
                        .iter()
                        .any(|it| process.log().contains(it))
                );
                eventually("the merge", async || {
                    process.cpu_seconds() > later || is_done()
                })
                .await;
            }
            pipeline.lake.merged().await;
            let (time, cpu, peak) = (started.elapsed(), process.cpu_seconds(), process.peak_mib());
            println!("merged {count} rows in {time:.1?} ({cpu:.1} CPU s) with {peak} MiB");
            peaks.push(peak);
            assert_merged(&pipeline, count, value).await;
        }
        assert!(peaks[1] < peaks[0] + 32, "{peaks:?}");
    }

    #[tokio::test]
    async fn readers_get_the_whole_table_after_a_kill_at_each_write() {
        let (mut pipeline, films) = (Pipeline::start("none").await, films());
        let gate = Gate::before(&mut pipeline.sink).await;
        let first = [
            films.insert(1, row(0, "kept")),
            films.insert(2, row(1, "1")),
        ];
        pipeline.store(0, first).await;
        pipeline.merge().await;
        let mut readers = pipeline.lake.readers();
        for (writes, id) in (2..).enumerate() {
            let [old, new] = [id - 1, id].map(|id: u32| vec!["kept".to_owned(), id.to_string()]);
            // While no worker runs, so that both are in one batch.
            pipeline.worker.process.kill();
            let changes = [
                films.delete(id * 10, row(id - 1, "")),
                films.insert(id * 10 + 1, row(id, &new[1])),
            ];
            pipeline.publish(0, changes).await;
            gate.close_at("", writes);
            pipeline.worker.process.restart();
            eventually("the write", async || {
                let is_stored =
                    pipeline.broker.committed("tables", "t", 0).await == Some(2 * u64::from(id));
                gate.held().is_some() || is_stored && pipeline.lake.is_merged().await
            })
            .await;
            pipeline.worker.process.kill();
            let Some(write) = gate.held() else {
                assert!(writes > 10, "only {writes} writes");
                break;
            };
            println!("killed before {write}");
            for found in [readers.view("films").await, readers.pyarrow("films").await].map(values) {
                assert!(found == old || found == new, "{found:?}");
            }
            gate.open();
            pipeline.restart().await;
            pipeline.lake.merged().await;
            assert_eq!(values(readers.pyarrow("films").await), new);
            let names = pipeline.lake.minio.names().await;
            assert_eq!(names.len(), 9, "{names:#?}");
        }
    }

    #[tokio::test]
    async fn a_table_that_is_larger_than_memory_is_merged_despite_kills() {
        let (count, value) = (2200, "repeat(md5(n::VARCHAR), 320)");
        let mut pipeline = large_table(count, 220, value).await;
        pipeline.sink["config"]["compression"] = json!("none");
        let gate = Gate::before(&mut pipeline.sink).await;
        for (write, after) in [("/work/", 3), ("partNumber=2", 0)] {
            gate.close_at(write, after);
            pipeline.worker = Worker::sink(&pipeline.broker, &pipeline.sink);
            until(write, async || gate.held()).await;
            pipeline.worker.process.kill();
            gate.open();
        }
        pipeline.merge().await;
        assert_merged(&pipeline, count, value).await;
        let names = pipeline.lake.minio.names().await;
        assert!(
            !names.iter().any(|name| name.contains("/work/")),
            "{names:#?}"
        );
    }
}
