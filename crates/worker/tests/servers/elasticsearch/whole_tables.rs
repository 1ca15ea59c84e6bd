//! An index equals its tables after a whole snapshot, or the sink says why it does not.

use reqwest::Method;
use rivven_protocol::{BatchRecord, Request};
use rivven_test_support::wait::eventually;
use serde_json::{Value, json};

use super::Servers;
use super::snapshots::{edit, insert, marked, truncate};
use super::tables::change;
use crate::support::worker::Worker;

const TABLE: &str = "shop.t";

pub(super) async fn all(servers: &Servers) {
    tokio::join!(
        a_snapshot_replaces_the_older_documents_of_its_database(servers),
        a_log_ends_when_its_table_gets_a_key(servers),
        rows_with_higher_positions_are_reported(servers),
        a_late_sink_is_stale_until_a_whole_snapshot(servers),
        fields_get_the_types_of_their_columns(servers),
    );
}

fn from(database: &str, record: BatchRecord) -> BatchRecord {
    edit(record, |it| it["metadata"]["database"] = json!(database))
}

/// Makes the record the end of the snapshot that began with the change `begin`.
pub(super) fn replacing(record: BatchRecord, begin: u64) -> BatchRecord {
    let is_keyed = record.key.is_some();
    edit(marked(from("own", record), begin), |it| {
        let copy = &mut it["metadata"]["copy"];
        (copy["end"], copy["replaces"], copy["keyed"]) =
            (json!(true), json!(true), json!(is_keyed));
    })
}

/// Waits until the sink reports exactly these tables, each with a cause that contains `cause`.
async fn reports(worker: &Worker, tables: &[&str], cause: &str) {
    let has_them = |report: &Value| {
        let stale = report["stale_tables"].as_array().into_iter().flatten();
        stale.clone().map(|it| &it["table"]).eq(tables)
            && stale
                .into_iter()
                .all(|it| it["cause"].to_string().contains(cause))
    };
    let report = worker.reports("out", has_them).await;
    assert_eq!(report["errors_count"], 0, "{report}");
}

async fn a_snapshot_replaces_the_older_documents_of_its_database(servers: &Servers) {
    let records = vec![
        from("own", insert(TABLE, 1, 1)),
        from("other", insert(TABLE, 2, 2)),
        insert(TABLE, 3, 3),
        from("own", insert("shop.u", 4, 4)),
        from("own", insert(TABLE, 5, 5)),
        replacing(insert(TABLE, 5, 10), 10),
        from("own", insert(TABLE, 6, 11)),
    ];
    servers.publish("replaced", 0, records).await;
    let mut worker = servers.deliver(&servers.sink("replaced", "replaced")).await;
    reports(&worker, &[TABLE], "could not replace").await;
    assert_eq!(servers.ids("replaced").await, "23564");
    worker.process.restart();
    reports(&worker, &[TABLE], "could not replace").await;

    let copy = vec![
        marked(truncate(TABLE, 20), 20),
        replacing(insert(TABLE, 5, 21), 20),
    ];
    servers.publish("replaced", 0, copy).await;
    eventually("the copy", async || servers.ids("replaced").await == "54").await;
    reports(&worker, &[], "").await;
}

async fn a_log_ends_when_its_table_gets_a_key(servers: &Servers) {
    let keyless = |table, number| {
        from(
            "own",
            change("insert", table, &json!({ "page": "a" }), number),
        )
    };
    let mut records = vec![keyless(TABLE, 1), keyless("shop.keyless", 2)];
    for table in [TABLE, "shop.keyless"] {
        records.push(marked(from("own", truncate(table, 10)), 10));
    }
    records.push(replacing(keyless("shop.keyless", 11), 10));
    records.push(replacing(insert(TABLE, 1, 11), 10));
    servers.publish("keyed", 0, records).await;
    let worker = servers.deliver(&servers.sink("keyed", "keyed")).await;
    let streams = async || {
        let documents = servers.documents("keyed").await.into_values();
        documents.map(|it| it["stream"].clone()).collect::<Value>()
    };
    let log = ["shop.keyless"; 3];
    eventually("the end of the log", async || {
        streams().await == json!([null, log[0], log[1], log[2]])
    })
    .await;

    servers.publish("keyed", 0, vec![truncate(TABLE, 20)]).await;
    servers.broker.drained("keyed", "keyed").await;
    assert_eq!(streams().await, json!(log));
    reports(&worker, &[], "").await;
}

async fn rows_with_higher_positions_are_reported(servers: &Servers) {
    // An earlier pipeline has left this row long ago.
    let stamp = json!({ "table": TABLE, "order": "~1/2", "database": "own", "published_at": 1 });
    servers
        .publish("ahead", 0, vec![from("own", insert("shop.u", 1, 1))])
        .await;
    let worker = servers.deliver(&servers.sink("ahead", "ahead")).await;
    servers
        .store("ahead", "old", &json!({ "id": "9", "_rivven": stamp }))
        .await;
    servers
        .publish("ahead", 0, vec![replacing(insert(TABLE, 2, 10), 10)])
        .await;
    reports(&worker, &[TABLE], "earlier pipeline").await;
}

async fn a_late_sink_is_stale_until_a_whole_snapshot(servers: &Servers) {
    let (topic, broker) = ("late", &servers.broker);
    broker.create(topic, 2).await;
    let begin = |table, number| marked(truncate(table, number), number);
    servers
        .publish(topic, 0, vec![insert("shop.known", 1, 1)])
        .await;
    let sink = servers.sink(topic, "late-{table}");
    servers.deliver(&sink).await;
    // One partition loses the beginning of the first snapshot, and both keep the second.
    for partition in 0..2 {
        let records = vec![begin(TABLE, 2), begin("shop.whole", 3)];
        servers.publish(topic, partition, records).await;
    }
    let rest = vec![
        insert("shop.known", 2, 4),
        replacing(insert(TABLE, 1, 5), 2),
        replacing(insert("shop.whole", 1, 6), 3),
        change("insert", "shop.keyless", &json!({ "page": "a" }), 7),
    ];
    servers.publish(topic, 0, rest).await;
    let expire = Request::DeleteRecords {
        topic: topic.to_owned(),
        partition_offsets: vec![(0, 1), (1, 1)],
    };
    broker.request(expire).await;
    let mut late = sink.clone();
    late["consumer_group"] = json!("later");
    let mut worker = servers.deliver(&late).await;
    reports(&worker, &[TABLE], "expired").await;

    for partition in 0..2 {
        servers
            .publish(topic, partition, vec![begin(TABLE, 10)])
            .await;
    }
    broker.drained("later", topic).await;
    worker.process.restart();
    reports(&worker, &[TABLE], "expired").await;
    servers
        .publish(topic, 1, vec![replacing(insert(TABLE, 1, 11), 10)])
        .await;
    reports(&worker, &[], "").await;
}

fn typed(table: &str, id: u64, columns: &[(&str, &str, &str)]) -> BatchRecord {
    edit(insert(table, id, id), |event| {
        event["metadata"]["columns"] = columns
            .iter()
            .map(|(name, kind, _)| json!([name, kind]))
            .collect();
        for (name, _, value) in columns {
            event["data"][*name] = json!(value);
        }
    })
}

async fn fields_get_the_types_of_their_columns(servers: &Servers) {
    let rule = json!([{ "codes": { "match": "*_code", "mapping": { "type": "keyword" } } }]);
    let mappings =
        json!({ "dynamic_templates": rule, "properties": { "zip": { "type": "keyword" } } });
    let template = json!({ "index_patterns": ["typed-new"], "template": { "mappings": mappings } });
    servers.put("_index_template/typed", template).await;
    servers.put("typed-old", json!({})).await;
    let columns = [
        ("total", "int32", "7"),
        ("large", "uint64", "18446744073709551615"),
        ("price", "numeric", "NaN"),
        ("paid_at", "timestamptz", "2026-01-05 10:00:00.12+00"),
        ("born", "date", "0000-00-00"),
        ("name", "text", "a"),
        ("zip", "int32", "1"),
        ("area_code", "int32", "1"),
    ];
    let records = vec![
        typed("new.a", 1, &columns),
        typed("old.a", 2, &columns),
        typed(
            "new.fits",
            3,
            &[
                ("total", "int64", "1"),
                ("price", "int16", "1"),
                ("zip", "text", "a"),
            ],
        ),
        typed("new.conflicts", 4, &[("total", "text", "many")]),
    ];
    servers.publish("typed", 0, records).await;
    let mut worker = servers
        .deliver(&servers.sink("typed", "typed-{schema}"))
        .await;
    assert_eq!(servers.ids("typed-new").await, "143");
    let types = async |index: &str| {
        let mut found = servers
            .call(Method::GET, &format!("{index}/_mapping"), &Value::Null)
            .await;
        let fields = found[index]["mappings"]["properties"].take();
        let own = |(name, ..): (&str, _, _)| {
            fields[name]
                .get("meta")
                .map(|_| fields[name]["type"].clone())
        };
        json!(columns.map(own))
    };
    let expected = json!([
        "long",
        "unsigned_long",
        "double",
        "date",
        "date",
        "text",
        null,
        null
    ]);
    assert_eq!(types("typed-new").await, expected);
    assert_eq!(
        types("typed-old").await,
        json!(columns.map(|_| Value::Null))
    );

    worker.process.restart();
    reports(&worker, &["new.conflicts"], "its column total is text").await;
    let migrated = typed("new.conflicts", 5, &[("total", "int32", "5")]);
    servers.publish("typed", 0, vec![migrated]).await;
    reports(&worker, &[], "").await;
}

/// Only a real server evaluates these queries. Call it after [`all`].
pub(super) async fn ranges_compare_numbers_and_times(servers: &Servers) {
    for (field, bound, count) in [
        ("total", json!({ "lt": 10 }), 3),
        ("large", json!({ "gt": "9223372036854775808" }), 1),
        (
            "paid_at",
            json!({ "gt": "2026-01-05T10:00:00Z", "lt": "2026-01-05T10:00:01Z" }),
            1,
        ),
    ] {
        servers.documents("typed-new").await;
        let query = json!({ "query": { "range": { field: bound } } });
        let found = servers.call(Method::POST, "typed-new/_count", &query).await;
        assert_eq!(found["count"], count, "{field}");
    }
}
