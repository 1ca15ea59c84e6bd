//! Writes the annotations of the cluster itself.

use kube::ResourceExt;
use serde_json::{Value, json};

use crate::api::RivvenCluster;
use crate::k8s::write::error::StepError;
use crate::k8s::write::executor::Executor;

/// Sends the `resourceVersion`, so that a stale cache cannot undo a person's confirmation or a later record.
pub(super) async fn annotate(
    executor: &Executor,
    cluster: &mut RivvenCluster,
    annotations: Value,
) -> Result<(), StepError> {
    let metadata =
        json!({ "resourceVersion": cluster.resource_version(), "annotations": annotations });
    executor.write_metadata(cluster, metadata).await
}
