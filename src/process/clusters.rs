//! Per-cluster metrics of brokers, volumes, partitions and consumer groups, built at each scrape.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use rivven_fsm::cluster::{Broker, Figures, Observation, Partitions};

use super::descriptions::{
    BROKER_READY, CONSUMER_LAG, Description, OFFLINE, PARTITIONS, UNDER_REPLICATED,
    VOLUME_CAPACITY, VOLUME_USED,
};
use crate::api::BrokerStatus;

/// The last observed state of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterFacts {
    /// The readiness of each desired broker, by ordinal.
    pub ready: BTreeMap<u32, bool>,
    /// The volume usage of each broker whose kubelet reported it, by ordinal.
    pub volumes: BTreeMap<u32, Figures>,
    /// The partition counts, if the brokers support replication.
    pub partitions: Option<PartitionCounts>,
    /// The lag of each consumer group in records, if the broker reports it.
    pub lags: Arc<[(String, u64)]>,
}

impl ClusterFacts {
    /// Collects the metric values. A cluster that is being deleted reports only its volumes,
    /// because its brokers are expected to be missing.
    pub fn of(
        observed: &Observation,
        brokers: &[BrokerStatus],
        lags: Arc<[(String, u64)]>,
    ) -> Self {
        let usage =
            |broker: &Broker| Some((broker.ordinal, *broker.claim.as_ref()?.usage.known()?));
        let volumes = observed.brokers.iter().filter_map(usage).collect();
        if observed.deletion.is_some() {
            return Self {
                volumes,
                ..Self::default()
            };
        }
        let desired = brokers
            .iter()
            .filter(|broker| broker.ordinal < observed.replicas);
        Self {
            ready: desired
                .map(|broker| (broker.ordinal, broker.ready))
                .collect(),
            volumes,
            partitions: PartitionCounts::of(&observed.partitions),
            lags,
        }
    }
}

/// Partition counts by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionCounts {
    /// All partitions.
    pub all: usize,
    /// Partitions without a leader.
    pub offline: usize,
    /// Partitions with an out-of-sync replica.
    pub under_replicated: usize,
}

impl PartitionCounts {
    /// Counts the partitions. Returns `None` if they are unknown.
    pub fn of(partitions: &Partitions) -> Option<Self> {
        let Partitions::Known(all) = partitions else {
            return None;
        };
        Some(Self {
            all: all.len(),
            offline: all
                .iter()
                .filter(|partition| partition.leader.is_none())
                .count(),
            under_replicated: all
                .iter()
                .filter(|partition| partition.is_behind(None))
                .count(),
        })
    }
}

/// The extra label of a series, if it has one, and its value.
type Sample = (Option<(&'static str, String)>, u64);

impl ClusterFacts {
    fn samples(&self, metric: &Description) -> Vec<Sample> {
        match metric.name {
            name if name == BROKER_READY.name => by_broker(&self.ready, |ready| u64::from(*ready)),
            name if name == VOLUME_USED.name => by_broker(&self.volumes, |usage| usage.used),
            name if name == VOLUME_CAPACITY.name => {
                by_broker(&self.volumes, |usage| usage.capacity)
            }
            name if name == PARTITIONS.name => self.partitions(|partitions| partitions.all),
            name if name == OFFLINE.name => self.partitions(|partitions| partitions.offline),
            name if name == UNDER_REPLICATED.name => {
                self.partitions(|partitions| partitions.under_replicated)
            }
            _ => self
                .lags
                .iter()
                .map(|(group, lag)| (Some(("group", group.clone())), *lag))
                .collect(),
        }
    }

    fn partitions(&self, count: impl Fn(PartitionCounts) -> usize) -> Vec<Sample> {
        let count = self
            .partitions
            .map(|partitions| u64::try_from(count(partitions)).unwrap_or(u64::MAX));
        count.map(|count| (None, count)).into_iter().collect()
    }
}

fn by_broker<T>(brokers: &BTreeMap<u32, T>, value: impl Fn(&T) -> u64) -> Vec<Sample> {
    brokers
        .iter()
        .map(|(broker, fact)| (Some(("broker", broker.to_string())), value(fact)))
        .collect()
}

/// The metric values, by namespace and name of the cluster.
#[derive(Debug, Default)]
pub(super) struct Clusters(Mutex<BTreeMap<(String, String), ClusterFacts>>);

impl Clusters {
    pub(super) fn set(&self, namespace: &str, name: &str, facts: ClusterFacts) {
        self.0
            .lock()
            .insert((namespace.to_owned(), name.to_owned()), facts);
    }

    pub(super) fn remove(&self, namespace: &str, name: &str) {
        self.0
            .lock()
            .remove(&(namespace.to_owned(), name.to_owned()));
    }
}

impl Collector for Clusters {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let clusters = self.0.lock();
        for metric in [
            &BROKER_READY,
            &VOLUME_USED,
            &VOLUME_CAPACITY,
            &PARTITIONS,
            &OFFLINE,
            &UNDER_REPLICATED,
            &CONSUMER_LAG,
        ] {
            let samples = clusters
                .iter()
                .flat_map(|(of, facts)| facts.samples(metric).into_iter().map(move |s| (of, s)));
            let mut samples = samples.peekable();
            // Omit metrics that have no series.
            if samples.peek().is_none() {
                continue;
            }
            let mut series =
                encoder.encode_descriptor(metric.name, metric.help, None, MetricType::Gauge)?;
            for ((namespace, name), (extra, value)) in samples {
                let mut labels = vec![("namespace", namespace.as_str()), ("name", name.as_str())];
                labels.extend(
                    extra
                        .as_ref()
                        .map(|(label, value)| (*label, value.as_str())),
                );
                ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX))
                    .encode(series.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
