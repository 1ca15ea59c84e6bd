//! Takes damaged changes through the lake's parser, into Parquet, and back as a merge reads them.

use fastrand::Rng;
use rivven_protocol::MessageData;
use rivven_test_support::depth;
use rivven_test_support::mutation::mutate;
use rivven_test_support::seed::seed;
use serde_json::{Value, json};

use super::{decode, texts};
use crate::column_type::ColumnType;
use crate::sink::formats::Compression;
use crate::sink::tables::change::Parser;
use crate::sink::tables::file::{MetaColumns, Writer};
use crate::sink::tables::leaf::PIECE_ENTRIES;
use crate::sink::tables::row::{Cell, Row};
use crate::sink::tables::schema::{Column, Schema};
use crate::sink::tables::values::{self, Datum};

/// Each type, with a value in the notation that a merge gives it.
const VALUES: [(&str, &str); 21] = [
    ("boolean", "true"),
    ("int16", "-32768"),
    ("int32", "2147483647"),
    ("int64", "-9223372036854775808"),
    ("uint64", "18446744073709551615"),
    ("float32", "1.5e-10"),
    ("float64", "-1234.5"),
    ("decimal(18,4)", "-12345678901234.5678"),
    ("decimal(38,10)", "1234567890123456789012345678.0123456789"),
    ("date", "0044-03-15 BC"),
    ("time", "23:59:59.999999"),
    ("timestamp", "2026-01-05 10:00:00.25"),
    ("timestamptz", "1969-12-31 23:59:59+00"),
    ("bytes", r"\x00ff"),
    ("uuid", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"),
    ("json", r#"{"a": [1.10, "\ud83d\ude00"]}"#),
    ("text", "ä"),
    ("list<int16>", "{1,NULL,-3}"),
    ("list<text>", r#"{a,"b \"c\\","","NULL",NULL}"#),
    ("list<timestamp>", r#"{"2026-01-05 10:00:00"}"#),
    ("list<uuid>", "{NULL,a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11}"),
];

fn write(schema: &Schema, rows: &[Row]) -> Vec<u8> {
    let mut file = Writer::new(schema, MetaColumns::All, Compression::None).unwrap();
    file.write(rows).unwrap();
    file.finish().unwrap()
}

fn read(schema: &Schema, file: Vec<u8>) -> Vec<Row> {
    let groups = decode::groups(file.into(), schema).unwrap();
    groups.flat_map(Option::unwrap).collect()
}

/// Stores each text in a row of its own, and returns what a merge reads.
fn stored(kind: &ColumnType, texts: &[Option<String>]) -> Vec<Cell> {
    let schema = Schema {
        columns: vec![Column {
            name: "c".to_owned(),
            kind: kind.clone(),
        }],
        keyed: false,
        partial: false,
    };
    let row = |text: &Option<String>| Row {
        cells: vec![text.clone().map_or(Cell::Null, Cell::Text)],
        ..Row::default()
    };
    let rows: Vec<_> = texts.iter().map(row).collect();
    let rows = read(&schema, write(&schema, &rows));
    assert_eq!(rows.len(), texts.len());
    rows.into_iter().flat_map(|it| it.cells).collect()
}

/// The bits of a value or of each element, or `None` if it does not fit the type.
fn bits(kind: &ColumnType, text: &str) -> Option<Vec<Option<Vec<u8>>>> {
    let of = |value| match value {
        Datum::Boolean(it) => vec![it.into()],
        Datum::Int32(it) => it.to_le_bytes().into(),
        Datum::Int64(it) => it.to_le_bytes().into(),
        Datum::Float(it) => it.to_le_bytes().into(),
        Datum::Double(it) => it.to_le_bytes().into(),
        Datum::Bytes(it) => it,
    };
    let ColumnType::List(scalar) = kind else {
        return Some(vec![Some(of(values::single(kind, text)?))]);
    };
    let mut elements = Vec::new();
    values::list(scalar, text, |element| {
        elements.push(element.map(of));
        Some(())
    })?;
    Some(elements)
}

/// A value is read as a text that is stored as the same value. One that does not fit its type keeps its text.
fn assert_kept(kind: &ColumnType, text: &str, read: &Cell) {
    match (bits(kind, text), read) {
        (Some(value), Cell::Text(read)) => {
            assert_eq!(bits(kind, read), Some(value), "{kind}: {text} as {read}");
        }
        (None, Cell::Unfit(read)) => assert_eq!(read, text),
        _ => panic!("{kind}: {text} is read as {:?}", read.text()),
    }
}

fn damaged(text: &str, random: &mut Rng) -> String {
    String::from_utf8_lossy(&mutate(text.as_bytes(), random)).into_owned()
}

#[test]
fn bytes_are_pairs_of_digits_in_either_case_and_are_read_in_lowercase() {
    let all = [r"\x00aB", r"\x", r"\x0", r"\x+1", r"\xä"].map(str::to_owned);
    let cells = stored(&ColumnType::Bytes, &all.clone().map(Some));
    assert!(cells[0] == Cell::Text(r"\x00ab".to_owned()));
    assert!(cells[1] == Cell::Text(r"\x".to_owned()));
    for (text, cell) in all.into_iter().zip(cells).skip(2) {
        assert!(cell == Cell::Unfit(text.clone()), "{text}");
    }
}

#[test]
fn any_text_in_a_column_of_any_type_survives_a_merge() {
    let cases = depth::size(500, 5000, 50_000);
    let mut random = Rng::with_seed(seed(cases * 21));
    let kinds = VALUES.map(|(name, _)| ColumnType::from(name.to_owned()));
    for (kind, (_, sample)) in kinds.iter().zip(VALUES) {
        let mut all = vec![Some(sample.to_owned())];
        all.extend((0..cases).map(|_| Some(damaged(sample, &mut random))));
        let cells = stored(kind, &all);
        assert!(cells[0] == Cell::Text(sample.to_owned()), "{kind}");
        for (text, cell) in all.iter().flatten().zip(cells) {
            assert_kept(kind, text, &cell);
            // The column may have another type by the time of the merge.
            let other = random.choice(&kinds).unwrap();
            if let Cell::Text(converted) = texts::convert(cell, kind, other) {
                assert!(
                    bits(other, &converted).is_some(),
                    "{kind} to {other}: {text}"
                );
            }
        }
    }
}

#[test]
fn lists_of_any_length_keep_their_rows_across_the_pieces_of_a_column() {
    let mut random = Rng::with_seed(seed(40));
    for kind in ["list<int32>", "list<decimal(20,0)>"] {
        let mut list = |length| {
            let element = |_| match random.u8(..20) {
                0 => "NULL".to_owned(),
                number => number.to_string(),
            };
            (0..length).map(element).collect::<Vec<_>>().join(",")
        };
        let mut all = Vec::new();
        for length in [PIECE_ENTRIES, 0, 1, 2 * PIECE_ENTRIES, PIECE_ENTRIES / 3] {
            let elements = list(length);
            // The last one does not fit, which shows only at its end.
            let texts = [format!("{{{elements}}}"), format!("{{{elements},x}}")];
            all.extend([None].into_iter().chain(texts.map(Some)));
        }
        let cells = stored(&kind.to_owned().into(), &all);
        for (text, cell) in all.into_iter().zip(cells) {
            let expected = match text {
                None => Cell::Null,
                Some(text) if text.contains('x') => Cell::Unfit(text),
                Some(text) => Cell::Text(text),
            };
            assert!(cell == expected, "{kind}");
        }
    }
}

fn sample_changes() -> Vec<String> {
    let columns = json!([["a", "int32"], ["b", "list<text>"], ["c", "decimal(4,2)"]]);
    let row = json!({ "a": "1", "b": "{x,NULL}", "c": null });
    let change = |kind, data: &Value, more: Value| {
        let mut metadata = json!({ "position": "0/1", "sequence": 2, "transaction_id": "3" });
        let fields = more.as_object().unwrap().clone();
        metadata.as_object_mut().unwrap().extend(fields);
        let time = "2026-01-05T10:00:00.5Z";
        json!({ "event_type": kind, "stream": "s.t", "timestamp": time, "data": data, "metadata": metadata })
            .to_string()
    };
    let end = json!({ "position": "0/1", "sequence": 0, "end": true });
    vec![
        change("insert", &row, json!({ "columns": columns, "copy": end })),
        change(
            "update",
            &json!({ "before": row, "after": { "a": "2" } }),
            json!({ "columns": columns, "unchanged": ["b"] }),
        ),
        change("delete", &row, json!({})),
        change("truncate", &json!({}), json!({})),
    ]
}

#[test]
fn a_damaged_change_is_refused_or_read_back_with_all_its_values() {
    let cases = depth::size(5000, 50_000, 500_000);
    let (mut random, samples) = (Rng::with_seed(seed(cases)), sample_changes());
    let mut accepted = 0;
    for _ in 0..cases {
        let bytes = mutate(random.choice(&samples).unwrap().as_bytes(), &mut random);
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let mut record = MessageData::new(7, bytes, 9);
        record.key = random.bool().then(|| "key".into());
        let Some(change) = Parser::default().parse(&record) else {
            continue;
        };
        accepted += 1;
        let schema = &change.layout.schema;
        let rows = read(schema, write(schema, &change.rows));
        assert_eq!(rows.len(), change.rows.len(), "{text}");
        for (row, read) in change.rows.iter().zip(rows) {
            let identity = |it: &Row| (it.operation, it.sort_key.clone(), it.key.clone());
            assert!(identity(row) == identity(&read), "{text}");
            assert_eq!(row.changed_at, read.changed_at, "{text}");
            for ((column, cell), read) in schema.columns.iter().zip(&row.cells).zip(&read.cells) {
                match cell {
                    Cell::Text(text) => assert_kept(&column.kind, text, read),
                    _ => assert!(cell == read, "{text}"),
                }
            }
        }
    }
    assert!(accepted > cases / 50 && accepted < cases, "{accepted}");
}
