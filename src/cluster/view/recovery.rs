//! Observes the losses of a cluster, and how far its records are restored.

use kube::ResourceExt;
use rivven_fsm::cluster::Recovery;
use rivven_fsm::cluster::rebuild::Rebuild;
use rivven_fsm::facts::{MissingPod, Pod};
use rivven_fsm::reconcile::Meta;
use rivven_fsm::recovery::{Abandonment, abandon};

use crate::annotations::{self, Annotations};
use crate::api::RivvenCluster;
use crate::cluster::losses;
use crate::cluster::observe::basis::Basis;
use crate::cluster::observe::{canary, copies};
use crate::k8s::jobs::{jobs_of, observe_jobs};
use crate::names;
use crate::shared::rebuild::recovery;

pub(super) async fn observe(
    basis: &Basis<'_>,
    meta: &Meta,
    rebuild: Rebuild,
    missing_restore_pod: Option<MissingPod>,
) -> Recovery {
    let (caches, cluster, key) = (&basis.observer.caches, basis.live.cluster, basis.live.key);

    let claim = basis.first_claim();
    let is_rebuild_requested = cluster.annotations().has(annotations::REBUILD);
    let record =
        recovery(cluster).filter(|it| !it.is_outdated(claim.is_some(), is_rebuild_requested));
    let canary = canary::observe(basis, record.is_some()).await;
    let pod = basis.first_broker().and_then(|it| it.pod.as_ref());
    let runs = pod.is_some_and(Pod::is_up) && claim.is_some_and(|it| !it.deleting);
    let running_on = canary.volume.as_deref().filter(|_| runs);
    let can_abandon = record
        .iter()
        .any(|it| abandon(it, running_on) != Abandonment::Refuse);
    let request = record.map(|it| it.request);

    let mut jobs = jobs_of(caches, key.namespace, key.uid);
    jobs.retain(|it| it.name_any() == names::restore(key.name));
    Recovery {
        restore: basis.restore.cloned(),
        rebuild,
        missing_restore_pod,
        incomplete_restore: incomplete_restore(cluster),
        empty_restore: empty_restore(cluster),
        // New losses are reported before they are recorded, which a pause delays.
        losses: [canary.losses(meta), losses::recorded(cluster)].concat(),
        jobs: observe_jobs(caches, &jobs, |_| false),
        request,
        can_abandon,
        copies: copies::observe(basis, &canary.state()),
        canary,
    }
}

/// Reports a `restoreFrom` that had no records, until a person confirms the restore.
fn empty_restore(cluster: &RivvenCluster) -> Option<String> {
    let restored = cluster.annotations().load(annotations::RESTORED)?;
    let point = restored.strip_suffix(names::NO_RECORDS)?;
    // Users can write the annotation.
    Some(format!("the restored backup ({point:.64}) had no records"))
}

/// Reports a `restoreFrom` whose backup had a gap, until a person confirms the restore.
fn incomplete_restore(cluster: &RivvenCluster) -> Option<String> {
    let restored = cluster.annotations().load(annotations::RESTORED)?;
    let (_, missed) = restored.split_once(names::WITHOUT)?;
    // Users can write the annotation.
    Some(format!("the restored backup lacks {missed:.1024}"))
}
