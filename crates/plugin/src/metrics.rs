//! The metrics of a broker's proxy.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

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
            let mut pairs = labels
                .split(['{', ',', '}'])
                .filter_map(|it| it.split_once('='));
            if let Some((_, text)) = pairs.find(|(name, _)| *name == label) {
                let sum = sums.entry(text.trim_matches('"')).or_default();
                *sum = sum.saturating_add(value);
            }
        }
        sums
    }

    fn samples(&self, name: &str) -> impl Iterator<Item = (&str, u64)> {
        self.0.lines().filter_map(move |line| {
            let rest = line.strip_prefix("rivven_proxy_")?.strip_prefix(name)?;
            let (labels, value) = rest.rsplit_once(' ')?;
            rest.starts_with(['{', ' '])
                .then_some((labels, value.parse().ok()?))
        })
    }
}
