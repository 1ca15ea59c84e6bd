//! Expands a volume in two stages, with the conditions and Events of Kubernetes' resizer and kubelet.

use chrono::{DateTime, TimeDelta};
use serde_json::{Value, json};

use super::events;
use crate::json::{list, text};
use crate::quantity;
use crate::store::{Key, Store};

/// The kubelet syncs a pod that has not changed after this time.
const SYNC_PERIOD: TimeDelta = TimeDelta::seconds(75);
const PENDING: &str = "FileSystemResizePending";
const STATE: &str = "/status/allocatedResourceStatuses/storage";

/// A driver whose volumes come in whole GiB, and whose file systems the kubelet grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Driver {
    /// Both stages succeed.
    Works,
    /// The volume does not grow, which only an Event of the claim says.
    PoolIsFull,
    /// The node answers `FailedPrecondition` until the volume is mounted again.
    NeedsNewMount,
    /// The node fails, and mounts the volume for no new pod.
    NodeFails,
    /// The same before Kubernetes 1.32, where only an Event of the pod says so.
    NodeFailsInEvents,
    /// The node fails with a final error. `NodeResizeInfeasible` alternates with `NodeResizePending`.
    NodeRefuses,
}

/// Returns the size of the volume that the driver creates for a request.
pub(super) fn rounded(request: &str) -> String {
    let gibibytes = (size(request) - 1) / size("1Gi") + 1;
    format!("{gibibytes}Gi")
}

fn size(quantity: &str) -> i128 {
    quantity::parse(quantity).map_or(0, |it| it.0)
}

fn condition<'a>(claim: &'a Value, kind: &str) -> Option<&'a Value> {
    list(claim, "/status/conditions")
        .iter()
        .find(|it| it["type"] == kind)
}

/// A condition that is set already keeps its time and its message.
fn report(store: &mut Store, key: &Key, state: &str, kind: &str, message: &str) {
    let now = store.timestamp();
    store.edit(key, |claim| {
        claim["status"]["allocatedResourceStatuses"] = json!({ "storage": state });
        if condition(claim, kind).is_none() {
            let mut all = list(claim, "/status/conditions").to_vec();
            all.push(json!({ "type": kind, "status": "True", "lastTransitionTime": now, "message": message }));
            claim["status"]["conditions"] = all.into();
        }
    });
}

/// The resizer's stage. A second request waits until the file system has grown for the first.
pub(super) fn grow_volume(store: &mut Store, key: &Key, claim: &Value, driver: Driver) {
    let request = text(claim, "/spec/resources/requests/storage");
    match text(claim, STATE) {
        "" if size(request) > size(text(claim, "/status/capacity/storage")) => {
            store.edit(key, |it| {
                it["status"]["allocatedResources"] = json!({ "storage": request });
            });
            report(store, key, "ControllerResizeInProgress", "Resizing", "");
        }
        "ControllerResizeInProgress" if driver == Driver::PoolIsFull => {
            let note =
                "rpc error: code = ResourceExhausted desc = the storage pool has no free space";
            events::tell(store, claim, "VolumeResizeFailed", note);
        }
        "ControllerResizeInProgress" | "NodeResizeInfeasible" => {
            report(store, key, "NodeResizePending", PENDING, "");
        }
        _ => {}
    }
}

/// The kubelet's stage. Returns false if it cannot mount the volume for this pod.
pub(super) fn grow_file_system(store: &mut Store, key: &Key, pod: &Value, driver: Driver) -> bool {
    let claim = store.get(key).cloned().unwrap_or_default();
    let Some(pending) = condition(&claim, PENDING) else {
        return true;
    };
    let since =
        DateTime::parse_from_rfc3339(text(pending, "/lastTransitionTime")).unwrap_or_default();
    let version = |it| text(it, "/metadata/resourceVersion").parse::<u64>().ok();
    let is_mounted = text(pod, "/status/phase") == "Running";
    let is_due = version(pod) > version(&claim)
        || store.now >= since + SYNC_PERIOD
        || condition(&claim, "NodeResizeError").is_some();
    let (state, code) = match driver {
        _ if is_mounted && !is_due => return true,
        Driver::NodeFails | Driver::NodeFailsInEvents => ("NodeResizeInProgress", "Internal"),
        Driver::NodeRefuses => ("NodeResizeInfeasible", "OutOfRange"),
        Driver::NeedsNewMount if is_mounted => ("NodeResizeInProgress", "FailedPrecondition"),
        Driver::Works | Driver::PoolIsFull | Driver::NeedsNewMount => {
            store.edit(key, |it| {
                let status = it["status"].as_object_mut().unwrap();
                // The capacity is the request, although the volume may be larger.
                status["capacity"] = status["allocatedResources"].clone();
                status.remove("conditions");
                status.remove("allocatedResourceStatuses");
            });
            return true;
        }
    };
    let error = format!("rpc error: code = {code} desc = the file system cannot be resized");
    if driver != Driver::NodeFailsInEvents {
        report(store, key, state, "NodeResizeError", &error);
    }
    if driver != Driver::NeedsNewMount {
        let reason = if is_mounted {
            "VolumeResizeFailed"
        } else {
            "FailedMount"
        };
        let volume = text(&claim, "/spec/volumeName");
        events::tell(
            store,
            pod,
            reason,
            &format!("NodeExpandVolume failed for volume \"{volume}\" : {error}"),
        );
    }
    is_mounted
}
