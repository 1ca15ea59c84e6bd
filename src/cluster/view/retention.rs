//! Observes whether the operator deletes the expired records of a cluster, and what delays that.

use kube::ResourceExt;
use rivven_fsm::cluster::Retention;
use rivven_fsm::retention::Enforcement;

use crate::annotations::{self, Annotations};
use crate::api::{DeleteExpired, RivvenCluster, RivvenTopic};
use crate::cluster::observe::basis::Basis;
use crate::k8s::key::ObjectKey;
use crate::memory::Memory;
use crate::shared::accepted_spec::{accepted_spec, needs_operator_retention};
use crate::shared::retention::{hold, preconditions, settings};

pub(super) fn observe(basis: &Basis<'_>, partitions: u64) -> Retention {
    let (observer, cluster) = (basis.observer, basis.live.cluster);
    let enforcement = enforcement(basis);
    Retention {
        preconditions: enforcement
            .as_ref()
            .map(|it| preconditions(&observer.caches, cluster, it.scope)),
        enforcement,
        partitions,
        kept_records: kept_records(&observer.memory, cluster),
        hold: hold(
            &observer.memory,
            cluster,
            (basis.live.key.uid, None),
            basis.now,
        ),
    }
}

/// Returns the state of a cluster's retention, if the operator enforces it.
fn enforcement(basis: &Basis<'_>) -> Option<Enforcement> {
    let (caches, memory) = (&basis.observer.caches, &basis.observer.memory);
    let (cluster, features) = (basis.live.cluster, &basis.spec.capabilities);
    let spec = accepted_spec(caches, ObjectKey::of(cluster))
        .filter(|_| needs_operator_retention(features))?;
    let last = memory
        .get(&cluster.uid()?, |state| state.retention_result.clone())
        .unwrap_or_default();
    let failure = last.failure.or_else(|| {
        let unknown = caches
            .unknown_on::<RivvenTopic>(cluster)
            .into_iter()
            .next()?;
        Some(format!(
            "{unknown}, where a RivvenTopic may manage a topic that looks unmanaged"
        ))
    });
    Some(Enforcement {
        scope: settings(cluster, &spec).map(|it| it.scope),
        is_turned_off: [&spec, &cluster.spec]
            .iter()
            .any(|it| it.storage.delete_expired == Some(DeleteExpired::Never)),
        segment_bytes: spec.config.segment_bytes(),
        volume_bytes: basis.spec.storage_bytes,
        fewest_bytes: last.fewest_bytes,
        failure,
    })
}

fn kept_records(memory: &Memory, cluster: &RivvenCluster) -> u64 {
    let uid = cluster
        .uid()
        .filter(|_| cluster.annotations().has(annotations::RESTORED));
    uid.and_then(|uid| {
        memory.get(&uid, |state| {
            state
                .kept_records
                .values()
                .copied()
                .reduce(u64::saturating_add)
        })
    })
    .unwrap_or(0)
}
