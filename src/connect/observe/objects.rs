//! The live objects of a connect, compared with the desired ones.

use rivven_fsm::cluster::Presence;
use rivven_fsm::connect::{self as fsm, Object};
use serde_json::Value;

use super::secrets::compare_worker_secret;
use super::view::ConnectView;
use crate::k8s::caches::Caches;
use crate::k8s::compare::{DESIRED_HASH, hash};
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::{compare_object, ownership};
use crate::k8s::read::{Reader, Reading};
use crate::k8s::read_cache::Key;
use crate::names;
use crate::observer::Observer;

/// What became of the `ServiceMonitor` that is asked for.
pub(super) enum Monitor {
    NotAsked,
    NoSuchKind,
    Missing,
    /// As it exists; `None`: as wanted, a while ago.
    Exists(Option<Value>),
}

/// Compares the desired objects with the live ones.
pub(super) async fn compare_connect(
    observer: &Observer,
    connect: ObjectKey<'_>,
    reading: Reading,
    view: &mut ConnectView,
) -> Result<(), ObserveError> {
    for (object, desired) in &view.desired {
        tokio::task::yield_now().await;
        let found = match object {
            Object::Secret(_) | Object::ConfigMap | Object::ServiceMonitor => {
                view.live.get(object).cloned()
            }
            Object::Service | Object::Worker(_) => {
                connect_object(
                    &observer.caches,
                    &observer.reader,
                    connect,
                    *object,
                    reading,
                )
                .await?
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
            // One that was seen a while ago and was as wanted.
            Object::ServiceMonitor
                if found.is_none()
                    && observer
                        .reader
                        .cache
                        .get::<()>(&monitor_key(connect))
                        .is_some() =>
            {
                Presence::Current
            }
            Object::Worker(index) if fsm::is_job(*index) => {
                job_presence(desired, found.as_ref(), connect.uid)
            }
            _ => compare_object(&observer.memory, desired, found.as_ref(), connect.uid),
        };
        if *object == Object::ServiceMonitor && presence == Presence::Current {
            observer.reader.cache.insert(monitor_key(connect), (), 0);
        }
        if let Some(found) = found {
            view.live.insert(*object, found);
        }
        view.observation.objects.push((*object, presence));
    }
    Ok(())
}

/// The `ServiceMonitor`. Its kind is not Kubernetes' own, so it is not watched, and may not be
/// installed.
pub(super) async fn read_monitor(
    reader: &Reader,
    connect: ObjectKey<'_>,
) -> Result<Monitor, ObserveError> {
    if reader.cache.get::<()>(&monitor_key(connect)).is_some() {
        return Ok(Monitor::Exists(None));
    }
    match read_object(reader, connect, Object::ServiceMonitor).await {
        Ok(None) => Ok(Monitor::Missing),
        Ok(found) => Ok(Monitor::Exists(found)),
        Err(ObserveError::NoSuchKind { .. }) => Ok(Monitor::NoSuchKind),
        Err(error) => Err(error),
    }
}

/// One object of a connect: from the cache or, as the watches show only objects with the
/// operator's labels and a foreign one need not have them, from the API server.
pub(super) async fn connect_object(
    caches: &Caches,
    reader: &Reader,
    connect: ObjectKey<'_>,
    object: Object,
    reading: Reading,
) -> Result<Option<Value>, ObserveError> {
    let (kind, name) = (object.kind(), object_name(connect.name, object));
    match reading {
        Reading::Cached => reader.owned(caches, kind, connect.namespace, &name).await,
        Reading::Newest => read_object(reader, connect, object).await,
    }
}

/// The same from the API server.
pub(super) async fn read_object(
    reader: &Reader,
    connect: ObjectKey<'_>,
    object: Object,
) -> Result<Option<Value>, ObserveError> {
    let name = object_name(connect.name, object);
    reader.json(object.kind(), connect.namespace, &name).await
}

/// What an observer remembers the `ServiceMonitor` by.
pub(super) fn monitor_key(connect: ObjectKey<'_>) -> Key {
    connect.cache_key(Object::ServiceMonitor.kind())
}

fn object_name(connect: &str, object: Object) -> String {
    match object {
        Object::Secret(index) | Object::Worker(index) => names::worker(connect, index),
        Object::ConfigMap => names::connect_config(connect),
        Object::Service | Object::ServiceMonitor => names::connect(connect),
    }
}

/// How a live Job stands to the desired one. It cannot be changed, so whatever the API server made
/// of it is no drift.
fn job_presence(desired: &Value, live: Option<&Value>, uid: &str) -> Presence {
    let Some(live) = live else {
        return Presence::Missing;
    };
    let made_so = live["metadata"]["annotations"][DESIRED_HASH] == hash(desired);
    match ownership(live, uid) {
        Presence::Current if !made_so => Presence::Drifted,
        other => other,
    }
}
