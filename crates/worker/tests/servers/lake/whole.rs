//! A view that was loaded earlier gives the whole table, or an error.

use object_store::ObjectStoreExt;
use rivven_protocol::BatchRecord;
use serde_json::{Value, json};

use super::gate::Gate;
use super::records::{FILMS, Pipeline, commit, expire, films, row, table};
use crate::support::backup::Archive;
use crate::support::lake::{Check, columns, rows};
use crate::support::worker::Worker;

pub(super) fn ids(expected: &str) -> Check {
    let query = "SELECT coalesce(string_agg(id, ' ' ORDER BY id), '') FROM films";
    (query.into(), json!([[expected]]))
}

/// No form of a query gets around the error.
pub(super) fn fails(error: &str) -> [Check; 3] {
    [
        "SELECT count(*) FROM films",
        "FROM films LIMIT 1",
        "FROM films WHERE id = 999",
    ]
    .map(|query| (query.into(), json!(error)))
}

#[tokio::test]
async fn a_loaded_view_follows_truncates_and_whole_copies_and_fails_at_other_columns() {
    let (mut pipeline, films) = (Pipeline::start("day").await, films());
    let mut readers = pipeline.lake.readers();
    pipeline
        .store(0, [films.awaiting_copy(1, row(1, "a"))])
        .await;
    readers.assert(&fails("its copy has not ended")).await;
    pipeline
        .store(1, films.copy(10, &[row(1, "a"), row(2, "a")]).split_off(1))
        .await;
    readers.assert(&[ids("1 2")]).await;
    let changes = readers.read("pyarrow-folder", FILMS).await;
    assert_eq!(changes.unwrap().len(), 3);

    let truncate = films.change(20, "truncate", json!({}));
    pipeline
        .store(0, [truncate, films.insert(21, row(3, "a"))])
        .await;
    readers.assert(&[ids("3")]).await;

    // One copy never ends, and the end of the next is read before its rows in another partition.
    let abandoned = films.copy(30, &[row(8, "b"), row(9, "b")]);
    let copy = films.copy(40, &[5, 6, 7].map(|id| row(id, "c")));
    let last = [films.insert(22, row(4, "a"))];
    pipeline
        .store(0, [&last, &abandoned[..2], &copy[..1]].concat())
        .await;
    readers.assert(&[ids("3 4")]).await;
    pipeline.worker.process.kill();
    pipeline.publish(1, &copy[..3]).await;
    pipeline.publish(0, &copy[3..]).await;
    let mut sink = pipeline.sink.clone();
    sink["config"]["batch_size"] = json!(1);
    let gate = Gate::before(&mut sink).await;
    gate.close_at("00000004_7.parquet", 0);
    pipeline.worker = Worker::sink(&pipeline.broker, &sink);
    pipeline.worker.processed("out", 3).await;
    readers.assert(&[ids("3 4")]).await;
    pipeline.restart().await;
    readers.assert(&[ids("5 6 7")]).await;
    pipeline
        .store(0, [&abandoned[..2], &copy[..2]].concat())
        .await;
    readers.assert(&[ids("5 6 7")]).await;

    let wider = table("films", json!([["id", "int32"], ["n", "int16"]]));
    pipeline.store(0, wider.copy(50, &[])).await;
    readers.assert(&fails("load view.sql again")).await;
    let empty = [ids(""), columns("films", "id INTEGER, n SMALLINT")];
    pipeline.lake.assert(&empty).await;
    pipeline.merge().await;
    assert_eq!(readers.pyarrow("films").await, Ok(Vec::new()));
    assert_eq!(readers.polars("films").await, Ok(Vec::new()));
}

async fn assert_stale(pipeline: &Pipeline, cause: &str) {
    let is_reported = |report: &Value| {
        let stale = &report["stale_tables"][0];
        stale["table"] == "films" && stale["cause"].to_string().contains(cause)
    };
    pipeline.worker.reports("out", is_reported).await;
}

async fn copy_again(pipeline: &Pipeline, place: u32) {
    let copy = films().copy(place, &[row(place, "a")]);
    pipeline.store(1, &copy[..1]).await;
    pipeline.store(0, copy).await;
    pipeline
        .worker
        .reports("out", |it| it["stale_tables"].is_null())
        .await;
}

#[tokio::test]
async fn missing_records_and_objects_are_read_again_or_reported_until_a_copy() {
    let (mut pipeline, films) = (Pipeline::start("none").await, films());
    let (mut readers, store) = (pipeline.lake.readers(), pipeline.lake.store.clone());
    pipeline.worker.process.kill();
    pipeline.publish(0, [films.insert(1, row(1, "a"))]).await;
    commit(&pipeline.broker, 1).await;
    pipeline.sink["start_offset"] = json!("latest");
    pipeline.restart().await;
    pipeline.store(0, [films.insert(2, row(2, "a"))]).await;
    readers.assert(&[ids("1 2")]).await;

    // A rebuild moves the group over offsets that never had records.
    let archive = Archive::new();
    archive.create(&pipeline.broker);
    pipeline.worker.process.kill();
    archive.rebuild(&mut pipeline.broker).await;
    pipeline.publish(0, [films.insert(3, row(3, "a"))]).await;
    pipeline.publish(1, [films.insert(4, row(4, "a"))]).await;
    pipeline.restart().await;
    readers.assert(&[ids("1 2 3 4")]).await;

    pipeline.worker.process.kill();
    pipeline.publish(1, [films.insert(5, row(5, "a"))]).await;
    let next = pipeline.broker.committed("tables", "t", 1).await.unwrap();
    expire(&pipeline.broker, 1, next + 1).await;
    for _ in 0..2 {
        pipeline.restart().await;
        assert_stale(&pipeline, "expired before the sink read them").await;
    }
    readers
        .assert(&fails("expired before the sink read them: copy"))
        .await;
    copy_again(&pipeline, 10).await;
    readers.assert(&[ids("10")]).await;

    let names = pipeline.lake.minio.names().await;
    let name = names.iter().find(|it| it.ends_with("1_6.parquet")).unwrap();
    store
        .delete(&object_store::path::Path::parse(name).unwrap())
        .await
        .unwrap();
    readers.assert(&fails(name)).await;
    pipeline.merge().await;
    assert_stale(&pipeline, "1_6.parquet is missing").await;
    copy_again(&pipeline, 20).await;
    pipeline.lake.merged().await;
    readers.assert(&[ids("20")]).await;

    pipeline.lake.delete("/films/").await;
    pipeline.store(0, [films.insert(25, row(1, "a"))]).await;
    assert_stale(&pipeline, "its index was deleted").await;
    readers.assert(&fails("its index was deleted")).await;
    copy_again(&pipeline, 30).await;
    pipeline.lake.merged().await;
    pipeline.lake.assert(&[ids("30")]).await;
}

/// Replaces the broker by one that has only these records when the sink starts.
async fn replace_broker(pipeline: &mut Pipeline, records: Vec<BatchRecord>) {
    pipeline.worker.process.kill();
    pipeline.broker.lose_volume();
    pipeline.broker.restart().await;
    pipeline.broker.create("t", 2).await;
    pipeline.publish(0, records).await;
    pipeline.restart().await;
}

#[tokio::test]
async fn rows_of_an_earlier_pipeline_are_replaced_or_reported_with_a_remedy_that_works() {
    let mut pipeline = Pipeline::start("none").await;
    let mut readers = pipeline.lake.readers();
    let first_copy = |place, database, replaces| {
        films().first_copy(place, &[row(place, "a")], database, replaces)
    };
    pipeline.store(0, first_copy(10, "shop", true)).await;
    pipeline.sink["start_offset"] = json!("latest");
    replace_broker(&mut pipeline, first_copy(20, "shop", true)).await;
    readers.assert(&[ids("20")]).await;
    pipeline
        .worker
        .reports("out", |it| it["stale_tables"].is_null())
        .await;

    for (records, expected) in [
        (first_copy(30, "shop", false), "20 30"),
        (first_copy(40, "other", true), "20 30 40"),
    ] {
        replace_broker(&mut pipeline, records).await;
        readers.assert(&[ids(expected)]).await;
        assert_stale(&pipeline, "until a copy replaces them").await;
    }
    copy_again(&pipeline, 50).await;
    readers.assert(&[ids("50")]).await;

    replace_broker(&mut pipeline, first_copy(10, "shop", true)).await;
    pipeline
        .broker
        .publish("t", 1, ["no change of this table"])
        .await;
    pipeline.restart().await;
    assert_stale(&pipeline, "delete its folder").await;
    pipeline.lake.delete("/films/").await;
    copy_again(&pipeline, 20).await;
    readers.assert(&[ids("20")]).await;
}

#[tokio::test]
async fn numbers_without_a_precision_compare_as_numbers_and_keep_their_digits() {
    let mut pipeline = Pipeline::start("none").await;
    let numbers = table("films", json!([["id", "int32"], ["v", "numeric"]]));
    let insert = |(id, text): (u32, &str)| numbers.insert(id, row(id, text));
    pipeline
        .store(
            0,
            [(1, "9.5"), (2, "100"), (3, "20"), (4, "NaN")].map(insert),
        )
        .await;
    let largest = |of: &str, text: &str| {
        rows(
            &format!("(SELECT max(v) FROM {of} WHERE id <> 4)"),
            json!([[text]]),
        )
    };
    let unfit = |of: &str, id: u32, text: &str| {
        rows(
            &format!("(SELECT _rivven_unfit['v'] FROM {of} WHERE id = {id})"),
            json!([[text]]),
        )
    };
    let both = ["\"films+unfit\"", "'tables/t/films/current/*.parquet'"];
    pipeline
        .lake
        .assert(&[largest("films", "100.000000000"), unfit(both[0], 4, "NaN")])
        .await;

    // An earlier record calls the column text.
    let long = "100.00000000000000000001";
    pipeline.store(1, [films().insert(0, row(0, long))]).await;
    pipeline
        .lake
        .assert(&[rows("films", json!("has more digits in v"))])
        .await;
    pipeline.merge().await;
    pipeline
        .lake
        .assert(&both.map(|of| largest(of, long)))
        .await;
}
