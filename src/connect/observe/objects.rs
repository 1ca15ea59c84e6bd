//! The live objects of a connect, compared with the desired ones.

use rivven_fsm::cluster::Presence;
use rivven_fsm::connect::{self as fsm, Object};
use serde_json::Value;

use super::secrets::compare_worker_secret;
use super::view::ConnectView;
use crate::annotations::{self, Annotations};
use crate::k8s::caches::Caches;
use crate::k8s::compare::hash;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::object;
use crate::k8s::ownership::{compare_object, ownership};
use crate::k8s::read::Reader;
use crate::k8s::read_cache::Key;
use crate::names;
use crate::observer::Observer;

/// The state of the `ServiceMonitor`.
pub(super) enum Monitor {
    Disabled,
    NoSuchKind,
    Missing,
    /// The live object, or `None` if the read cache has it as up to date.
    Exists(Option<Value>),
}

/// Compares the desired objects with the live ones.
pub(super) async fn compare_connect(
    observer: &Observer,
    connect: ObjectKey<'_>,
    view: &mut ConnectView,
) -> Result<(), ObserveError> {
    let cached_monitor = observer.reader.cache.get::<String>(&monitor_key(connect));
    for (object, desired) in &view.desired {
        tokio::task::yield_now().await;
        let found = match object {
            Object::ServiceMonitor
                if cached_monitor
                    .as_ref()
                    .is_some_and(|it| *it != hash(desired)) =>
            {
                observer.reader.cache.remove(&monitor_key(connect));
                read_object(&observer.reader, connect, *object).await?
            }
            Object::Secret(_) | Object::ConfigMap | Object::ServiceMonitor => {
                view.live.get(object).cloned()
            }
            Object::Certificate => match observer.reader.certificate(connect, desired).await {
                Err(ObserveError::NoSuchKind { .. }) => {
                    let why = "tls.issuerRef: cert-manager is not installed; install it, or set tls.certSecretName";
                    view.observation.requested.unsupported.push(why.to_owned());
                    None
                }
                found => found?,
            },
            Object::Service | Object::Worker(_) | Object::NetworkPolicy | Object::CheckJob => {
                connect_object(&observer.caches, &observer.reader, connect, *object).await?
            }
        };
        let presence = match object {
            Object::Secret(index) => compare_worker_secret(
                &observer.reader,
                &observer.memory,
                connect,
                *index,
                desired,
                found.as_ref(),
                view.secrets.get(index),
            ),
            // It was up to date recently, so it was not read again.
            Object::ServiceMonitor if found.is_none() && cached_monitor == Some(hash(desired)) => {
                Presence::Current
            }
            Object::Worker(index) if fsm::is_job(*index) => {
                job_presence(desired, found.as_ref(), connect.uid)
            }
            _ => compare_object(&observer.memory, desired, found.as_ref(), connect.uid),
        };
        // Only a read renews the entry. Otherwise it would never expire.
        if *object == Object::ServiceMonitor && found.is_some() && presence == Presence::Current {
            observer
                .reader
                .cache
                .insert(monitor_key(connect), hash(desired), 0);
        }
        if let Some(found) = found {
            view.live.insert(*object, found);
        }
        view.observation.objects.push((*object, presence));
    }
    Ok(())
}

/// Reads the `ServiceMonitor`. It is not watched, and its CRD may not be installed.
pub(super) async fn read_monitor(
    reader: &Reader,
    connect: ObjectKey<'_>,
) -> Result<Monitor, ObserveError> {
    if reader.cache.get::<String>(&monitor_key(connect)).is_some() {
        return Ok(Monitor::Exists(None));
    }
    match read_object(reader, connect, Object::ServiceMonitor).await {
        Ok(None) => Ok(Monitor::Missing),
        Ok(found) => Ok(Monitor::Exists(found)),
        Err(ObserveError::NoSuchKind { .. }) => Ok(Monitor::NoSuchKind),
        Err(error) => Err(error),
    }
}

/// Reads an object of a connect from the cache or the API server. A cache miss proves nothing,
/// because watches select by the operator's labels, which a foreign object may lack.
pub(super) async fn connect_object(
    caches: &Caches,
    reader: &Reader,
    connect: ObjectKey<'_>,
    object: Object,
) -> Result<Option<Value>, ObserveError> {
    let (kind, name) = (object.kind(), object_name(connect.name, object));
    reader.owned(caches, kind, connect.namespace, &name).await
}

/// Reads an object of a connect from the API server.
pub(super) async fn read_object(
    reader: &Reader,
    connect: ObjectKey<'_>,
    object: Object,
) -> Result<Option<Value>, ObserveError> {
    let name = object_name(connect.name, object);
    reader.json(object.kind(), connect.namespace, &name).await
}

/// Returns the key of the `ServiceMonitor` in the read cache. Its entry is the hash that was up to date.
pub(super) fn monitor_key(connect: ObjectKey<'_>) -> Key {
    connect.cache_key(Object::ServiceMonitor.kind())
}

fn object_name(connect: &str, object: Object) -> String {
    match object {
        Object::Secret(index) | Object::Worker(index) => names::worker(connect, index),
        Object::ConfigMap => names::connect_config(connect),
        Object::CheckJob => names::connect_check(connect),
        Object::Certificate | Object::Service | Object::ServiceMonitor | Object::NetworkPolicy => {
            names::connect(connect)
        }
    }
}

/// Compares Jobs by hash only. A Job is immutable, so mutations by the API server are not drift.
fn job_presence(desired: &Value, live: Option<&Value>, uid: &str) -> Presence {
    let Some(live) = live else {
        return Presence::Missing;
    };
    let live = object::metadata(live);
    let same_hash = live.load(annotations::DESIRED_HASH) == Some(&hash(desired));
    match ownership(&live, uid) {
        Presence::Current if !same_hash => Presence::Drifted,
        other => other,
    }
}
