//! A sink without `document_id`, which keeps rows or a log.

use rivven_protocol::BatchRecord;
use serde_json::{Value, json};

use super::Servers;
use super::tables::{change, record};
use crate::support::worker::Worker;
use crate::trimming::from_file;

pub(super) async fn all(servers: &Servers) {
    each_index_keeps_its_form(servers).await;
    records_without_a_key_are_logged_beside_rows(servers).await;
    the_name_of_an_index_is_trimmed_unless_it_exists(servers).await;
    a_block_on_new_indices_makes_no_log(servers).await;
}

async fn a_block_on_new_indices_makes_no_log(servers: &Servers) {
    let block = |value: Value| {
        let settings = json!({ "persistent": { "cluster.blocks.create_index": value } });
        servers.put("_cluster/settings", settings)
    };
    servers.put("blocked", json!({})).await;
    block(json!(true)).await;
    servers.publish("blocked", 0, changes(1)).await;
    let worker = Worker::sink(&servers.broker, &servers.sink("blocked", "blocked"));
    worker
        .assert_error("out", "unhealthy", "index_create_block_exception")
        .await;
    block(Value::Null).await;
    servers.broker.drained("blocked", "blocked").await;
    assert_eq!(servers.ids("blocked").await, "2");
}

/// Four changes that leave one row.
fn changes(first: u64) -> Vec<BatchRecord> {
    let row = |id: u64, text| json!({ "id": (first + id).to_string(), "large": text });
    vec![
        change("insert", "shop.t", &row(0, "old"), first),
        change("insert", "shop.t", &row(1, "old"), first + 1),
        change("delete", "shop.t", &row(0, "old"), first + 2),
        change("update", "shop.t", &row(1, "new"), first + 3),
    ]
}

async fn each_index_keeps_its_form(servers: &Servers) {
    let template = json!({ "index_patterns": ["logs-*"], "data_stream": {} });
    servers.put("_index_template/logs", template).await;
    servers.put("form-empty", json!({})).await;
    // The template of the manual gives this mapping to every index that it matches.
    let stamp = json!({ "properties": { "order": { "type": "keyword" } } });
    let mapped = json!({ "mappings": { "properties": { "_rivven": stamp } } });
    servers.put("form-mapped", mapped).await;
    let cases = [
        ("form-new", Value::Null, 2),
        ("form-empty", Value::Null, 2),
        ("form-rows", json!("key"), 2),
        ("form-log", json!("offset"), 8),
        ("form-mapped", json!("offset"), 8),
        ("logs-form", Value::Null, 8),
        ("form-{date}", Value::Null, 8),
    ];
    for (number, (index, first_setting, count)) in cases.into_iter().enumerate() {
        let topic = &format!("form{number}");
        for (first, setting) in [(1, first_setting), (5, Value::Null)] {
            servers.publish(topic, 0, changes(first)).await;
            let mut sink = servers.sink(topic, index);
            sink["config"]["document_id"] = setting;
            let report = servers.deliver(&sink).await.reports("out", |_| true).await;
            assert_eq!(report["errors_count"], 0, "{report}");
        }
        let documents = servers.documents(&index.replace("{date}", "2*")).await;
        assert_eq!(documents.len(), count, "{index}: {documents:?}");
    }
    let rows: Vec<_> = servers.rows("form-new").await.into_values().collect();
    assert_eq!(
        rows,
        ["2", "6"].map(|id| json!({ "id": id, "large": "new" }))
    );
}

async fn records_without_a_key_are_logged_beside_rows(servers: &Servers) {
    let sink = servers.sink("mixed", "mixed");
    let keyless = vec![change("insert", "shop.visits", &json!({ "page": "1" }), 1)];
    servers.publish("mixed", 0, keyless).await;
    servers.deliver(&sink).await;
    let records = vec![
        change("insert", "shop.t", &json!({ "id": "1" }), 2),
        change("truncate", "shop.t", &json!({}), 3),
        change("truncate", "shop.visits", &json!({}), 4),
        change("insert", "shop.t", &json!({ "id": "2" }), 5),
        record(Some(b"plain"), r#"{"id":"a"}"#),
        record(Some(b"plain"), r#"{"id":"b"}"#),
    ];
    servers.publish("mixed", 0, records).await;
    servers.deliver(&sink).await;
    let documents = servers.documents("mixed").await.into_values();
    let summaries: Vec<_> = documents
        .map(|it| json!([it["id"], it["stream"], it["event_type"]]))
        .collect();
    let expected = json!([
        ["2", null, null],
        [null, "shop.visits", "insert"],
        [null, "shop.visits", "truncate"],
        ["a", null, null],
        ["b", null, null],
    ]);
    assert_eq!(json!(summaries), expected);
}

async fn the_name_of_an_index_is_trimmed_unless_it_exists(servers: &Servers) {
    servers.put("used-t%0A", json!({})).await;
    for (topic, index, stored, warning) in [
        (
            "unused",
            from_file("unused-{table}"),
            "unused-t",
            Value::Null,
        ),
        ("spaced", "spaced ".to_owned(), "spaced", Value::Null),
        (
            "used",
            "used-{table}\n".to_owned(),
            "used-t%0A",
            json!("NameUntrimmed"),
        ),
    ] {
        let insert = change("insert", "shop.t", &json!({ "id": "1" }), 1);
        servers.publish(topic, 0, vec![insert]).await;
        let worker = servers.deliver(&servers.sink(topic, &index)).await;
        let report = worker.reports("out", |_| true).await;
        assert_eq!(report["warnings"][0]["reason"], warning);
        assert_eq!(servers.documents(stored).await.len(), 1);
    }
}

/// The tests' `OpenSearch` has no logins, so this needs the stand-in.
pub(super) async fn a_login_without_privileges_writes_a_log_and_warns(servers: &Servers) {
    servers.publish("denied", 0, changes(1)).await;
    let worker = servers.deliver(&servers.sink("denied", "denied")).await;
    let warns = |it: &Value| it["warnings"][0]["reason"] == "RowsNotKept";
    let report = worker.reports("out", warns).await;
    assert_eq!(report["errors_count"], 0, "{report}");
    assert_eq!(servers.documents("den*").await.len(), 4);
}
