//! Keeps a copy of two records on the cluster's ConfigMap, for a cluster that loses both its annotations and its
//! status: whether the cluster is new, and that it has had a canary.

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use rivven_fsm::cluster::canary::State;
use serde_json::{Value, json};

use super::observe::cluster::LiveCluster;
use super::observe::live::cached_config_map;
use crate::annotations::{self, Annotations};
use crate::api::RivvenCluster;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::is_controlled;
use crate::names;
use crate::shared::canary::{self, RECORD, Record};
use crate::shared::rebuild::STATE;

/// Adds the copies to the desired ConfigMap.
pub(super) fn copy(live: &LiveCluster<'_>, map: &mut ObjectMeta) {
    map.store(annotations::NEW_DEFAULTS, &live.has_new_defaults);
    let recorded = canary::recorded(live.cluster);
    if recorded.created {
        map.store(RECORD, &created_canary(live.cluster, recorded));
    }
}

/// Returns the annotations that give the cluster back what only its ConfigMap has.
pub(super) fn find(caches: &Caches, cluster: &RivvenCluster) -> Value {
    let (key, mut found) = (ObjectKey::of(cluster), json!({}));
    let map = cached_config_map(caches, key).filter(|it| is_controlled(&it.metadata, key.uid));
    let Some(map) = map else {
        return found;
    };
    let is_new = map.metadata.load(annotations::NEW_DEFAULTS);
    if is_new && !cluster.has_new_defaults() {
        found.store(annotations::NEW_DEFAULTS, &true);
        // It is no longer known whether the volume was restored or adopted.
        found.store(annotations::EARLIER_RECORDS, &true);
    } else if !is_new && map.metadata.has(annotations::NEW_DEFAULTS) && cluster.has_new_defaults() {
        found.erase(annotations::NEW_DEFAULTS);
    }
    if let Some(state) = expected_canary(&map).filter(|_| has_forgotten_volume(cluster)) {
        found.store(RECORD, &created_canary(cluster, state));
    }
    found
}

/// The ConfigMap of release 0.2.0 has no copy, but that release has never renamed a canary.
fn expected_canary(map: &ConfigMap) -> Option<State> {
    let expects_records = map.data.as_ref()?.get(names::EXPECTS_RECORDS_KEY);
    let copy = map.metadata.load(RECORD).map(|it| it.state);
    copy.or_else(|| {
        expects_records
            .filter(|it| *it == "true")
            .map(|_| State::default())
    })
}

fn has_forgotten_volume(cluster: &RivvenCluster) -> bool {
    let (all, uid) = (cluster.annotations(), &cluster.metadata.uid);
    all.load(RECORD).is_none_or(|it| it.cluster != *uid)
        && all.load(STATE).is_none_or(|it| it.cluster != *uid)
}

/// Has only the canary's name, because the rest changes too often.
fn created_canary(cluster: &RivvenCluster, state: State) -> Record {
    Record {
        cluster: cluster.uid(),
        state: State {
            created: true,
            suffix: state.suffix,
            inherited_from: state.inherited_from,
            ..State::default()
        },
    }
}
