//! The live objects of a connect, compared with the desired ones.

use rivven_fsm::connect::{self as fsm, Object};
use rivven_fsm::facts::Presence;
use serde_json::Value;

use super::secrets::compare_worker_secret;
use super::view::Objects;
use crate::annotations::{self, Annotations};
use crate::k8s::compare::{hash, is_stale};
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

pub(super) struct Comparison {
    pub objects: Vec<(Object, Presence)>,
    /// What the spec asks for, and this Kubernetes cluster lacks.
    pub unsupported: Vec<String>,
}

/// Compares the desired objects with the live ones, which it adds.
pub(super) async fn compare_connect(
    observer: &Observer,
    connect: ObjectKey<'_>,
    objects: &mut Objects,
) -> Result<Comparison, ObserveError> {
    let (mut compared, mut unsupported) = (Vec::new(), Vec::new());
    let cached_monitor = observer.reader.cache.get::<String>(&monitor_key(connect));
    for (object, desired) in &objects.desired {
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
                objects.live.get(object).cloned()
            }
            Object::Certificate => match observer.reader.certificate(connect, desired).await {
                Err(ObserveError::NoSuchKind { .. }) => {
                    let why = "tls.issuerRef: cert-manager is not installed; install it, or set tls.certSecretName";
                    unsupported.push(why.to_owned());
                    None
                }
                found => found?,
            },
            Object::Service | Object::Worker(_) | Object::NetworkPolicy | Object::CheckJob => {
                // A cache miss proves nothing, because watches select by the operator's labels, which a foreign
                // object may lack.
                let name = object_name(connect.name, *object);
                observer
                    .reader
                    .owned(&observer.caches, object.kind(), connect.namespace, &name)
                    .await?
            }
        };
        let presence = match object {
            Object::Secret(index) => compare_worker_secret(
                observer,
                connect,
                *index,
                desired,
                found.as_ref(),
                objects.secrets.get(index),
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
            objects.live.insert(*object, found);
        }
        compared.push((*object, presence));
    }
    Ok(Comparison {
        objects: compared,
        unsupported,
    })
}

/// Compares the ConfigMap again, because it gets its records only after the workers were observed.
pub(super) fn with_staleness(
    compared: Vec<(Object, Presence)>,
    objects: &Objects,
) -> Vec<(Object, Presence)> {
    let [desired, live] = [&objects.desired, &objects.live].map(|it| it.get(&Object::ConfigMap));
    let again = |entry| match (entry, desired.zip(live)) {
        ((Object::ConfigMap, Presence::Current | Presence::Stale), Some((desired, live))) => {
            let presence = if is_stale(desired, live) {
                Presence::Stale
            } else {
                Presence::Current
            };
            (Object::ConfigMap, presence)
        }
        (entry, _) => entry,
    };
    compared.into_iter().map(again).collect()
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
