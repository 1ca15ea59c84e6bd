//! Per-cluster metrics of brokers, volumes, partitions and consumer groups, built at each scrape.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use rivven_fsm::certificate::Validity;
use rivven_fsm::cluster::{Observation, Partitions};
use rivven_fsm::facts::{Broker, Figures};

use super::descriptions::{
    BROKER_READY, CERTIFICATE_EXPIRY, CONSUMER_LAG, Description, OFFLINE, PARTITIONS, RESTARTS,
    TOPIC_COMMITTED, TOPIC_LAG, UNDER_REPLICATED, VOLUME_CAPACITY, VOLUME_USED, VOLUME_WRITABLE,
};
use crate::api::BrokerStatus;
use crate::broker::{Lags, TopicLag};

/// The last observed state of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterFacts {
    /// The readiness of each desired broker, by ordinal.
    pub ready: BTreeMap<u32, bool>,
    /// The volume usage of each broker whose kubelet reported it, by ordinal.
    pub volumes: BTreeMap<u32, Figures>,
    /// The partition counts, if the brokers support replication.
    pub partitions: Option<PartitionCounts>,
}

impl ClusterFacts {
    /// Collects the metric values. A cluster that is being deleted reports only its volumes,
    /// because its brokers are expected to be missing.
    pub fn of(observed: &Observation, brokers: &[BrokerStatus]) -> Self {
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
            .filter(|broker| broker.ordinal < observed.spec.replicas);
        Self {
            ready: desired
                .map(|broker| (broker.ordinal, broker.ready))
                .collect(),
            volumes,
            partitions: PartitionCounts::of(&observed.membership.partitions),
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

/// All that is exported of a cluster.
#[derive(Debug, Default)]
pub(super) struct Cluster {
    facts: ClusterFacts,
    /// The restarts within each broker's pod, by ordinal.
    pub(super) restarts: Vec<(u32, u32)>,
    /// The bytes that clients can still write to the only broker.
    pub(super) writable: Option<u64>,
    pub(super) certificate: Option<Box<Validity>>,
    /// The last measurement, which replaces the lags of `facts`.
    pub(super) lags: Option<Arc<Lags>>,
}

/// The values of a series' labels after `namespace` and `name`, and its value.
type Sample = (Vec<String>, u64);
type Samples = fn(&Cluster) -> Vec<Sample>;

const GAUGES: [(Description, Samples); 12] = [
    (BROKER_READY, |it| {
        by_broker(&it.facts.ready, |ready| u64::from(*ready))
    }),
    (RESTARTS, |it| {
        by_broker(it.restarts.iter().copied(), u64::from)
    }),
    (VOLUME_USED, |it| {
        by_broker(&it.facts.volumes, |usage| usage.used)
    }),
    (VOLUME_CAPACITY, |it| {
        by_broker(&it.facts.volumes, |usage| usage.capacity)
    }),
    (VOLUME_WRITABLE, |it| {
        by_broker(it.writable.map(|bytes| (0, bytes)), |bytes| bytes)
    }),
    (CERTIFICATE_EXPIRY, Cluster::expiries),
    (PARTITIONS, |it| it.partitions(|counts| counts.all)),
    (OFFLINE, |it| it.partitions(|counts| counts.offline)),
    (UNDER_REPLICATED, |it| {
        it.partitions(|counts| counts.under_replicated)
    }),
    (CONSUMER_LAG, Cluster::by_group),
    (TOPIC_LAG, |it| it.by_group_and_topic(|lag| lag.records)),
    (TOPIC_COMMITTED, |it| {
        it.by_group_and_topic(|lag| lag.committed)
    }),
];

impl Cluster {
    fn expiries(&self) -> Vec<Sample> {
        let dates = self.certificate.iter().flat_map(|it| {
            [
                ("broker", it.expires),
                ("ca", it.ca_expires),
                ("client-ca", it.client_ca_expires),
            ]
        });
        dates
            .filter_map(|(of, date)| {
                Some((vec![of.to_owned()], date?.timestamp().try_into().ok()?))
            })
            .collect()
    }

    fn partitions(&self, count: fn(PartitionCounts) -> usize) -> Vec<Sample> {
        let sample = |counts| (Vec::new(), count(counts) as u64);
        self.facts.partitions.map(sample).into_iter().collect()
    }

    fn by_group(&self) -> Vec<Sample> {
        let groups = self.lags.iter().flat_map(|it| &it.groups);
        groups
            .map(|(group, lag)| (vec![group.clone()], *lag))
            .collect()
    }

    fn by_group_and_topic(&self, value: fn(&TopicLag) -> u64) -> Vec<Sample> {
        let lags = self.lags.iter().flat_map(|it| &it.topics);
        lags.map(|lag| (vec![lag.group.clone(), lag.topic.clone()], value(lag)))
            .collect()
    }
}

fn by_broker<T>(
    brokers: impl IntoIterator<Item = (impl ToString, T)>,
    value: impl Fn(T) -> u64,
) -> Vec<Sample> {
    brokers
        .into_iter()
        .map(|(broker, fact)| (vec![broker.to_string()], value(fact)))
        .collect()
}

/// The metric values, by namespace and name of the cluster.
#[derive(Debug, Default)]
pub(super) struct Clusters(Mutex<BTreeMap<(String, String), Cluster>>);

impl Clusters {
    pub(super) fn set(&self, namespace: &str, name: &str, facts: ClusterFacts) {
        let key = (namespace.to_owned(), name.to_owned());
        self.0.lock().entry(key).or_default().facts = facts;
    }

    /// Changes only a known cluster, so that a late measurement does not bring back a deleted one.
    pub(super) fn update(&self, namespace: &str, name: &str, change: impl FnOnce(&mut Cluster)) {
        let key = (namespace.to_owned(), name.to_owned());
        self.0.lock().entry(key).and_modify(change);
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
        for (metric, samples_of) in GAUGES {
            let samples = clusters.iter().flat_map(|(key, cluster)| {
                samples_of(cluster).into_iter().map(move |it| (key, it))
            });
            let mut samples = samples.peekable();
            // Omit metrics that have no series.
            if samples.peek().is_none() {
                continue;
            }
            let mut series =
                encoder.encode_descriptor(metric.name, metric.help, None, MetricType::Gauge)?;
            for ((namespace, name), (more, value)) in samples {
                let values = [namespace, name]
                    .into_iter()
                    .chain(&more)
                    .map(String::as_str);
                let labels: Vec<_> = metric.labels.iter().copied().zip(values).collect();
                ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX))
                    .encode(series.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
