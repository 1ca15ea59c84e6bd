//! Columns that change, and when the view is written.

use object_store::{ObjectMeta, ObjectStoreExt};
use serde_json::{Value, json};

use super::records::{Pipeline, table};
use crate::support::lake::{columns, rows};

/// The old type, the new type, a stored text, and the view's result: the value, or the fallback text.
#[rustfmt::skip]
const RETYPED: [(&str, &str, &str, Result<&str, &str>); 19] = [
    ("int32", "int64", "7", Ok("7")),
    ("int64", "int16", "70000", Err("70000")),
    ("int64", "decimal(22,2)", "9007199254740993", Ok("9007199254740993.00")),
    ("decimal(22,2)", "int64", "9007199254740993.00", Ok("9007199254740993")),
    ("decimal(4,2)", "int32", "1.50", Err("1.50")),
    ("decimal(4,2)", "decimal(4,1)", "1.25", Err("1.25")),
    ("decimal(2,2)", "decimal(4,3)", "-0.25", Ok("-0.250")),
    ("decimal(4,2)", "text", "NaN", Ok("NaN")),
    ("float32", "float64", "0.1", Ok("0.10000000149011612")),
    ("timestamp", "date", "2026-01-05 10:00:00", Err("2026-01-05 10:00:00")),
    ("timestamp", "timestamptz", "2026-01-05 10:00:00", Err("2026-01-05 10:00:00")),
    ("timestamptz", "text", "2026-01-05 10:00:00+00", Ok("2026-01-05 10:00:00+00")),
    ("bytes", "text", r"\x00ff", Ok(r"\x00ff")),
    ("text", "bytes", r"\x41ff", Ok(r"A\xFF")),
    ("text", "timestamptz", "2026-01-05 10:00:00+00", Ok("2026-01-05 19:00:00+09")),
    ("text", "json", "{", Err("{")),
    ("text", "list<int32>", "{1}", Err("{1}")),
    ("list<int32>", "list<int64>", "{1,NULL}", Ok("[1, NULL]")),
    ("list<float64>", "list<int32>", "{1.5}", Err("[1.5]")),
];

async fn view(pipeline: &Pipeline) -> ObjectMeta {
    let mut objects = pipeline.lake.objects().await.into_iter();
    objects
        .find(|object| object.location.as_ref() == "tables/t/orders/view.sql")
        .unwrap()
}

#[tokio::test]
async fn a_column_type_change_converts_old_values_only_if_lossless() {
    let mut pipeline = Pipeline::start("none").await;
    let (mut old, mut new) = (vec![json!(["id", "int32"])], vec![json!(["id", "int32"])]);
    let (mut row, mut checks) = (json!({ "id": "1" }), Vec::new());
    let mut empty = json!({ "id": "2" });
    checks.push((
        r#"CREATE TABLE result AS FROM "t+unfit""#.to_owned(),
        json!([[2]]),
    ));
    for (index, (from, to, text, shown)) in RETYPED.into_iter().enumerate() {
        let name = format!("c{index}");
        old.push(json!([name, from]));
        new.push(json!([name, to]));
        row[&name] = json!(text);
        empty[&name] = Value::Null;
        let query =
            format!("SELECT {name}::VARCHAR, _rivven_unfit['{name}'] FROM result WHERE id = 1");
        checks.push((query, json!([[shown.ok(), shown.err()]])));
    }
    let changes = [
        table("t", old.into()).insert(0, row),
        table("t", new.into()).insert(1, empty),
    ];
    pipeline.store(0, changes).await;
    pipeline.lake.assert(&checks).await;
    // A merge writes the text of a list as the database does.
    checks.last_mut().unwrap().1 = json!([[null, "{1.5}"]]);
    pipeline.merge().await;
    pipeline.lake.assert(&checks).await;
}

#[tokio::test]
async fn the_view_has_the_newest_columns_when_changes_arrive_out_of_order() {
    let mut pipeline = Pipeline::start("none").await;
    let wide = table("orders", json!([["id", "int32"], ["note", "text"]]));
    let narrow = table("orders", json!([["id", "int32"]]));
    let newest = table(
        "orders",
        json!([["id", "int64"], ["note", "text"], ["n", "int16"]]),
    );
    let note = |id: &str, note: &str| json!({ "id": id, "note": note });
    pipeline
        .store(0, [wide.insert(10, note("1", "dropped"))])
        .await;
    let first = view(&pipeline).await;
    // The object names must stay stable, so that later versions find the stored objects.
    let time = pipeline.broker.records("t").await[0].timestamp;
    let folder = "tables/t/orders/columns-78fccd62ce826b07";
    let name = format!("0-{0:020}-{0:020}-{time}_~7E0000000000001~2F00000001_5", 0);
    let names = [format!("{folder}.json"), format!("{folder}/{name}.parquet")];
    let stored = pipeline.lake.minio.names().await;
    assert!(names.iter().all(|name| stored.contains(name)), "{stored:?}");

    // The column is dropped and added again, and the change in between arrives last, after a kill.
    pipeline
        .store(0, [wide.insert(30, note("3", "added"))])
        .await;
    pipeline.worker.process.restart();
    pipeline
        .store(0, [wide.insert(10, note("1", "dropped"))])
        .await;
    assert_eq!(view(&pipeline).await, first);
    pipeline.worker.process.restart();
    let late = narrow.insert(20, json!({ "id": "2" }));
    pipeline.store(1, [late.clone()]).await;
    let expected = json!([["1", null], ["2", null], ["3", "added"]]);
    pipeline.lake.assert(&[rows("orders", expected)]).await;

    // A batch is not committed while its index cannot be written.
    let (store, objects) = (&pipeline.lake.store, pipeline.lake.objects().await);
    let mut paths = objects.iter().map(|object| &object.location);
    let index = paths
        .find(|path| path.filename() == Some("index.json"))
        .unwrap();
    let content = store.get(index).await.unwrap().bytes().await.unwrap();
    store.put(index, "damaged".into()).await.unwrap();
    let row = json!({ "id": "4", "note": Value::Null, "n": "5" });
    pipeline.publish(1, [newest.insert(40, row)]).await;
    pipeline
        .worker
        .assert_error("out", "unhealthy", "is damaged: restore it")
        .await;
    pipeline.worker.process.kill();
    assert_eq!(pipeline.broker.committed("tables", "t", 1).await, Some(1));
    store.put(index, content.into()).await.unwrap();
    pipeline.worker.process.restart();
    pipeline.broker.drained("tables", "t").await;

    let last = view(&pipeline).await;
    pipeline.store(1, [late.clone()]).await;
    pipeline.worker.process.restart();
    pipeline.store(1, [late.clone()]).await;
    assert_eq!(view(&pipeline).await, last);

    // Even an old change recreates the deleted view with the same content.
    pipeline.lake.store.delete(&last.location).await.unwrap();
    pipeline.worker.process.restart();
    pipeline.store(1, [late]).await;
    assert_eq!(view(&pipeline).await.e_tag, last.e_tag);
    let expected = json!([
        ["1", null, null],
        ["2", null, null],
        ["3", "added", null],
        ["4", null, "5"]
    ]);
    let checks = [
        columns("orders", "id BIGINT, note VARCHAR, n SMALLINT"),
        rows("orders", expected),
    ];
    pipeline.assert_before_and_after_merge(&checks).await;
}
