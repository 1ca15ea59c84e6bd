//! Notices that another database's source publishes a table of the same name to the same topic. Readers
//! cannot tell the two apart, so the `truncate` of one would erase the rows of the other.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

use anyhow::Result;

use super::tail::{self, Own, Record};
use crate::broker::{Broker, Partition};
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

fn describe(tables: &BTreeSet<String>) -> String {
    let tables: Vec<_> = tables.iter().map(String::as_str).collect();
    format!(
        "records of {} come from another database or address",
        tables.join(", ")
    )
}

fn name(record: &Record, partition: &Partition) -> String {
    format!("{} in the topic {}", record.stream, partition.topic)
}

/// Says why a new source must not begin, if the newest known record of a table is another database's.
pub(crate) async fn search(broker: &mut Broker, own: &Own) -> Result<Option<String>> {
    let mut newest = BTreeMap::new();
    for partition in own.partitions(broker).await? {
        let Range { start, end } = broker.bounds(&partition).await?;
        // Among packs, the second search reaches its limit before the newest ones.
        for count in [end, SEARCHED, SAMPLED] {
            let offsets = end.saturating_sub(count).max(start)..end;
            let visit = |record: Record, time| {
                if record.metadata.database.is_some() && own.has(&record, &partition) {
                    let known = newest.entry(name(&record, &partition)).or_default();
                    *known = (time, own.is_foreign(&record)).max(*known);
                }
            };
            if tail::scan(broker, &partition, offsets, SEARCHED, visit).await? {
                break;
            }
        }
    }
    newest.retain(|_, (_, is_foreign)| *is_foreign);
    let tables: BTreeSet<_> = newest.into_keys().collect();
    Ok((!tables.is_empty()).then(|| {
        format!(
            "{}, and a copy would erase them; {REMEDY}",
            describe(&tables)
        )
    }))
}

/// Samples what others publish to the partitions of a running source.
#[derive(Default)]
pub(crate) struct Watch {
    /// Where each partition ended when it was last read.
    ends: HashMap<Partition, u64>,
    tables: BTreeSet<String>,
}

impl Watch {
    pub(crate) async fn read(
        &mut self,
        (broker, status): (&mut Broker, &Status),
        own: &Own,
        shared: HashMap<Partition, Range<u64>>,
    ) -> Result<()> {
        for (partition, Range { start, end }) in shared {
            let read = self.ends.insert(partition.clone(), end).unwrap_or(0);
            let offsets = end.saturating_sub(SAMPLED).max(start).max(read)..end;
            let visit = |record: Record, _| {
                if own.has(&record, &partition) && own.is_foreign(&record) {
                    self.tables.insert(name(&record, &partition));
                }
            };
            tail::scan(broker, &partition, offsets, SAMPLED, visit).await?;
        }
        if !self.tables.is_empty() {
            let tables = describe(&self.tables);
            let message = format!(
                "some {tables}, so readers get wrong rows: {REMEDY}, and copy the tables again"
            );
            status.set_warning("TablesOverlap", Some(&message));
        }
        Ok(())
    }
}
