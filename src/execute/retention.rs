//! Deletes expired records.

use super::{Executor, StepError};
use crate::broker::Brokers;
use crate::observe::retention::RetentionTarget;

/// Deletes the records of a topic before an offset in each partition.
pub(crate) async fn delete_expired(
    executor: &Executor,
    brokers: &Brokers,
    target: &RetentionTarget,
    topic: &str,
    offsets: &[(u32, u64)],
) -> Result<(), StepError> {
    executor.may_act().await?;
    Ok(brokers
        .delete_records(&target.address, &target.incarnation, topic, offsets)
        .await?)
}
