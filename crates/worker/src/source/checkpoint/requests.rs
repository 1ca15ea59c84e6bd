//! The user's requests, `copy` and `start-over`, which reach a source as records in its checkpoint topic.

use anyhow::Result;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::records::{COPY, START_OVER, batch};
use super::topic::{Checkpoints, partition};
use crate::broker::Broker;
use crate::context::Context;

/// Lets a source that has stopped at missing changes start over. Any other source writes its next
/// checkpoint after this record, which then has no effect.
pub(crate) async fn allow_start_over(context: &Context, identity: &str) -> Result<()> {
    request(context, identity, START_OVER, "{}".to_owned()).await
}

/// Asks the running or next started source to copy a table again.
pub(crate) async fn request_copy(context: &Context, identity: &str, table: &str) -> Result<()> {
    request(context, identity, COPY, serde_json::to_string(table)?).await
}

async fn request(
    context: &Context,
    identity: &str,
    key: &'static str,
    value: String,
) -> Result<()> {
    let mut broker = Broker::new(context);
    let partition = partition(&mut broker, context, identity).await?;
    broker
        .publish(&partition, batch(key, value))
        .await
        .map(drop)
}

impl<T: Clone + Default + PartialEq + Serialize + DeserializeOwned> Checkpoints<'_, T> {
    /// The tables for which the user has requested a copy since the last call. The next checkpoint must
    /// include them in its state, because it marks the requests as done.
    pub(crate) async fn take_requests(&mut self) -> Result<Vec<String>> {
        let bounds = self.broker.bounds(&self.partition).await?;
        let mut offsets = self.requests_end.max(bounds.start)..bounds.end;
        let mut tables = Vec::new();
        while let Some(record) = self.last_record(offsets.clone()).await? {
            if record.key.as_deref() == Some(COPY.as_bytes()) {
                tables.extend(serde_json::from_slice::<String>(&record.value));
            }
            offsets.end = record.offset;
        }
        self.requests_end = bounds.end;
        Ok(tables)
    }
}
