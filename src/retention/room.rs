//! Observes whether the volume, and the quota of a guest, have room for expired records that wait.

use rivven_fsm::facts::PERCENT_STEP;
use rivven_fsm::retention::{Filling, Share};

use super::observe::RetentionTarget;
use crate::api::RivvenCluster;
use crate::api::quantity::bytes;
use crate::broker::Brokers;
use crate::k8s::key::ObjectKey;
use crate::observer::Observer;
use crate::shared::access::state;

pub(super) fn has_room(
    brokers: &Brokers,
    cluster: &RivvenCluster,
    target: &RetentionTarget,
) -> bool {
    let disk = brokers.proxy_health(&target.address).and_then(|it| it.disk);
    let (usage, contents) = disk.map(|it| (it.usage, it.contents)).unwrap_or_default();
    let of_proxy = usage.map(|it| Share {
        used: it.used_bytes,
        total: it.used_bytes.saturating_add(it.available_bytes),
    });
    let own = own_file_system(cluster);
    // A volume that has grown is larger than the spec says.
    let capacity = cluster.status.as_ref().and_then(|it| it.storage.as_deref());
    let size = bytes(&cluster.spec.storage.size).max(capacity.and_then(bytes));
    let filling = Filling {
        file_system: own.or(of_proxy),
        topics: contents.zip(size).map(|(files, total)| Share {
            used: files.topic_bytes,
            total,
        }),
        // A shared file system does not grow.
        expands_at: own.and(cluster.spec.auto_expand()).map(|it| it.at_percent),
    };
    filling.has_room()
}

/// Returns the stored bytes and their limit, if the topic counts for a guest that has one.
pub(super) fn of_guest(observer: &Observer, cluster: &RivvenCluster, topic: &str) -> Option<Share> {
    let access = state::remembered(observer, ObjectKey::of(cluster).uid)?;
    let (namespace, _) = access.confirmed.as_ref()?.policy.guest_of(topic)?;
    let usage = access.usage(namespace)?;
    Some(Share {
        used: usage.stored_bytes,
        total: usage.storage_limit?,
    })
}

/// Returns the highest usage that the percentage in the status can stand for, because that is rounded down. The status
/// has none for a shared file system.
fn own_file_system(cluster: &RivvenCluster) -> Option<Share> {
    let volume = cluster.status.as_ref()?.brokers.first()?.volume.as_ref()?;
    let percent: u32 = volume.used.as_ref()?.strip_suffix('%')?.parse().ok()?;
    Some(Share {
        used: u64::from(percent) + u64::from(PERCENT_STEP - 1),
        total: 100,
    })
}
