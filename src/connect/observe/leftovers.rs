//! Finds objects that were created for a connect and are no longer desired.

use std::collections::BTreeSet;

use rivven_fsm::connect::Object;
use rivven_fsm::facts::Presence;
use serde_json::Value;

use super::objects::{Monitor, monitor_key, read_monitor};
use super::view::Objects;
use crate::api::RivvenConnectSpec;
use crate::connect::render::service_ports;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::object;
use crate::k8s::ownership::{ownership, uid_of};
use crate::names;
use crate::observer::Observer;

pub(super) struct Leftovers {
    /// The objects to delete, each with its uid.
    pub to_delete: Vec<(Object, String)>,
    /// The objects that still exist and must stay recorded.
    pub remaining: BTreeSet<Object>,
}

/// Finds the Service and the `ServiceMonitor` if the spec disables them, and adds them to the live `objects`.
/// The `ServiceMonitor` is not watched, and is read only if it is `recorded` as created.
pub(super) async fn find_leftovers(
    observer: &Observer,
    connect: ObjectKey<'_>,
    spec: &RivvenConnectSpec,
    recorded: &BTreeSet<Object>,
    objects: &mut Objects,
) -> Result<Leftovers, ObserveError> {
    let (caches, reader) = (&observer.caches, &observer.reader);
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
    let (mut to_delete, mut remaining) = (Vec::new(), BTreeSet::new());
    for (object, live) in found {
        match ownership(&object::metadata(&live), connect.uid) {
            Presence::Current => {
                to_delete.push((object, uid_of(&live)));
                objects.live.insert(object, live);
                remaining.insert(object);
            }
            Presence::Deleting => drop(remaining.insert(object)),
            _ => {}
        }
    }
    Ok(Leftovers {
        to_delete,
        remaining,
    })
}
