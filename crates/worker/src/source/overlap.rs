//! Notices that another database's source publishes a table of the same name to the same topic. Readers
//! cannot tell the two apart, so the `truncate` of one would erase the rows of the other.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use anyhow::Result;

use super::after_checkpoint::OwnTables;
use super::cdc::ProcessState;
use super::topic_scan::{ScanEnd, scan};
use crate::broker::{Broker, Partition};
use crate::change_record::Record;
use crate::status::Status;

/// How many records a new source reads at each end of a partition.
const SEARCHED: u64 = 100_000;
/// How many of the very newest records are read, by a new source and at each checkpoint of a running one.
const SAMPLED: u64 = 200;
const REMEDY: &str = "give one of the sources another topic";

/// The newest record of a table. The order compares `time` first, and at a tie prefers the foreign record,
/// which is the cautious choice.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Newest {
    time: i64,
    is_foreign: bool,
}

/// The hash by which records name their database, in `metadata.database`. `server` is the identity that the
/// server reports. Cloned servers share that, so the address is included.
pub(crate) fn database_id(server: &str, host: &str, port: u16, database: &str) -> String {
    let text = format!("{server}\0{host}\0{database}\0{port}");
    format!("{:08x}", crc32fast::hash(text.as_bytes()))
}

/// The clause of a message that names the overlapping tables, or `None` if there are none.
fn describe(topic_by_table: &BTreeMap<String, String>) -> Option<String> {
    let name = |(table, topic)| format!("{table} in the topic {topic}");
    let tables = topic_by_table
        .iter()
        .map(name)
        .collect::<Vec<_>>()
        .join(", ");
    (!topic_by_table.is_empty())
        .then(|| format!("records of {tables} come from another database or address"))
}

/// Says why a new source must not begin, if the newest known record of a table is another database's.
pub(crate) async fn why_not_start(broker: &mut Broker, own: &OwnTables) -> Result<Option<String>> {
    let mut newest = BTreeMap::new();
    for partition in broker.partitions_of(&own.topics()).await? {
        let Range { start, end } = broker.bounds(&partition).await?;
        // A long partition is read only at its beginning and near its end. With `pack_changes`, one offset
        // holds many changes, so the second scan can reach its limit early. The third gets the newest
        // records.
        for first in [
            start,
            end.saturating_sub(SEARCHED),
            end.saturating_sub(SAMPLED),
        ] {
            let offsets = first.max(start)..end;
            let visit = |record: Record, time| {
                if record.metadata.database.is_some()
                    && own.has_table_and_topic(&record, &partition)
                {
                    let known = newest.entry(record.stream.clone()).or_default();
                    let is_foreign = own.is_from_other_database(&record);
                    *known = Newest { time, is_foreign }.max(*known);
                }
            };
            if scan(broker, &partition, offsets, SEARCHED, visit).await? == ScanEnd::Complete {
                break;
            }
        }
    }
    let mut topic_by_table = own.tables.clone();
    topic_by_table.retain(|table, _| newest.get(table).is_some_and(|it| it.is_foreign));
    Ok(describe(&topic_by_table).map(|it| format!("{it}, and a copy would erase them; {REMEDY}")))
}

/// Samples what others have published to the partitions of a running source, at the offsets `foreign_offsets`.
pub(crate) async fn sample_and_warn(
    broker: &mut Broker,
    status: &Status,
    process: &ProcessState,
    own: &OwnTables,
    foreign_offsets: HashMap<Partition, Range<u64>>,
) -> Result<()> {
    for (partition, Range { start, end }) in foreign_offsets {
        let offsets = end.saturating_sub(SAMPLED).max(start)..end;
        let visit = |record: Record, _| {
            if own.has_table_and_topic(&record, &partition) && own.is_from_other_database(&record) {
                let topic = partition.topic.clone();
                process.overlapping.lock().insert(record.stream, topic);
            }
        };
        scan(broker, &partition, offsets, SAMPLED, visit).await?;
    }
    let message = describe(&process.overlapping.lock()).map(|finding| {
        format!("some {finding}, so readers get wrong rows: {REMEDY}, and copy the tables again")
    });
    status.set_warning("TablesOverlap", message.as_deref());
    Ok(())
}
