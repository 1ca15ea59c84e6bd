//! Replays records into rows as `docs/pipelines/cdc.md` describes, and compares the rows with the tables.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;

use anyhow::{Context, Result, bail, ensure};
use rivven_conformance::load::read_partition;
use rivven_conformance::wire::Wire;
use rivven_e2e::wait;
use serde_json::Value;

use super::install::TABLES;
use super::{CONNECT, Installation};
use crate::long::pipeline::lake;

/// The column `total` of each row, by table and ID.
pub type Rows = BTreeMap<(String, String), String>;

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

pub fn replay(mut records: Vec<Value>) -> Result<Rows> {
    records.sort_by_cached_key(|record| {
        let metadata = &record["metadata"];
        (text(&metadata["position"]), metadata["sequence"].as_u64())
    });
    let mut rows = Rows::new();
    for record in records {
        let table = text(&record["stream"]);
        let row = record["data"].get("after").unwrap_or(&record["data"]);
        let key = (table.clone(), text(&row["id"]));
        match record["event_type"].as_str() {
            Some("insert" | "update") => drop(rows.insert(key, text(&row["total"]))),
            Some("delete") => drop(rows.remove(&key)),
            Some("truncate") => rows.retain(|(other, _), _| *other != table),
            _ => bail!("this is no change: {record}"),
        }
    }
    Ok(rows)
}

pub fn parse(records: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Vec<Value>> {
    let parsed = records.into_iter().map(|record| record.as_ref().parse());
    Ok(parsed.collect::<Result<_, _>>()?)
}

/// Describes each row that differs. Rows of the table `partial` may be missing.
pub fn differences(table: &Rows, copy: &Rows, partial: Option<&str>) -> Vec<String> {
    let may_lack = |name: &str| Some(name) == partial;
    let missing = table
        .keys()
        .filter(|key| !copy.contains_key(key) && !may_lack(&key.0))
        .map(|key| format!("{key:?} is missing"));
    let wrong = copy
        .iter()
        .filter(|(key, total)| table.get(key) != Some(total))
        .map(|(key, total)| format!("{key:?} has {total} instead of {:?}", table.get(key)));
    missing.chain(wrong).collect()
}

impl Installation<'_> {
    pub(super) fn has_received(&self, text: &str) -> bool {
        let requests = self.receiver.lock().unwrap_or_else(PoisonError::into_inner);
        requests.bodies.iter().any(|body| body.contains(text))
    }

    async fn table(&self) -> Result<Rows> {
        let mut rows = Rows::new();
        for (table, _) in TABLES {
            let select = format!("SELECT id, total FROM {table}");
            for line in self.database.sql(&select).await?.lines() {
                let (id, total) = line.split_once('|').context("two columns")?;
                rows.insert((format!("public.{table}"), id.to_owned()), total.to_owned());
            }
        }
        Ok(rows)
    }

    async fn in_topic(&self, table: &str) -> Result<Vec<Value>> {
        let topic = format!("cdc.{table}");
        let read = async |wire: &mut Wire, partition| read_partition(wire, &topic, partition).await;
        let partitions = self.client.each("the records", read).await?;
        parse(partitions.iter().flatten().map(|record| &record.value))
    }

    async fn in_topics(&self) -> Result<Vec<Value>> {
        let (orders, customers) = (self.in_topic("orders"), self.in_topic("customers"));
        Ok([orders.await?, customers.await?].concat())
    }

    async fn in_bucket(&self) -> Result<Vec<Value>> {
        let query = ["query", &self.place.namespace, "SELECT value FROM lake"];
        parse(lake(&query).await?.lines())
    }

    fn at_receiver(&self) -> Result<Vec<Value>> {
        let requests = self.receiver.lock().unwrap_or_else(PoisonError::into_inner);
        let bodies = parse(&requests.bodies)?.into_iter();
        let envelopes = bodies.flat_map(|body| match body {
            Value::Array(batch) => batch,
            one => vec![one],
        });
        Ok(envelopes.map(|mut it| it["data"].take()).collect())
    }

    /// Returns the `truncate` records at the receiver. One precedes each new copy of a table.
    pub(super) fn truncations(&self) -> Result<BTreeSet<String>> {
        let records = self.at_receiver()?.into_iter();
        let truncations = records.filter(|it| it["event_type"] == "truncate");
        Ok(truncations.map(|it| it.to_string()).collect())
    }

    /// Returns true if the RivvenConnect reports that retention deleted undelivered records.
    async fn reports_loss(&self) -> Result<bool> {
        let status = self.place.pipeline_reports(CONNECT, |_| true).await?;
        let mut conditions = status.conditions.iter();
        Ok(conditions.any(|it| it.type_ == "RecordsDelivered" && it.status == "False"))
    }

    /// Waits until the replayed records match the table, because sinks may still be delivering.
    async fn same_rows(
        &self,
        what: &str,
        partial: Option<&str>,
        records: impl AsyncFn() -> Result<Vec<Value>>,
    ) -> Result<()> {
        let (table, last) = (self.table().await?, std::sync::Mutex::new(Vec::new()));
        let awaited = format!("the table's rows in the {what}");
        let waited = wait::until(&awaited, || async {
            let records = records().await?;
            let count = records.len();
            let copied = records
                .iter()
                .filter(|it| it["metadata"]["snapshot"] == true);
            let copied = copied.count();
            let mut found = differences(&table, &replay(records)?, partial);
            let may_expire = |row: &String| row.contains("public.customers");
            let is_only_expiry = !found.is_empty() && found.iter().all(may_expire);
            if what != "topics" && is_only_expiry && self.reports_loss().await? {
                let count = std::mem::take(&mut found).len();
                self.report(&format!(
                    "{count} rows of customers differ, and a condition reports their expiry"
                ));
            }
            let is_equal = found.is_empty();
            *last.lock().unwrap_or_else(PoisonError::into_inner) = found;
            Ok(is_equal.then_some((count, copied)))
        });
        let (count, copied) = waited.await.with_context(|| {
            let last = last.lock().unwrap_or_else(PoisonError::into_inner);
            let first = &last[..last.len().min(20)];
            format!("{} rows differ: {first:?}", last.len())
        })?;
        let rows = table.len();
        self.report(&format!(
            "the {what}: {count} records, {copied} of them from a copy, agree with {rows} rows"
        ));
        Ok(())
    }

    pub(super) async fn compare_receiver(&self) -> Result<()> {
        let at_receiver = async || self.at_receiver();
        self.same_rows("receiver", None, at_receiver).await
    }

    pub(super) async fn compare(&self) -> Result<()> {
        self.compare_receiver().await?;
        ensure!(
            !self.has_received("private@"),
            "a masked value was published"
        );
        let in_bucket = async || self.in_bucket().await;
        self.same_rows("bucket", None, in_bucket).await?;
        let in_topics = async || self.in_topics().await;
        self.same_rows("topics", Some("public.customers"), in_topics)
            .await?;

        // Check that records did expire. Otherwise the test would prove nothing about retention.
        let first = |record: &Value| record["data"]["id"] == "1";
        ensure!(self.in_topic("orders").await?.iter().any(first));
        wait::until("the first customers to expire", || async {
            let records = self.in_topic("customers").await?;
            Ok((!records.iter().any(first)).then_some(()))
        })
        .await
    }
}
