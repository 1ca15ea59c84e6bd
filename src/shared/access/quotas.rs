//! The quotas of users and of guest namespaces, and whether the proxy enforces them.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use rivven_broker_client::access::{self, Direction, Guest, Policy, Usage};
use rivven_fsm::status::Ignored;

use super::state;
use crate::api::{ByteCount, NamespaceQuota, Quota, RivvenCluster};
use crate::k8s::key::ObjectKey;
use crate::memory::Access;
use crate::names;
use crate::observer::Observer;
use crate::shared::cluster_ref::allows;

/// Converts a quota for the proxy.
pub(crate) fn limits(quota: Quota) -> access::Quota {
    let limits = [
        (Direction::Produce, quota.produce_bytes_per_second),
        (Direction::Consume, quota.consume_bytes_per_second),
    ];
    limits
        .into_iter()
        .filter_map(|(direction, bytes)| Some((direction, NonZeroU64::new(bytes?.0)?)))
        .collect()
}

/// Converts it back for a status. `None`: it limits nothing.
pub(crate) fn reported(limits: &access::Quota) -> Option<Quota> {
    let limit = |direction| limits.get(&direction).map(|it| ByteCount(it.get()));
    (!limits.is_empty()).then(|| Quota {
        produce_bytes_per_second: limit(Direction::Produce),
        consume_bytes_per_second: limit(Direction::Consume),
    })
}

/// Returns the namespace, unless it is the cluster's own. That has no quota, so the traffic of the operator, of backups
/// and of restores is never limited.
pub(crate) fn as_guest<'a>(cluster: &RivvenCluster, namespace: &'a str) -> Option<&'a str> {
    (namespace != ObjectKey::of(cluster).namespace).then_some(namespace)
}

/// The quota of a namespace, if it limits anything.
pub(crate) fn of_namespace(cluster: &RivvenCluster, namespace: &str) -> Option<NamespaceQuota> {
    cluster.spec.quota_of(as_guest(cluster, namespace)?)
}

/// Returns [`Policy::guests`]. `in_use` has the namespaces that have objects on the cluster.
pub(crate) fn guests<'a>(
    cluster: &'a RivvenCluster,
    in_use: impl Iterator<Item = &'a String>,
) -> BTreeMap<String, Guest> {
    let (spec, rbac) = (&cluster.spec, &cluster.spec.auth.rbac);
    let named = spec.allowed_namespaces.iter().chain(rbac.names.keys());
    let all = named.chain(spec.namespace_quotas.keys()).chain(in_use);
    let is_guest = |it: &&String| {
        *it != names::EVERY_NAMESPACE && as_guest(cluster, it).is_some() && allows(cluster, it)
    };
    let guest = |namespace: &String| {
        let quota = spec.quota_of(namespace).unwrap_or_default();
        let guest = Guest {
            names: rbac.names_of(namespace).into_owned(),
            partitions: quota.partitions.map(u64::from),
            storage_bytes: quota.storage_bytes.map(|it| it.0),
        };
        (namespace.clone(), guest)
    };
    all.filter(is_guest).map(guest).collect()
}

/// Whether the proxy can have something to report about quotas.
pub(crate) fn limit_anybody(policy: &Policy) -> bool {
    let mut users = policy.users.values();
    !policy.guests.is_empty()
        || !policy.namespaces.is_empty()
        || users.any(|it| !it.quota.is_empty())
}

impl Access {
    /// What the proxy has last reported about a guest namespace.
    pub(crate) fn usage(&self, namespace: &str) -> Option<Usage> {
        self.guests.get(namespace).copied()
    }
}

/// Reports the quotas in these `fields` if they are not in force.
pub(crate) fn unenforced(
    observer: &Observer,
    cluster: &RivvenCluster,
    fields: Vec<&str>,
) -> Option<Ignored> {
    let key = ObjectKey::of(cluster);
    if fields.is_empty() {
        return None;
    }
    let needs = if !state::has_logins(&observer.caches, key) {
        "auth.enabled of the RivvenCluster, with logins that the proxy checks"
    } else if state::remembered(observer, key.uid)?.lacks_quotas {
        "a restart of the broker, because its proxy is too old for quotas"
    } else {
        return None;
    };
    Ignored::advice(fields, needs)
}

/// Reports the limits of partitions and stored bytes among these quotas if they are not in force.
pub(crate) fn unenforced_storage<'a>(
    observer: &Observer,
    cluster: &RivvenCluster,
    quotas: impl IntoIterator<Item = &'a NamespaceQuota>,
) -> Option<Ignored> {
    quotas.into_iter().find(|it| it.partitions.is_some())?;
    let needs = if !cluster.auth().enforces_rules() {
        "access rules that are enforced, because only those keep a namespace to its own topics"
    } else if state::remembered(observer, ObjectKey::of(cluster).uid)?.lacks_storage_quotas {
        "a restart of the broker, because its proxy is too old to count them"
    } else {
        return None;
    };
    let fields = [
        "namespaceQuotas.*.partitions",
        "namespaceQuotas.*.storageBytes",
    ];
    Ignored::advice(fields, needs)
}
