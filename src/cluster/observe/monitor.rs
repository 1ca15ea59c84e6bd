//! Observes the `ServiceMonitor` of a cluster. Its CRD may be missing, so it is not watched.

use std::collections::BTreeMap;

use rivven_fsm::cluster::{Object, Presence};
use serde_json::{Value, json};

use super::live::{cached_object, live_object};
use crate::k8s::caches::Caches;
use crate::k8s::compare;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::{compare_object, ownership, uid_of};
use crate::k8s::read::Reader;
use crate::names;
use crate::observer::Observer;

/// Returns its presence, and the live object if it was read. A match is cached for some minutes.
pub(super) async fn compare_monitor(
    observer: &Observer,
    cluster: ObjectKey<'_>,
    desired: &mut BTreeMap<Object, Value>,
) -> Option<(Presence, Option<Value>)> {
    if desired.is_empty() {
        return None;
    }
    let key = cluster.cache_key(Object::ServiceMonitor.kind());
    let Some(monitor) = desired.get(&Object::ServiceMonitor) else {
        observer.reader.cache.remove(&key);
        let found = surplus_monitor(
            &observer.caches,
            &observer.reader,
            cluster,
            desired.get_mut(&Object::ConfigMap),
        )
        .await?;
        let uid = uid_of(&found);
        return Some((Presence::Surplus { uid }, Some(found)));
    };
    let hash = compare::hash(monitor);
    if observer.reader.cache.get::<String>(&key).as_ref() == Some(&hash) {
        return Some((Presence::Current, None));
    }
    let found = match live_object(
        &observer.caches,
        &observer.reader,
        cluster,
        Object::ServiceMonitor,
    )
    .await
    {
        Ok(found) => found,
        Err(error) => {
            return Some((
                Presence::Unknown {
                    why: error.to_string(),
                },
                None,
            ));
        }
    };
    let presence = compare_object(&observer.memory, monitor, found.as_ref(), cluster.uid);
    if presence == Presence::Current {
        observer.reader.cache.insert(key, hash, 0);
    }
    Some((presence, found))
}

/// Returns a monitor that is no longer desired. It is read only if the live ConfigMap records it,
/// and it stays recorded on the desired ConfigMap, `map`, until it is known to be gone.
async fn surplus_monitor(
    caches: &Caches,
    reader: &Reader,
    cluster: ObjectKey<'_>,
    map: Option<&mut Value>,
) -> Option<Value> {
    let live_map = cached_object(caches, cluster, Object::ConfigMap)?;
    live_map["metadata"]["annotations"][names::UNWATCHED].as_str()?;
    let found = match live_object(caches, reader, cluster, Object::ServiceMonitor).await {
        Ok(Some(found)) if ownership(&found, cluster.uid) == Presence::Current => Some(found),
        Ok(_) | Err(ObserveError::NoSuchKind { .. }) => return None,
        Err(_) => None,
    };
    if let Some(map) = map {
        map["metadata"]["annotations"][names::UNWATCHED] = json!(Object::ServiceMonitor.kind());
    }
    found
}
