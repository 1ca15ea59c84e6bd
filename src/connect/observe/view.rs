//! What the stages of observing a connect return.

use std::collections::{BTreeMap, BTreeSet};

use rivven_fsm::connect::{self as fsm, Connector, Object, Role};
use rivven_fsm::status::Reason;
use serde_json::Value;

use crate::api::connect::{ConnectorStatus, ConnectorType, StaleTable};
use crate::api::connectors::{SinkConnector, SourceConnector};
use crate::api::{RivvenConnect, RivvenConnectSpec};
use crate::broker::ConnectorStats;
use crate::shared::brokers::Admin;

/// The observed state of a connect, and the data that its steps write.
pub(crate) struct ConnectView {
    pub observation: fsm::Observation,
    pub rendered: Rendered,
    pub admin: Admin,
    pub reports: Reports,
    /// The desired Job that validates changed connectors.
    pub validation_job: Option<Value>,
    /// The number of unread records of each sink, if known.
    pub lags: BTreeMap<Connector, u64>,
    /// The address of each webhook source, by its name.
    pub addresses: BTreeMap<String, String>,
}

/// What one spec is rendered to.
pub(crate) struct Rendered {
    /// The connect with the cluster and the connectors that are in force.
    pub in_force: Box<RivvenConnect>,
    pub objects: Objects,
    /// The topics that each sink reads.
    pub reads: BTreeMap<Connector, Vec<String>>,
    /// From when records are new to the sinks with `startOffset: latest`.
    pub starts: fsm::choice::Starts,
}

#[derive(Default)]
pub(crate) struct Objects {
    pub desired: BTreeMap<Object, Value>,
    pub live: BTreeMap<Object, Value>,
    /// The desired content of each worker's Secret.
    pub secrets: BTreeMap<u32, WorkerSecret>,
}

/// What the status says about connectors, besides their states.
pub(crate) struct Reports {
    pub stats: BTreeMap<Connector, ConnectorStats>,
    /// The tables of each connector that differ from their topic.
    pub stale_tables: BTreeMap<Connector, Vec<StaleTable>>,
    /// The replication slot of each PostgreSQL source.
    pub slots: Vec<fsm::Slot>,
}

/// The desired content of a worker's Secret.
pub(crate) struct WorkerSecret {
    /// The environment variables.
    pub variables: BTreeMap<String, String>,
    /// The salt for the hash of the variables, if the Secret exists.
    pub salt: Option<Vec<u8>>,
}

pub(super) fn enabled_connectors(spec: &RivvenConnectSpec) -> impl Iterator<Item = Connector> {
    let sources = spec.enabled_sources().map(source_id);
    sources.chain(spec.enabled_sinks().map(sink_id))
}

/// Returns the sinks that the status reports as waiting for a first matching topic.
pub(super) fn unmatched_sinks(connect: &RivvenConnect) -> BTreeSet<Connector> {
    // A sink that names a topic has the same reason while that topic is missing.
    let has_only_patterns = |name: &str| {
        let mut sinks = connect.spec.sinks.iter();
        sinks.any(|sink| sink.name == name && sink.topics.iter().all(|topic| topic.contains('*')))
    };
    let is_unmatched = |sink: &&ConnectorStatus| match (&sink.reason, &sink.message) {
        (Some(reason), _) => {
            reason == Reason::TopicMissing.as_str() && has_only_patterns(&sink.name)
        }
        // A stored status may have the message without a `reason`.
        (None, Some(message)) => message.starts_with("topics: no topic matches"),
        (None, None) => false,
    };
    connect
        .status
        .iter()
        .filter(|status| status.observed_generation == connect.metadata.generation)
        .flat_map(|status| &status.connectors)
        .filter(|connector| connector.type_ == ConnectorType::Sink)
        .filter(is_unmatched)
        .map(|sink| Connector {
            role: Role::Sink,
            name: sink.name.clone(),
        })
        .collect()
}

pub(super) fn source_id(source: &SourceConnector) -> Connector {
    Connector {
        role: Role::Source,
        name: source.name.clone(),
    }
}

pub(super) fn sink_id(sink: &SinkConnector) -> Connector {
    Connector {
        role: Role::Sink,
        name: sink.name.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_reason_identifies_an_unmatched_sink_and_the_text_counts_only_without_one() {
        const TEXT: &str = "topics: no topic matches new.*";
        for (topic, reason, message, is_unmatched) in [
            ("new.*", Some("TopicMissing"), "other words", true),
            ("named", Some("TopicMissing"), "other words", false),
            ("new.*", Some("ConnectorRefused"), TEXT, false),
            ("new.*", None, TEXT, true),
            ("new.*", None, "other words", false),
        ] {
            let sink = json!({ "name": "s", "connector": "stdout", "topics": [topic], "consumerGroup": "g" });
            let status =
                json!({ "name": "s", "type": "sink", "reason": reason, "message": message });
            let connect = json!({
                "metadata": {}, "spec": { "clusterRef": { "name": "x" }, "sinks": [sink] }, "status": { "connectors": [status] },
            });
            let unmatched = unmatched_sinks(&serde_json::from_value(connect).unwrap());
            assert_eq!(!unmatched.is_empty(), is_unmatched, "{topic} {status}");
        }
    }
}
