//! The `ServiceMonitor` of a cluster. Its kind is not Kubernetes' own, so it is neither watched nor
//! taken to be there.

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

/// How it stands to what is wanted, and the object, where it was read. One that was seen as
/// wanted counts for some minutes.
pub(super) async fn compare_monitor(
    observer: &Observer,
    cluster: ObjectKey<'_>,
    desired: &mut BTreeMap<Object, Value>,
) -> Option<(Presence, Option<Value>)> {
    if desired.is_empty() {
        return None;
    }
    let key = cluster.cache_key(Object::ServiceMonitor.kind());
    let Some(wanted) = desired.get(&Object::ServiceMonitor) else {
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
    let hash = compare::hash(wanted);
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
    let presence = compare_object(&observer.memory, wanted, found.as_ref(), cluster.uid);
    if presence == Presence::Current {
        observer.reader.cache.insert(key, hash, 0);
    }
    Some((presence, found))
}

/// One that was made and is not wanted any more. It is looked for only where the live ConfigMap
/// notes it, and stays noted on the wanted one, `map`, until it is known to be gone.
async fn surplus_monitor(
    caches: &Caches,
    reader: &Reader,
    cluster: ObjectKey<'_>,
    map: Option<&mut Value>,
) -> Option<Value> {
    let noted = cached_object(caches, cluster, Object::ConfigMap)?;
    noted["metadata"]["annotations"][names::UNWATCHED].as_str()?;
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
