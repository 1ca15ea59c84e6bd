//! Per-topic metrics with the labels from `spec.topicLabels`, built at each scrape.

use std::collections::BTreeMap;
use std::fmt;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use super::descriptions::{
    Description, TOPIC_IN_SYNC, TOPIC_PARTITIONS, TOPIC_RECORDS, TOPIC_REPLICAS,
};
use crate::api::RivvenTopic;
use crate::broker::TopicState;

/// Custom labels are truncated, because each scrape repeats them up to four times.
const MAX_LABEL_CHARS: usize = 128;

/// The last observed state of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicFacts {
    /// Its name at the broker.
    pub topic: String,
    /// Number of partitions.
    pub partitions: u32,
    /// The replication factor, if the brokers support replication.
    pub replicas: Option<u32>,
    /// The smallest number of in-sync replicas, if the brokers support replication.
    pub in_sync: Option<u32>,
    /// The number of records, if the broker reports it.
    pub records: Option<u64>,
    /// `spec.topicLabels`, truncated.
    pub labels: BTreeMap<String, String>,
}

impl TopicFacts {
    /// Collects the metric values from a RivvenTopic and the state that the broker reported.
    pub fn of(topic: &RivvenTopic, state: &TopicState) -> Self {
        let truncate = |text: &String| text.chars().take(MAX_LABEL_CHARS).collect();
        Self {
            topic: topic.topic_name(),
            partitions: state.partitions,
            replicas: state.replication,
            in_sync: state.in_sync,
            records: state.records,
            labels: topic
                .spec
                .topic_labels
                .iter()
                .map(|(key, value)| (truncate(key), truncate(value)))
                .collect(),
        }
    }

    fn value(&self, metric: &Description) -> Option<i64> {
        let number =
            |value: Option<u64>| value.map(|value| i64::try_from(value).unwrap_or(i64::MAX));
        number(match metric.name {
            name if name == TOPIC_PARTITIONS.name => Some(self.partitions.into()),
            name if name == TOPIC_REPLICAS.name => self.replicas.map(Into::into),
            name if name == TOPIC_IN_SYNC.name => self.in_sync.map(Into::into),
            _ => self.records,
        })
    }
}

/// Topics by namespace and name of their objects.
#[derive(Debug, Default)]
pub(super) struct Topics(Mutex<BTreeMap<(String, String), TopicFacts>>);

impl Topics {
    pub(super) fn set(&self, namespace: &str, name: &str, facts: TopicFacts) {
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

impl Collector for Topics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let topics = self.0.lock();
        for metric in [
            &TOPIC_PARTITIONS,
            &TOPIC_REPLICAS,
            &TOPIC_IN_SYNC,
            &TOPIC_RECORDS,
        ] {
            // Omit metrics that have no series.
            if topics.values().all(|facts| facts.value(metric).is_none()) {
                continue;
            }
            let mut series =
                encoder.encode_descriptor(metric.name, metric.help, None, MetricType::Gauge)?;
            for ((namespace, name), facts) in topics.iter() {
                let Some(value) = facts.value(metric) else {
                    continue;
                };
                let fixed = [
                    ("namespace", namespace),
                    ("name", name),
                    ("topic", &facts.topic),
                ];
                let mut labels: Vec<(String, &str)> = fixed
                    .iter()
                    .map(|(key, value)| ((*key).to_owned(), value.as_str()))
                    .collect();
                // Sanitized keys can collide, and Prometheus rejects a scrape with a duplicate
                // label.
                let mut custom = BTreeMap::new();
                for (key, value) in &facts.labels {
                    custom.entry(label(key)).or_insert(value.as_str());
                }
                labels.extend(custom);
                ConstGauge::new(value).encode(series.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

/// Sanitizes a custom key for Prometheus. The prefix separates it from the operator's labels.
fn label(key: &str) -> String {
    let plain = key
        .chars()
        .map(|c| if c.is_ascii_alphanumeric() { c } else { '_' });
    "label_".chars().chain(plain).collect()
}
