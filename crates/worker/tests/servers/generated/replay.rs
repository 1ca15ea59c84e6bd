//! Turns records into a table as the manual says. It shares no code with `verify`.

use std::collections::BTreeMap;

use rivven_protocol::MessageData;
use serde_json::{Map, Value};

use super::database::Row;

/// The rows, reduced to `columns`. A column that no record has is NULL.
pub(crate) fn replay(records: &[MessageData], stream: &str, columns: &[&str]) -> Vec<Row> {
    let mut changes = BTreeMap::new();
    for record in records {
        let event: Value = serde_json::from_slice(&record.value).unwrap();
        if event["stream"] == stream {
            let position = event["metadata"]["position"].as_str().unwrap().to_owned();
            let place = (position, event["metadata"]["sequence"].as_u64().unwrap());
            changes.entry(place).or_insert((record.key.clone(), event));
        }
    }
    let reduce = |row: &Value| -> Row {
        let value = |column: &&str| row[*column].as_str().map(str::to_owned);
        columns.iter().map(value).collect()
    };
    let (mut by_key, mut others) = (BTreeMap::<_, Map<_, _>>::new(), Vec::new());
    for (key, event) in changes.into_values() {
        let data = &event["data"];
        let (old, new) = match event["event_type"].as_str().unwrap() {
            "truncate" => {
                (by_key, others) = Default::default();
                continue;
            }
            "insert" => (None, data.as_object()),
            "update" => (Some(&data["before"]), data["after"].as_object()),
            _ => (Some(data), None),
        };
        match (key, new.cloned()) {
            (Some(key), Some(new)) => by_key.entry(key).or_default().extend(new),
            (Some(key), None) => drop(by_key.remove(&key)),
            (None, new) => {
                let old = old.map(reduce);
                if let Some(index) = others.iter().position(|row| Some(row) == old.as_ref()) {
                    others.swap_remove(index);
                }
                others.extend(new.map(|new| reduce(&new.into())));
            }
        }
    }
    others.extend(by_key.into_values().map(|row| reduce(&row.into())));
    others
}

/// The first rows that only one side has.
pub(crate) fn differences(table: Vec<Row>, topic: Vec<Row>) -> Vec<String> {
    let mut surplus = BTreeMap::<Row, i32>::new();
    for (rows, sign) in [(table, 1), (topic, -1)] {
        for row in rows {
            *surplus.entry(row).or_default() += sign;
        }
    }
    let describe = |(row, count): (Row, i32)| {
        let short = |value: &Option<String>| format!("{:.24}", value.as_deref().unwrap_or("NULL"));
        let side = if count > 0 { "table" } else { "records" };
        let row: Vec<_> = row.iter().map(short).collect();
        format!("{} more in the {side}: {row:?}", count.abs())
    };
    let rows = surplus.into_iter().filter(|(_, count)| *count != 0);
    rows.take(8).map(describe).collect()
}
