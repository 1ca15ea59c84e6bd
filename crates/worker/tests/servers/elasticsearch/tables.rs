//! Tests of the setting `document_id: key`.

use std::collections::BTreeMap;

use reqwest::Method;
use rivven_protocol::{BatchRecord, Request};
use serde_json::{Value, json};

use super::Servers;
use crate::support::postgres::Postgres;
use crate::support::process::until;
use crate::support::worker::Worker;

pub(super) async fn all(servers: &Servers) {
    changes_arrive_in_any_order(servers).await;
    unusual_keys_and_values(servers).await;
    a_new_index_with_old_offsets_is_stale_until_a_copy(servers).await;
    a_table_of_postgres_is_copied(servers).await;
}

pub(super) fn record(key: Option<&[u8]>, value: &str) -> BatchRecord {
    BatchRecord {
        key: key.map(|key| key.to_vec().into()),
        value: value.to_owned().into(),
    }
}

/// A CDC record. A row without `large` means that this column is unchanged.
pub(super) fn change(kind: &str, table: &str, row: &Value, number: u64) -> BatchRecord {
    // Use positions that are prefixes of each other, and sequences with different numbers of digits.
    let position = "1".repeat(1 + usize::try_from(number / 12).unwrap());
    let mut metadata = json!({ "position": position, "sequence": number % 12 });
    let mut data = row.clone();
    if kind == "update" {
        data = json!({ "before": null, "after": row });
        if row["large"].is_null() {
            metadata["unchanged"] = json!(["large"]);
        }
    }
    let key = json!([table, [row["id"]]]).to_string();
    let event = json!({ "event_type": kind, "stream": table, "data": data, "metadata": metadata });
    record(
        row["id"].is_string().then_some(key.as_bytes()),
        &event.to_string(),
    )
}

impl Servers {
    pub(super) fn table_sink(&self, topic: &str, index: &str) -> Value {
        let mut sink = self.sink(topic, index);
        sink["config"]["document_id"] = json!("key");
        sink
    }

    pub(super) async fn publish(&self, topic: &str, partition: usize, records: Vec<BatchRecord>) {
        let request = Request::PublishBatch {
            topic: topic.into(),
            partition: Some(partition.try_into().unwrap()),
            records,
            leader_epoch: None,
        };
        self.broker.request(request).await;
    }

    /// The documents without their stamps.
    pub(super) async fn rows(&self, index: &str) -> BTreeMap<String, Value> {
        let mut documents = self.documents(index).await;
        for document in documents.values_mut() {
            document.as_object_mut().unwrap().remove("_rivven").unwrap();
        }
        documents
    }
}

/// Random changes of two tables, and the rows that they leave.
fn history(random: &mut fastrand::Rng) -> (Vec<BatchRecord>, BTreeMap<String, Value>) {
    let (mut changes, mut rows) = (Vec::new(), BTreeMap::<String, Value>::new());
    for number in 0..300 {
        let table = ["shop.a", "shop.A"][random.usize(..2)];
        let id = random.u8(..12).to_string();
        let key = json!([table, [id]]).to_string();
        let mut row = json!({ "id": id, "small": number.to_string(), "large": number.to_string() });
        let kind = match (rows.get_mut(&key), random.u8(..10)) {
            _ if [90, 170, 270].contains(&number) => {
                rows.retain(|key, _| !key.contains(table));
                row = json!({});
                "truncate"
            }
            (None, _) => {
                rows.insert(key, row.clone());
                "insert"
            }
            (Some(_), 0..3) => {
                rows.remove(&key);
                "delete"
            }
            (Some(old), 3..5) => {
                *old = row.clone();
                "update"
            }
            (Some(old), _) => {
                old["small"] = row["small"].clone();
                row.as_object_mut().unwrap().remove("large");
                "update"
            }
        };
        changes.push(change(kind, table, &row, number));
    }
    (changes, rows)
}

async fn changes_arrive_in_any_order(servers: &Servers) {
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("PROPTEST_RNG_SEED={seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    for (topic, batch_size) in [("in-order", 40), ("shuffled", 15)] {
        let (mut changes, rows) = history(&mut random);
        let mut inserts = changes.clone();
        inserts.retain(|change| str::from_utf8(&change.value).unwrap().contains("insert"));
        if topic == "shuffled" {
            changes.extend_from_within(100..200);
            random.shuffle(&mut changes);
        }
        // The first partition has the most rows, so the others pass each truncate before it.
        let mut partitions = [const { Vec::new() }; 3];
        for change in changes {
            let chosen = change.key.as_ref().map(|key| match topic {
                "shuffled" => random.usize(..3),
                _ => (crc32fast::hash(key) as usize % 6).saturating_sub(3),
            });
            for index in chosen.map_or(0..3, |index| index..index + 1) {
                partitions[index].push(change.clone());
            }
        }
        servers.broker.create(topic, 3).await;
        for (index, records) in partitions.into_iter().enumerate() {
            servers.publish(topic, index, records).await;
        }
        let mut sink = servers.table_sink(topic, topic);
        sink["config"]["batch_size"] = json!(batch_size);
        servers.deliver(&sink).await;
        assert_eq!(servers.rows(topic).await, rows, "{topic}");

        // A new worker gets old inserts, and none of the changes that followed them.
        servers.publish(topic, 1, inserts).await;
        let worker = servers.deliver(&sink).await;
        assert_eq!(servers.rows(topic).await, rows, "{topic}");
        assert_eq!(servers.dead(topic).await, [0; 0]);
        assert_eq!(worker.reports("out", |_| true).await["errors_count"], 0);
    }
}

async fn unusual_keys_and_values(servers: &Servers) {
    let long = |end: &str| json!({ "id": "k".repeat(600) + end, "day": "2026-01-05" });
    let records = vec![
        change("insert", "shop.t", &long("1"), 1),
        change("insert", "shop.t", &long("2"), 2),
        change("delete", "shop.t", &long("1"), 3),
        change("insert", "shop.t", &json!({ "no": "key" }), 4),
        change(
            "update",
            "shop.t",
            &json!({ "id": "1", "day": "0000-00-00" }),
            5,
        ),
        change("insert", "shop.t", &json!({ "id": "2", "large": "a" }), 6),
        change(
            "update",
            "shop.t",
            &json!({ "id": "2", "large": "b", "day": { "a": 1 } }),
            7,
        ),
        change(
            "insert",
            "shop.t",
            &json!({ "id": "0", "day": "2026-01-05" }),
            8,
        ),
        record(Some(b"plain"), r#"{"n":1}"#),
        record(Some(b"plain"), r#"{"n":2}"#),
        record(Some(b"\xff"), r#"{"n":3}"#),
        record(Some(b"gone"), r#"{"n":4}"#),
        record(Some(b"gone"), ""),
    ];
    servers.publish("keys", 0, records).await;
    let mut sink = servers.table_sink("keys", "keys");
    let worker = servers.deliver(&sink).await;
    assert_eq!(servers.dead("keys").await, [3, 6]);
    let rows = servers.rows("keys").await;
    assert_eq!(rows.len(), 6, "{rows:?}");
    assert_eq!(rows[r#"["shop.t",["2"]]"#]["large"], "a");
    assert_eq!(rows["plain"], json!({ "n": 2 }));
    for row in [long("2"), json!({ "n": 3 })] {
        assert!(rows.values().any(|found| *found == row));
    }
    let incomplete = &servers.documents("keys").await[r#"["shop.t",["1"]]"#];
    assert_eq!(incomplete["_rivven"]["missing"], json!(["large"]));
    assert!(worker.process.log().contains("lacks the large values"));

    servers.call(Method::DELETE, "keys", &Value::Null).await;
    let records = vec![record(Some(b"new"), "{}")];
    servers.publish("keys", 0, records).await;
    servers.broker.drained("keys", "keys").await;
    worker.assert_error("out", "running", "was deleted").await;
    assert_eq!(servers.rows("keys").await.len(), 1);

    sink["consumer_group"] = json!("keys-again");
    sink["dead_letter_topic"] = Value::Null;
    let error = "offset 3 of keys/0 was rejected (it has no key";
    let worker = Worker::sink(&servers.broker, &sink);
    worker.assert_error("out", "failed", error).await;
}

async fn a_new_index_with_old_offsets_is_stale_until_a_copy(servers: &Servers) {
    let insert = |table, number: u64| {
        change(
            "insert",
            table,
            &json!({ "id": number.to_string() }),
            number,
        )
    };
    let rows = (1..9).flat_map(|it| [insert("shop.a", it), insert("shop.b", it)]);
    servers.publish("moved", 0, rows.collect()).await;
    servers.deliver(&servers.table_sink("moved", "first")).await;
    servers.publish("moved", 0, vec![insert("shop.a", 9)]).await;
    let mut worker = servers
        .deliver(&servers.table_sink("moved", "second"))
        .await;
    worker.process.restart();
    worker
        .reports("out", |it| it["stale_tables"][1]["table"] == "shop.b")
        .await;
    let copy = vec![
        change("truncate", "shop.a", &json!({}), 10),
        insert("shop.a", 11),
    ];
    servers.publish("moved", 0, copy).await;
    worker
        .reports("out", |it| it["stale_tables"][0]["table"] == "shop.b")
        .await;
}

async fn a_table_of_postgres_is_copied(servers: &Servers) {
    let postgres = Postgres::start(
        "CREATE TABLE orders (id int PRIMARY KEY, state text, notes text);
        ALTER TABLE orders ALTER notes SET STORAGE EXTERNAL;
        CREATE TABLE carts (id int PRIMARY KEY);
        INSERT INTO orders SELECT id, 'new', repeat('x', 9000) FROM generate_series(1, 3) id;
        INSERT INTO carts VALUES (1), (2), (3)",
    )
    .await;
    servers.broker.create("cdc.events", 3).await;
    let config = json!({
        "sources": { "in": postgres.source(&json!(["public.orders", "public.carts"])) },
        "sinks": { "out": servers.table_sink("cdc.events", "shop-{table}") },
    });
    let worker = Worker::start(&servers.broker, config);
    worker.processed("out", 6).await;
    postgres.sql(
        "UPDATE orders SET state = 'paid' WHERE id = 1; DELETE FROM orders WHERE id = 2;
        TRUNCATE carts; INSERT INTO carts VALUES (2), (4)",
    );
    let order = |id, state| json!({ "id": id, "state": state, "notes": "x".repeat(9000) });
    for (index, rows) in [
        ("shop-orders", [order("1", "paid"), order("3", "new")]),
        ("shop-carts", [json!({ "id": "2" }), json!({ "id": "4" })]),
    ] {
        until(index, async || {
            let found = servers.rows(index).await;
            found.values().eq(&rows).then_some(())
        })
        .await;
    }
}
