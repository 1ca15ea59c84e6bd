//! Finds objects that were created for a connect and are no longer desired.

use std::collections::BTreeSet;

use rivven_fsm::cluster::Presence;
use rivven_fsm::connect::Object;
use serde_json::Value;

use super::objects::{Monitor, monitor_key, read_monitor};
use super::view::ConnectView;
use crate::api::RivvenConnectSpec;
use crate::connect::render::service_ports;
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::object;
use crate::k8s::ownership::{ownership, uid_of};
use crate::k8s::read::Reader;
use crate::names;

/// Adds the Service and the `ServiceMonitor` to the view for deletion if the spec disables them.
/// The `ServiceMonitor` is not watched, and is read only if it is `recorded` as created. Returns
/// the objects that still exist and must stay recorded.
pub(super) async fn find_leftovers(
    caches: &Caches,
    reader: &Reader,
    connect: ObjectKey<'_>,
    spec: &RivvenConnectSpec,
    recorded: &BTreeSet<Object>,
    view: &mut ConnectView,
) -> Result<BTreeSet<Object>, ObserveError> {
    let metrics = &spec.settings.metrics;
    let mut found: Vec<(Object, Value)> = Vec::new();
    if service_ports(spec).is_empty() {
        let service = caches.json("Service", connect.namespace, &names::connect(connect.name));
        found.extend(service.map(|live| (Object::Service, live)));
    }
    let monitored = metrics.enabled && metrics.service_monitor;
    if !monitored && recorded.contains(&Object::ServiceMonitor) {
        reader.cache.remove(&monitor_key(connect));
        if let Monitor::Exists(Some(live)) = read_monitor(reader, connect).await? {
            found.push((Object::ServiceMonitor, live));
        }
    }
    let mut remaining = BTreeSet::new();
    for (object, live) in found {
        match ownership(&object::metadata(&live), connect.uid) {
            Presence::Current => {
                let uid = uid_of(&live);
                view.observation.leftovers.push((object, uid));
                view.live.insert(object, live);
                remaining.insert(object);
            }
            Presence::Deleting => drop(remaining.insert(object)),
            _ => {}
        }
    }
    Ok(remaining)
}
