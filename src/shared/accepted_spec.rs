//! Reads the spec that the brokers of a cluster run with, and who deletes their expired records.

use kube::ResourceExt;
use rivven_fsm::change::PodOptions;
use rivven_fsm::cluster::Capabilities;
use rivven_fsm::status::ConditionType;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::annotations::{self, Annotations};
use crate::api::{InheritedMetadata, RivvenCluster, RivvenClusterSpec};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::status::CommonStatus;
use crate::names;

/// Reads the spec that is recorded on an object, or a part of what is recorded with it. Whether that object is to be
/// trusted differs by purpose, so the caller checks it.
pub fn read<T: Serialize + DeserializeOwned>(holder: &impl Annotations) -> Option<T> {
    holder.load(annotations::ACCEPTED_SPEC.holding::<T>())
}

/// The same for the spec of a cluster, without what the operator has chosen for the pod.
pub(crate) fn of_cluster(holder: &impl Annotations) -> Option<RivvenClusterSpec> {
    read(holder)
}

pub(crate) fn write<T: Serialize + DeserializeOwned>(holder: &mut impl Annotations, spec: &T) {
    holder.store(annotations::ACCEPTED_SPEC.holding::<T>(), spec);
}

pub(crate) fn accepted_spec(caches: &Caches, cluster: ObjectKey<'_>) -> Option<RivvenClusterSpec> {
    accepted(caches, cluster).filter(is_within_limits)
}

/// Returns the image of the sidecars that a broker waits for. They are left out if it cannot be pulled.
pub(crate) fn sidecar_image(caches: &Caches, cluster: ObjectKey<'_>) -> Option<String> {
    let options: PodOptions = accepted(caches, cluster)?;
    options.check_image.or(options.proxy_image)
}

/// Returns a part of the accepted revision, which is recorded on the StatefulSet. While an expansion replaces
/// that, the brokers serve, and the copy on the ConfigMap counts.
fn accepted<T: Serialize + DeserializeOwned>(caches: &Caches, cluster: ObjectKey<'_>) -> Option<T> {
    let name = names::stateful_set(cluster.name);
    if let Some(set) = caches.stateful_sets.get(cluster.namespace, &name) {
        return read(set.annotations());
    }
    let name = names::config_map(cluster.name);
    let map = caches.config_maps.get(cluster.namespace, &name)?;
    let is_replaced = map.annotations().has(annotations::REPLACED);
    is_replaced.then(|| read(map.annotations()))?
}

/// Returns true if a status without `refusedGeneration` reports that the spec was refused, and nobody has edited it since.
pub(crate) fn was_refused_before_upgrade(cluster: &RivvenCluster) -> bool {
    let generation = cluster.metadata.generation;
    let mut status = cluster.status.iter();
    cluster
        .condition_if(ConditionType::SpecAccepted, false)
        .is_some()
        && status
            .any(|it| it.observed_generation == generation && it.refused_generation != generation)
}

/// Brokers that replicate enforce retention themselves.
pub(crate) const fn needs_operator_retention(supports: &Capabilities) -> bool {
    !supports.retention && !supports.partition_metadata
}

/// No schema checks an annotation, and the work of a reconcile grows with these numbers.
pub(crate) fn is_within_limits(spec: &RivvenClusterSpec) -> bool {
    let windows = &spec.maintenance_windows;
    (1..=99).contains(&spec.replicas)
        && windows.len() <= 16
        && windows.iter().all(|window| window.schedule.len() <= 512)
}

/// Returns the inherited metadata of the accepted spec. The ConfigMap has it before the StatefulSet is
/// created, and while that is replaced.
pub(crate) fn inherited_metadata(
    caches: &Caches,
    cluster: ObjectKey<'_>,
) -> Option<InheritedMetadata> {
    let map = caches
        .config_maps
        .get(cluster.namespace, &names::config_map(cluster.name))?;
    Some(of_cluster(map.annotations())?.inherited_metadata)
}
