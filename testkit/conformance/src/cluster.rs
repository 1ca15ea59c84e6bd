//! A cluster of three brokers, plus a spare broker that can join.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use rivven_protocol::PartitionMetadata;
use rivven_test_support::wire::append;
use serde_json::{Value, json};

use crate::load::{Options, Record, Routes, read_partition};
use crate::process::Node;
use crate::wait::until;
use crate::wire::LIMIT;

/// The timeout for a change to reach all brokers.
pub const AGREE: Duration = Duration::from_mins(1);

/// The IDs of the brokers that form a cluster.
pub const ALL: [&str; 3] = [A, B, C];
/// The first broker.
pub const A: &str = "member-0";
/// The second broker.
pub const B: &str = "member-1";
/// The third broker.
pub const C: &str = "member-2";
/// Assigns three partitions to all three brokers, so that each broker leads one partition.
pub const SPREAD: &[&[&str]] = &[&[A, B, C], &[B, C, A], &[C, A, B]];

/// Three brokers in cluster mode, plus a spare broker that can join.
pub struct Cluster {
    /// The initial members of the cluster.
    pub nodes: Vec<Node>,
    /// A fourth broker, which is not started until it joins.
    pub spare: Node,
    /// Whether the cluster was bootstrapped and has elected a leader.
    pub formed: bool,
}

impl Cluster {
    /// Starts three brokers without bootstrapping them.
    pub async fn start(binary: &Path) -> Result<Self> {
        Self::start_with(binary, |_| {}).await
    }

    /// Like `start`, but `prepare` configures each broker first.
    pub async fn start_with(binary: &Path, prepare: impl Fn(&mut Node)) -> Result<Self> {
        let mut nodes = Vec::new();
        for index in 0..4 {
            nodes.push(Node::new(binary, &format!("member-{index}"))?);
        }
        let seeds: Vec<String> = nodes.iter().take(3).map(Node::cluster_address).collect();
        for (index, node) in nodes.iter_mut().enumerate() {
            node.set("RIVVEN_MODE", "cluster");
            node.set("RIVVEN_ADVERTISE_ADDR", node.cluster_address());
            node.set("RIVVEN_SEEDS", seeds.join(","));
            node.set("RIVVEN_RACK", format!("rack-{index}"));
            // A short lag limit removes a dead follower from the in-sync set before a check times out.
            node.set("RIVVEN_REPLICA_LAG_MS", "1000");
            prepare(node);
        }
        let spare = nodes.pop().context("four were made")?;
        try_join_all(nodes.iter_mut().map(Node::start)).await?;
        Ok(Self {
            nodes,
            spare,
            formed: false,
        })
    }

    /// Sends one bootstrap request to one broker.
    pub async fn bootstrap(&self, node: &Node, status: u16) -> Result<Value> {
        let members: Vec<Value> = self.nodes.iter().map(member).collect();
        let body = json!({ "members": members });
        node.post("bootstrap", &body, status).await
    }

    /// Starts three brokers, bootstraps them, and waits until each lists all brokers.
    pub async fn formed(binary: &Path) -> Result<Self> {
        Self::start(binary).await?.form().await
    }

    /// Bootstraps the running brokers, and waits until each lists all brokers.
    pub async fn form(mut self) -> Result<Self> {
        self.bootstrap(&self.nodes[0], 200).await?;
        self.formed = true;
        self.ready().await?;
        until("every broker shows all brokers", AGREE, || async {
            for node in self.up() {
                let metadata = node.wire().await?.cluster_metadata(&[]).await?;
                let shown = metadata.brokers.len();
                ensure!(shown == self.nodes.len(), "{} shows {shown}", node.id);
            }
            Ok(())
        })
        .await?;
        Ok(self)
    }

    /// Starts the brokers that are down, and waits until all agree on a leader.
    pub async fn ready(&mut self) -> Result<()> {
        ensure!(self.formed, "the cluster was not formed");
        for node in &mut self.nodes {
            if !node.is_up() {
                node.start().await?;
            }
        }
        until("all brokers healthy", AGREE, || self.agreed()).await
    }

    /// Checks that every running broker is healthy and reports the same leader.
    async fn agreed(&self) -> Result<()> {
        let mut leaders = Vec::new();
        for node in self.up() {
            let health = node.get("/health", 200).await.context(node.id.clone())?;
            let leader = health["leader_id"].as_u64();
            leaders.push(leader.with_context(|| format!("no leader: {health}"))?);
        }
        leaders.dedup();
        ensure!(leaders.len() == 1, "several leaders: {leaders:?}");
        Ok(())
    }

    /// The brokers that are up.
    pub fn up(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_up())
    }

    /// The broker with this id.
    pub fn node(&mut self, id: &str) -> Result<&mut Node> {
        self.nodes
            .iter_mut()
            .find(|node| node.id == id)
            .with_context(|| format!("no broker {id}"))
    }

    /// The Raft leader that all running brokers agree on.
    pub async fn leader(&self) -> Result<&Node> {
        until("one leader", AGREE, || async {
            self.agreed().await?;
            for node in self.up() {
                if node.api().get("/health").await?.json()?["is_leader"] == true {
                    return Ok(node);
                }
            }
            bail!("no broker reports that it leads")
        })
        .await
    }

    /// A broker that does not lead.
    pub async fn follower(&self) -> Result<&Node> {
        let leader = &self.leader().await?.id;
        self.up()
            .find(|node| node.id != *leader)
            .context("no follower")
    }

    /// The nodes in one broker's `/membership`, sorted by id.
    pub async fn membership(&self, node: &Node) -> Result<Vec<Value>> {
        let membership = node.get("/membership", 200).await?;
        let mut nodes = membership["nodes"]
            .as_array()
            .cloned()
            .with_context(|| format!("{membership}"))?;
        nodes.sort_by_key(|node| node["id"].as_u64());
        Ok(nodes)
    }

    /// Proposes a command on the leader, and turns an error outcome into `Err`.
    pub async fn propose(&self, command: Value) -> Result<Value> {
        let body = json!({ "command": command });
        let answer = self.leader().await?.post("propose", &body, 200).await?;
        ensure!(answer["success"] == true, "{answer}");
        let response = answer["response"].clone();
        if let Some(error) = response.get("Error") {
            bail!("{}", error["message"].as_str().unwrap_or_default());
        }
        Ok(response)
    }

    /// Creates a topic with these replicas per partition. Waits until every broker reports them in sync.
    pub async fn topic(&self, name: &str, min_isr: u16, assignments: &[&[&str]]) -> Result<()> {
        let response = self
            .propose(create_topic(name, min_isr, assignments))
            .await?;
        let expected = json!({ "TopicCreated": { "name": name, "partitions": assignments.len() } });
        ensure!(response == expected, "{response}");
        for (partition, replicas) in (0..).zip(assignments) {
            self.shows(name, partition, "as assigned", |p| {
                p.leader.is_some() && p.replicas == *replicas && in_sync(p, replicas)
            })
            .await?;
        }
        Ok(())
    }

    /// Waits until the partition's metadata satisfy the predicate `so` on every running broker.
    pub async fn shows(
        &self,
        topic: &str,
        partition: u32,
        how: &str,
        so: impl Fn(&PartitionMetadata) -> bool,
    ) -> Result<PartitionMetadata> {
        let what = format!("{topic}/{partition} {how} on all");
        until(&what, AGREE, || async {
            let mut shown = Err(anyhow::anyhow!("no broker is up"));
            for node in self.up() {
                let partition = partition_on(node, topic, partition).await?;
                ensure!(so(&partition), "{} shows {partition:?}", node.id);
                shown = Ok(partition);
            }
            shown
        })
        .await
    }

    /// Load generator options for three partitions and all running brokers.
    pub fn load(&self, topic: &str) -> Options {
        Options::new(self.up().map(Node::address).collect(), topic, 3)
    }

    /// Routes for a topic that use all running brokers.
    pub fn routes(&self, topic: &str) -> Routes {
        Routes {
            bootstrap: self.up().map(Node::address).collect(),
            topic: topic.to_owned(),
            addresses: std::collections::BTreeMap::new(),
            limit: LIMIT,
            tls: self.up().find_map(|node| node.tls.clone()),
        }
    }

    /// Publishes to the partition's leader.
    pub async fn publish(&self, topic: &str, partition: u32, value: &str) -> Result<u64> {
        let leader = self.leader_of(topic, partition).await?;
        let mut client = leader.client().await?;
        Ok(append(&mut client, topic, partition, value).await?)
    }

    /// Reads all records of a partition from its leader.
    pub async fn read(&self, topic: &str, partition: u32) -> Result<Vec<Record>> {
        let mut wire = self.routes(topic).leader(partition).await?;
        read_partition(&mut wire, topic, partition).await
    }

    /// The broker that leads a partition.
    pub async fn leader_of(&self, topic: &str, partition: u32) -> Result<&Node> {
        let shown = self
            .shows(topic, partition, "with a leader", |p| p.leader.is_some())
            .await?;
        self.up()
            .find(|node| Some(&node.id) == shown.leader.as_ref())
            .context("the leader is not up")
    }
}

/// A partition's metadata, as one broker reports them.
async fn partition_on(node: &Node, topic: &str, partition: u32) -> Result<PartitionMetadata> {
    let metadata = node.wire().await?.cluster_metadata(&[topic]).await?;
    let shown = metadata.topics.iter().find(|shown| shown.name == topic);
    let shown = shown.with_context(|| format!("{} does not show {topic}", node.id))?;
    let partition = shown
        .partitions
        .iter()
        .find(|shown| shown.partition == partition);
    partition
        .cloned()
        .with_context(|| format!("{} shows no such partition: {shown:?}", node.id))
}

/// The command that creates a topic.
pub fn create_topic(name: &str, min_isr: u16, assignments: &[&[&str]]) -> Value {
    json!({ "CreateTopic": {
        "config": {
            "name": name,
            "partitions": assignments.len(),
            "replication_factor": assignments.first().map_or(0, |replicas| replicas.len()),
            "retention_ms": 604_800_000,
            "segment_bytes": 1_073_741_824,
            "min_isr": min_isr,
            "config": {},
        },
        "partition_assignments": assignments,
    } })
}

/// Whether the in-sync set is exactly these nodes, in any order.
pub fn in_sync(partition: &PartitionMetadata, nodes: &[&str]) -> bool {
    partition.isr.len() == nodes.len()
        && nodes
            .iter()
            .all(|node| partition.isr.iter().any(|there| there == node))
}

/// A node's id and address, in the format of `bootstrap` and `add-learner`.
pub fn member(node: &Node) -> Value {
    json!({ "node_id": node.id, "addr": node.url() })
}

/// The Raft id of a node id: its 64-bit FNV-1a hash.
pub fn raft_id(node: &str) -> u64 {
    node.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
