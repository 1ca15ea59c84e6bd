//! Records as the broker stores them: `[crc32][length][message]` for each.

use anyhow::{Context, Result};
use chrono::{DateTime, SecondsFormat};

use crate::format::Record;
use crate::format::avro::put_varint;

#[derive(Default)]
pub(super) struct Messages {
    pub bytes: Vec<u8>,
    /// The offset of each, and where it ends in `bytes`.
    pub ends: Vec<(u64, usize)>,
}

impl Messages {
    /// Offset, key, value, timestamp, headers; then four fields of transactions, all empty.
    pub fn of(records: &[Record]) -> Result<Self> {
        let mut messages = Self {
            bytes: Vec::with_capacity(records.iter().map(|it| it.value.len() + 128).sum()),
            ends: Vec::with_capacity(records.len()),
        };
        for Record {
            offset,
            timestamp,
            key,
            value,
            headers,
        } in records
        {
            let time = DateTime::from_timestamp_millis(*timestamp)
                .with_context(|| format!("no time: {timestamp}"))?
                .to_rfc3339_opts(SecondsFormat::Millis, true);
            messages.add(*offset, |message| {
                message.push(key.is_some().into());
                if let Some(key) = key {
                    put(message, key);
                }
                put(message, value);
                put(message, time.as_bytes());
                put_varint(message, headers.len() as u64);
                for (name, value) in headers {
                    put(message, name.as_bytes());
                    put(message, value);
                }
                message.extend([0; 4]);
            })?;
        }
        Ok(messages)
    }

    /// The end of a transaction that was committed: no key, no value, no headers, no producer.
    pub fn marker(offset: u64) -> Result<Self> {
        let mut messages = Self::default();
        messages.add(offset, |message| {
            message.extend([0, 0]);
            put(message, b"1970-01-01T00:00:00Z");
            message.extend([0, 0, 0, 1, 0, 1]);
        })?;
        Ok(messages)
    }

    pub fn count(&self) -> usize {
        self.ends.len()
    }

    fn add(&mut self, offset: u64, rest: impl FnOnce(&mut Vec<u8>)) -> Result<()> {
        let begin = self.bytes.len();
        self.bytes.extend([0; 8]);
        put_varint(&mut self.bytes, offset);
        rest(&mut self.bytes);
        let (head, message) = self.bytes[begin..].split_at_mut(8);
        let fields = [crc32fast::hash(message), message.len().try_into()?];
        head.copy_from_slice(fields.map(u32::to_be_bytes).as_flattened());
        self.ends.push((offset, self.bytes.len()));
        Ok(())
    }
}

fn put(to: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(to, bytes.len() as u64);
    to.extend_from_slice(bytes);
}
