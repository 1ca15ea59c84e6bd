//! Checks that a single broker could still start with the last spec that ran. The commit that replaced
//! that spec may have deleted its Secrets or its service account.

use std::time::Duration;

use chrono::{DateTime, Utc};
use rivven_fsm::cluster::pod_check::DryRun;
use rivven_fsm::cluster::rollback::has_missed_start;

use super::pod_check::admit;
use super::stored::Stored;
use crate::api::RivvenClusterSpec;
use crate::cluster::render;
use crate::k8s::explain::is_pod_overdue;
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::k8s::read::Reader;
use crate::observer::Observer;
use crate::shared::brokers::broker_pod;

/// Reads nothing until a rollback is due or under way.
pub(super) async fn cannot_start(
    observer: &Observer,
    stored: &Stored<'_>,
    input: &render::Input<'_>,
    now: DateTime<Utc>,
) -> bool {
    let (history, key) = (&stored.history, stored.key);
    let proven = history
        .proven
        .as_ref()
        .filter(|it| it.spec.replicas == 1 && it.spec != stored.requested.spec);
    let Some((proven, set)) = proven
        .zip(stored.stateful_set.as_ref())
        .filter(|_| !observer.reader.plan_only)
    else {
        return false;
    };
    let is_due = match broker_pod(&observer.caches, key, 0) {
        None => is_pod_overdue(&observer.memory, &set.uid),
        Some(live) => {
            let seen = pod::facts(&live);
            let is_rolled_back = history
                .halt
                .as_ref()
                .is_some_and(|it| it.revision != seen.revision);
            let is_late = has_missed_start(&seen, now);
            if is_rolled_back && is_late && !pod::has_been_ready(&live) {
                return true;
            }
            is_late || is_rolled_back && seen.is_backing_off()
        }
    };
    is_due
        && (lacks_reference(&observer.reader, key, &proven.spec).await
            || matches!(
                admit(observer, stored, input, &proven.pod(input)).await,
                DryRun::Refused(_)
            ))
}

/// A failed read does not prevent a rollback.
async fn lacks_reference(reader: &Reader, key: ObjectKey<'_>, spec: &RivvenClusterSpec) -> bool {
    let tls = spec.tls.resolved(key.name);
    let mut secrets: Vec<_> = tls
        .cert_secret_name
        .iter()
        .chain(&tls.client_ca_secret_name)
        .collect();
    for variable in &spec.env {
        let Some(from) = &variable.value_from else {
            continue;
        };
        secrets.extend(
            from.secret_key_ref
                .as_ref()
                .filter(|it| it.optional != Some(true))
                .map(|it| &it.name),
        );
        if let Some(map) = from
            .config_map_key_ref
            .as_ref()
            .filter(|it| it.optional != Some(true))
            && let Ok(None) = reader.json("ConfigMap", key.namespace, &map.name).await
        {
            return true;
        }
    }
    for name in secrets {
        if let Ok(None) = reader
            .secret_version(key.namespace, name, Duration::ZERO)
            .await
        {
            return true;
        }
    }
    false
}
