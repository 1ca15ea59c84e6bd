//! Today's sink continues the tables that an earlier sink has stored.
//!
//! Each lake in `tests/data` begins with the commit or release whose worker wrote it. Never write one again. Its sink
//! has stored some records, has merged them and deleted their objects, and has then stored more.
//!
//! - `f5a8e16f-lake` has [`merged`], and then [`unmerged`].
//! - `0.2.0-lake` has [`with_misfits`], of which the last record is not merged.

use std::path::Path;

use rivven_protocol::{BatchRecord, Request};
use serde_json::{Value, json};

use super::misfits::warns_of;
use super::records::{Pipeline, Table, commit, films, row, table};
use crate::support::broker::Broker;
use crate::support::lake::{Check, Lake, rows};
use crate::support::worker::Worker;

fn merged() -> Vec<BatchRecord> {
    let mut records = films().copy(0, &[row(1, "a"), row(2, "b"), row(3, "c")]);
    let log = table("log", json!([["v", "text"]]));
    records.extend([
        films().delete(10, row(3, "c")),
        log.insert(11, json!({ "v": "twice" })),
        log.insert(12, json!({ "v": "twice" })),
    ]);
    records
}

/// The table `films` with a new column.
fn wider() -> Table<'static> {
    table(
        "films",
        json!([["id", "int32"], ["v", "text"], ["year", "int32"]]),
    )
}

fn unmerged() -> Vec<BatchRecord> {
    vec![
        films().update(20, Value::Null, row(2, "changed")),
        wider().insert(30, json!({ "id": "4", "v": "d", "year": "1999" })),
    ]
}

async fn upload(fixture: &str) -> Lake {
    let lake = Lake::start().await;
    let root = format!("{}/tests/data/{fixture}", env!("CARGO_MANIFEST_DIR"));
    let mut folders = vec![Path::new(&root).to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else {
                let name = path.strip_prefix(&root).unwrap().to_str().unwrap();
                lake.upload(name, &path).await;
            }
        }
    }
    lake
}

/// Starts a sink after the records that the earlier sink has committed. If they were repeated, the stored objects
/// would not matter.
async fn resume(lake: Lake, records: Vec<BatchRecord>) -> Pipeline {
    let broker = Broker::start().await;
    broker.create("t", 2).await;
    let end = records.len() as u64;
    let request = Request::PublishBatch {
        topic: "t".into(),
        partition: Some(0),
        records,
        leader_epoch: None,
    };
    broker.request(request).await;
    commit(&broker, end).await;
    let sink = lake.sink("t");
    Pipeline {
        worker: Worker::sink(&broker, &sink),
        sink,
        lake,
        broker,
    }
}

fn checks(films: Value) -> [Check; 2] {
    [
        rows("(SELECT id, v, year FROM films)", films),
        rows("(SELECT v FROM log)", json!([["twice"], ["twice"]])),
    ]
}

#[tokio::test]
async fn stored_tables_are_read_continued_and_merged() {
    let lake = upload("f5a8e16f-lake").await;
    let mut analyst = lake.readers();
    let stored = json!([["1", "a", null], ["2", "changed", null], ["4", "d", "1999"]]);
    analyst.assert(&checks(stored)).await;

    let mut pipeline = resume(lake, [merged(), unmerged()].concat()).await;

    // A source repeats the insert of the deleted row, which must not come back.
    let repeated = merged().swap_remove(3);
    let new = [
        repeated,
        wider().delete(40, row(1, "a")),
        wider().insert(41, json!({ "id": "5", "v": "e", "year": "2005" })),
    ];
    pipeline.store(0, new).await;
    let continued = checks(json!([
        ["2", "changed", null],
        ["4", "d", "1999"],
        ["5", "e", "2005"]
    ]));
    // The analyst has loaded the stored views.
    analyst.assert(&continued).await;
    pipeline.assert_before_and_after_merge(&continued).await;
    let current = pipeline.lake.readers().pyarrow("films").await.unwrap();
    assert_eq!(current.len(), 3, "{current:?}");
}

const HUGE: &str = "1000000000000000000000000000000000000000001";

fn measurement(id: u32, [amount, grid, day]: [&str; 3]) -> BatchRecord {
    let columns = json!([
        ["id", "int32"],
        ["amount", "numeric"],
        ["grid", "list<float64>"],
        ["day", "date"]
    ]);
    let row = json!({ "id": id.to_string(), "amount": amount, "grid": grid, "day": day });
    table("measurements", columns).insert(id, row)
}

/// The first record makes `amount` and `grid` text, and has a day that does not fit.
fn with_misfits() -> Vec<BatchRecord> {
    vec![
        measurement(1, [HUGE, "{{1,2},{3,4}}", "0000-00-00"]),
        measurement(2, ["1.50", "{1.5}", "2026-01-05"]),
    ]
}

#[tokio::test]
async fn stored_columns_stay_text_and_stored_misfits_are_reported() {
    let check = |expected: &[Value]| {
        let query = "(SELECT amount, grid, day, typeof(day) FROM measurements)";
        [rows(query, json!(expected))]
    };
    let mut expected = vec![
        json!(["1.50", "{1.5}", "2026-01-05", "DATE"]),
        json!([HUGE, "{{1,2},{3,4}}", null, "DATE"]),
    ];
    let lake = upload("0.2.0-lake").await;
    lake.assert(&check(&expected)).await;

    let mut pipeline = resume(lake, with_misfits()).await;
    let new = measurement(3, ["2", "{2.5}", "2026-01-06"]);
    pipeline.store(0, [new]).await;
    warns_of(&pipeline, Some("measurements.day")).await;
    expected.push(json!(["2", "{2.5}", "2026-01-06", "DATE"]));
    pipeline
        .assert_before_and_after_merge(&check(&expected))
        .await;
}
