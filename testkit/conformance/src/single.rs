//! One broker, standalone.

use std::path::Path;

use anyhow::{Context, Result};
use rivven_client::Client;
use rivven_fsm::cluster::Capabilities;

use crate::process::Node;
use crate::wire::Wire;

/// One broker, standalone.
pub struct Single {
    /// The process.
    pub node: Node,
    /// The version that the broker reports.
    pub version: String,
    /// That version's row in the operator's capability table.
    pub capabilities: Capabilities,
}

impl Single {
    /// Starts a broker on an empty directory.
    pub async fn start(binary: &Path) -> Result<Self> {
        let mut node = Node::new(binary, "single-0")?;
        node.start().await?;
        let metrics = node.api().get("/metrics").await?.text;
        let version =
            version(&metrics).with_context(|| format!("/metrics has no rivven_info: {metrics}"))?;
        let capabilities = rivven_operator::broker::capabilities(&version);
        Ok(Self {
            node,
            version,
            capabilities,
        })
    }

    /// Connects the published Rivven client.
    pub async fn client(&self) -> Result<Client> {
        self.node.client().await
    }

    /// Opens a connection for raw protocol requests.
    pub async fn wire(&self) -> Result<Wire> {
        self.node.wire().await
    }
}

/// Parses the version from the metric `rivven_info{version="…"}`.
fn version(metrics: &str) -> Option<String> {
    let labels = metrics
        .lines()
        .find_map(|line| line.strip_prefix("rivven_info{"))?;
    let (_, version) = labels.split_once("version=\"")?;
    version
        .split_once('"')
        .map(|(version, _)| version.to_owned())
}
