//! Deletes expired records.

use super::observe::RetentionTarget;
use crate::broker::Brokers;
use crate::k8s::write::error::StepError;
use crate::k8s::write::executor::Executor;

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
        .delete_records(&target.address, &target.incarnation, topic, offsets)
        .await?)
}
