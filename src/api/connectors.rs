//! Sources and sinks of a `RivvenConnect`.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::common::{defaults, yes};

/// A connector that writes into a topic.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.tables) || self.tables.size() == 0 || !has(self.postgresCdc) || !has(self.postgresCdc.tables) || self.postgresCdc.tables.size() == 0").message("tables may be given in the source or in postgresCdc, not in both"),
    validation = Rule::new("[has(self.postgresCdc), has(self.mysqlCdc), has(self.http), has(self.datagen)].filter(x, x).size() <= 1").message("only one typed configuration may be given"),
    validation = Rule::new("!has(self.postgresCdc) || self.connector == 'postgres-cdc'").message("postgresCdc requires connector postgres-cdc"),
    validation = Rule::new("!has(self.mysqlCdc) || self.connector == 'mysql-cdc'").message("mysqlCdc requires connector mysql-cdc"),
    validation = Rule::new("!has(self.http) || self.connector == 'http'").message("http requires connector http"),
    validation = Rule::new("!has(self.datagen) || self.connector == 'datagen'").message("datagen requires connector datagen")
)]
pub struct SourceConnector {
    /// Unique name among the sources.
    #[schemars(
        length(min = 1, max = 63),
        regex(pattern = "^[a-zA-Z0-9]([a-zA-Z0-9._-]*[a-zA-Z0-9])?$")
    )]
    pub name: String,
    /// Type of the connector, such as `postgres-cdc`, `mysql-cdc`, `webhook`, `http`, `datagen`.
    #[schemars(length(min = 1, max = 63))]
    pub connector: String,
    /// Topic that the source writes to.
    #[schemars(length(min = 1, max = 255))]
    pub topic: String,
    /// Pattern for topic names, with placeholders such as `{schema}` and `{table}`.
    #[schemars(length(min = 1, max = 255))]
    pub topic_routing: Option<String>,
    /// Whether the connector runs.
    #[serde(default = "yes")]
    pub enabled: bool,
    /// Free-form configuration, with the worker's own keys.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    #[schemars(schema_with = "free_form")]
    pub config: Map<String, Value>,
    /// Secret whose keys become configuration.
    #[schemars(length(min = 1, max = 253))]
    pub config_secret_ref: Option<String>,
    /// Tables to capture.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 500))]
    pub tables: Vec<Table>,
    /// Settings of the topic, which is created before the worker starts.
    pub topic_config: Option<SourceTopic>,
    /// PostgreSQL change data capture.
    pub postgres_cdc: Option<PostgresCdc>,
    /// `MySQL` change data capture.
    pub mysql_cdc: Option<MysqlCdc>,
    /// Polls a URL.
    pub http: Option<HttpSource>,
    /// Generates records.
    pub datagen: Option<Datagen>,
    /// See `SourceConnector::unknown_field`.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// A connector that reads from topics.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("[has(self.s3), has(self.stdout), has(self.elasticsearch), has(self.httpSink)].filter(x, x).size() <= 1").message("only one typed configuration may be given"),
    validation = Rule::new("!has(self.s3) || self.connector == 's3'").message("s3 requires connector s3"),
    validation = Rule::new("!has(self.stdout) || self.connector == 'stdout'").message("stdout requires connector stdout"),
    validation = Rule::new("!has(self.elasticsearch) || self.connector == 'elasticsearch'").message("elasticsearch requires connector elasticsearch"),
    validation = Rule::new("!has(self.httpSink) || self.connector == 'http' || self.connector == 'http-webhook'").message("httpSink requires connector http")
)]
pub struct SinkConnector {
    /// Unique name among the sinks.
    #[schemars(
        length(min = 1, max = 63),
        regex(pattern = "^[a-zA-Z0-9]([a-zA-Z0-9._-]*[a-zA-Z0-9])?$")
    )]
    pub name: String,
    /// Type of the connector, such as `stdout`, `s3`, `http`.
    #[schemars(length(min = 1, max = 63))]
    pub connector: String,
    /// Topics that the sink reads; `*` matches any characters.
    #[schemars(length(min = 1, max = 100), inner(length(min = 1, max = 255)))]
    pub topics: Vec<String>,
    /// Consumer group that stores the sink's offsets.
    #[schemars(length(min = 1, max = 255))]
    pub consumer_group: String,
    /// Whether the connector runs.
    #[serde(default = "yes")]
    pub enabled: bool,
    /// Where to start without a committed offset.
    pub start_offset: Option<StartOffset>,
    /// The time for `startOffset: timestamp`, such as `2026-01-05T10:00:00Z` (RFC 3339).
    #[schemars(length(min = 1, max = 64))]
    pub start_time: Option<String>,
    /// Topic for records that the destination rejects. Without a dead-letter topic, the sink stops at the first
    /// rejected record. Needs `rivven-worker`.
    #[schemars(length(min = 1, max = 255))]
    pub dead_letter_topic: Option<String>,
    /// Free-form configuration, with the worker's own keys.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    #[schemars(schema_with = "free_form")]
    pub config: Map<String, Value>,
    /// Secret whose keys become configuration.
    #[schemars(length(min = 1, max = 253))]
    pub config_secret_ref: Option<String>,
    /// Rate limit of the sink.
    pub rate_limit: Option<RateLimit>,
    /// Object storage.
    pub s3: Option<S3Sink>,
    /// Standard output of the worker.
    pub stdout: Option<StdoutSink>,
    /// Elasticsearch. Needs `rivven-worker`.
    pub elasticsearch: Option<ElasticsearchSink>,
    /// Posts to a URL.
    pub http_sink: Option<HttpSink>,
}

/// Returns the schema of an object that preserves unknown fields.
pub(super) fn free_form(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
}

/// A table.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Table {
    /// Schema, or database.
    #[schemars(length(min = 1, max = 128))]
    pub schema: Option<String>,
    /// Table name. `*` applies this entry to every table that the source already captures.
    #[schemars(length(min = 1, max = 128))]
    pub table: String,
    /// Topic for this table, instead of the source's topic. Needs `rivven-worker`.
    #[schemars(length(min = 1, max = 255))]
    pub topic: Option<String>,
    /// Columns to capture. Needs `rivven-worker`, or `mysql-cdc` of the released worker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 500), inner(length(min = 1, max = 128)))]
    pub columns: Vec<String>,
    /// Columns to mask, each with its replacement value. Needs `rivven-worker`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 500))]
    pub column_masks: BTreeMap<String, String>,
    /// See `SourceConnector::unknown_field`.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// The topic of a source.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct SourceTopic {
    /// Number of partitions.
    #[schemars(range(min = 1, max = 1000))]
    pub partitions: Option<u32>,
    /// Replicas of each partition.
    #[schemars(range(min = 1, max = 99))]
    pub replication_factor: Option<u32>,
}

/// PostgreSQL change data capture.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct PostgresCdc {
    /// Replication slot.
    #[schemars(length(min = 1, max = 63))]
    pub slot_name: Option<String>,
    /// Publication.
    #[schemars(length(min = 1, max = 63))]
    pub publication: Option<String>,
    /// Whether the source takes an initial snapshot of the existing rows.
    pub snapshot_mode: Option<SnapshotMode>,
    /// Logical decoding plugin.
    #[schemars(length(min = 1, max = 63))]
    pub decoding_plugin: Option<String>,
    /// Tables to capture.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 500))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub tables: Vec<Table>,
    /// See `SourceConnector::unknown_field`.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// `MySQL` change data capture.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct MysqlCdc {
    /// Server ID that the connector uses as a replication client.
    #[schemars(range(min = 1, max = 4_294_967_295_i64))]
    pub server_id: Option<u32>,
    /// Whether the source takes an initial snapshot of the existing rows.
    pub snapshot_mode: Option<SnapshotMode>,
    /// Tables to capture.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 500))]
    pub tables: Vec<Table>,
    /// See `SourceConnector::unknown_field`.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// Whether the source takes an initial snapshot of the existing rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotMode {
    /// Once, at the first start.
    Initial,
    /// At every start.
    Always,
    /// Never.
    Never,
    /// At the first start, and again if changes are lost that the database no longer has.
    WhenNeeded,
    /// Only existing rows; then the source completes.
    InitialOnly,
}

/// Polls a URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct HttpSource {
    /// URL that is polled.
    #[schemars(length(min = 1, max = 2048))]
    pub url: String,
    /// Milliseconds between polls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4_294_967_295_i64))]
    pub poll_interval_ms: Option<u32>,
}

/// Generates records.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Datagen {
    /// Pattern of the records.
    #[schemars(length(min = 1, max = 63))]
    pub pattern: Option<String>,
    /// Records per second.
    #[schemars(range(min = 1, max = 4_294_967_295_i64))]
    pub events_per_second: Option<u32>,
    /// Total number of records, after which the source completes. Default: unlimited.
    #[schemars(range(min = 1, max = 9_007_199_254_740_991_i64))]
    pub max_events: Option<u64>,
    /// Seed of the generator.
    #[schemars(range(min = 0, max = 9_007_199_254_740_991_i64))]
    pub seed: Option<u64>,
}

/// Object storage.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct S3Sink {
    /// Bucket.
    #[schemars(length(min = 3, max = 63))]
    pub bucket: String,
    /// Prefix of the keys.
    #[schemars(length(min = 1, max = 512))]
    pub prefix: Option<String>,
    /// Region.
    #[schemars(length(min = 1, max = 63))]
    pub region: Option<String>,
    /// Endpoint of an S3-compatible store.
    #[schemars(length(min = 1, max = 2048))]
    pub endpoint: Option<String>,
    /// Format of the files.
    #[schemars(length(min = 1, max = 63))]
    pub format: Option<String>,
    /// Compression of the files.
    #[schemars(length(min = 1, max = 63))]
    pub compression: Option<String>,
    /// Partitioning of the files.
    #[schemars(length(min = 1, max = 63))]
    pub partitioning: Option<String>,
}

/// Standard output of the worker.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct StdoutSink {
    /// Format of a line.
    #[schemars(length(min = 1, max = 63))]
    pub format: Option<String>,
    /// Print topic, partition and offset too.
    pub include_metadata: Option<bool>,
}

/// Elasticsearch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ElasticsearchSink {
    /// URLs of the nodes.
    #[schemars(length(min = 1, max = 32), inner(length(min = 1, max = 2048)))]
    pub urls: Vec<String>,
    /// Index.
    #[schemars(length(min = 1, max = 255))]
    pub index: String,
}

/// Posts to a URL.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct HttpSink {
    /// URL that records are sent to.
    #[schemars(length(min = 1, max = 2048))]
    pub url: String,
    /// Method. Default: POST.
    #[schemars(length(min = 1, max = 16))]
    pub method: Option<String>,
    /// HTTP headers. Put secret values into the Secret that `configSecretRef` names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub headers: BTreeMap<String, String>,
    /// Records in one request.
    #[schemars(range(min = 1, max = 100_000))]
    pub batch_size: Option<u32>,
}

/// Where a sink starts without a committed offset. Default: `earliest`. A sink that runs with `latest` keeps that
/// value if you remove the field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum StartOffset {
    /// At the end.
    Latest,
    /// At the beginning.
    #[default]
    Earliest,
    /// At `startTime`.
    Timestamp,
}

/// Rate limit of a sink.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RateLimit {
    /// Records per second; 0 is no limit.
    #[serde(default = "no_limit")]
    #[schemars(range(min = 0, max = 9_007_199_254_740_991_i64))]
    pub events_per_second: u64,
    /// Maximum number of records in a burst.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 9_007_199_254_740_991_i64))]
    pub burst_capacity: Option<u64>,
}

defaults! {
    no_limit: u64 = 0_u64;
}

impl SourceConnector {
    /// Returns the path of the first field that the schema does not define.
    ///
    /// The schema preserves such fields wherever they could be a misspelled mask or list of tables. Otherwise
    /// Kubernetes would drop them for clients such as Helm 3, and the source would publish what they hide.
    pub(crate) fn unknown_field(&self) -> Option<String> {
        let first_in = |path: &str, unknown: &Map<String, Value>, tables: &[Table]| {
            let own = unknown.keys().next().map(|name| format!("{path}{name}"));
            own.or_else(|| {
                tables.iter().enumerate().find_map(|(index, table)| {
                    let name = table.unknown.keys().next()?;
                    Some(format!("{path}tables[{index}].{name}"))
                })
            })
        };
        let (postgres, mysql) = (self.postgres_cdc.as_ref(), self.mysql_cdc.as_ref());
        first_in("", &self.unknown, &self.tables)
            .or_else(|| postgres.and_then(|it| first_in("postgresCdc.", &it.unknown, &it.tables)))
            .or_else(|| mysql.and_then(|it| first_in("mysqlCdc.", &it.unknown, &it.tables)))
    }

    /// Returns `tables`, or else those of the connector's own block.
    pub(crate) fn captured_tables(&self) -> &[Table] {
        match (&self.postgres_cdc, &self.mysql_cdc) {
            (Some(cdc), _) if self.tables.is_empty() => &cdc.tables,
            (_, Some(cdc)) if self.tables.is_empty() => &cdc.tables,
            _ => &self.tables,
        }
    }

    /// The names and patterns of the topics that the spec lets the source write to.
    pub(crate) fn destinations(&self) -> Vec<String> {
        let free = ["tables", "include_tables"].iter();
        let free = free.filter_map(|key| self.config.get(*key)?.as_array());
        let free = free.flatten().map(|table| table["topic"].as_str());
        let typed = self.captured_tables().iter().map(|it| it.topic.as_deref());
        let routing = self.config.get("topic_routing").and_then(Value::as_str);
        let all = [Some(&*self.topic), self.topic_routing.as_deref(), routing];
        let pattern = |name: &str| {
            let placeholders = ["{database}", "{schema}", "{table}"].iter();
            placeholders.fold(name.to_owned(), |name, it| name.replace(it, "*"))
        };
        free.chain(typed)
            .chain(all)
            .flatten()
            .map(pattern)
            .collect()
    }
}
