//! Observes the `ServiceMonitor` of a cluster. Its CRD may be missing, so it is not watched.

use std::collections::BTreeMap;

use rivven_fsm::cluster::Object;
use rivven_fsm::facts::Presence;
use serde_json::Value;

use super::live::{cached_config_map, live_object};
use super::objects::ObjectState;
use crate::annotations::{self, Annotations};
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::{compare_object, ownership, uid_of};
use crate::k8s::{compare, object};
use crate::observer::Observer;

/// Returns the comparison, and whether a monitor that is no longer desired may still exist. A match is
/// cached for some minutes.
pub(crate) async fn compare_monitor(
    observer: &Observer,
    cluster: ObjectKey<'_>,
    desired: &BTreeMap<Object, Value>,
) -> (ObjectState, bool) {
    if desired.is_empty() {
        return (ObjectState::default(), false);
    }
    let (caches, reader) = (&observer.caches, &observer.reader);
    let read = || live_object(caches, reader, cluster, Object::ServiceMonitor);
    let compared = |presence, live| ObjectState {
        desired: None,
        presence: Some(presence),
        live,
    };
    let key = cluster.cache_key(Object::ServiceMonitor.kind());
    let Some(monitor) = desired.get(&Object::ServiceMonitor) else {
        reader.cache.remove(&key);
        // It is read only if the live ConfigMap records it.
        let is_recorded = cached_config_map(caches, cluster)
            .is_some_and(|map| map.metadata.has(annotations::UNWATCHED));
        if !is_recorded {
            return (ObjectState::default(), false);
        }
        return match read().await {
            Ok(Some(found))
                if ownership(&object::metadata(&found), cluster.uid) == Presence::Current =>
            {
                let uid = uid_of(&found);
                (compared(Presence::Surplus { uid }, Some(found)), true)
            }
            Ok(_) | Err(ObserveError::NoSuchKind { .. }) => (ObjectState::default(), false),
            Err(_) => (ObjectState::default(), true),
        };
    };
    let hash = compare::hash(monitor);
    if reader.cache.get::<String>(&key).as_ref() == Some(&hash) {
        return (compared(Presence::Current, None), false);
    }
    let found = match read().await {
        Ok(found) => found,
        Err(error) => {
            let why = error.to_string();
            return (compared(Presence::Unknown { why }, None), false);
        }
    };
    let presence = compare_object(&observer.memory, monitor, found.as_ref(), cluster.uid);
    if presence == Presence::Current {
        reader.cache.insert(key, hash, 0);
    }
    (compared(presence, found), false)
}
