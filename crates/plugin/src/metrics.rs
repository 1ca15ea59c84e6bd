//! The metrics of a broker's proxy.

use std::collections::BTreeMap;
use std::str::FromStr;

use anyhow::{Result, ensure};
use rivven_broker_client::access::Usage;

use crate::server::{Error, Server};
use crate::upstream::Upstream;

/// The text of one scrape. An older proxy lacks some metrics, and a broker without a proxy has none of them.
#[derive(Default)]
pub struct Metrics(pub String);

impl Metrics {
    pub async fn scrape(server: &Server, cluster: &str) -> Result<Self> {
        let proxy = Upstream::without_token(server, cluster, 0).await?;
        let response = proxy.get("/metrics").await.map_err(Error::Usage)?;
        let status = response.status();
        ensure!(
            status.is_success(),
            "the broker's port for metrics answers {status}"
        );
        Ok(Self(String::from_utf8_lossy(response.body()).into_owned()))
    }

    /// The value of `rivven_proxy_NAME`, which has no labels.
    pub fn value(&self, name: &str) -> Option<u64> {
        self.samples(name).next().map(|(_, value)| value)
    }

    /// The sums of `rivven_proxy_NAME` by a label whose values have no quotes or commas.
    pub fn by(&self, name: &str, label: &str) -> BTreeMap<&str, u64> {
        let mut sums = BTreeMap::<_, u64>::new();
        for (labels, value) in self.samples(name) {
            if let Some(text) = label_of(labels, label) {
                let sum = sums.entry(text).or_default();
                *sum = sum.saturating_add(value);
            }
        }
        sums
    }

    /// The seconds for which quotas have delayed each login, by a name such as `app (produce)`.
    pub fn delays(&self) -> BTreeMap<String, f64> {
        let samples = self.samples("quota_delay_seconds_total");
        samples
            .filter_map(|(labels, seconds)| {
                let (user, direction) = (label_of(labels, "user")?, label_of(labels, "direction")?);
                Some((format!("{user} ({direction})"), seconds))
            })
            .collect()
    }

    /// What each guest namespace stores.
    pub fn guests(&self) -> BTreeMap<String, Usage> {
        let [partitions, partition_limits, stored, storage_limits] = [
            "guest_partitions",
            "guest_partition_limit",
            "guest_stored_bytes",
            "guest_storage_limit_bytes",
        ]
        .map(|name| self.by(name, "guest"));
        let usage = |(guest, partitions): (&str, u64)| {
            let usage = Usage {
                partitions,
                partition_limit: *partition_limits.get(guest)?,
                stored_bytes: *stored.get(guest)?,
                storage_limit: storage_limits.get(guest).copied(),
            };
            Some((guest.to_owned(), usage))
        };
        partitions.into_iter().filter_map(usage).collect()
    }

    fn samples<T: FromStr>(&self, name: &str) -> impl Iterator<Item = (&str, T)> {
        self.0.lines().filter_map(move |line| {
            let rest = line.strip_prefix("rivven_proxy_")?.strip_prefix(name)?;
            let (labels, value) = rest.rsplit_once(' ')?;
            rest.starts_with(['{', ' '])
                .then_some((labels, value.parse().ok()?))
        })
    }
}

fn label_of<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = labels
        .split(['{', ',', '}'])
        .filter_map(|it| it.split_once('='));
    Some(pairs.find(|(key, _)| *key == name)?.1.trim_matches('"'))
}
