//! What was made for a connect and is no longer wanted, although the connect stays.

use std::collections::BTreeSet;

use rivven_fsm::cluster::Presence;
use rivven_fsm::connect::Object;
use serde_json::Value;

use super::objects::{monitor_key, read_object};
use super::view::ConnectView;
use crate::api::RivvenConnectSpec;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ConnectKey;
use crate::k8s::ownership::ownership;
use crate::k8s::read::value;
use crate::names;
use crate::observer::Observer;

/// Looks for the Service and the `ServiceMonitor` that the spec does not ask for, and adds them
/// to the view, where steps find them. The `ServiceMonitor`, which no watch shows, is looked
/// for only if it is `noted`. What is returned is to stay noted.
pub(super) async fn find_leftovers(
    observer: &Observer,
    connect: ConnectKey<'_>,
    spec: &RivvenConnectSpec,
    noted: &BTreeSet<Object>,
    view: &mut ConnectView,
) -> Result<BTreeSet<Object>, ObserveError> {
    let (health, metrics) = (&spec.settings.health, &spec.settings.metrics);
    let mut found: Vec<(Object, Value)> = Vec::new();
    if !health.enabled && !metrics.enabled {
        let service = observer
            .caches
            .services
            .get(connect.namespace, &names::connect(connect.name));
        found.extend(
            service
                .map(|live| value(live.as_ref()))
                .transpose()?
                .map(|live| (Object::Service, live)),
        );
    }
    let monitored = metrics.enabled && metrics.service_monitor;
    if !monitored && noted.contains(&Object::ServiceMonitor) {
        observer.read_cache.remove(&monitor_key(connect));
        let live = read_object(observer, connect, Object::ServiceMonitor).await?;
        found.extend(live.map(|live| (Object::ServiceMonitor, live)));
    }
    let mut stays = BTreeSet::new();
    for (object, live) in found {
        match ownership(&live, connect.uid) {
            Presence::Current => {
                let uid = live["metadata"]["uid"]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned();
                view.observation.leftovers.push((object, uid));
                view.live.insert(object, live);
                stays.insert(object);
            }
            Presence::Deleting => drop(stays.insert(object)),
            _ => {}
        }
    }
    Ok(stays)
}
