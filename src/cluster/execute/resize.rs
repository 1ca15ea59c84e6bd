//! Resizes a running pod.

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use rivven_fsm::cluster::Object;
use serde_json::{Value, json};

use crate::cluster::observe::{ClusterView, resize};
use crate::cluster::rejections;
use crate::k8s::write::error::StepResult;
use crate::k8s::write::executor::Executor;
use crate::names;

pub(super) async fn resize_pod(
    executor: &Executor,
    view: &ClusterView,
    [namespace, pod, uid]: [&str; 3],
) -> StepResult {
    let sizes = resize::sizes(
        view.desired
            .get(&Object::StatefulSet)
            .unwrap_or(&Value::Null),
    );
    let container = json!({ "name": names::CONTAINER, "resources": sizes });
    let patch = Patch::Strategic(
        json!({ "metadata": { "uid": uid }, "spec": { "containers": [container] } }),
    );
    match executor
        .api::<Pod>(namespace)
        .patch_subresource("resize", pod, &PatchParams::default(), &patch)
        .await
    {
        // Kubernetes before 1.33, or a change that it cannot make in place, such as of the QoS class.
        // A quota would refuse a new pod too, so that is a failure and no reason to restart.
        Err(kube::Error::Api(status))
            if matches!(status.code, 404 | 422)
                || (status.code == 403 && status.message.contains("pods/resize")) =>
        {
            rejections::record_resize(&executor.memory, uid, sizes);
            Ok(format!(
                "pod {pod} cannot be resized, and restarts instead: {}",
                status.message
            ))
        }
        Err(error) => Err(error.into()),
        Ok(_) => Ok(format!("resize of pod {pod} requested")),
    }
}
