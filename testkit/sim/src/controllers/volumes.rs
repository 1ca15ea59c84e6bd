//! Binds and expands claims, and protects them while a pod uses them. A test that needs a
//! `PersistentVolume` creates it.

use std::sync::Arc;

use chrono::{DateTime, TimeDelta};
use serde_json::{Value, json};

use super::csi::{self, Driver};
use super::events;
use super::kubelet::claims;
use crate::json::{deleting, list, text};
use crate::quantity;
use crate::store::{Key, Store};

/// How volumes grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum VolumeBehaviour {
    /// Volumes expand at once, whether in use or not.
    #[default]
    Online,
    /// The volume expands at once, the file system when no pod uses it (`FileSystemResizePending` until
    /// then).
    Offline,
    /// The storage fails while a pod uses the volume. The file system grows at the next mount, and the claim
    /// keeps the error until then.
    DetachedOnly,
    /// The storage fails while no pod uses the volume.
    AttachedOnly,
    /// The storage accepts the request and never completes it.
    Stuck,
    /// The storage fails and retries. The only sign is the claim's condition `ControllerResizeError`.
    Failing,
    /// The storage rejects the request: the claim reports `ControllerResizeInfeasible`.
    Infeasible,
    /// Claims are never bound.
    Unbound,
    /// The storage class allows expansion, but no resizer handles the request.
    NoResizer,
    /// The class waits for the first consumer, and its driver is not installed. The scheduler waits for the
    /// volume, and sets no condition on the pod.
    NoDriver,
    /// The resizer grows the volume, and then the kubelet grows its file system.
    Csi(Driver),
}

impl VolumeBehaviour {
    pub(crate) fn volume_size(self, request: &str) -> String {
        match self {
            Self::Csi(_) => csi::rounded(request),
            _ => request.to_owned(),
        }
    }
}

pub(crate) fn run(store: &mut Store, behaviour: VolumeBehaviour) {
    let all: Vec<(Key, Arc<Value>)> = store
        .list("", "persistentvolumeclaims", None)
        .map(|(k, c)| (k.clone(), c.clone()))
        .collect();
    for (key, claim) in all {
        let users = || {
            let pods = store.list("", "pods", Some(&key.namespace));
            pods.map(|(_, pod)| pod).filter(|pod| {
                claims(pod).any(|c| c == key.name)
                    && !matches!(text(pod, "/status/phase"), "Succeeded" | "Failed")
            })
        };
        let used = users().next().is_some();
        if deleting(&claim) {
            // A pod without a node does not protect its claim.
            if users().all(|pod| text(pod, "/spec/nodeName").is_empty()) {
                store.edit(&key, |c| {
                    let mut rest = list(c, "/metadata/finalizers").to_vec();
                    rest.retain(|f| f != "kubernetes.io/pvc-protection");
                    c["metadata"]["finalizers"] = rest.into();
                });
            }
            continue;
        }
        if behaviour == VolumeBehaviour::Unbound && text(&claim, "/status/phase") != "Bound" {
            let note = "storageclass.storage.k8s.io \"standard\" not found";
            events::tell(store, &claim, "ProvisioningFailed", note);
        }
        if behaviour == VolumeBehaviour::NoDriver && text(&claim, "/status/phase") != "Bound" {
            if used {
                store.edit(&key, |c| {
                    c["metadata"]["annotations"]["volume.kubernetes.io/storage-provisioner"] =
                        "model".into();
                });
                let note = "Waiting for a volume to be created by the external provisioner 'model'";
                events::tell(store, &claim, "ExternalProvisioning", note);
            }
            continue;
        }
        if let (VolumeBehaviour::Csi(driver), "Bound") = (behaviour, text(&claim, "/status/phase"))
        {
            csi::grow_volume(store, &key, &claim, driver);
            continue;
        }
        let now = store.timestamp();
        store.edit(&key, |c| match text(c, "/status/phase") {
            "Bound" => grow(c, behaviour, used, &now),
            _ if behaviour == VolumeBehaviour::Unbound => {}
            // The claim names a volume that was never provisioned.
            _ if c["spec"]["volumeName"]
                .as_str()
                .is_some_and(|name| !name.starts_with("pvc-")) => {}
            _ => {
                c["spec"]["volumeName"] = format!("pvc-{}", text(c, "/metadata/uid")).into();
                c["status"]["phase"] = "Bound".into();
                c["status"]["accessModes"] = c["spec"]["accessModes"].clone();
                let capacity = behaviour.volume_size(text(c, "/spec/resources/requests/storage"));
                c["status"]["capacity"] = json!({ "storage": capacity });
            }
        });
    }
}

fn has(claim: &Value, condition: &str) -> bool {
    list(claim, "/status/conditions")
        .iter()
        .any(|it| it["type"] == condition)
}

/// Whether the condition is an error after which the resizer's longest back-off has passed.
fn is_retried(condition: &Value, now: &str) -> bool {
    let time = |text| DateTime::parse_from_rfc3339(text).unwrap_or_default();
    condition["type"] == "ControllerResizeError"
        && time(now) - time(text(condition, "/lastTransitionTime")) >= TimeDelta::minutes(5)
}

fn grow(claim: &mut Value, behaviour: VolumeBehaviour, used: bool, now: &str) {
    let wanted = claim["spec"]["resources"]["requests"]["storage"].clone();
    let size = |v: &Value| v.as_str().and_then(quantity::parse).map_or(0, |q| q.0);
    let set = |claim: &mut Value, condition: &str| {
        let mut all = list(claim, "/status/conditions").to_vec();
        // Like the resizer, this keeps the other conditions, and renews the time of its error at each retry.
        all.retain(|it| it["type"] != condition || !is_retried(it, now));
        if all.iter().all(|it| it["type"] != condition) {
            all.push(json!({ "type": condition, "status": "True", "lastTransitionTime": now }));
            claim["status"]["conditions"] = all.into();
        }
    };
    if size(&wanted) <= size(&claim["status"]["capacity"]["storage"]) {
        if let Some(status) = claim["status"].as_object_mut() {
            status.retain(|k, _| {
                !matches!(
                    k.as_str(),
                    "conditions" | "allocatedResources" | "allocatedResourceStatuses"
                )
            });
        }
        return;
    }
    if behaviour != VolumeBehaviour::NoResizer {
        claim["status"]["allocatedResources"] = json!({ "storage": wanted });
    }
    match behaviour {
        VolumeBehaviour::NoResizer | VolumeBehaviour::NoDriver | VolumeBehaviour::Csi(_) => {}
        VolumeBehaviour::Offline if used => set(claim, "FileSystemResizePending"),
        VolumeBehaviour::DetachedOnly if !used => set(claim, "FileSystemResizePending"),
        VolumeBehaviour::DetachedOnly if !has(claim, "FileSystemResizePending") => {
            set(claim, "ControllerResizeError");
        }
        VolumeBehaviour::AttachedOnly if !used => set(claim, "ControllerResizeError"),
        VolumeBehaviour::Online
        | VolumeBehaviour::Offline
        | VolumeBehaviour::DetachedOnly
        | VolumeBehaviour::AttachedOnly => {
            claim["status"]["capacity"]["storage"] = wanted;
            grow(claim, behaviour, used, now);
        }
        VolumeBehaviour::Stuck | VolumeBehaviour::Unbound => set(claim, "Resizing"),
        VolumeBehaviour::Infeasible => {
            claim["status"]["allocatedResourceStatuses"] =
                json!({ "storage": "ControllerResizeInfeasible" });
            set(claim, "ControllerResizeError");
        }
        VolumeBehaviour::Failing => set(claim, "ControllerResizeError"),
    }
}
