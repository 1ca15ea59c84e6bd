//! The container that keeps the write-ahead log of a released broker empty.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, ResourceRequirements, VolumeMount};
use rivven_fsm::cluster::Object;
use serde_json::{Value, json};

use crate::api::RivvenClusterSpec;
use crate::k8s::container::{self, amounts, has_cpu_limit};
use crate::k8s::pod_spec::Template;
use crate::k8s::volume;
use crate::names;

const WAL_DIR: &str = "/wal";

/// Adds the container to a pod template. It comes last and is no init container, so that the broker
/// starts even if this image cannot be pulled. It mounts only the log's folder, and no records.
pub(crate) fn add(pod: &mut Template, spec: &RivvenClusterSpec, image: &str) {
    // A limit equals the request, so that a pod of the class Guaranteed stays one.
    let cpu_limit = has_cpu_limit(&pod.main).then_some("50m");
    let default = ResourceRequirements {
        requests: Some(amounts(cpu_limit.or(Some("10m")), "32Mi")),
        limits: Some(amounts(cpu_limit, "32Mi")),
        claims: None,
    };
    pod.spec.containers.push(Container {
        command: Some(vec!["/rivven-wal-trimmer".into()]),
        args: Some(vec![format!("--dir={WAL_DIR}")]),
        volume_mounts: Some(vec![VolumeMount {
            sub_path: Some("wal".into()),
            ..volume::mount("data", WAL_DIR)
        }]),
        resources: Some(spec.trimmer_resources().cloned().unwrap_or(default)),
        ..container::restricted(names::TRIMMER_CONTAINER, image)
    });
}

/// Lets clients reach the broker while its pod is not ready because of this container. There is no
/// other broker to send them to, and one that does not serve refuses the connection itself.
pub(crate) fn publish_unready_pod(objects: &mut BTreeMap<Object, Value>) {
    for service in [Object::ClientService, Object::ExternalService(0)] {
        if let Some(service) = objects.get_mut(&service) {
            service["spec"]["publishNotReadyAddresses"] = json!(true);
        }
    }
}
