//! Finds the sinks that read from a cluster, and the records that they have lost.

use std::sync::Arc;

use kube::ResourceExt;
use kube::core::DeserializeGuard;
use rivven_fsm::retention::Losses;

use super::accepted_connect::in_force;
pub(crate) use super::accepted_connect::subscription;
use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::RivvenConnect;
use crate::k8s::caches::Caches;

/// The connects that have sinks on one cluster, ordered by namespace and name. They have the cluster and
/// the sinks that are in force.
pub(crate) struct Readers(Vec<Arc<DeserializeGuard<RivvenConnect>>>);

impl Readers {
    /// Leaves out connects that are being deleted, or that may not refer to the cluster.
    pub(crate) fn of(caches: &Caches, cluster: (&str, &str)) -> Self {
        let refers = |connect: &RivvenConnect| {
            connect.target() == cluster
                && connect.metadata.deletion_timestamp.is_none()
                && !connect.spec.sinks.is_empty()
        };
        let target = caches.clusters.get(cluster.0, cluster.1);
        let Some(Ok(target)) = target.as_ref().map(|it| &it.0) else {
            return Self(Vec::new());
        };
        // A team that cannot be read must not stop retention, and so fill the volume of all. A live read fails
        // if the cluster's own namespace cannot.
        let mut found = caches.allowed_on(&caches.connects, target, |_| true).seen;
        for found in &mut found {
            if let Some(accepted) = found.0.as_ref().ok().and_then(|it| in_force(caches, it)) {
                *found = Arc::new(DeserializeGuard(Ok(accepted)));
            }
        }
        found.retain(|found| found.0.as_ref().is_ok_and(refers));
        found.sort_by_cached_key(|found| (found.namespace(), found.name_any()));
        Self(found)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &RivvenConnect> {
        self.0.iter().filter_map(|found| found.0.as_ref().ok())
    }
}

pub(crate) const LOSSES: Annotation<Json<Losses>> = annotations::UNDELIVERED.holding();

/// Returns the losses that nobody has acknowledged, if there are any.
pub(crate) fn losses(connect: &RivvenConnect) -> Option<Losses> {
    let all = connect.annotations();
    all.has(LOSSES)
        .then(|| all.load(LOSSES).unwrap_or_default())
}
