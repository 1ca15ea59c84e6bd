//! Reads a partition from one offset to another, over whatever the broker cannot read.

use anyhow::Result;

use super::client::{Broker, partition};
use crate::format::Record;

/// A place in a partition.
pub(crate) struct Reader(rivven_broker_client::Reader);

impl Reader {
    /// `timestamp` is that of the record before `at`, if there is one.
    pub fn new((topic, index): (&str, u32), at: u64, end: u64, timestamp: Option<i64>) -> Self {
        let of = partition(topic, index);
        Self(rivven_broker_client::Reader::new(of, at..end, timestamp))
    }

    /// A message on the records that were left out, if there are any.
    pub(crate) fn skipped(&self) -> Option<String> {
        let (skipped, partition) = (&self.0.too_large, &self.0.partition);
        (!skipped.is_empty()).then(|| format!("the records at the offsets {skipped:?} of {partition} are too large for the broker to send to any client"))
    }

    /// The next records, in their order and each once; none at the end.
    pub async fn next(&mut self, broker: &mut Broker) -> Result<Vec<Record>> {
        let page = self.0.next(&mut broker.0, usize::MAX).await?;
        Ok(page.into_iter().map(Record::from).collect())
    }
}
