//! Today's sink continues the tables that an earlier sink has stored.
//!
//! The worker of commit f5a8e16f wrote `tests/data/f5a8e16f-lake`. Never write it again. That sink has stored
//! [`merged`], has merged it and deleted its objects, and has then stored [`unmerged`].

use std::path::Path;

use rivven_protocol::{BatchRecord, Request};
use serde_json::{Value, json};

use super::records::{Pipeline, Table, commit, films, row, table};
use crate::support::broker::Broker;
use crate::support::lake::{Check, Lake, rows};
use crate::support::worker::Worker;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/f5a8e16f-lake");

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

async fn upload(lake: &Lake) {
    let mut folders = vec![Path::new(FOLDER).to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else {
                let name = path.strip_prefix(FOLDER).unwrap().to_str().unwrap();
                lake.upload(name, &path).await;
            }
        }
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
    let (broker, lake) = (Broker::start().await, Lake::start().await);
    upload(&lake).await;
    let mut analyst = lake.readers();
    let stored = json!([["1", "a", null], ["2", "changed", null], ["4", "d", "1999"]]);
    analyst.assert(&checks(stored)).await;

    // The earlier sink has committed its records. If they were repeated, the stored objects would not matter.
    broker.create("t", 2).await;
    let records = [merged(), unmerged()].concat();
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
    let mut pipeline = Pipeline {
        worker: Worker::sink(&broker, &sink),
        sink,
        lake,
        broker,
    };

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
