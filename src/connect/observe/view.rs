//! What the stages of a look at a connect add to.

use std::collections::BTreeMap;

use rivven_fsm::connect::{self as fsm, Connector, Object, Role};
use serde_json::Value;

use crate::api::RivvenConnect;
use crate::api::connectors::{SinkConnector, SourceConnector};
use crate::broker::{BrokerAddress, Token};

/// What was seen of a connect, and what the steps that may follow write.
pub struct ConnectView {
    /// What decisions are made from.
    pub observation: fsm::Observation,
    /// The objects that are wanted.
    pub desired: BTreeMap<Object, Value>,
    /// The objects that exist.
    pub live: BTreeMap<Object, Value>,
    /// What the workers' Secrets are to hold.
    pub secrets: BTreeMap<u32, WorkerSecret>,
    /// The broker that is asked, and which start of it: the controller's leader, where there is
    /// one.
    pub broker: Option<(BrokerAddress, String)>,
    /// Name of the cluster, by which its brokers have their node ids.
    pub cluster: String,
    /// The token of the brokers' admin API, where the cluster replicates.
    pub token: Option<Token>,
    /// The topics that each sink reads.
    pub(super) reads: BTreeMap<Connector, Vec<String>>,
}

/// What a worker's Secret is to hold.
pub struct WorkerSecret {
    /// The variables.
    pub variables: BTreeMap<String, String>,
    /// What their hash is salted with, if the Secret exists.
    pub salt: Option<Vec<u8>>,
}

/// The enabled connectors of a spec.
pub(super) fn enabled(connect: &RivvenConnect) -> impl Iterator<Item = Connector> {
    let sources = connect
        .spec
        .sources
        .iter()
        .filter(|source| source.enabled)
        .map(source_id);
    sources.chain(
        connect
            .spec
            .sinks
            .iter()
            .filter(|sink| sink.enabled)
            .map(sink_id),
    )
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
