//! The names of objects, and the folders of days and hours.

use rivven_broker_client::pack::Id;
use rivven_protocol::MessageData;
use serde::Deserialize;

use super::envelope;

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Partitioning {
    #[default]
    None,
    Day,
    Hour,
}

impl Partitioning {
    /// Splits records into runs that belong in the same folder.
    pub(crate) fn split(self, records: &[MessageData]) -> impl Iterator<Item = &[MessageData]> {
        let period = move |record: &MessageData| match self {
            Self::None => 0,
            Self::Day => record.timestamp.div_euclid(86_400_000),
            Self::Hour => record.timestamp.div_euclid(3_600_000),
        };
        records.chunk_by(move |a, b| period(a) == period(b))
    }

    /// The folder of a record. Query engines turn folders into columns, prefixed with `column_prefix`.
    pub(crate) fn folder(self, record: &MessageData, column_prefix: &str) -> String {
        let time = envelope::time(record);
        let day = || format!("{column_prefix}date={}/", time.format("%F"));
        match self {
            Self::None => String::new(),
            Self::Day => day(),
            Self::Hour => format!("{}{column_prefix}hour={}/", day(), time.format("%H")),
        }
    }
}

/// Names an object so that equal names mean equal records, and an upload overwrites only itself. The
/// name has the last record's time, because after a restore a range can mix old and new records. It has
/// the record count, because compaction or an incomplete backup can leave gaps. It has the index
/// of the first change, because several objects can begin in one record with `pack_changes`.
pub(crate) fn range(
    partition: u32,
    first: &MessageData,
    last: &MessageData,
    count: usize,
) -> String {
    let name = format!(
        "{partition}-{:020}-{:020}-{}",
        first.offset, last.offset, last.timestamp
    );
    match Id::of(first).index {
        Some(index) => format!("{name}-{count}-{index}"),
        None if last.offset - first.offset + 1 == count as u64 => name,
        None => format!("{name}-{count}"),
    }
}
