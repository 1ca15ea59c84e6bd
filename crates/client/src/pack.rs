//! Packs: records that hold many changes of a CDC source. The broker needs about as long for one of
//! them as for a single change.

use bytes::Bytes;
use rivven_protocol::{BatchRecord, MessageData};
use serde::Deserialize;
use serde_json::value::RawValue;

/// Readers take no larger record for a pack, which bounds the memory that one needs.
pub const MAX_BYTES: usize = 64 << 10;
const START: &[u8] = br#"{"rivven_pack":1,"changes":["#;
const END: &[u8] = b"]}";
/// The size of a pack without its changes.
pub const EMPTY_BYTES: usize = START.len() + END.len();
/// The header in which an unpacked change has its place in the pack.
const INDEX: &str = "rivven-index";

#[derive(Deserialize)]
struct Pack<'a> {
    #[serde(borrow)]
    changes: Vec<Change<'a>>,
}

#[derive(Deserialize)]
struct Change<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    value: &'a RawValue,
}

/// The text of a change, and the comma after it.
fn parts(change: &BatchRecord) -> [&[u8]; 5] {
    let key = change.key.as_deref().unwrap_or(b"null");
    [b"{\"key\":", key, b",\"value\":", &change.value, b"},"]
}

/// The bytes that a change takes in a pack.
pub fn size(change: &BatchRecord) -> usize {
    parts(change).iter().map(|it| it.len()).sum()
}

/// Joins neighbours into packs of at most `limit` bytes. A change that finds no company stays as it is.
/// Keys and values must be JSON.
pub fn pack(mut changes: &[BatchRecord], limit: usize) -> Vec<BatchRecord> {
    let mut records = Vec::new();
    while let Some(first) = changes.first() {
        let mut bytes = EMPTY_BYTES;
        let fits = |change: &&BatchRecord| {
            bytes += size(change);
            bytes <= limit
        };
        let count = changes.iter().take_while(fits).count().max(1);
        records.push(if count == 1 {
            first.clone()
        } else {
            let mut value = Vec::with_capacity(bytes.min(limit));
            value.extend_from_slice(START);
            for part in changes[..count].iter().flat_map(parts) {
                value.extend_from_slice(part);
            }
            value.pop();
            value.extend_from_slice(END);
            let value = value.into();
            BatchRecord { key: None, value }
        });
        changes = &changes[count..];
    }
    records
}

/// The changes of a pack, each with the pack's offset and time. Any other record comes back as it is.
pub fn unpack(record: MessageData) -> Vec<MessageData> {
    let text = &record.value;
    let is_marked = text.starts_with(START) && text.len() <= MAX_BYTES && record.key.is_none();
    let pack = is_marked.then(|| serde_json::from_slice::<Pack>(text).ok());
    let Some(pack) = pack.flatten().filter(|it| !it.changes.is_empty()) else {
        return vec![record];
    };
    let share = |json: &RawValue| -> Bytes { text.slice_ref(json.get().as_bytes()) };
    let change = |(index, change): (usize, Change)| MessageData {
        key: change.key.map(share),
        value: share(change.value),
        headers: vec![(INDEX.to_owned(), index.to_string().into_bytes())],
        ..record
    };
    pack.changes.into_iter().enumerate().map(change).collect()
}

/// Tells the changes of a partition apart, and has their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id {
    /// The offset of the record, or of its pack.
    pub offset: u64,
    /// The place in the pack, from 0.
    pub index: Option<u32>,
}

impl Id {
    /// The id of a record that [`unpack`] has returned.
    pub fn of(record: &MessageData) -> Self {
        let header = record.headers.iter().find(|(name, _)| name == INDEX);
        Self {
            offset: record.offset,
            index: header.and_then(|(_, text)| str::from_utf8(text).ok()?.parse().ok()),
        }
    }
}

impl std::fmt::Display for Id {
    fn fmt(&self, output: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.index {
            Some(index) => write!(output, "index {index} at offset {}", self.offset),
            None => write!(output, "offset {}", self.offset),
        }
    }
}
