//! Finds the settings that have no effect with this broker version, or in the cluster's present state.

use kube::ResourceExt;
use rivven_fsm::cluster::Capabilities;
use rivven_fsm::cluster::rebuild::Stage;
use rivven_fsm::facts::Admission;
use rivven_fsm::status::Ignored;

use super::basis::Basis;
use super::cluster::LiveCluster;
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

pub(crate) fn settings(basis: &Basis<'_>, admission: &Admission) -> Vec<Ignored> {
    let (observer, cluster) = (basis.observer, basis.live.cluster);
    let (spec, can) = (&cluster.spec, &basis.spec.capabilities);
    if matches!(admission, Admission::Refused(_)) {
        return Vec::new();
    }
    let all = [
        of_several_brokers(spec, can),
        of_sidecars(spec, can),
        of_retention_by_age(cluster, can),
        of_retention(spec, can),
        advice_if(
            spec.restore_from.is_some()
                && basis.restore.is_none()
                && began_empty(&observer.caches, cluster),
            "restoreFrom",
            "a new cluster without a volume",
        ),
        while_stopped(basis.live),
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
        .or_else(|| quotas::unenforced_storage(observer, cluster, all.values()))
        .or_else(|| Ignored::advice(unused, "another namespace that is in allowedNamespaces"))
}

/// Only a new cluster records that its volume was restored or adopted. The age of the claim says nothing, because
/// the StatefulSet is replaced after the claim is bound.
fn began_empty(caches: &Caches, cluster: &RivvenCluster) -> bool {
    let key = ObjectKey::of(cluster);
    let claim = caches.claims.get(key.namespace, &names::claim(key.name, 0));
    claim.is_some() && cluster.has_new_defaults() && !cluster.has_earlier_records()
}

/// Reports those of the `settings` that are set.
fn advice(settings: &[(&str, bool)], needs: &str) -> Option<Ignored> {
    let names = settings
        .iter()
        .filter_map(|(name, is_set)| is_set.then_some(*name));
    Ignored::advice(names, needs)
}

fn of_several_brokers(spec: &RivvenClusterSpec, can: &Capabilities) -> Option<Ignored> {
    let settings = [
        ("minReadySeconds", spec.min_ready_seconds > 0),
        ("rebalance", spec.rebalance),
        (
            "storage.scaleInPolicy",
            spec.storage.scale_in_policy != scale_in(),
        ),
    ];
    advice(&settings, "several brokers").filter(|_| !can.clustering)
}

fn of_sidecars(spec: &RivvenClusterSpec, can: &Capabilities) -> Option<Ignored> {
    let settings = [
        ("sidecars.tlsProxy", spec.proxy_resources().is_some()),
        ("sidecars.walTrimmer", spec.trimmer_resources().is_some()),
    ];
    advice(&settings, "a standalone broker").filter(|_| can.clustering)
}

fn of_retention(spec: &RivvenClusterSpec, can: &Capabilities) -> Option<Ignored> {
    let scope = spec.storage.delete_expired;
    if !needs_operator_retention(can) {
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

fn of_retention_by_age(cluster: &RivvenCluster, can: &Capabilities) -> Option<Ignored> {
    let spec = &cluster.spec;
    let keeps_all = needs_operator_retention(can) && cluster.retention_scope(spec).is_none();
    advice_if(
        keeps_all && spec.config.log_retention_hours != log_retention_hours(),
        "config.logRetentionHours",
        "storage.deleteExpired: ManagedTopics or AllTopics",
    )
}

/// A stopped cluster gets its objects, but its volumes are neither protected nor rebuilt.
fn while_stopped(live: &LiveCluster<'_>) -> Option<Ignored> {
    let (cluster, spec) = (live.cluster, &live.cluster.spec);
    live.stateful_set.as_ref().filter(|_| spec.stopped)?;
    let may_rebuild = spec.storage.rebuild.is_some();
    let settings = [
        ("storage.rebuild", may_rebuild && live.rebuild == Stage::Off),
        (
            annotations::REBUILD.key,
            may_rebuild && cluster.annotations().has(annotations::REBUILD),
        ),
    ];
    advice(&settings, "stopped: false")
}
