//! The fields of a spec that belong to each part that can take effect while the pod stays as it is.

use rivven_fsm::change::Part;

use crate::api::{DeleteExpired, ReclaimPolicy, RivvenClusterSpec};

pub(super) fn copy(target: &mut RivvenClusterSpec, newer: &RivvenClusterSpec, part: Part) {
    match part {
        Part::Volumes => {
            let storage = &mut target.storage;
            storage.size.clone_from(&newer.storage.size);
            storage
                .storage_class_name
                .clone_from(&newer.storage.storage_class_name);
            storage.auto_expand.clone_from(&newer.storage.auto_expand);
        }
        Part::LongerRetention => keep_more(target, newer),
        Part::DisruptionBudget => target.pod_disruption_budget = newer.pod_disruption_budget,
        Part::Monitoring => target.metrics.clone_from(&newer.metrics),
        Part::Schedule => {
            target
                .maintenance_windows
                .clone_from(&newer.maintenance_windows);
            target.min_ready_seconds = newer.min_ready_seconds;
        }
        Part::Network => {
            target
                .allowed_namespaces
                .clone_from(&newer.allowed_namespaces);
            target.namespace_quotas.clone_from(&newer.namespace_quotas);
            target.network_policy.clone_from(&newer.network_policy);
            target.external_access.clone_from(&newer.external_access);
            target.ingress.clone_from(&newer.ingress);
        }
        Part::Replicas => {
            target.replicas = newer.replicas;
            target.rebalance = newer.rebalance;
        }
    }
}

fn keep_more(target: &mut RivvenClusterSpec, newer: &RivvenClusterSpec) {
    let config = &mut target.config;
    config.log_retention_hours = config
        .log_retention_hours
        .max(newer.config.log_retention_hours);
    // A negative number is no limit.
    let limit = |bytes: &i64| u64::try_from(*bytes).unwrap_or(u64::MAX);
    config.log_retention_bytes = std::cmp::max_by_key(
        config.log_retention_bytes,
        newer.config.log_retention_bytes,
        limit,
    );

    let storage = &mut target.storage;
    // Unset may act as `ManagedTopics`, but waits for more backups.
    let deleted = |scope: &Option<DeleteExpired>| match scope {
        Some(DeleteExpired::Never) => 0,
        None => 1,
        Some(DeleteExpired::ManagedTopics) => 2,
        Some(DeleteExpired::AllTopics) => 3,
    };
    storage.delete_expired = std::cmp::min_by_key(
        storage.delete_expired,
        newer.storage.delete_expired,
        deleted,
    );
    if newer.storage.reclaim_policy == ReclaimPolicy::Retain {
        storage.reclaim_policy = ReclaimPolicy::Retain;
    }
    if newer.storage.scale_in_policy == ReclaimPolicy::Retain {
        storage.scale_in_policy = ReclaimPolicy::Retain;
    }
}
