//! Columns that become text, and the warning about values that do not fit.

use object_store::ObjectStoreExt;
use object_store::path::Path;
use serde_json::{Value, json};

use super::records::{Pipeline, Table, films, row, table};
use crate::support::lake::{Check, rows};

const VIEW: &str = "\"films+unfit\"";
const CURRENT: &str = "'tables/t/films/current/*.parquet'";
const HUGE: &str = "1000000000000000000000000000000000000000001";

fn wide() -> Table<'static> {
    let columns = json!([
        ["id", "int32"],
        ["n", "numeric"],
        ["grid", "list<float64>"],
        ["words", "list<text>"]
    ]);
    table("films", columns)
}

/// The third row has the first values that need text.
fn wide_rows() -> [[Option<&'static str>; 4]; 5] {
    [
        [
            Some("1"),
            Some("1.50"),
            Some("{1.5,NULL}"),
            Some(r#"{a,"","null",NULL,"b \"c\\"}"#),
        ],
        [Some("2"), None, None, Some("{}")],
        [
            Some("3"),
            Some(HUGE),
            Some("{{1,2},{3,4}}"),
            Some("[0:0][1:1]={{a}}"),
        ],
        [Some("4"), Some("NaN"), Some("[0:0]={1}"), None],
        [Some("5"), Some("2"), Some("{}"), Some(r#"{"{"}"#)],
    ]
}

async fn store_wide(pipeline: &Pipeline, indexes: std::ops::Range<u32>) {
    let insert = |index: u32| {
        let [id, n, grid, words] = wide_rows()[index as usize];
        wide().insert(
            index,
            json!({ "id": id, "n": n, "grid": grid, "words": words }),
        )
    };
    pipeline
        .store(0, indexes.map(insert).collect::<Vec<_>>())
        .await;
}

fn select(columns: &str, of: &str, expected: Value) -> Check {
    rows(&format!("(SELECT {columns} FROM {of})"), expected)
}

/// Waits until the warning names exactly these columns.
pub(super) async fn warns_of(pipeline: &Pipeline, columns: Option<&str>) {
    let names_them = |report: &Value| {
        let message = report["warnings"][0]["message"].as_str();
        message.and_then(|it| it.split("columns: ").nth(1)) == columns
    };
    let report = pipeline.worker.reports("out", names_them).await;
    let reason = report["warnings"][0]["reason"].as_str();
    assert_eq!(reason, columns.map(|_| "ValuesUnfit"));
}

#[tokio::test]
async fn a_column_with_several_dimensions_or_over_38_digits_is_text() {
    let mut pipeline = Pipeline::start("none").await;
    store_wide(&pipeline, 0..2).await;
    let types = json!([["DECIMAL(38,9)", "DOUBLE[]"]]);
    let at_first = select("DISTINCT typeof(n), typeof(grid)", VIEW, types);
    pipeline.lake.assert(&[at_first]).await;
    pipeline.merge_once().await;

    store_wide(&pipeline, 2..5).await;
    let checks = |of| {
        [
            select("id, n, grid, words", of, json!(wide_rows())),
            select("max(cardinality(_rivven_unfit))", of, json!([["0"]])),
        ]
    };
    pipeline.lake.assert(&checks(VIEW)).await;
    warns_of(&pipeline, None).await;
    pipeline.merge().await;
    let both = [VIEW, CURRENT].map(checks);
    pipeline.lake.assert(both.as_flattened()).await;
    warns_of(&pipeline, None).await;
}

#[tokio::test]
async fn a_table_whose_index_has_no_fallback_to_text_keeps_its_types() {
    let mut pipeline = Pipeline::start("none").await;
    store_wide(&pipeline, 0..2).await;
    pipeline.worker.process.kill();
    let (store, path) = (
        &pipeline.lake.store,
        Path::from("tables/t/films/index.json"),
    );
    let content = store.get(&path).await.unwrap().bytes().await.unwrap();
    let mut index: serde_json::Map<_, _> = serde_json::from_slice(&content).unwrap();
    index.remove("falls_back_to_text").unwrap();
    store
        .put(&path, json!(index).to_string().into())
        .await
        .unwrap();
    pipeline.merge().await;

    store_wide(&pipeline, 2..3).await;
    pipeline.lake.merged().await;
    let columns = "n, grid, _rivven_unfit['n'], _rivven_unfit['grid']";
    let expected = json!([["1e+42", null, HUGE, "{{1,2},{3,4}}"]]);
    let check = |of| select(columns, &format!("{of} WHERE id = 3"), expected.clone());
    pipeline.lake.assert(&[VIEW, CURRENT].map(check)).await;
    warns_of(&pipeline, Some("films.n, films.grid, films.words")).await;
}

#[tokio::test]
async fn the_status_names_columns_with_unfit_values_until_those_are_gone_or_allowed() {
    let mut pipeline = Pipeline::start("none").await;
    let days = table("days", json!([["id", "int32"], ["v", "date"]]));
    let numbers = table("numbers", json!([["id", "int32"], ["v", "numeric"]]));
    let records = [
        days.insert(1, row(1, "0000-00-00")),
        numbers.insert(2, row(1, "NaN")),
        films().insert(3, row(1, "fits")),
    ];
    pipeline.store(0, records).await;
    warns_of(&pipeline, Some("days.v, numbers.v")).await;
    pipeline.restart().await;
    warns_of(&pipeline, Some("days.v, numbers.v")).await;

    pipeline.sink["config"]["allow_unfit"] = json!(true);
    pipeline.restart().await;
    warns_of(&pipeline, None).await;
    pipeline.sink["config"]["allow_unfit"] = json!(false);
    pipeline.merge().await;
    warns_of(&pipeline, Some("days.v, numbers.v")).await;

    let corrected = days.update(4, Value::Null, row(1, "2026-01-05"));
    pipeline.store(0, [corrected]).await;
    warns_of(&pipeline, Some("numbers.v")).await;
    pipeline.sink = pipeline.lake.sink("t");
    pipeline.restart().await;
    pipeline
        .store(0, [numbers.change(5, "truncate", json!({}))])
        .await;
    warns_of(&pipeline, None).await;
}
