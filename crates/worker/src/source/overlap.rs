//! Notices that another database's source publishes a table of the same name to the same topic. Readers
//! cannot tell the two apart, so the `truncate` of one would erase the rows of the other.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use anyhow::Result;

use super::cdc::Memory;
use super::tail::{self, Own};
use crate::broker::{Broker, Partition};
use crate::change_record::Record;
use crate::status::Status;

/// How many records a new source reads at each end of a partition.
const SEARCHED: u64 = 100_000;
/// How many of the newest records a running source reads, at each checkpoint.
const SAMPLED: u64 = 200;
const REMEDY: &str = "give one of the sources another topic";

/// `metadata.database`. It includes the address, because servers that were cloned share their identity.
pub(crate) fn database_id(parts: [&str; 3], port: u16) -> String {
    let text = format!("{}\0{port}", parts.join("\0"));
    format!("{:08x}", crc32fast::hash(text.as_bytes()))
}

/// Takes the topic of each table.
fn describe(topics: &BTreeMap<String, String>) -> Option<String> {
    let name = |(table, topic)| format!("{table} in the topic {topic}");
    let tables = topics.iter().map(name).collect::<Vec<_>>().join(", ");
    (!topics.is_empty())
        .then(|| format!("records of {tables} come from another database or address"))
}

/// Says why a new source must not begin, if the newest known record of a table is another database's.
pub(crate) async fn search(broker: &mut Broker, own: &Own) -> Result<Option<String>> {
    let mut newest = BTreeMap::new();
    for partition in broker.partitions_of(&own.topics()).await? {
        let Range { start, end } = broker.bounds(&partition).await?;
        // Among packs, the second search reaches its limit before the newest ones.
        for count in [end, SEARCHED, SAMPLED] {
            let offsets = end.saturating_sub(count).max(start)..end;
            let visit = |record: Record, time| {
                if record.metadata.database.is_some() && own.has(&record, &partition) {
                    let known = newest.entry(record.stream.clone()).or_default();
                    *known = (time, own.is_foreign(&record)).max(*known);
                }
            };
            if tail::scan(broker, &partition, offsets, SEARCHED, visit).await? {
                break;
            }
        }
    }
    let mut topics = own.tables.clone();
    topics.retain(|table, _| matches!(newest.get(table), Some((_, true))));
    Ok(describe(&topics).map(|it| format!("{it}, and a copy would erase them; {REMEDY}")))
}

/// Samples what others have published to the partitions of a running source, at the offsets `shared`.
pub(crate) async fn watch(
    broker: &mut Broker,
    status: &Status,
    memory: &Memory,
    own: &Own,
    shared: HashMap<Partition, Range<u64>>,
) -> Result<()> {
    for (partition, Range { start, end }) in shared {
        let offsets = end.saturating_sub(SAMPLED).max(start)..end;
        let visit = |record: Record, _| {
            if own.has(&record, &partition) && own.is_foreign(&record) {
                let topic = partition.topic.clone();
                memory.overlapping.lock().insert(record.stream, topic);
            }
        };
        tail::scan(broker, &partition, offsets, SAMPLED, visit).await?;
    }
    let message = describe(&memory.overlapping.lock()).map(|tables| {
        format!("some {tables}, so readers get wrong rows: {REMEDY}, and copy the tables again")
    });
    status.set_warning("TablesOverlap", message.as_deref());
    Ok(())
}
