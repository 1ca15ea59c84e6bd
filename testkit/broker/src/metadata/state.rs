//! The metadata, and what each command does to it. Deterministic: brokers that apply the same commands
//! hold the same state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::{Command, NodeInfo, Outcome, PartitionId, TopicConfig};
use super::topic_config;

/// A partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// The leader; none while no in-sync replica is alive.
    pub leader: Option<String>,
    /// Increases with each leader change.
    pub leader_epoch: u64,
    /// Increases with each change that invalidates a proposed in-sync set.
    pub version: u64,
    /// The brokers that hold a replica.
    pub replicas: Vec<String>,
    /// The replicas that have every acknowledged record.
    pub isr: BTreeSet<String>,
    /// In-sync replicas that lost their disk, with that disk's id. They may not lead with another disk.
    pub lost: BTreeMap<String, String>,
}

impl Partition {
    fn new(replicas: Vec<String>) -> Self {
        let leader = replicas.first().cloned();
        let isr = replicas.iter().cloned().collect();
        Self {
            leader,
            leader_epoch: 1,
            version: 1,
            replicas,
            isr,
            lost: BTreeMap::new(),
        }
    }

    /// Whether a replica has every acknowledged record, and so may lead.
    pub fn may_lead(&self, node: &str) -> bool {
        self.isr.contains(node) && !self.lost.contains_key(node)
    }

    fn set_leader(&mut self, leader: Option<String>, epoch: u64) {
        self.leader = leader;
        self.leader_epoch = epoch;
        self.version += 1;
    }

    /// Handles a node that came back with another disk, and so without its records.
    fn disk_replaced(&mut self, node: &str, old: &str) {
        if !self.replicas.iter().any(|replica| replica == node) {
            return;
        }
        // Increment even if the node is out of sync: an in-sync set proposed for the old disk must not
        // apply to the new disk.
        self.version += 1;
        if !self.isr.contains(node) {
            return;
        }
        if self.isr.len() > 1 {
            self.isr.remove(node);
        } else {
            // The last member stays in the set, so that a replica without the records never leads.
            self.lost
                .entry(node.to_owned())
                .or_insert_with(|| old.to_owned());
        }
        if self.leader.as_deref() == Some(node) {
            self.set_leader(None, self.leader_epoch + 1);
        }
    }
}

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// Distinguishes a topic from an earlier one of the same name.
    pub id: u64,
    /// The topic's current configuration.
    pub config: TopicConfig,
    /// The partitions, in index order.
    pub partitions: Vec<Partition>,
}

impl Topic {
    /// A key's value, and whether it is the default.
    pub fn value(&self, key: &str, default: &str) -> (String, bool) {
        let value = match self.config.config.get(key) {
            Some(value) => value.clone(),
            None if key == topic_config::MIN_INSYNC => self.config.min_isr.to_string(),
            None => default.to_owned(),
        };
        let is_default = value == default;
        (value, is_default)
    }

    /// In-sync replicas that a publish needs.
    pub fn min_isr(&self) -> usize {
        self.value(topic_config::MIN_INSYNC, "1")
            .0
            .parse()
            .unwrap_or(1)
    }
}

/// All metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMetadata {
    /// Topics by name. In an `Arc`, because each change copies all metadata for the readers.
    pub topics: BTreeMap<String, Arc<Topic>>,
    /// Brokers by node id, including brokers that left the cluster.
    pub nodes: BTreeMap<String, NodeInfo>,
    /// Consumer positions by group.
    pub offsets: BTreeMap<String, Vec<(PartitionId, u64)>>,
    /// The index of the last command.
    pub last_applied_index: u64,
}

impl ClusterMetadata {
    /// Looks up a partition.
    pub fn partition(&self, id: &PartitionId) -> Option<&Partition> {
        self.topics
            .get(&id.topic)?
            .partitions
            .get(id.partition as usize)
    }

    /// All partitions with their topics.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &Topic, &Partition)> {
        self.topics.iter().flat_map(|(name, topic)| {
            let id = |partition| PartitionId {
                topic: name.clone(),
                partition,
            };
            topic
                .partitions
                .iter()
                .zip(0..)
                .map(move |(partition, number)| (id(number), &**topic, partition))
        })
    }

    /// A consumer group's committed offset in a partition.
    pub fn offset(&self, group: &str, partition: &PartitionId) -> Option<u64> {
        self.offsets
            .get(group)?
            .iter()
            .find(|(id, _)| id == partition)
            .map(|(_, offset)| *offset)
    }

    /// Applies a command.
    pub fn apply(&mut self, index: u64, command: Command) -> Outcome {
        self.last_applied_index = index;
        self.change(command).unwrap_or_else(Outcome::error)
    }

    fn change(&mut self, command: Command) -> Result<Outcome, String> {
        match command {
            Command::CreateTopic {
                config,
                partition_assignments,
            } => self.create_topic(config, partition_assignments),
            Command::DeleteTopic { name } => {
                self.topics
                    .remove(&name)
                    .ok_or_else(|| format!("Topic {name} not found"))?;
                self.offsets
                    .values_mut()
                    .for_each(|offsets| offsets.retain(|(id, _)| id.topic != name));
                Ok(Outcome::TopicDeleted { name })
            }
            Command::UpdateTopicConfig { name, config } => {
                self.topic(&name)?.config.config.extend(config);
                Ok(Outcome::Success)
            }
            Command::AlterTopicConfig { name, changes } => self.alter_topic(&name, changes),
            Command::AddPartitions {
                topic,
                new_assignments,
            } => {
                let found = self.topic(&topic)?;
                found
                    .partitions
                    .extend(new_assignments.into_iter().map(Partition::new));
                found.config.partitions = u32::try_from(found.partitions.len()).unwrap_or(u32::MAX);
                Ok(Outcome::Success)
            }
            Command::UpdatePartitionLeader {
                partition,
                leader,
                epoch,
                protects_isr,
            } => {
                let found = self.newer(&partition, epoch)?;
                if protects_isr && !found.may_lead(&leader) {
                    return Err(format!(
                        "Node {leader} is not in sync for partition {partition}"
                    ));
                }
                found.set_leader(Some(leader.clone()), epoch);
                Ok(Outcome::PartitionLeaderUpdated { partition, leader })
            }
            Command::TakePartitionOffline { partition, epoch } => {
                self.newer(&partition, epoch)?.set_leader(None, epoch);
                Ok(Outcome::Success)
            }
            Command::UpdatePartitionIsr {
                partition,
                isr,
                leader_epoch,
                version,
            } => self.update_isr(partition, isr, leader_epoch, version),
            Command::ReassignPartition {
                partition,
                replicas,
                protects_isr,
            } => self.reassign(&partition, replicas, protects_isr),
            Command::RegisterNode { info } => {
                let node_id = info.id.clone();
                self.register(info);
                Ok(Outcome::NodeRegistered { node_id })
            }
            Command::DeregisterNode { node_id } => {
                let before = self
                    .nodes
                    .remove(&node_id)
                    .ok_or_else(|| format!("Node {node_id} not found"))?;
                // A broker that registers under this name later may not have the records.
                self.each_partition(|partition| partition.disk_replaced(&node_id, before.disk()));
                Ok(Outcome::NodeDeregistered { node_id })
            }
            Command::CommitOffset {
                group,
                partition,
                offset,
            } => {
                let offsets = self.offsets.entry(group).or_default();
                offsets.retain(|(id, _)| *id != partition);
                offsets.push((partition, offset));
                Ok(Outcome::Success)
            }
            Command::DeleteGroup { group } => {
                let found = self.offsets.remove(&group).map(|_| Outcome::Success);
                found.ok_or_else(|| format!("Consumer group '{group}' not found"))
            }
            Command::Noop => Ok(Outcome::Success),
        }
    }

    fn create_topic(
        &mut self,
        mut config: TopicConfig,
        assignments: Vec<Vec<String>>,
    ) -> Result<Outcome, String> {
        let name = config.name.clone();
        if self.topics.contains_key(&name) {
            return Err(format!("Topic {name} already exists"));
        }
        for (key, value) in &mut config.config {
            if let Ok(normalized) = topic_config::parse(key, value) {
                *value = normalized;
            }
        }
        let partitions = config.partitions;
        let partitions_of = assignments.into_iter().map(Partition::new).collect();
        let topic = Topic {
            id: self.last_applied_index,
            config,
            partitions: partitions_of,
        };
        self.topics.insert(name.clone(), Arc::new(topic));
        Ok(Outcome::TopicCreated { name, partitions })
    }

    fn alter_topic(
        &mut self,
        name: &str,
        changes: BTreeMap<String, Option<String>>,
    ) -> Result<Outcome, String> {
        let topic = self.topic(name)?;
        let mut config = topic.config.config.clone();
        for (key, value) in changes {
            match value {
                Some(value) => config.insert(key.clone(), topic_config::parse(&key, &value)?),
                None => config.remove(&key),
            };
        }
        topic.config.config = config;
        Ok(Outcome::Success)
    }

    fn topic(&mut self, name: &str) -> Result<&mut Topic, String> {
        self.topics
            .get_mut(name)
            .map(Arc::make_mut)
            .ok_or_else(|| format!("Topic {name} not found"))
    }

    fn found(&mut self, id: &PartitionId) -> Option<&mut Partition> {
        self.topic(&id.topic)
            .ok()?
            .partitions
            .get_mut(id.partition as usize)
    }

    /// Returns the partition if `epoch` is newer than its current epoch.
    fn newer(&mut self, id: &PartitionId, epoch: u64) -> Result<&mut Partition, String> {
        self.found(id)
            .filter(|partition| epoch > partition.leader_epoch)
            .ok_or_else(|| format!("Partition {id} not found or stale epoch"))
    }

    fn update_isr(
        &mut self,
        id: PartitionId,
        isr: BTreeSet<String>,
        epoch: u64,
        version: Option<u64>,
    ) -> Result<Outcome, String> {
        let partition = self
            .found(&id)
            .ok_or_else(|| format!("Partition {id} not found"))?;
        if epoch < partition.leader_epoch {
            let current = partition.leader_epoch;
            return Err(format!(
                "Stale leader epoch {epoch} < current {current} for partition {id}"
            ));
        }
        // A broker's own proposal holds only for the state in which it was made.
        let leader = partition.leader.as_ref();
        let is_current =
            epoch == partition.leader_epoch && leader.is_some_and(|it| isr.contains(it));
        if version.is_some_and(|version| version != partition.version || !is_current) {
            return Err(format!("Partition {id} has changed"));
        }
        partition.isr.clone_from(&isr);
        partition.lost.retain(|node, _| isr.contains(node));
        partition.version += 1;
        Ok(Outcome::IsrUpdated { partition: id, isr })
    }

    fn reassign(
        &mut self,
        id: &PartitionId,
        replicas: Vec<String>,
        protects_isr: bool,
    ) -> Result<Outcome, String> {
        let partition = self
            .found(id)
            .ok_or_else(|| format!("Partition {id} not found"))?;
        let heir = replicas
            .iter()
            .find(|node| !protects_isr || partition.may_lead(node));
        if protects_isr && heir.is_none() {
            return Err(format!(
                "No in-sync replica of partition {id} is in {replicas:?}"
            ));
        }
        if partition
            .leader
            .as_ref()
            .is_some_and(|leader| !replicas.contains(leader))
        {
            // The released broker keeps the epoch, but followers find their divergent records by it.
            partition.set_leader(heir.cloned(), partition.leader_epoch + 1);
        }
        if protects_isr {
            partition.isr.retain(|node| replicas.contains(node));
        } else {
            partition.isr = partition.leader.iter().cloned().collect();
        }
        partition.replicas = replicas;
        partition
            .lost
            .retain(|node, _| partition.isr.contains(node));
        partition.version += 1;
        Ok(Outcome::Success)
    }

    fn register(&mut self, info: NodeInfo) {
        let (node, disk) = (info.id.clone(), info.disk().to_owned());
        let before = self.nodes.insert(node.clone(), info);
        if let Some(before) = before.filter(|before| before.disk() != disk) {
            self.each_partition(|partition| partition.disk_replaced(&node, before.disk()));
        }
        // The broker may have returned with the disk that was recorded as lost.
        self.each_partition(|partition| {
            partition
                .lost
                .retain(|lost, mark| *lost != node || *mark != disk);
        });
    }

    fn each_partition(&mut self, change: impl FnMut(&mut Partition)) {
        self.topics
            .values_mut()
            .flat_map(|topic| &mut Arc::make_mut(topic).partitions)
            .for_each(change);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn register(metadata: &mut ClusterMetadata, node: &str, disk: &str) {
        let tags = [("disk".to_owned(), disk.to_owned())].into();
        let at = String::new();
        let info = NodeInfo {
            id: node.to_owned(),
            name: None,
            rack: None,
            client_addr: at.clone(),
            cluster_addr: at,
            version: String::new(),
            tags,
        };
        metadata.apply(1, Command::RegisterNode { info });
    }

    fn id() -> PartitionId {
        PartitionId {
            topic: "t".to_owned(),
            partition: 0,
        }
    }

    /// A topic on `a` and `b`, led by `a` in epoch 1.
    fn two() -> ClusterMetadata {
        let mut metadata = ClusterMetadata::default();
        for node in ["a", "b", "c"] {
            register(&mut metadata, node, "first");
        }
        let config = serde_json::json!({ "name": "t", "partitions": 1, "replication_factor": 2 });
        let config = serde_json::from_value(config).unwrap();
        let partition_assignments = vec![vec!["a".to_owned(), "b".to_owned()]];
        let created = metadata.apply(
            2,
            Command::CreateTopic {
                config,
                partition_assignments,
            },
        );
        assert_eq!(
            created,
            Outcome::TopicCreated {
                name: "t".to_owned(),
                partitions: 1
            }
        );
        metadata
    }

    fn isr(nodes: &[&str], leader_epoch: u64, version: Option<u64>) -> Command {
        let isr = nodes.iter().map(|&node| node.to_owned()).collect();
        Command::UpdatePartitionIsr {
            partition: id(),
            isr,
            leader_epoch,
            version,
        }
    }

    /// An election by the controller.
    fn lead(leader: &str, epoch: u64) -> Command {
        Command::UpdatePartitionLeader {
            partition: id(),
            leader: leader.to_owned(),
            epoch,
            protects_isr: true,
        }
    }

    fn refused(outcome: &Outcome) -> bool {
        matches!(outcome, Outcome::Error { .. })
    }

    #[test]
    fn proposals_from_the_leader_of_an_earlier_epoch_are_refused() {
        let mut metadata = two();
        assert!(!refused(&metadata.apply(3, lead("b", 2))));
        assert!(refused(&metadata.apply(4, isr(&["a"], 1, None))));
        assert!(refused(&metadata.apply(5, lead("a", 2))));
        assert!(
            refused(&metadata.apply(6, isr(&["a"], 2, Some(2)))),
            "without the leader"
        );
        assert_eq!(metadata.partition(&id()).unwrap().isr.len(), 2);
        assert!(!refused(&metadata.apply(7, isr(&["b"], 2, None))));
        assert!(refused(&metadata.apply(8, lead("a", 3))), "not in sync");
    }

    #[test]
    fn an_isr_proposal_for_an_old_version_is_refused() {
        let mut metadata = two();
        let version = metadata.partition(&id()).unwrap().version;
        assert!(!refused(&metadata.apply(3, isr(&["a"], 1, Some(version)))));
        let version = version + 1;
        // The follower's disk was replaced after the leader read the version.
        register(&mut metadata, "b", "second");
        assert!(refused(
            &metadata.apply(4, isr(&["a", "b"], 1, Some(version)))
        ));
        assert!(!refused(
            &metadata.apply(5, isr(&["a", "b"], 1, Some(version + 1)))
        ));
    }

    #[test]
    fn a_replica_with_a_new_disk_leaves_the_isr_and_cannot_lead() {
        let mut metadata = two();
        register(&mut metadata, "a", "second");
        let partition = metadata.partition(&id()).unwrap().clone();
        assert_eq!((partition.leader, partition.leader_epoch), (None, 2));
        assert_eq!(partition.isr, ["b".to_owned()].into());
        // The last member stays in the set, but does not lead until its disk is back.
        register(&mut metadata, "b", "second");
        assert!(refused(&metadata.apply(3, lead("b", 9))));
        register(&mut metadata, "b", "third");
        register(&mut metadata, "b", "first");
        assert!(!refused(&metadata.apply(4, lead("b", 9))));
    }

    #[test]
    fn deregistered_node_rejoins_outside_the_isr() {
        let mut metadata = two();
        metadata.apply(
            3,
            Command::DeregisterNode {
                node_id: "a".to_owned(),
            },
        );
        register(&mut metadata, "a", "second");
        assert_eq!(
            metadata.partition(&id()).unwrap().isr,
            ["b".to_owned()].into()
        );
    }

    #[test]
    fn a_reassignment_leaves_only_the_leader_in_sync_whatever_it_holds() {
        for (is_offline, replicas, leader) in [
            (false, ["b", "a"], Some("a")),
            (false, ["c", "b"], Some("c")),
            (false, ["x", "x"], Some("x")),
            (true, ["a", "b"], None),
        ] {
            let mut metadata = two();
            if is_offline {
                metadata.apply(
                    3,
                    Command::TakePartitionOffline {
                        partition: id(),
                        epoch: 2,
                    },
                );
            }
            let reassign = Command::ReassignPartition {
                partition: id(),
                replicas: replicas.map(str::to_owned).into(),
                protects_isr: false,
            };
            assert_eq!(metadata.apply(4, reassign), Outcome::Success);
            let partition = metadata.partition(&id()).unwrap();
            assert_eq!(partition.leader.as_deref(), leader);
            assert!(partition.isr.iter().eq(leader), "{partition:?}");
        }
    }

    #[test]
    fn a_client_can_elect_a_replica_that_is_out_of_sync() {
        let mut metadata = two();
        assert!(!refused(&metadata.apply(3, isr(&["a"], 1, None))));
        let election = serde_json::json!({ "UpdatePartitionLeader": { "partition": id(), "leader": "b", "epoch": 2 } });
        assert!(!refused(
            &metadata.apply(4, serde_json::from_value(election).unwrap())
        ));
    }
}
