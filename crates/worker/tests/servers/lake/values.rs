//! Types, values that do not fit them, and names.

use serde_json::{Map, Value, json};

use super::records::{Pipeline, table};
use crate::support::lake::{Check, columns, rows};

/// The worker's type, DuckDB's type, pairs of input text and expected output, and texts that do not fit.
type Case = (
    &'static str,
    &'static str,
    &'static [(&'static str, &'static str)],
    &'static [&'static str],
);

#[rustfmt::skip]
const CASES: [Case; 22] = [
    ("boolean", "BOOLEAN", &[("t", "true"), ("0", "false")], &["2"]),
    ("int16", "SMALLINT", &[("-32768", "-32768")], &["32768"]),
    ("int32", "INTEGER", &[("2147483647", "2147483647")], &["1.5", ""]),
    ("int64", "BIGINT", &[("-9223372036854775807", "-9223372036854775807")], &["9223372036854775808"]),
    ("uint64", "UBIGINT", &[("18446744073709551615", "18446744073709551615")], &["-1"]),
    ("float32", "FLOAT", &[("0.1", "0.1"), ("NaN", "nan"), ("-Infinity", "-inf")], &["1e39", "1e-60"]),
    ("float64", "DOUBLE", &[("5e-324", "5e-324"), ("1e+300", "1e+300")], &["1e309"]),
    ("decimal(4,2)", "DECIMAL(4,2)", &[("-0.05", "-0.05"), ("99.9", "99.90")], &["NaN", "100.00", "0.001", "--1"]),
    ("decimal(38,1)", "DECIMAL(38,1)",
        &[("-9999999999999999999999999999999999999.9", "-9999999999999999999999999999999999999.9")],
        &["99999999999999999999999999999999999999999", "Infinity"]),
    ("date", "DATE", &[("1969-12-31", "1969-12-31"), ("0044-03-15 BC", "0044-03-15 (BC)"), ("-infinity", "-infinity")],
        &["0000-00-00", "2026-02-30", "5874897-12-31"]),
    ("time", "TIME", &[("23:59:59.5", "23:59:59.5"), ("24:00:00", "24:00:00")], &["838:59:59", "-00:00:01", "25:00:00", "00:00:00.1234567"]),
    ("timestamp", "TIMESTAMP", &[("1969-12-31 23:59:59.999999", "1969-12-31 23:59:59.999999"), ("infinity", "infinity")],
        &["0000-00-00 00:00:00", "294276-12-31 23:59:59"]),
    ("timestamptz", "TIMESTAMP WITH TIME ZONE",
        &[("2026-01-05 10:00:00.5+00", "2026-01-05 19:00:00.5+09"), ("2026-01-05 10:00:00", "2026-01-05 19:00:00+09"),
          ("0044-03-15 01:00:00+00 BC", "0044-03-15 (BC) 10:00:00+09"), ("infinity", "infinity")],
        &["0000-00-00 00:00:00"]),
    ("bytes", "BLOB", &[(r"\x00ff41", r"\x00\xFFA"), (r"\x", "")], &[r"\x0", "é"]),
    ("uuid", "UUID", &[("a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11")], &["a0"]),
    ("json", "JSON", &[(r#"{"a": 1.10, "a": 2}"#, r#"{"a": 1.10, "a": 2}"#)], &["{", r#""\ud83d""#]),
    ("text", "VARCHAR", &[("a\0é'\n", "a\0é'\n"), ("", "")], &[]),
    ("from the future", "VARCHAR", &[("x", "x")], &[]),
    ("list<int32>", "INTEGER[]", &[("{1,NULL,3}", "[1, NULL, 3]"), ("{}", "[]")], &["[0:1]={1,2}", "{1,}", "1 2"]),
    ("list<text>", "VARCHAR[]", &[(r#"{é,"b,c","NULL",NULL,"","{\"}"}"#, r#"[é, 'b,c', 'NULL', NULL, '', '{"}']"#)], &[r#"{"a}"#]),
    ("list<bytes>", "BLOB[]", &[(r#"{"\\x41"}"#, "[A]")], &[]),
    ("list<decimal(20,1)>", "DECIMAL(20,1)[]", &[("{-1.5}", "[-1.5]")], &["{1,NaN}"]),
];

/// Uses one table with a column for each case. Row `n` has each case's `n`th text, or NULL.
async fn types(pipeline: &Pipeline) -> Vec<Check> {
    let kinds = CASES
        .iter()
        .enumerate()
        .map(|(index, case)| json!([format!("c{index}"), case.0]));
    let all = table(
        "types",
        [json!(["id", "int32"])].into_iter().chain(kinds).collect(),
    );
    let mut data: Vec<Map<_, _>> = (0..7)
        .map(|id| [("id".into(), json!(id.to_string()))].into_iter().collect())
        .collect();
    let (mut checks, mut types) = (Vec::new(), vec!["id INTEGER".to_owned()]);
    for (index, (_, name, fit, unfit)) in CASES.iter().enumerate() {
        let fit = fit
            .iter()
            .map(|(text, shown)| (json!(text), json!([shown, null])));
        let unfit = unfit.iter().map(|text| (json!(text), json!([null, text])));
        let values = fit
            .chain(unfit)
            .chain(std::iter::repeat((json!(null), json!([null, null]))));
        let mut expected = Vec::new();
        for (row, (text, shown)) in data.iter_mut().zip(values) {
            row.insert(format!("c{index}"), text);
            expected.push(shown);
        }
        let query =
            format!("SELECT c{index}::VARCHAR, _rivven_unfit['c{index}'] FROM result ORDER BY id");
        checks.push((query, json!(expected)));
        types.push(format!("c{index} {name}"));
    }
    let records = data
        .into_iter()
        .zip(0..)
        .map(|(row, place)| all.insert(place, row.into()));
    pipeline.store(0, records.collect::<Vec<_>>()).await;
    let result = r#"CREATE TABLE result AS FROM "types+unfit""#;
    checks.insert(0, (result.to_owned(), json!([[7]])));
    let stored = "(SELECT COLUMNS('^(id|c[0-9]+)$') FROM 'tables/t/types/**/[0-9r]*.parquet')";
    checks.extend(["types", stored].map(|of| columns(of, &types.join(", "))));
    checks
}

async fn names(pipeline: &Pipeline) -> Vec<Check> {
    let names = [
        "id",
        "ID",
        "ID~2",
        "a\"b'c",
        "a.b/c\n",
        "größe",
        "_rivven_unfit",
        "_RIVVEN_key",
        "value1",
        "file",
        "date",
    ];
    let odd = table(
        "odd",
        names.iter().map(|name| json!([name, "int32"])).collect(),
    );
    let mut row: Value = names
        .iter()
        .zip(0..)
        .map(|(name, n)| (*name, n.to_string()))
        .collect();
    row["a\"b'c"] = json!("x");
    let mut records = vec![odd.insert(0, row)];
    let long = "é".repeat(300);
    let tables = [
        "s.t",
        "s.T",
        "s.\"'/../*?%2F\n",
        "s.\"'/../*?%2F\t",
        "..",
        "",
        &long,
    ];
    for (name, place) in tables.iter().zip(1..) {
        let row = json!({ "id": place.to_string() });
        records.push(table(name, json!([["id", "int32"]])).insert(place, row));
    }
    pipeline.store(1, records).await;

    let shown = names.map(|name| format!("{} INTEGER", if name == "ID" { "ID~3" } else { name }));
    let mut checks = vec![
        columns("odd", &shown.join(", ")),
        rows(
            "odd",
            json!([["0", "1", "2", null, "4", "5", "6", "7", "8", "9", "10"]]),
        ),
        (
            r#"SELECT _rivven_unfit['a"b''c'] FROM "odd+unfit""#.into(),
            json!([["x"]]),
        ),
        rows("\"s.t\"", json!([["1"]])),
    ];
    // Each table has a folder directly in that of the topic, and a view with the folder's name.
    let objects = pipeline.lake.minio.names().await;
    let views = objects
        .iter()
        .filter_map(|name| name.strip_prefix("tables/t/")?.strip_suffix("/view.sql"));
    let views = views.filter(|name| name.contains('~') && !name.contains('/'));
    let all: Vec<_> = views.map(|name| format!("FROM \"{name}\"")).collect();
    let expected = json!([["2"], ["3"], ["4"], ["5"], ["6"], ["7"]]);
    checks.push(rows(&format!("({})", all.join(" UNION ALL ")), expected));
    checks
}

#[tokio::test]
async fn views_preserve_values_of_all_types_with_any_table_or_column_name() {
    let mut pipeline = Pipeline::start("hour").await;
    let checks = [types(&pipeline).await, names(&pipeline).await].concat();
    pipeline.assert_before_and_after_merge(&checks).await;
    let mut readers = pipeline.lake.readers();
    assert_eq!(readers.pyarrow("types").await.unwrap().len(), 7);
    assert_eq!(readers.polars("types").await.unwrap().len(), 7);
}
