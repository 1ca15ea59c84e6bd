//! Run by the Raft leader: replaces a failed partition leader with an in-sync replica, or takes the
//! partition offline if there is none.

use std::sync::Arc;

use crate::broker::Core;
use crate::metadata::command::{Command, PartitionId};
use crate::metadata::state::Partition;

/// Elects partition leaders until the broker stops.
pub(crate) async fn run(core: Arc<Core>) {
    let mut metadata = core.metadata.watch();
    let pause = core.sessions.length() / 4;
    let mut term = None;
    loop {
        metadata.borrow_and_update();
        if core.metadata.leads() && core.faults.room().is_ok() {
            let current = core.metadata.metrics().current_term;
            if term.replace(current) != Some(current) {
                core.sessions.forget();
            }
            elect(&core).await;
        } else {
            term = None;
        }
        drop(tokio::time::timeout(pause, metadata.changed()).await);
    }
}

async fn elect(core: &Core) {
    let there = |node: &str| core.sessions.alive(node) && core.metadata.is_member(node);
    let now = core.metadata.now();
    let commands = now
        .partitions()
        .flat_map(|(id, _, partition)| succession(id, partition, there));
    for command in commands {
        let epoch_checked = core.metadata.propose_here(command);
        // Without a quorum the proposal hangs, and the choice of leader becomes stale.
        match tokio::time::timeout(core.sessions.length(), epoch_checked).await {
            Ok(Ok(outcome)) => tracing::info!("{outcome:?}"),
            Ok(Err(error)) => return tracing::warn!("cannot elect a partition leader: {error}"),
            Err(_) => return tracing::warn!("cannot elect a partition leader: no quorum"),
        }
    }
}

/// The commands that replace a partition's failed leader, if needed. They also remove failed brokers
/// from the in-sync set, or the new leader would wait for those brokers until the lag limit.
fn succession(
    id: PartitionId,
    partition: &Partition,
    there: impl Fn(&str) -> bool,
) -> Vec<Command> {
    if partition.leader.as_deref().is_some_and(&there) {
        return Vec::new();
    }
    let epoch = partition.leader_epoch + 1;
    let heir = partition
        .replicas
        .iter()
        .find(|node| partition.may_lead(node) && there(node));
    match (heir, &partition.leader) {
        (Some(heir), _) => {
            let isr = partition
                .isr
                .iter()
                .filter(|node| there(node))
                .cloned()
                .collect();
            // Apply the new in-sync set only if the leader change above was the only other change.
            let version = Some(partition.version + 1);
            let lead = Command::UpdatePartitionLeader {
                partition: id.clone(),
                leader: heir.clone(),
                epoch,
                protects_isr: true,
            };
            vec![
                lead,
                Command::UpdatePartitionIsr {
                    partition: id,
                    isr,
                    leader_epoch: epoch,
                    version,
                },
            ]
        }
        (None, Some(_)) => vec![Command::TakePartitionOffline {
            partition: id,
            epoch,
        }],
        (None, None) => Vec::new(),
    }
}
