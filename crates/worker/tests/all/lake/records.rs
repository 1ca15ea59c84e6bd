//! Records as a CDC source writes them, and a sink for them.

use rivven_protocol::{BatchRecord, Request};
use serde_json::{Value, json};

use crate::support::broker::Broker;
use crate::support::lake::Lake;
use crate::support::worker::Worker;

/// The key is the column `id`, if there is one. With `null` for `columns`, records have no types.
pub(super) struct Table<'a> {
    name: &'a str,
    columns: Value,
}

pub(super) fn table(name: &str, columns: Value) -> Table<'_> {
    Table { name, columns }
}

impl Table<'_> {
    /// Builds a change record. Ten consecutive values of `place` share a log position, as in a
    /// transaction.
    pub(super) fn change(&self, place: u32, kind: &str, data: Value) -> BatchRecord {
        let id = &data.get("after").unwrap_or(&data)["id"];
        let key = (!id.is_null()).then(|| json!([self.name, [id]]).to_string().into());
        let position = format!("~0000000000001/{:08X}", place / 10);
        let mut event = json!({
            "event_type": kind, "stream": self.name, "timestamp": "2026-01-05T10:00:00.123456Z",
            "metadata": { "position": position, "sequence": place % 10 + 5 },
        });
        event["data"] = data;
        if !self.columns.is_null() && kind != "truncate" {
            event["metadata"]["columns"] = self.columns.clone();
        }
        let value = event.to_string().into();
        BatchRecord { key, value }
    }

    pub(super) fn insert(&self, place: u32, row: Value) -> BatchRecord {
        self.change(place, "insert", row)
    }

    pub(super) fn update(&self, place: u32, before: Value, after: Value) -> BatchRecord {
        let data = [("before", before), ("after", after)].into_iter().collect();
        self.change(place, "update", data)
    }

    pub(super) fn delete(&self, place: u32, row: Value) -> BatchRecord {
        self.change(place, "delete", row)
    }
}

/// The topic `t` with two partitions, and a worker that stores it.
pub(super) struct Pipeline {
    pub(super) worker: Worker,
    pub(super) lake: Lake,
    pub(super) broker: Broker,
}

impl Pipeline {
    pub(super) async fn start(partitioning: &str) -> Self {
        let broker = Broker::start().await;
        let lake = Lake::start().await;
        broker.create("t", 2).await;
        let mut sink = lake.sink("t");
        sink["config"]["partitioning"] = json!(partitioning);
        let worker = Worker::sink(&broker, &sink);
        Self {
            worker,
            lake,
            broker,
        }
    }

    pub(super) async fn publish(&self, partition: u32, records: impl Into<Vec<BatchRecord>>) {
        let request = Request::PublishBatch {
            topic: "t".into(),
            partition: Some(partition),
            records: records.into(),
            leader_epoch: None,
        };
        self.broker.request(request).await;
    }

    pub(super) async fn store(&self, partition: u32, records: impl Into<Vec<BatchRecord>>) {
        self.publish(partition, records).await;
        self.broker.drained("tables", "t").await;
    }
}
