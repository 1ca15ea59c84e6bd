//! Which worker has which type of connector.

use rivven_fsm::connect::Role;

use super::image::{LAST_TESTED, RELEASED_IMAGE, USE_SHIPPED, is_released, is_shipped};
use crate::api::connectors::{SinkConnector, SourceConnector};

/// The connectors of the released worker (0.0.22), built with all features.
const SOURCES: &[&str] = &[
    "datagen",
    "http",
    "kafka",
    "mqtt",
    "mysql-cdc",
    "postgres-cdc",
    "pubsub",
    "rdbc-source",
    "sqlserver-cdc",
    "sqs",
];
const SINKS: &[&str] = &[
    "azure-blob",
    "bigquery",
    "clickhouse",
    "databricks",
    "delta-lake",
    "gcs",
    "http-webhook",
    "iceberg",
    "kafka",
    "object-storage",
    "pinecone",
    "qdrant",
    "rdbc-sink",
    "redshift",
    "s3",
    "s3-vectors",
    "snowflake",
    "sqs",
    "stdout",
];
/// The connectors of `rivven-worker`.
const SHIPPED_SOURCES: &[&str] = &["datagen", "http", "mysql-cdc", "postgres-cdc", "webhook"];
const SHIPPED_SINKS: &[&str] = &[
    "azure",
    "azure-blob",
    "elasticsearch",
    "gcs",
    "http-webhook",
    "s3",
    "stdout",
];

/// The type of a connector, by the name that the workers have for it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConnectorType<'a> {
    role: Role,
    pub name: &'a str,
}

impl<'a> ConnectorType<'a> {
    pub(crate) fn of_source(source: &'a SourceConnector) -> Self {
        Self {
            role: Role::Source,
            name: &source.connector,
        }
    }

    pub(crate) fn of_sink(sink: &'a SinkConnector) -> Self {
        // The worker's `http` sink has no headers or retries. The documented one is `http-webhook`.
        let name = match sink.connector.as_str() {
            "http" => "http-webhook",
            other => other,
        };
        Self {
            role: Role::Sink,
            name,
        }
    }

    /// Returns the types with this role that the released worker has, and those that `rivven-worker` has.
    const fn lists(self) -> [&'static [&'static str]; 2] {
        match self.role {
            Role::Source => [SOURCES, SHIPPED_SOURCES],
            Role::Sink => [SINKS, SHIPPED_SINKS],
        }
    }

    pub(crate) fn is_released(self) -> bool {
        let [released, _] = self.lists();
        released.contains(&self.name)
    }

    pub(crate) fn is_shipped(self) -> bool {
        let [_, shipped] = self.lists();
        shipped.contains(&self.name)
    }

    pub(super) fn is_bucket_sink(self) -> bool {
        let buckets = ["azure", "azure-blob", "gcs", "object-storage", "s3"];
        self.role == Role::Sink && buckets.contains(&self.name)
    }

    pub(super) fn is_http_sink(self) -> bool {
        self.role == Role::Sink && self.name == "http-webhook"
    }

    /// Whether the released worker loses records with it.
    pub(crate) fn is_lossy(self) -> bool {
        self.is_bucket_sink()
            || self.is_http_sink()
            || (self.role == Role::Source && self.name == "mysql-cdc")
    }

    /// Refuses a type that the worker in this image is known to lack.
    pub(super) fn check(self, image: &str) -> Result<(), String> {
        let [released, shipped] = self.lists();
        let all = if is_shipped(image) { shipped } else { released };
        if all.contains(&self.name) || !(is_shipped(image) || is_released(image)) {
            return Ok(());
        }
        let remedy = if self.is_shipped() {
            format!("To run it, {USE_SHIPPED}")
        } else if self.is_released() {
            format!(
                "To run it, put it into a RivvenConnect of its own, with the image {RELEASED_IMAGE}:{LAST_TESTED}"
            )
        } else {
            "An image of your own may have others".to_owned()
        };
        Err(format!(
            "connector: the worker has no {}; it has {}. {remedy}",
            self.name,
            all.join(", ")
        ))
    }
}
