//! Observes the disk of a single broker through its proxy.

use kube::ResourceExt;
use rivven_fsm::cluster::GuardedDisk;
use rivven_fsm::facts::{self, Figures, Usage};

use super::cluster::LiveCluster;
use crate::annotations::{self, Annotations};
use crate::k8s::{pod, stateful_set};
use crate::names;
use crate::observer::Observer;
use crate::shared::brokers::broker_address;
use crate::shared::credentials::Credentials;

/// Returns `None` unless a proxy guards the disk. Adds the proxy's usage to the claim.
pub(crate) fn observe(
    observer: &Observer,
    live: &LiveCluster<'_>,
    credentials: &Credentials,
    brokers: &mut [facts::Broker],
) -> Option<GuardedDisk> {
    let key = live.key;
    let is_guarded = match &live.first_pod {
        Some(pod) => pod.annotations().has(annotations::DISK_GUARD),
        None => stateful_set::pod_annotations(live.own_set()?).has(annotations::DISK_GUARD),
    };
    let broker = brokers.first_mut().filter(|_| is_guarded)?;
    let mut disk = GuardedDisk::default();
    if let Some(claim) = observer
        .caches
        .claims
        .get(key.namespace, &names::claim(key.name, 0))
    {
        disk.is_asked_online = claim.annotations().has(annotations::ASKED_ONLINE);
        disk.stall = pod::stall(&claim);
    }
    let address = broker_address(&observer.settings, key, 0, credentials);
    // Without a new answer, the report may be that of an earlier pod.
    if broker.serves()
        && let Some(health) = observer.brokers.proxy_health(&address)
    {
        // The proxy's image may be older than its pod template.
        let reported = health.disk?;
        disk.is_full = reported.full;
        disk.io_error = reported.io_error;
        disk.figures = reported.usage.map(|usage| {
            let used = usage.used_bytes;
            let capacity = used.saturating_add(usage.available_bytes);
            Figures {
                used,
                capacity,
                percent: facts::percent(used, capacity, reported_percent(live)),
            }
        });
        disk.contents = reported.contents.unwrap_or_default();
        disk.compaction_limits = reported.compaction.unwrap_or_default().limited;
        if let (Some(claim), Some(figures)) = (&mut broker.claim, disk.figures) {
            disk.is_shared = claim.shares_file_system(figures.capacity);
            let is_corrected = reported
                .usage
                .is_some_and(|it| it.preallocated_bytes.is_some());
            add_usage(claim, figures, disk.is_shared, is_corrected);
        }
    }
    Some(disk)
}

fn reported_percent(live: &LiveCluster<'_>) -> Option<u32> {
    let volume = live
        .cluster
        .status
        .as_ref()?
        .brokers
        .first()?
        .volume
        .as_ref()?;
    volume.used.as_ref()?.strip_suffix('%')?.parse().ok()
}

/// `is_corrected`: unlike the kubelet's, the figures leave out the space that XFS has only preallocated.
fn add_usage(claim: &mut facts::Claim, figures: Figures, is_shared: bool, is_corrected: bool) {
    match &mut claim.usage {
        Usage::Known(_) if is_shared || !is_corrected => {}
        // Others fill a shared file system, so its usage would change the status of an idle cluster.
        Usage::NotRead if is_shared => {}
        Usage::Unknown { why } if is_shared => {
            "it shares its file system, so it does not grow automatically".clone_into(why);
        }
        usage => *usage = Usage::Known(figures),
    }
}
