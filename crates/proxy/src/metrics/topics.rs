//! The records that flow through each topic, and its size on disk.

use std::collections::HashMap;
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

use super::encoding::{OTHER, Series};

pub(crate) const MAX_TOPICS: usize = 500;

const SERIES: [Series; 4] = [
    Series("rivven_proxy_records_in_total", "Records that were stored."),
    Series(
        "rivven_proxy_record_bytes_in_total",
        "Bytes of the keys and values that were stored.",
    ),
    Series(
        "rivven_proxy_records_out_total",
        "Records that were sent to readers.",
    ),
    Series(
        "rivven_proxy_record_bytes_out_total",
        "Bytes of the keys and values that were sent to readers.",
    ),
];
const USED: Series = Series("rivven_proxy_disk_used_bytes", "Used space of the volume.");
const WRITABLE: Series = Series(
    "rivven_proxy_disk_writable_bytes",
    "Space that clients can still fill before writes are refused.",
);
const TOPIC_SIZE: Series = Series(
    "rivven_proxy_topic_disk_bytes",
    "Size of the files of the largest topics.",
);

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Amount {
    pub(crate) records: u64,
    /// Of keys and values.
    pub(crate) bytes: u64,
}

/// What one request has moved.
#[derive(Default)]
pub(crate) struct Traffic {
    /// Only set if the request has succeeded, because clients can make up names.
    pub(crate) topic: Option<String>,
    pub(crate) stored: Amount,
    pub(crate) sent: Amount,
}

#[derive(Debug, Default)]
pub(super) struct Topics(HashMap<String, [u64; SERIES.len()]>);

impl Topics {
    pub(super) fn add(
        &mut self,
        Traffic {
            topic,
            stored,
            sent,
        }: Traffic,
    ) {
        // Polls of empty topics must not use up the labels.
        let Some(mut topic) = topic.filter(|_| stored.records + sent.records > 0) else {
            return;
        };
        if self.0.len() >= MAX_TOPICS && !self.0.contains_key(&topic) {
            OTHER.clone_into(&mut topic);
        }
        let amounts = [stored.records, stored.bytes, sent.records, sent.bytes];
        for (count, amount) in self.0.entry(topic).or_default().iter_mut().zip(amounts) {
            *count += amount;
        }
    }

    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        for (column, series) in SERIES.iter().enumerate() {
            let rows = self.0.iter();
            series.labelled(
                encoder,
                rows.map(|(topic, it)| ([("topic", topic)], it[column])),
            )?;
        }
        Ok(())
    }
}

/// The space of the broker's volume, as far as it is known.
#[derive(Debug, Default)]
pub(crate) struct DiskSizes {
    pub(crate) used: Option<u64>,
    pub(crate) writable: Option<u64>,
    pub(crate) topics: Vec<(String, u64)>,
}

impl Collector for DiskSizes {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for (series, value) in [(USED, self.used), (WRITABLE, self.writable)] {
            if let Some(value) = value {
                series.single(&mut encoder, value)?;
            }
        }
        let rows = self
            .topics
            .iter()
            .map(|(topic, bytes)| ([("topic", topic)], *bytes));
        TOPIC_SIZE.labelled(&mut encoder, rows)
    }
}
