//! Resizes a running pod.

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::core::Status;
use rivven_fsm::cluster::Object;
use serde_json::{Value, json};

use crate::annotations;
use crate::cluster::rejections;
use crate::cluster::resolve::resize;
use crate::cluster::view::ClusterView;
use crate::k8s::write::error::{StepError, StepResult};
use crate::k8s::write::executor::Executor;
use crate::k8s::{compare, object};
use crate::names;

pub(super) async fn resize_pod(
    executor: &Executor,
    view: &ClusterView,
    [namespace, pod, uid]: [&str; 3],
) -> StepResult {
    let [desired, live] = [&view.desired, &view.live]
        .map(|objects| objects.get(&Object::StatefulSet).unwrap_or(&Value::Null));
    let sizes = resize::sizes(resize::as_admitted(
        &object::typed(desired),
        &object::typed(live),
    ));
    let hash = compare::hash(&json!(sizes));
    let live = executor.api::<Pod>(namespace).get_opt(pod).await?;
    // With a stale cache, the request would be repeated, and could undo that of an autoscaler.
    let Some(live) = live.filter(|it| !resize::was_requested(it, &sizes)) else {
        return Err(StepError::conflict(format!(
            "pod {pod} is already resized, or is gone"
        )));
    };
    let record = |value: &str| {
        let metadata =
            json!({ "uid": uid, "annotations": annotations::RESIZED.patch(Some(value)) });
        executor.merge::<Pod>(namespace, pod, json!({ "metadata": metadata }))
    };
    if resize::has_sizes(&sizes, &resize::resources(&live)) {
        record(&hash).await?;
        return Ok(format!("recorded that pod {pod} has its CPU and memory"));
    }
    // Before the request, whose reply may be lost: a revert of the spec must then undo it.
    // The downward API shows a higher limit at once, so the proxy is told the one that is still in force.
    let kept_limit = resize::lower_limit_in_force(&live, &sizes);
    match kept_limit {
        Some(bytes) => record(&format!("pending {bytes}")).await?,
        None => record("pending").await?,
    }
    let container = json!({ "name": names::CONTAINER, "resources": sizes });
    let patch = Patch::Strategic(
        json!({ "metadata": { "uid": uid }, "spec": { "containers": [container] } }),
    );
    match executor
        .api::<Pod>(namespace)
        .patch_subresource("resize", pod, &PatchParams::default(), &patch)
        .await
    {
        Err(kube::Error::Api(status)) if needs_restart(&status) => {
            rejections::record_resize(&executor.memory, uid, sizes);
            Ok(format!(
                "pod {pod} cannot be resized, and restarts instead: {}",
                status.message
            ))
        }
        Err(error) => Err(error.into()),
        Ok(stored) => {
            // Otherwise this step runs again when the kubelet has finished, and records it then.
            if kept_limit.is_none() || !resize::has_sizes(&sizes, &resize::resources(&stored)) {
                record(&hash).await?;
            }
            Ok(format!("resize of pod {pod} requested"))
        }
    }
}

/// Returns whether a new pod may get the sizes that the API server refused for the running one. A
/// quota would refuse a new pod too, so that is a failure and no reason to restart.
fn needs_restart(refusal: &Status) -> bool {
    // Kubernetes 1.37 refuses at once what the kubelet of 1.35 reports as `Infeasible`.
    let mut causes = refusal.details.iter().flat_map(|details| &details.causes);
    let is_infeasible =
        causes.any(|cause| ["NodeCapacity", "UnsupportedPlatform"].contains(&&*cause.reason));
    match refusal.code {
        // Kubernetes before 1.33, or a change that it cannot make in place, such as of the QoS class.
        404 | 422 => true,
        403 => is_infeasible,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn a_node_that_is_too_small_is_a_reason_to_restart_and_a_quota_is_not() {
        let forbidden = |message: &str, causes: Value| -> Status {
            let status =
                json!({ "code": 403, "message": message, "details": { "causes": causes } });
            serde_json::from_value(status).unwrap()
        };
        let too_small = "node didn't have enough allocatable resources";
        let cause = json!([{ "reason": "NodeCapacity" }]);
        assert!(needs_restart(&forbidden(too_small, cause)));
        assert!(!needs_restart(&forbidden("exceeded quota", json!([]))));
    }
}
