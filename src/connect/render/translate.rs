//! Translates a connector's spec into worker configuration, with secrets as environment variables.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, Utc};
use rivven_contract::trim::trim;
use rivven_fsm::connect::{Connector, Role};
use rivven_fsm::status::Cause;
use serde_json::{Map, Value, json};

use super::checks::{self, refusal};
use super::connector_type::ConnectorType;
pub use super::image::RELEASED_IMAGE;
use super::image::{USE_SHIPPED, is_shipped};
use super::text::{Node, escaped};
use super::{tables, webhook};
use crate::api::connectors::{SinkConnector, SnapshotMode, SourceConnector, StartOffset};
use crate::broker::topic_config;

/// The data of a Secret, by key.
pub type SecretData = BTreeMap<String, Vec<u8>>;

/// The worker configuration of a connector.
#[derive(Clone, Debug, PartialEq)]
pub struct Translated {
    /// Its entry under `sources` or `sinks`.
    pub entry: Node,
    /// The environment variables that the entry refers to, escaped for substitution.
    pub variables: BTreeMap<String, String>,
    /// The connector is finite, and its worker exits with it. On a shared worker it would stop the
    /// other connectors, and run again when they restart.
    pub ends: bool,
}

impl Translated {
    /// Has the bundled worker read a topic from its first record, if it has none from before this time.
    pub(crate) fn read_new_topics(&mut self, since: DateTime<Utc>) {
        self.entry.put(&["new_topics_since"], json!(since).into());
    }

    /// Whether this is a sink that builds tables from the first record of its topics: a lake, or a search index
    /// that is not a log.
    pub(crate) fn builds_tables(&self) -> bool {
        let text = |path: &[&str]| match self.entry.at(path) {
            Some(Node::Plain(value)) => value.as_str(),
            _ => None,
        };
        let has_date = |index: &str| index.contains("{date}") || index.starts_with('<');
        let is_log = text(&["config", "document_id"]) == Some("offset")
            || text(&["config", "index"]).is_some_and(has_date);
        let keeps_rows = text(&["connector"]) == Some("elasticsearch")
            && text(&["start_offset"]) == Some("earliest")
            && !is_log;
        keeps_rows || text(&["config", "layout"]) == Some("tables")
    }

    /// Has a source of the bundled worker copy its tables once for each of these consumer groups, if the topics
    /// that the group reads have lost their beginning.
    pub(crate) fn copy_for(&mut self, groups: &BTreeMap<&str, BTreeSet<&str>>) {
        self.entry.put(&["copy_for_groups"], json!(groups).into());
    }

    /// Tells the bundled worker which settings come from this Secret, so that its errors can say so.
    pub(crate) fn name_secret(&mut self, name: &str) {
        let Some(Node::Map(config)) = self.entry.at(&["config"]) else {
            return;
        };
        let keys = config
            .iter()
            .filter_map(|(key, node)| node.has_variable().then_some(key));
        let origin = json!({ "name": name, "keys": keys.collect::<Vec<_>>() });
        self.entry.put(&["from_secret"], origin.into());
    }
}

const NUMERIC_KEYS: &[&str] = &["port", "server_id"];
const MAX_SECRET_KEY_LEN: usize = 253;

/// Translates a source into worker configuration.
pub fn source(
    source: &SourceConnector,
    image: &str,
    secret: Option<&SecretData>,
) -> Result<Translated, Cause> {
    if let Some(field) = source.unknown_field() {
        return Err(refusal(format!(
            "{field:.100}: unknown field; correct or remove it. `kubectl explain rivvenconnect.spec.sources --recursive` lists the fields"
        )));
    }
    ConnectorType::of_source(source)
        .check(image)
        .map_err(refusal)?;
    let id = Connector {
        role: Role::Source,
        name: source.name.clone(),
    };
    let mut typed = Map::new();
    let cdc = matches!(source.connector.as_str(), "postgres-cdc" | "mysql-cdc");
    if let Some(pattern) = &source.topic_routing {
        if !cdc {
            return Err(refusal(
                "topicRouting: the worker routes the records of postgres-cdc and mysql-cdc only; remove it",
            ));
        }
        checks::check_routing(pattern)?;
        typed.insert("topic_routing".to_owned(), json!(pattern));
    }
    let tables = tables::config(source, image).map_err(refusal)?;
    typed.extend(tables.clone());
    source_fields(source, &mut typed)?;
    let (config, variables) =
        config(
            &id,
            Value::Object(typed),
            &source.config,
            secret,
            |key| match key {
                "publication" if source.connector == "postgres-cdc" => vec!["publication_name"],
                other => other.split('.').collect(),
            },
        )?;
    let is_overridden =
        |(key, value): &(String, Value)| config.at(&[key]) != Some(&value.clone().into());
    if tables::hide_columns(source)
        && let Some((key, _)) = tables.into_iter().find(is_overridden)
    {
        return Err(refusal(format!(
            "tables: {key} in config or in the Secret would replace columns and columnMasks; remove it there"
        )));
    }
    if config.at(&["pack_changes"]).is_some() {
        checks::check_packing(source, image)?;
    }
    let ends = is_finite(source, &config);
    // `rivven-worker` takes the other settings from a connection URL.
    if !(cdc && is_shipped(image) && has_url(source, secret)) {
        checks::required(&config, checks::source_needs(&source.connector))?;
    }
    // `rivven-worker` checks its settings itself, and fails only the one connector.
    if source.connector == "postgres-cdc" && !is_shipped(image) {
        checks::check_postgres(&config)?;
    }
    if source.connector == webhook::CONNECTOR && is_shipped(image) {
        checks::check_webhook(&config)?;
    }
    let mut entry: Node = json!({ "connector": source.connector, "topic": source.topic }).into();
    if let Some(topic) = &source.topic_config {
        let topic_config = json!({ "partitions": topic.partitions, "replication_factor": topic.replication_factor });
        entry.put(&["topic_config"], topic_config.into());
    }
    entry.put(&["config"], config);
    Ok(Translated {
        entry,
        variables,
        ends,
    })
}

/// Translates a sink that reads `topics` into worker configuration.
pub fn sink(
    sink: &SinkConnector,
    image: &str,
    topics: &[String],
    secret: Option<&SecretData>,
) -> Result<Translated, Cause> {
    let connector_type = ConnectorType::of_sink(sink);
    connector_type.check(image).map_err(refusal)?;
    let connector = connector_type.name;
    let id = Connector {
        role: Role::Sink,
        name: sink.name.clone(),
    };
    let mut typed = Map::new();
    let shipped = is_shipped(image);
    sink_fields(sink, shipped, &mut typed)?;
    let (config, variables) = config(&id, Value::Object(typed), &sink.config, secret, |key| {
        secret_path(connector, shipped, key)
    })?;
    checks::required(&config, checks::sink_needs(connector))?;
    let start = match start_time(sink)? {
        Some(time) if shipped => json!({ "timestamp": time }),
        // The operator commits the offsets. The released worker would use that of partition 0 for all.
        Some(_) => json!(StartOffset::Earliest),
        None => json!(sink.start_offset.unwrap_or_default()),
    };
    let mut entry: Node = json!({
        "connector": connector,
        "topics": topics,
        "consumer_group": sink.consumer_group,
        "start_offset": start,
        // The worker commits only when its record count happens to be a multiple of this.
        "offset_commit_interval": 1,
    })
    .into();
    if let Some(topic) = &sink.dead_letter_topic {
        if !shipped {
            return Err(refusal(format!(
                "deadLetterTopic: this worker is not known to use one; {USE_SHIPPED}, or remove the field"
            )));
        }
        topic_config::check_name(topic)
            .map_err(|why| refusal(format!("deadLetterTopic: {why}")))?;
        entry.put(&["dead_letter_topic"], json!(topic).into());
    }
    if let Some(limit) = sink
        .rate_limit
        .as_ref()
        .filter(|limit| limit.events_per_second > 0)
    {
        let mut rate = json!({ "events_per_second": limit.events_per_second });
        if let Some(burst) = limit.burst_capacity {
            rate["burst_capacity"] = json!(burst);
        }
        entry.put(&["rate_limit"], rate.into());
    }
    entry.put(&["config"], config);
    Ok(Translated {
        entry,
        variables,
        ends: false,
    })
}

/// Translates a sink for the bundled worker, which matches patterns itself.
pub(crate) fn sink_with_patterns(
    connector: &SinkConnector,
    image: &str,
    secret: Option<&SecretData>,
) -> Result<Translated, Cause> {
    let mut topics = connector.topics.clone();
    topics.sort();
    topics.dedup();
    sink(connector, image, &topics, secret)
}

/// Returns where a key of a sink's Secret goes in its configuration.
fn secret_path<'a>(connector: &str, shipped: bool, key: &'a str) -> Vec<&'a str> {
    match (connector, key) {
        ("s3", "region" | "endpoint" | "access_key_id" | "secret_access_key") => vec!["s3", key],
        ("s3", "session_token") if shipped => vec!["s3", key],
        ("gcs", "endpoint" | "service_account_key") if shipped => vec!["gcs", key],
        ("azure" | "azure-blob", "endpoint" | "account" | "access_key" | "sas_token")
            if shipped =>
        {
            vec!["azure", key]
        }
        _ => key.split('.').collect(),
    }
}

/// Returns the time at which a sink with `startOffset: timestamp` starts.
pub(crate) fn start_time(sink: &SinkConnector) -> Result<Option<DateTime<Utc>>, Cause> {
    const FORM: &str = "a time with its zone, such as 2026-01-05T10:00:00Z";
    match (sink.start_offset.unwrap_or_default(), &sink.start_time) {
        (StartOffset::Timestamp, Some(time)) => DateTime::parse_from_rfc3339(time.trim())
            .map(|time| Some(time.to_utc()))
            .map_err(|_| refusal(format!("startTime: {time:?} is not {FORM}"))),
        (StartOffset::Timestamp, None) => Err(refusal(format!(
            "startOffset: timestamp needs startTime; set it to {FORM}"
        ))),
        (_, Some(_)) => Err(refusal(
            "startTime: applies only with startOffset: timestamp; set that, or remove startTime",
        )),
        (_, None) => Ok(None),
    }
}

fn source_fields(source: &SourceConnector, typed: &mut Map<String, Value>) -> Result<(), Cause> {
    let mut set = |key: &str, value: Value| {
        if !value.is_null() {
            typed.insert(key.to_owned(), value);
        }
    };
    if let Some(cdc) = &source.postgres_cdc {
        if cdc
            .decoding_plugin
            .as_ref()
            .is_some_and(|plugin| plugin != "pgoutput")
        {
            return Err(refusal(
                "postgresCdc.decodingPlugin: the worker decodes pgoutput only; set it, or remove it",
            ));
        }
        set("slot_name", json!(cdc.slot_name));
        set("publication_name", json!(cdc.publication));
        set("snapshot", snapshot(cdc.snapshot_mode));
    }
    if let Some(cdc) = &source.mysql_cdc {
        set("server_id", json!(cdc.server_id));
        set("snapshot", snapshot(cdc.snapshot_mode));
    }
    if let Some(http) = &source.http {
        set("url", json!(http.url));
        set("poll_interval_ms", json!(http.poll_interval_ms));
    }
    if let Some(datagen) = &source.datagen {
        set("pattern", json!(datagen.pattern));
        set("events_per_second", json!(datagen.events_per_second));
        set("max_events", json!(datagen.max_events));
        set("seed", json!(datagen.seed));
    }
    Ok(())
}

fn snapshot(mode: Option<SnapshotMode>) -> Value {
    mode.map_or(Value::Null, |mode| json!({ "mode": mode }))
}

fn sink_fields(
    sink: &SinkConnector,
    shipped: bool,
    typed: &mut Map<String, Value>,
) -> Result<(), Cause> {
    let mut set = |key: &str, value: Value| {
        if !value.is_null() {
            typed.insert(key.to_owned(), value);
        }
    };
    if let Some(elasticsearch) = &sink.elasticsearch {
        if !shipped {
            return Err(refusal(format!(
                "elasticsearch: the operator does not know this worker's settings for it; give them in config, or {USE_SHIPPED}"
            )));
        }
        set("urls", json!(elasticsearch.urls));
        set("index", json!(elasticsearch.index));
    }
    if sink.connector == "stdout" {
        // Its log is read by programs.
        set("color", json!(false));
    }
    if let Some(stdout) = &sink.stdout {
        set("format", json!(stdout.format));
        set("include_metadata", json!(stdout.include_metadata));
    }
    if let Some(http) = &sink.http_sink {
        set("url", json!(http.url));
        set(
            "method",
            json!(http.method.as_ref().map(|method| method.to_uppercase())),
        );
        if !http.headers.is_empty() {
            set("headers", json!(http.headers));
        }
        set("batch_size", json!(http.batch_size));
    }
    if let Some(s3) = &sink.s3 {
        let (formats, compressions): (&[&str], &[&str]) = if shipped {
            (&["jsonl", "parquet"], &["none", "gzip", "zstd"])
        } else {
            (
                &["json", "jsonl", "avro", "csv", "parquet"],
                &["none", "gzip"],
            )
        };
        for (field, value, allowed) in [
            ("format", &s3.format, formats),
            ("compression", &s3.compression, compressions),
            (
                "partitioning",
                &s3.partitioning,
                &["none", "day", "hour"][..],
            ),
        ] {
            if let Some(value) = value
                .as_ref()
                .filter(|value| !allowed.contains(&value.as_str()))
            {
                return Err(refusal(format!(
                    "s3.{field}: this worker is not known to write {value}; set one of {}",
                    allowed.join(", ")
                )));
            }
            set(field, json!(value));
        }
        set("bucket", json!(s3.bucket));
        set("prefix", json!(s3.prefix));
        let store: Map<String, Value> = [("region", &s3.region), ("endpoint", &s3.endpoint)]
            .into_iter()
            .filter_map(|(key, value)| value.as_ref().map(|value| (key.to_owned(), json!(value))))
            .collect();
        if !store.is_empty() {
            set("s3", Value::Object(store));
        }
    }
    Ok(())
}

/// Merges, in rising precedence, typed fields, free-form `config` and Secret keys (as variables).
fn config<'a>(
    id: &Connector,
    typed: Value,
    free: &Map<String, Value>,
    secret: Option<&'a SecretData>,
    path: impl Fn(&'a str) -> Vec<&'a str>,
) -> Result<(Node, BTreeMap<String, String>), Cause> {
    let mut config: Node = typed.into();
    config.overlay(Value::Object(free.clone()).into());
    let mut variables = BTreeMap::new();
    for (key, bytes) in secret.into_iter().flatten() {
        let Ok(value) = std::str::from_utf8(bytes) else {
            return Err(refusal(format!(
                "configSecretRef: the value of {key} is not text"
            )));
        };
        let path = path(key);
        let bare = path.last().is_some_and(|last| NUMERIC_KEYS.contains(last));
        if bare && value.parse::<u32>().is_err() {
            let hint = if trim(value) == value {
                ""
            } else {
                "; remove the line break, white space or byte-order mark around it"
            };
            return Err(refusal(format!(
                "configSecretRef: the value of {key} is not a number{hint}"
            )));
        }
        let name = variable(id, key);
        if name.len() > MAX_SECRET_KEY_LEN {
            return Err(refusal(format!(
                "configSecretRef: the key {key} is too long for a variable of the worker"
            )));
        }
        config.put(
            &path,
            Node::Variable {
                name: name.clone(),
                bare,
            },
        );
        variables.insert(name, escaped(value));
    }
    Ok((config, variables))
}

/// Returns the variable name for a key of a connector's Secret. Names cannot collide: letters and
/// digits are kept, and an underscore is followed by another, by a byte in hex, or by `KEY_`.
pub fn variable(id: &Connector, key: &str) -> String {
    let plain = |text: &str| -> String {
        text.bytes()
            .map(|byte| match byte {
                b'_' => "__".to_owned(),
                b if b.is_ascii_alphanumeric() => char::from(b).to_string(),
                other => format!("_{other:02x}"),
            })
            .collect()
    };
    format!(
        "{}_KEY_{}_KEY_{}",
        id.role.as_str().to_uppercase(),
        plain(&id.name),
        plain(key)
    )
}

/// Reverses [`variable`]. `prefix` is the connector's variable for the empty key.
pub(crate) fn key_of_variable(prefix: &str, name: &str) -> Option<String> {
    let (mut rest, mut key) = (name.strip_prefix(prefix)?, String::new());
    while let Some((plain, escape)) = rest.split_once('_') {
        key.push_str(plain);
        if let Some(after) = escape.strip_prefix('_') {
            key.push('_');
            rest = after;
        } else {
            let (hex, after) = escape.split_at_checked(2)?;
            key.push(u8::from_str_radix(hex, 16).ok()?.into());
            rest = after;
        }
    }
    Some(key + rest)
}

fn is_finite(source: &SourceConnector, config: &Node) -> bool {
    let set = |path: &[&str]| match config.at(path) {
        Some(Node::Plain(value)) => value.clone(),
        _ => Value::Null,
    };
    match source.connector.as_str() {
        "datagen" => set(&["max_events"])
            .as_u64()
            .is_some_and(|events| events > 0),
        "postgres-cdc" | "mysql-cdc" => set(&["snapshot", "mode"]) == "initial_only",
        _ => false,
    }
}

fn has_url(source: &SourceConnector, secret: Option<&SecretData>) -> bool {
    let host = match secret.and_then(|secret| secret.get("host")) {
        Some(bytes) => str::from_utf8(bytes).ok(),
        None => source.config.get("host").and_then(Value::as_str),
    };
    host.is_some_and(|host| host.contains("://"))
}
