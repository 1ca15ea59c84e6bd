//! Finds the leader of a partition, which the published client does not do.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use rivven_protocol::{Request, Response};
use rivven_test_support::wire::create_topic;

use crate::tls::Tls;
use crate::wire::Wire;

/// How brokers are found.
#[derive(Clone, Debug)]
pub struct Routes {
    /// The brokers to query, tried in order.
    pub bootstrap: Vec<String>,
    /// The topic.
    pub topic: String,
    /// Addresses by node id that replace the advertised ones.
    pub addresses: BTreeMap<String, String>,
    /// The timeout of each request.
    pub limit: Duration,
    /// The TLS settings, if the brokers use TLS.
    pub tls: Option<Tls>,
}

impl Routes {
    /// A connection to the leader of a partition.
    pub async fn leader(&self, partition: u32) -> Result<Wire> {
        let mut reason = anyhow!("no broker to ask");
        for bootstrap in &self.bootstrap {
            match self.leader_by(bootstrap, partition).await {
                Ok(leader) => return Ok(leader),
                Err(error) => reason = error.context(format!("by {bootstrap}")),
            }
        }
        Err(reason)
    }

    async fn leader_by(&self, bootstrap: &str, partition: u32) -> Result<Wire> {
        let mut asked = self.connect(bootstrap).await?;
        let metadata = asked.cluster_metadata(&[&self.topic]).await?;
        if metadata.topics.is_empty() && metadata.brokers.len() <= 1 {
            // A broker that serves no partition metadata leads all its partitions.
            return Ok(asked);
        }
        let topic = metadata
            .topics
            .iter()
            .find(|topic| topic.name == self.topic)
            .context("topic not in metadata")?;
        let leader = topic.partition_leader(partition).context("no leader")?;
        if let Some(address) = self.addresses.get(leader) {
            return self.connect(address).await;
        }
        let broker = metadata
            .brokers
            .iter()
            .find(|broker| broker.node_id == leader);
        self.connect(
            &broker
                .with_context(|| format!("leader {leader} has no address"))?
                .address(),
        )
        .await
    }

    async fn connect(&self, address: &str) -> Result<Wire> {
        Wire::connect_with(address, self.tls.as_ref(), self.limit).await
    }

    /// Creates the topic if it is missing.
    pub async fn topic(&self, partitions: u32) -> Result<()> {
        let mut reason = anyhow!("no broker to ask");
        for bootstrap in &self.bootstrap {
            match self.topic_by(bootstrap, partitions).await {
                Ok(()) => return Ok(()),
                Err(error) => reason = error.context(format!("by {bootstrap}")),
            }
        }
        Err(reason)
    }

    async fn topic_by(&self, bootstrap: &str, partitions: u32) -> Result<()> {
        let mut wire = self.connect(bootstrap).await?;
        let topic = self.topic.clone();
        match wire.call(&Request::GetMetadata { topic }).await? {
            Response::Metadata {
                partitions: there, ..
            } => {
                ensure!(
                    there >= partitions,
                    "the topic has {there} partitions and not {partitions}"
                );
            }
            Response::Error { message } if message.contains("not found") => {
                wire.ask(&create_topic(&self.topic, partitions)).await?;
            }
            other => bail!("GetMetadata: {other:?}"),
        }
        Ok(())
    }
}
