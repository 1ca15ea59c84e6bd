//! The quotas of users and of guest namespaces, and whether the proxy enforces them.

use std::num::NonZeroU64;

use rivven_broker_client::access::{self, Direction};
use rivven_fsm::status::Ignored;

use super::state;
use crate::api::{Quota, RivvenCluster};
use crate::k8s::key::ObjectKey;
use crate::names;
use crate::observer::Observer;

/// Converts a quota for the proxy.
pub(crate) fn limits(quota: Quota) -> access::Quota {
    let limits = [
        (Direction::Produce, quota.produce_bytes_per_second),
        (Direction::Consume, quota.consume_bytes_per_second),
    ];
    limits
        .into_iter()
        .filter_map(|(direction, bytes)| Some((direction, NonZeroU64::new(bytes?)?)))
        .collect()
}

/// Converts it back for a status. `None`: it limits nothing.
pub(crate) fn reported(limits: &access::Quota) -> Option<Quota> {
    let limit = |direction| limits.get(&direction).map(|it| it.get());
    (!limits.is_empty()).then(|| Quota {
        produce_bytes_per_second: limit(Direction::Produce),
        consume_bytes_per_second: limit(Direction::Consume),
    })
}

/// The quota of a namespace. The cluster's own has none, so the operator, backups and restores are never limited.
pub(crate) fn of_namespace(cluster: &RivvenCluster, namespace: &str) -> Option<Quota> {
    let all = &cluster.spec.namespace_quotas;
    let quota = all.get(namespace).or(all.get(names::EVERY_NAMESPACE))?;
    (namespace != ObjectKey::of(cluster).namespace && *quota != Quota::default()).then_some(*quota)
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
