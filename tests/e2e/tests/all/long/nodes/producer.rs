//! A producer that cannot publish its records again. It may lose only what `RecordsLost` names.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use chrono::{DateTime, TimeDelta, Utc};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use rivven_conformance::load::read_partition;
use rivven_conformance::wire::Wire;
use rivven_e2e::{Place, wait};
use rivven_operator::api::{Phase, RivvenCluster};
use rivven_operator::names;
use rivven_protocol::Response;
use rivven_test_support::wire::publish;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::long::soak::BROKER;
use crate::long::soak::client::Client;

/// It sorts first, because `RecordsLost` lists only the first partitions.
pub const TOPIC: &str = "audit";
/// The pause between two records of a connection, and between two looks for a new pod.
const PACE: Duration = Duration::from_millis(400);

#[derive(Debug)]
struct Record {
    offset: u64,
    value: String,
    sent: DateTime<Utc>,
    acknowledged: DateTime<Utc>,
    /// The uid of the broker's pod.
    pod: String,
}

pub struct Producer {
    client: Client,
    records: RefCell<Vec<Record>>,
    /// What `RecordsLost` has said, one line for each rebuild.
    losses: RefCell<BTreeSet<String>>,
}

impl Producer {
    pub async fn anonymous(place: &Place) -> Result<Self> {
        Self::new(place, Client::without_tls(place), json!([])).await
    }

    pub async fn with_login(place: &Place, client: Client) -> Result<Self> {
        let acls = json!([{ "principal": "user:client", "operations": ["Read", "Write"] }]);
        Self::new(place, client, acls).await
    }

    async fn new(place: &Place, client: Client, acls: Value) -> Result<Self> {
        place
            .topic(TOPIC, "x", json!({ "partitions": 1, "acls": acls }))
            .await?;
        place.topic_is(TOPIC, Phase::Ready).await?;
        Ok(Self {
            client,
            records: RefCell::default(),
            losses: RefCell::default(),
        })
    }

    /// Publishes while `faults` runs, and then checks every acknowledged record.
    pub async fn during(
        &self,
        place: &Place,
        faults: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        tokio::select! {
            result = Box::pin(faults) => result?,
            () = Box::pin(self.publish(place)) => {}
        }
        self.note_losses(place).await?;
        self.check().await
    }

    /// Publishes to each pod of the broker for as long as it answers, even after it has been replaced.
    async fn publish(&self, place: &Place) {
        let (mut connected, mut writers) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            tokio::select! {
                Some(pod) = writers.next() => drop(connected.remove(&pod)),
                pod = async { sleep(PACE).await; ready_pod(place).await } => {
                    let new = pod.filter(|pod| connected.insert(pod.clone()));
                    writers.extend(new.map(|pod| self.publish_to(pod)));
                }
            }
        }
    }

    /// Writes to one partition on several connections. Returns `pod` when one of them fails.
    async fn publish_to(&self, pod: String) -> String {
        let write = async |wire: &mut Wire, connection| -> Result<()> {
            loop {
                let sent = Utc::now();
                let value = format!("{connection} {sent}");
                let offset = match wire.ask(&publish(TOPIC, 0, value.clone())).await? {
                    Response::Published { offset, .. } => offset,
                    other => bail!("{other:?}"),
                };
                let (acknowledged, pod) = (Utc::now(), pod.clone());
                self.records.borrow_mut().push(Record {
                    offset,
                    value,
                    sent,
                    acknowledged,
                    pod,
                });
                sleep(PACE).await;
            }
        };
        let _ = self.client.attempt(write).await;
        // The containers of a dead node stay ready, and each attempt starts a process.
        sleep(Duration::from_secs(2)).await;
        pod
    }

    /// Waits for a record that was sent after `time` to a pod whose uid satisfies `by`. Returns when the
    /// first was acknowledged.
    pub async fn acknowledged(
        &self,
        time: DateTime<Utc>,
        by: impl Fn(&str) -> bool,
    ) -> Result<DateTime<Utc>> {
        wait::patiently("an acknowledged record", || async {
            let records = self.records.borrow();
            let first = records.iter().find(|it| it.sent > time && by(&it.pod));
            Ok(first.map(|it| it.acknowledged))
        })
        .await
    }

    /// Remembers the reported losses. Call it before they are acknowledged.
    pub async fn note_losses(&self, place: &Place) -> Result<()> {
        let cluster = place.get::<RivvenCluster>("x").await?;
        let text = cluster.annotations().get("rivven.io/records-lost");
        let lines = text.into_iter().flat_map(|text| text.lines());
        self.losses.borrow_mut().extend(lines.map(str::to_owned));
        Ok(())
    }

    async fn check(&self) -> Result<()> {
        let read = async |wire: &mut Wire, partition| match partition {
            0 => read_partition(wire, TOPIC, 0).await,
            _ => Ok(Vec::new()),
        };
        let stored = self
            .client
            .each("the records", read)
            .await?
            .into_iter()
            .flatten();
        let stored: BTreeMap<_, _> = stored.map(|it| (it.offset, it.value)).collect();
        let (records, texts) = (self.records.borrow(), self.losses.borrow());
        let losses = texts
            .iter()
            .map(|text| Loss::parse(text).context(text.clone()));
        let losses = losses.collect::<Result<Vec<_>>>()?;
        let (mut offsets, mut lost) = (BTreeSet::new(), 0);
        for record in records.iter() {
            ensure!(
                offsets.insert(record.offset),
                "an offset was given out twice: {record:?}"
            );
            if stored.get(&record.offset) != Some(&record.value) {
                let is_named = losses.iter().any(|loss| loss.names(record));
                ensure!(is_named, "{record:?} is lost, and not within {texts:#?}");
                lost += 1;
            }
        }
        let (all, rebuilds) = (records.len(), losses.len());
        ensure!(lost < all, "none of {all} records is left");
        println!(
            "{all} records acknowledged, {lost} lost, all within what RecordsLost names for {rebuilds} rebuilds"
        );
        Ok(())
    }
}

async fn ready_pod(place: &Place) -> Option<String> {
    let pod = place.get::<Pod>(BROKER).await.ok()?;
    let mut containers = pod.status?.container_statuses?.into_iter();
    // The Service does not wait for the whole pod either.
    let is_ready = containers.any(|it| it.name == names::CONTAINER && it.ready);
    pod.metadata.uid.filter(|_| is_ready)
}

/// The records that one line of `RecordsLost` names. A user may go by either the times or the offsets.
struct Loss {
    times: Range<DateTime<Utc>>,
    offsets: Range<u64>,
}

impl Loss {
    fn parse(text: &str) -> Option<Self> {
        let mut times = text
            .split([' ', ',', ';'])
            .filter_map(|word| word.parse::<DateTime<Utc>>().ok());
        let start = times.next()?;
        let end = times
            .next()
            .filter(|_| !text.contains("acknowledged later"));
        // The times are rounded down to seconds.
        let end = end.map_or(DateTime::<Utc>::MAX_UTC, |end| end + TimeDelta::seconds(1));
        let (_, rest) = text.split_once(&format!("{TOPIC}/0 from offset "))?;
        let (from, to) = rest.split_once(')')?.0.split_once(" (continues at ")?;
        Some(Self {
            times: start..end,
            offsets: from.parse().ok()?..to.parse().ok()?,
        })
    }

    fn names(&self, record: &Record) -> bool {
        self.offsets.contains(&record.offset)
            && record.acknowledged >= self.times.start
            && record.sent < self.times.end
    }
}
