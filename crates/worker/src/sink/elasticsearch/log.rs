//! Stores each record as a document of its own.

use std::collections::{HashMap, HashSet};

use anyhow::{Context, Result, ensure};
use rivven_broker_client::pack::Id;
use rivven_protocol::MessageData;
use serde_json::value::RawValue;
use tokio::sync::Mutex;

use super::bulk::Action;
use super::bulk::{self, Operation, Outcome};
use super::cluster::Cluster;
use super::index::Template;
use super::stamps::{STAMP, Stamp};
use crate::sink::destination::Batch;
use crate::sink::envelope;

/// A record that becomes a document of its own.
pub(super) struct Logged<'a> {
    pub(super) record: &'a MessageData,
    /// Set for a table's change in an index of rows, so that it can be deleted once the table has a key.
    pub(super) stamp: Option<Stamp>,
}

impl<'a> Logged<'a> {
    pub(super) fn unstamped(record: &'a MessageData) -> Self {
        Self {
            record,
            stamp: None,
        }
    }
}

#[derive(Default)]
pub(super) struct Log {
    /// The data streams that have refused a document. They need `@timestamp`, which few records have.
    data_streams: Mutex<HashSet<String>>,
}

impl Log {
    /// Sends one round of requests for `records`. Each call accepts or rejects at least one record, changes
    /// the next request, or fails, so the caller's loop ends.
    pub(super) async fn write(
        &self,
        cluster: &Cluster,
        template: &Template,
        batch: &Batch,
        records: &[Logged<'_>],
    ) -> Result<()> {
        let mut data_streams = self.data_streams.lock().await;
        let known = data_streams.clone();
        let mut writes = Vec::new();
        for logged in records {
            match create(template, batch, logged, &known) {
                Ok(operation) => writes.push((logged.record, operation)),
                Err(reason) => batch.delivery.reject(logged.record, &reason),
            }
        }
        let mut failure = None;
        while !writes.is_empty() {
            let (records, operations): (Vec<_>, Vec<_>) = writes.drain(..).unzip();
            let written = bulk::write(cluster, &operations).await;
            let outcomes =
                match written.inspect_err(|error| batch.delivery.fail(&records, error))? {
                    Ok(outcomes) => outcomes,
                    Err(status) => {
                        batch.delivery.split_or_reject(&records, &status);
                        break;
                    }
                };
            batch.delivery.grow_requests();
            for ((record, mut operation), outcome) in
                records.into_iter().zip(operations).zip(outcomes)
            {
                match outcome {
                    // Data streams take only `create`. Elsewhere a replay replaces the document,
                    // so that a changed mapping or pipeline applies to it.
                    Outcome::Conflict {
                        in_data_stream: false,
                    } if operation.action == Action::Create => {
                        operation.action = Action::Index;
                        writes.push((record, operation));
                    }
                    Outcome::Done | Outcome::Conflict { .. } => batch.delivery.accept(record),
                    Outcome::Rejected {
                        in_data_stream: true,
                        ..
                    } if !known.contains(&operation.index) => {
                        data_streams.insert(operation.index);
                    }
                    Outcome::Rejected { reason, .. } => batch.delivery.reject(record, &reason),
                    Outcome::Failed(error) => {
                        batch.delivery.fail(&[record], &error);
                        failure = failure.or(Some(error));
                    }
                }
            }
        }
        failure.map_or(Ok(()), Err)
    }
}

/// Builds the operation that stores a record. Fails only if the record is invalid.
pub(super) fn create(
    template: &Template,
    batch: &Batch,
    Logged { record, stamp }: &Logged<'_>,
    data_streams: &HashSet<String>,
) -> Result<Operation> {
    let topic = &batch.partition.topic;
    let partition = batch.partition.index;
    let index = template.name(topic, record)?;
    let mut source = envelope::encode_value(topic, record)?;
    ensure!(source.starts_with('{'), "its value is not a JSON object");
    if let Some(stamp) = stamp {
        let stamp = serde_json::to_string(stamp)?;
        source.insert_str(1, &format!(r#""{STAMP}":{stamp},"#));
    }
    if data_streams.contains(&index) {
        let fields: Option<HashMap<String, &RawValue>> = serde_json::from_str(&source).ok();
        let fields = fields.context("the name of a field is not valid Unicode")?;
        if !fields.contains_key("@timestamp") {
            let time = serde_json::to_string(&envelope::time(record))?;
            let comma = if fields.is_empty() { "" } else { "," };
            source.insert_str(1, &format!(r#""@timestamp":{time}{comma}"#));
        }
    }
    // The ID is the same on a retry. The timestamp distinguishes records whose offset was reused.
    let id = format!("{topic}+{partition}+{}+{}", record.offset, record.timestamp);
    let id = match Id::of(record).index {
        Some(index) => format!("{id}+{index}"),
        None => id,
    };
    Ok(Operation::create(index, id, source))
}
