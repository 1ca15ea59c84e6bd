//! What each guest namespace stores, and its limits.

use std::collections::BTreeMap;
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use rivven_broker_client::access::Usage;

use super::encoding::Series;

type Figure = fn(&Usage) -> Option<u64>;

const SERIES: [(Series, Figure); 4] = [
    (
        Series(
            "rivven_proxy_guest_partitions",
            "Partitions that count for a guest namespace.",
        ),
        |it| Some(it.partitions),
    ),
    (
        Series(
            "rivven_proxy_guest_partition_limit",
            "Partitions that a guest namespace may have.",
        ),
        |it| Some(it.partition_limit),
    ),
    (
        Series(
            "rivven_proxy_guest_stored_bytes",
            "Size of the closed segments of a guest namespace.",
        ),
        |it| Some(it.stored_bytes),
    ),
    (
        Series(
            "rivven_proxy_guest_storage_limit_bytes",
            "Size of closed segments from which writes to a guest namespace are refused.",
        ),
        |it| it.storage_limit,
    ),
];

/// By namespace.
#[derive(Debug, Default)]
pub(crate) struct GuestUsage(pub(crate) BTreeMap<String, Usage>);

impl Collector for GuestUsage {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for (series, figure) in &SERIES {
            let rows = self.0.iter();
            let rows = rows.filter_map(|(name, usage)| Some(([("guest", name)], figure(usage)?)));
            series.labelled(&mut encoder, rows)?;
        }
        Ok(())
    }
}
