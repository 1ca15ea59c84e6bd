//! Notices that another database's source publishes a table of the same name to the same topic. Readers
//! cannot tell the two apart, so the `truncate` of one would erase the rows of the other.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use anyhow::Result;

use super::after_checkpoint::{self, OwnTables};
use super::cdc::ProcessState;
use crate::broker::{Broker, Partition};
use crate::change_record::Record;
use crate::status::Status;

/// How many records a new source reads at each end of a partition.
const SEARCHED: u64 = 100_000;
/// How many of the newest records a running source reads, at each checkpoint.
const SAMPLED: u64 = 200;
const REMEDY: &str = "give one of the sources another topic";

/// The newest record of a table. The later time is the greater.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Newest {
    time: i64,
    is_foreign: bool,
}

/// `metadata.database`. It includes the address, because servers that were cloned share their identity.
pub(crate) fn database_id(parts: [&str; 3], port: u16) -> String {
    let text = format!("{}\0{port}", parts.join("\0"));
    format!("{:08x}", crc32fast::hash(text.as_bytes()))
}

/// Words the finding, unless there is none. `topics` has the topic of each affected table.
fn describe(topics: &BTreeMap<String, String>) -> Option<String> {
    let name = |(table, topic)| format!("{table} in the topic {topic}");
    let tables = topics.iter().map(name).collect::<Vec<_>>().join(", ");
    (!topics.is_empty())
        .then(|| format!("records of {tables} come from another database or address"))
}

/// Says why a new source must not begin, if the newest known record of a table is another database's.
pub(crate) async fn search(broker: &mut Broker, own: &OwnTables) -> Result<Option<String>> {
    let mut newest = BTreeMap::new();
    for partition in broker.partitions_of(&own.topics()).await? {
        let Range { start, end } = broker.bounds(&partition).await?;
        // Reads from the beginning of the partition, and then near its end. A pack counts as several records,
        // so the second read may reach its limit early, and the third gets the newest ones.
        for count in [end, SEARCHED, SAMPLED] {
            let offsets = end.saturating_sub(count).max(start)..end;
            let visit = |record: Record, time| {
                if record.metadata.database.is_some() && own.has(&record, &partition) {
                    let known = newest.entry(record.stream.clone()).or_default();
                    let is_foreign = own.is_foreign(&record);
                    *known = Newest { time, is_foreign }.max(*known);
                }
            };
            if after_checkpoint::scan(broker, &partition, offsets, SEARCHED, visit).await? {
                break;
            }
        }
    }
    let mut topics = own.tables.clone();
    topics.retain(|table, _| newest.get(table).is_some_and(|it| it.is_foreign));
    Ok(describe(&topics).map(|it| format!("{it}, and a copy would erase them; {REMEDY}")))
}

/// Samples what others have published to the partitions of a running source, at the offsets `foreign_offsets`.
pub(crate) async fn watch(
    broker: &mut Broker,
    status: &Status,
    process: &ProcessState,
    own: &OwnTables,
    foreign_offsets: HashMap<Partition, Range<u64>>,
) -> Result<()> {
    for (partition, Range { start, end }) in foreign_offsets {
        let offsets = end.saturating_sub(SAMPLED).max(start)..end;
        let visit = |record: Record, _| {
            if own.has(&record, &partition) && own.is_foreign(&record) {
                let topic = partition.topic.clone();
                process.overlapping.lock().insert(record.stream, topic);
            }
        };
        after_checkpoint::scan(broker, &partition, offsets, SAMPLED, visit).await?;
    }
    let message = describe(&process.overlapping.lock()).map(|tables| {
        format!("some {tables}, so readers get wrong rows: {REMEDY}, and copy the tables again")
    });
    status.set_warning("TablesOverlap", message.as_deref());
    Ok(())
}
