//! The live objects of a connect, compared with the desired ones.

use kube::Api;
use kube::api::DynamicObject;
use kube::core::{ApiResource, GroupVersionKind};
use rivven_fsm::cluster::Presence;
use rivven_fsm::connect::{self as fsm, Object};
use serde_json::Value;

use super::secrets::compare_worker_secret;
use super::view::ConnectView;
use crate::k8s::compare::{DESIRED_HASH, hash};
use crate::k8s::error::ObserveError;
use crate::k8s::key::ConnectKey;
use crate::k8s::ownership::{compare_object, ownership};
use crate::k8s::read::{Reading, value};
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
    connect: ConnectKey<'_>,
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
                live_object(observer, connect, *object, reading).await?
            }
        };
        let presence = match object {
            Object::Secret(index) => compare_worker_secret(
                observer,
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
                        .read_cache
                        .get::<()>(&monitor_key(connect))
                        .is_some() =>
            {
                Presence::Current
            }
            Object::Worker(index) if fsm::is_job(*index) => {
                job_presence(desired, found.as_ref(), connect.uid)
            }
            _ => compare_object(observer, desired, found.as_ref(), connect.uid),
        };
        if *object == Object::ServiceMonitor && presence == Presence::Current {
            observer.read_cache.insert(monitor_key(connect), (), 0);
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
    observer: &Observer,
    connect: ConnectKey<'_>,
) -> Result<Monitor, ObserveError> {
    if observer
        .read_cache
        .get::<()>(&monitor_key(connect))
        .is_some()
    {
        return Ok(Monitor::Exists(None));
    }
    let (object, name) = (Object::ServiceMonitor, names::connect(connect.name));
    match dynamic_api(observer, connect.namespace, object)
        .get(&name)
        .await
    {
        Ok(found) => Ok(Monitor::Exists(Some(value(&found)?))),
        // Where the kind is known, the answer names the object that is missing.
        Err(kube::Error::Api(status)) if status.code == 404 => {
            let names_it = status
                .details
                .as_ref()
                .is_some_and(|details| !details.name.is_empty());
            Ok(if names_it {
                Monitor::Missing
            } else {
                Monitor::NoSuchKind
            })
        }
        Err(error) => Err(ObserveError::reading(
            object.kind(),
            connect.namespace,
            &name,
        )(error)),
    }
}

/// One object of a connect: from the cache or, as the watches show only objects with the
/// operator's labels and a foreign one need not have them, from the API server.
pub(super) async fn live_object(
    observer: &Observer,
    connect: ConnectKey<'_>,
    object: Object,
    reading: Reading,
) -> Result<Option<Value>, ObserveError> {
    let (caches, namespace, name) = (
        &observer.caches,
        connect.namespace,
        object_name(connect.name, object),
    );
    let found = match object {
        _ if reading == Reading::Newest => None,
        Object::ConfigMap => caches
            .config_maps
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
        Object::Service => caches
            .services
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
        Object::Worker(index) if fsm::is_job(index) => caches
            .jobs
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
        Object::Worker(_) => caches
            .deployments
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
        Object::Secret(_) | Object::ServiceMonitor => None,
    };
    match found {
        Some(found) => found.map(Some),
        None => read_object(observer, connect, object).await,
    }
}

/// The same from the API server.
pub(super) async fn read_object(
    observer: &Observer,
    connect: ConnectKey<'_>,
    object: Object,
) -> Result<Option<Value>, ObserveError> {
    let name = object_name(connect.name, object);
    let found = dynamic_api(observer, connect.namespace, object)
        .get_opt(&name)
        .await;
    let found = found.map_err(ObserveError::reading(
        object.kind(),
        connect.namespace,
        &name,
    ))?;
    found.map(|found| value(&found)).transpose()
}

fn dynamic_api(observer: &Observer, namespace: &str, object: Object) -> Api<DynamicObject> {
    let (group, version) = match object {
        Object::Worker(index) if fsm::is_job(index) => ("batch", "v1"),
        Object::Worker(_) => ("apps", "v1"),
        Object::ServiceMonitor => ("monitoring.coreos.com", "v1"),
        Object::Secret(_) | Object::ConfigMap | Object::Service => ("", "v1"),
    };
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, object.kind()));
    Api::namespaced_with(observer.client.clone(), namespace, &resource)
}

/// What an observer remembers the `ServiceMonitor` by.
pub(super) fn monitor_key(connect: ConnectKey<'_>) -> Key {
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
