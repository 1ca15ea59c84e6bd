//! Deletes expired records, and records those that sinks lose by it.

use kube::ResourceExt;
use rivven_fsm::retention::Losses;
use serde_json::json;

use super::observe::RetentionTarget;
use crate::api::RivvenConnect;
use crate::broker::Brokers;
use crate::k8s::write::error::StepError;
use crate::k8s::write::executor::Executor;
use crate::shared::sinks::LOSSES;

/// Deletes the records of a topic before an offset in each partition.
pub(crate) async fn delete_expired(
    executor: &Executor,
    brokers: &Brokers,
    target: &RetentionTarget,
    topic: &str,
    offsets: &[(u32, u64)],
) -> Result<(), StepError> {
    executor.ensure_sole_leader().await?;
    Ok(brokers
        .delete_records(&target.address, &target.container_id, topic, offsets)
        .await?)
}

/// Writes the losses of a connect. The version is a precondition, so that losses which a person has
/// just acknowledged do not return, and those that the cache lacks are not overwritten.
pub(super) async fn record_losses(
    executor: &Executor,
    connect: &RivvenConnect,
    losses: &Losses,
) -> Result<(), StepError> {
    executor.ensure_sole_leader().await?;
    let metadata = json!({
        "uid": connect.uid(),
        "resourceVersion": connect.resource_version(),
        "annotations": LOSSES.patch(Some(losses)),
    });
    executor
        .write_metadata(&mut connect.clone(), metadata)
        .await
}
