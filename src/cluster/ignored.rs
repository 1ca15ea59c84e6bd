//! Finds the settings that have no effect with this broker version, or in the cluster's present state.

use kube::ResourceExt;
use rivven_fsm::cluster::rebuild::Stage;
use rivven_fsm::cluster::{Admission, Observation};
use rivven_fsm::status::Ignored;

use super::view::ClusterView;
use crate::annotations::{self, Annotations};
use crate::api::cluster::{log_retention_bytes, log_retention_hours, scale_in};
use crate::api::ignored::advice_if;
use crate::api::{DeleteExpired, RivvenCluster, RivvenClusterSpec};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::names;
use crate::observer::Observer;
use crate::shared::accepted_spec::needs_operator_retention;
use crate::shared::access::quotas;
use crate::shared::cluster_ref::allows;

pub(super) fn settings(
    observer: &Observer,
    cluster: &RivvenCluster,
    view: &ClusterView,
) -> Vec<Ignored> {
    let (spec, seen) = (&cluster.spec, &view.observation);
    if matches!(seen.admission, Admission::Refused(_)) {
        return Vec::new();
    }
    let all = [
        of_several_brokers(spec, seen),
        of_sidecars(spec, seen),
        of_retention_by_age(cluster, seen),
        of_retention(spec, seen),
        advice_if(
            spec.restore_from.is_some()
                && seen.restore.is_none()
                && began_empty(&observer.caches, cluster),
            "restoreFrom",
            "a new cluster without a volume",
        ),
        while_stopped(cluster, view),
        of_quotas(observer, cluster),
    ];
    all.into_iter().flatten().collect()
}

fn of_quotas(observer: &Observer, cluster: &RivvenCluster) -> Option<Ignored> {
    let (all, own) = (
        &cluster.spec.namespace_quotas,
        ObjectKey::of(cluster).namespace,
    );
    let has_guest = |name: &str| match name {
        names::EVERY_NAMESPACE => !cluster.spec.allowed_namespaces.is_empty(),
        name => name != own && allows(cluster, name),
    };
    let unused = all.keys().filter(|it| !has_guest(it));
    let unused = unused.map(|it| format!("namespaceQuotas.{it:.63}"));
    let fields = Vec::from_iter((!all.is_empty()).then_some("namespaceQuotas"));
    quotas::unenforced(observer, cluster, fields)
        .or_else(|| Ignored::advice(unused, "another namespace that is in allowedNamespaces"))
}

/// Once a restore is confirmed, its only trace is that the claim is older than the StatefulSet.
fn began_empty(caches: &Caches, cluster: &RivvenCluster) -> bool {
    let ObjectKey {
        namespace, name, ..
    } = ObjectKey::of(cluster);
    let set = caches
        .stateful_sets
        .get(namespace, &names::stateful_set(name));
    let claim = caches.claims.get(namespace, &names::claim(name, 0));
    !cluster.annotations().has(annotations::RESTORED)
        && set
            .zip(claim)
            .is_some_and(|(set, claim)| claim.creation_timestamp() >= set.creation_timestamp())
}

/// Reports those of the `settings` that are set.
fn advice(settings: &[(&str, bool)], needs: &str) -> Option<Ignored> {
    let names = settings
        .iter()
        .filter_map(|(name, is_set)| is_set.then_some(*name));
    Ignored::advice(names, needs)
}

fn of_several_brokers(spec: &RivvenClusterSpec, seen: &Observation) -> Option<Ignored> {
    let settings = [
        ("minReadySeconds", spec.min_ready_seconds > 0),
        ("rebalance", spec.rebalance),
        (
            "storage.scaleInPolicy",
            spec.storage.scale_in_policy != scale_in(),
        ),
    ];
    advice(&settings, "several brokers").filter(|_| !seen.capabilities.clustering)
}

fn of_sidecars(spec: &RivvenClusterSpec, seen: &Observation) -> Option<Ignored> {
    let settings = [
        ("sidecars.tlsProxy", spec.proxy_resources().is_some()),
        ("sidecars.walTrimmer", spec.trimmer_resources().is_some()),
    ];
    advice(&settings, "a standalone broker").filter(|_| seen.capabilities.clustering)
}

fn of_retention(spec: &RivvenClusterSpec, seen: &Observation) -> Option<Ignored> {
    let scope = spec.storage.delete_expired;
    if !needs_operator_retention(&seen.capabilities) {
        return advice_if(
            scope.is_some(),
            "storage.deleteExpired",
            "a Rivven that does not delete expired records itself",
        );
    }
    advice_if(
        spec.config.log_retention_bytes != log_retention_bytes()
            && scope != Some(DeleteExpired::AllTopics),
        "config.logRetentionBytes",
        "storage.deleteExpired: AllTopics",
    )
}

fn of_retention_by_age(cluster: &RivvenCluster, seen: &Observation) -> Option<Ignored> {
    let spec = &cluster.spec;
    let keeps_all =
        needs_operator_retention(&seen.capabilities) && cluster.retention_scope(spec).is_none();
    advice_if(
        keeps_all && spec.config.log_retention_hours != log_retention_hours(),
        "config.logRetentionHours",
        "storage.deleteExpired: ManagedTopics or AllTopics",
    )
}

/// A stopped cluster gets its objects, but its volumes are neither protected nor rebuilt.
fn while_stopped(cluster: &RivvenCluster, view: &ClusterView) -> Option<Ignored> {
    let (spec, seen) = (&cluster.spec, &view.observation);
    seen.stateful_set.as_ref().filter(|_| spec.stopped)?;
    let may_rebuild = spec.storage.rebuild.is_some();
    let settings = [
        (
            "storage.rebuild",
            may_rebuild && view.operations.rebuild.stage == Stage::Off,
        ),
        (
            annotations::REBUILD.key,
            may_rebuild && cluster.annotations().has(annotations::REBUILD),
        ),
    ];
    advice(&settings, "stopped: false")
}
