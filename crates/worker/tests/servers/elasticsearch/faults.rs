//! Faults of records and of indices, with one document for each record.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rivven_protocol::{BatchRecord, Request};
use serde_json::{Value, json};

use super::Servers;
use crate::support::packs::pack;
use crate::support::stand_in::{serve, status};
use crate::support::worker::Worker;

pub(super) async fn all(servers: &Servers) {
    bad_records_become_dead_letters(servers).await;
    each_change_of_a_pack_is_a_document(servers).await;
    a_large_request_is_halved(servers).await;
    a_data_stream_is_written(servers).await;
    a_faulty_index_is_waited_for(servers).await;
    a_pipeline_rejects_only_what_it_fails_on(servers).await;
    status_500_rejects_a_record_only_if_the_index_works(servers).await;
    placeholders_name_the_index(servers).await;
    a_request_begins_at_the_node_that_answered_last(servers).await;
}

fn numbered(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|n| json!({ "n": n }).to_string())
}

async fn bad_records_become_dead_letters(servers: &Servers) {
    let deep = format!("{}1{}", r#"{"d":"#.repeat(50_000), "}".repeat(50_000));
    let values = [r#"{"a":1}"#, r#"{"a":{"b":1}}"#, "[1]", "not JSON", &deep];
    let values = values.map(str::to_owned).into_iter().chain(numbered(5));
    servers.broker.publish("bad", 0, values).await;
    let mut sink = servers.sink("bad", "bad");
    servers.deliver(&sink).await;
    assert_eq!(servers.dead("bad").await, [1, 2]);
    let documents = servers.documents("bad").await;
    assert_eq!(documents.len(), 8);

    // With one document per request, no other document shows that the index works. The replay must add
    // nothing.
    sink["config"]["batch_size"] = json!(1);
    sink["consumer_group"] = json!("bad-again");
    servers.deliver(&sink).await;
    assert_eq!(servers.dead("bad").await, [1, 2, 1, 2]);
    assert!(servers.documents("bad").await == documents);
}

async fn each_change_of_a_pack_is_a_document(servers: &Servers) {
    let values = [json!({ "a": 1 }), json!([1]), json!({ "a": 2 })];
    servers.broker.publish("packed", 0, [pack(values)]).await;
    servers.deliver(&servers.sink("packed", "packed")).await;
    assert_eq!(servers.dead("packed").await, [0]);
    assert_eq!(servers.documents("packed").await.len(), 2);
}

async fn a_large_request_is_halved(servers: &Servers) {
    let value = |size: usize| json!({ "text": "x ".repeat(size / 2) }).to_string();
    let sizes = [400_000, 400_000, 400_000, 1_100_000, 2];
    servers.broker.publish("large", 0, sizes.map(value)).await;
    servers.deliver(&servers.sink("large", "large")).await;
    assert_eq!(servers.dead("large").await, [3]);
    assert_eq!(servers.documents("large").await.len(), 4);
}

async fn a_data_stream_is_written(servers: &Servers) {
    let template = json!({ "index_patterns": ["logs-*"], "data_stream": {} });
    servers.put("_index_template/logs", template).await;
    let own = json!({ "@timestamp": "2026-01-05T10:00:00Z", "n": 7 });
    let others = [own.to_string(), "{}".into(), r#"{"n":{"a":1}}"#.into()];
    let values = numbered(2).chain(others);
    servers.broker.publish("stream", 0, values).await;
    let mut sink = servers.sink("stream", "logs-shop");
    servers.deliver(&sink).await;
    sink["consumer_group"] = json!("stream-again");
    servers.deliver(&sink).await;
    assert_eq!(servers.dead("stream").await, [4, 4]);
    let documents = servers.documents("logs-shop").await;
    let documents: Vec<_> = documents.into_values().collect();
    let time = servers.broker.records("stream").await[0].timestamp;
    let time = chrono::DateTime::from_timestamp_millis(time);
    assert_eq!(documents.len(), 4);
    assert_eq!(documents[0], json!({ "@timestamp": time, "n": 0 }));
    assert_eq!(documents[2], own);
}

async fn a_faulty_index_is_waited_for(servers: &Servers) {
    let shards = |limit: Value| json!({ "persistent": { "cluster.max_shards_per_node": limit } });
    let settings = |settings: Value| json!({ "settings": settings });
    for (name, fault, error, fix) in [
        (
            "no-pipeline",
            (
                "no-pipeline",
                settings(json!({ "default_pipeline": "late" })),
            ),
            "does not exist",
            ("_ingest/pipeline/late", json!({ "processors": [] })),
        ),
        (
            "no-shards",
            ("_cluster/settings", shards(json!(1))),
            "validation_exception",
            ("_cluster/settings", shards(Value::Null)),
        ),
        (
            "blocked",
            ("blocked", settings(json!({ "blocks.write": true }))),
            "403",
            ("blocked/_settings", json!({ "blocks.write": false })),
        ),
    ] {
        servers.put(fault.0, fault.1).await;
        servers.broker.publish(name, 0, numbered(20)).await;
        let worker = Worker::sink(&servers.broker, &servers.sink(name, name));
        worker.assert_error("out", "unhealthy", error).await;
        assert_eq!(servers.broker.committed(name, name, 0).await, Some(0));
        servers.put(fix.0, fix.1).await;
        servers.broker.drained(name, name).await;
        assert_eq!(servers.dead(name).await, [0; 0], "{name}");
        assert_eq!(servers.documents(name).await.len(), 20);
    }

    let mut sink = servers.sink("blocked", "blocked");
    sink["consumer_group"] = json!("proxy");
    sink["config"]["urls"] = json!([serve(|_| status(400)).await]);
    let worker = Worker::sink(&servers.broker, &sink);
    worker.assert_error("out", "unhealthy", "400").await;
    assert_eq!(servers.dead("blocked").await, [0; 0]);
}

async fn a_pipeline_rejects_only_what_it_fails_on(servers: &Servers) {
    let pipeline = json!({ "processors": [{ "convert": { "field": "n", "type": "long" } }] });
    servers.put("_ingest/pipeline/needs-n", pipeline).await;
    let settings = json!({ "settings": { "default_pipeline": "needs-n" } });
    servers.put("piped", settings).await;
    let values = ["{}", r#"{"n":1}"#, r#"{"twice":1,"twice":2}"#, r#"{"n":2}"#];
    servers.broker.publish("piped", 0, values).await;
    servers.deliver(&servers.sink("piped", "piped")).await;
    assert_eq!(servers.dead("piped").await, [0, 2]);
    assert_eq!(servers.documents("piped").await.len(), 2);
}

async fn status_500_rejects_a_record_only_if_the_index_works(servers: &Servers) {
    // Calling a pipeline that does not exist gives this status.
    for (name, condition) in [("fragile", "ctx.crash == true"), ("broken", "true")] {
        let call = json!({ "pipeline": { "name": "absent", "if": condition } });
        servers
            .put(
                &format!("_ingest/pipeline/{name}"),
                json!({ "processors": [call] }),
            )
            .await;
    }
    for (pipeline, id) in [
        ("fragile", "offset"),
        ("fragile", "key"),
        ("broken", "offset"),
    ] {
        let name = &format!("{pipeline}-{id}");
        servers
            .put(
                name,
                json!({ "settings": { "default_pipeline": pipeline } }),
            )
            .await;
        let record = |n: u32| BatchRecord {
            key: Some(n.to_string().into()),
            value: json!({ "n": n, "crash": n != 1 }).to_string().into(),
        };
        let publish = Request::PublishBatch {
            topic: name.clone(),
            partition: Some(0),
            records: (0..3).map(record).collect(),
            leader_epoch: None,
        };
        servers.broker.request(publish).await;
        let mut sink = servers.sink(name, name);
        sink["config"]["document_id"] = json!(id);
        let worker = Worker::impatient_sink(&servers.broker, &sink);
        worker.process.logs("answered 500").await;
        if pipeline == "broken" {
            worker.keeps_failing().await;
            assert_eq!(servers.dead(name).await, [0; 0]);
        } else {
            servers.broker.drained(name, name).await;
            assert_eq!(servers.dead(name).await, [0, 2]);
            assert_eq!(servers.documents(name).await.len(), 1);
        }
    }
}

async fn placeholders_name_the_index(servers: &Servers) {
    let streams = ["_Shop.Order Items", "shop.a*,b", "no-table"];
    let values = streams.map(|stream| json!({ "stream": stream }).to_string());
    servers.broker.publish("Named", 0, values).await;
    let sink = servers.sink("Named", "{schema}-{table}-{topic}-{date}");
    servers.deliver(&sink).await;
    assert_eq!(servers.dead("Named").await, [2]);
    let records = servers.broker.records("Named").await;
    for (record, table) in records.iter().zip(["order_items", "a__b"]) {
        let time = chrono::DateTime::from_timestamp_millis(record.timestamp).unwrap();
        let index = format!("shop-{table}-named-{}", time.format("%Y.%m.%d"));
        assert_eq!(servers.documents(&index).await.len(), 1);
    }
}

async fn a_request_begins_at_the_node_that_answered_last(servers: &Servers) {
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = requests.clone();
    let failing = serve(move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
        status(503)
    });
    // The index rejects the third record, which is no fault of the node.
    let values = numbered(2).chain([r#"{"n":{"a":1}}"#.into()]);
    let values = values.chain(numbered(2));
    servers.broker.publish("nodes", 0, values).await;
    let mut sink = servers.sink("nodes", "nodes");
    sink["config"]["urls"] = json!([failing.await, servers.url]);
    // Otherwise the search for deferred truncates could try the first node at the same time.
    sink["config"]["document_id"] = json!("offset");
    sink["config"]["batch_size"] = json!(1);
    servers.deliver(&sink).await;
    assert_eq!(servers.documents("nodes").await.len(), 4);
    assert_eq!(requests.load(Ordering::Relaxed), 1);
}
