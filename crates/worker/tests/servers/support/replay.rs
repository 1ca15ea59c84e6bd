//! Turns records into a table, as the manual says.

use std::collections::BTreeMap;

use serde_json::Value;

/// The rows of the table `orders`, as `id|total` in the order of their IDs.
pub(crate) fn orders<'a>(events: impl IntoIterator<Item = &'a Value>) -> Vec<String> {
    let mut sorted = BTreeMap::new();
    for event in events {
        if event["stream"].as_str().unwrap().ends_with(".orders") {
            let metadata = &event["metadata"];
            let place = (metadata["position"].as_str(), metadata["sequence"].as_u64());
            sorted.insert(place, event);
        }
    }
    let mut rows = BTreeMap::new();
    for event in sorted.into_values() {
        let row = event["data"].get("after").unwrap_or(&event["data"]);
        let text = |column: &str| row[column].as_str().unwrap();
        let id = || text("id").parse::<u32>().unwrap();
        match event["event_type"].as_str().unwrap() {
            "truncate" => rows.clear(),
            "delete" => drop(rows.remove(&id())),
            _ => drop(rows.insert(id(), format!("{}|{}", id(), text("total")))),
        }
    }
    rows.into_values().collect()
}
