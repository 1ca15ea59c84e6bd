//! Refuses the settings that a connector lacks, or that its worker cannot run.

use rivven_contract::secret_words::is_credential;
use rivven_fsm::status::{Cause, Reason};
use serde_json::Value;

use super::image::{LAST_TESTED, USE_SHIPPED, is_newer, is_released, is_shipped};
use super::tables;
use super::text::Node;
use crate::api::RivvenConnectSpec;
use crate::api::connect::BUNDLED;
use crate::api::connectors::{SnapshotMode, SourceConnector, Table};

/// The placeholders that `topicRouting` allows.
const PLACEHOLDERS: &[&str] = &["database", "schema", "table"];

pub(super) fn refusal(message: impl Into<String>) -> Cause {
    Cause::new(Reason::ConnectorRefused, message)
}

pub(super) fn check_packing(source: &SourceConnector, image: &str) -> Result<(), Cause> {
    if !is_shipped(image) {
        return Err(refusal(format!(
            "pack_changes: this worker is not known to pack; {USE_SHIPPED}, or remove the setting"
        )));
    }
    // The operator looks for the setting in the spec when it checks other objects.
    if !source.config.contains_key("pack_changes") {
        return Err(refusal("pack_changes: move it from the Secret to config"));
    }
    Ok(())
}

/// Refuses a sink whose worker would deliver a pack as one change. `why` names the topic that has packs.
pub(crate) fn cannot_unpack(why: &str) -> Cause {
    refusal(format!(
        "{why}, and this worker cannot unpack them; {USE_SHIPPED}"
    ))
}

/// Refuses settings that crash the released worker with all its connectors, or that it silently
/// ignores. All were observed on 0.0.22.
pub fn check_source(source: &SourceConnector, image: &str, version: &str) -> Result<(), Cause> {
    if is_released(image) && is_newer(image, version) && tables::hide_columns(source) {
        return Err(refusal(format!(
            "tables: this release of the worker is not known to apply columns or columnMasks; {USE_SHIPPED}, or remove them"
        )));
    }
    if !is_released(image) || is_newer(image, version) {
        return Ok(());
    }
    match source.connector.as_str() {
        // The worker parses its connection string as a URL, and the failure ends the process.
        "postgres-cdc" => Err(refusal(format!(
            "postgres-cdc: the released worker ({LAST_TESTED}) cannot follow PostgreSQL and would crash, with every connector on it; {USE_SHIPPED}, or remove the source"
        ))),
        "mysql-cdc" => check_mysql(source),
        _ => Ok(()),
    }
}

fn check_mysql(source: &SourceConnector) -> Result<(), Cause> {
    let cdc = source.mysql_cdc.as_ref();
    let free = |key: &str| source.config.contains_key(key);
    let is_exact = |table: &Table| {
        let schema = table.schema.as_ref();
        schema.is_some_and(|schema| !schema.contains('*')) && !table.table.contains('*')
    };
    let snapshot = cdc
        .and_then(|cdc| cdc.snapshot_mode)
        .is_some_and(|mode| mode != SnapshotMode::Never);
    let lacks = [
        (
            !source.captured_tables().iter().all(is_exact) || free("include_tables"),
            format!(
                "tables: the released worker ({LAST_TESTED}) publishes nothing for a table without its schema, with a pattern, or in config.include_tables; list each table in tables, with its exact name and schema"
            ),
        ),
        (
            source.topic_routing.is_some() || free("topic_routing"),
            format!(
                "topicRouting: the released worker ({LAST_TESTED}) publishes every record to topic; remove it"
            ),
        ),
        (
            snapshot,
            format!(
                "mysqlCdc.snapshotMode: the released worker ({LAST_TESTED}) does not read existing rows; set never"
            ),
        ),
    ];
    lacks
        .into_iter()
        .find(|(is_set, _)| *is_set)
        .map_or(Ok(()), |(_, message)| {
            Err(refusal(format!("{message}, or {USE_SHIPPED}")))
        })
}

/// Returns the settings that the worker does not support. Any of them blocks the whole spec.
pub fn unsupported(spec: &RivvenConnectSpec) -> Vec<String> {
    if spec.image == BUNDLED {
        let why = "image: the operator does not know its own image, which has the bundled worker; start it with --backup-image, as its chart does";
        return vec![why.to_owned()];
    }
    if !spec.tls.enabled || !is_released(&spec.image) || is_newer(&spec.image, &spec.version) {
        return Vec::new();
    }
    // The worker has no crypto provider, so it panics and exits with code 0 (observed on 0.0.22).
    vec![format!(
        "tls: the released worker ({LAST_TESTED}) crashes at its first TLS connection; {USE_SHIPPED}, or remove tls"
    )]
}

pub(super) fn source_needs(connector: &str) -> &'static [&'static str] {
    match connector {
        "http" => &["url"],
        "postgres-cdc" => &["host", "database", "user", "password"],
        "mysql-cdc" => &["host", "user", "password"],
        _ => &[],
    }
}

pub(super) fn sink_needs(connector: &str) -> &'static [&'static str] {
    match connector {
        "http-webhook" => &["url"],
        "s3" => &["bucket"],
        _ => &[],
    }
}

pub(super) fn required(config: &Node, keys: &[&str]) -> Result<(), Cause> {
    let lacks: Vec<&str> = keys
        .iter()
        .copied()
        .filter(|key| config.at(&[key]).is_none())
        .collect();
    if lacks.is_empty() {
        return Ok(());
    }
    // Everybody with the role `view` can read `config`.
    let in_config = if lacks.iter().any(|key| is_credential(key)) {
        ""
    } else {
        "in config, or "
    };
    Err(refusal(format!(
        "{} is missing: give it {in_config}in the Secret that configSecretRef names",
        lacks.join(", ")
    )))
}

/// Refuses what would make the source listen elsewhere than its Service expects.
pub(super) fn check_webhook(config: &Node) -> Result<(), Cause> {
    if matches!(config.at(&["port"]), Some(Node::Variable { .. })) {
        return Err(refusal(
            "port: the Service needs it; set it in config, not in the Secret",
        ));
    }
    if config.at(&["address"]).is_some() {
        return Err(refusal(
            "address: the Service reaches the source at its pod's address; remove it",
        ));
    }
    Ok(())
}

/// An invalid value crashes the worker and all its connectors at startup (observed on 0.0.22).
pub(super) fn check_postgres(config: &Node) -> Result<(), Cause> {
    type Rule<'a> = (&'a str, &'a dyn Fn(&Value) -> bool, &'a str);
    let text = |value: &Value, max: usize| {
        value
            .as_str()
            .is_some_and(|t| !t.is_empty() && t.chars().count() <= max)
    };
    let number = |value: &Value, max: u64| {
        value
            .as_u64()
            .is_some_and(|number| (1..=max).contains(&number))
    };
    let texts = |value: &Value| {
        value
            .as_array()
            .is_some_and(|list| list.iter().all(Value::is_string))
    };
    let rules: [Rule<'_>; 15] = [
        ("host", &|v| text(v, 4096), "a text"),
        ("database", &|v| text(v, 4096), "a text"),
        ("user", &|v| text(v, 4096), "a text"),
        ("password", &Value::is_string, "a text"),
        (
            "slot_name",
            &|v| text(v, 63),
            "a string of at most 63 characters",
        ),
        (
            "publication_name",
            &|v| text(v, 63),
            "a string of at most 63 characters",
        ),
        ("port", &|v| number(v, 65535), "a port"),
        (
            "connect_timeout_secs",
            &|v| number(v, 300),
            "a number from 1 to 300",
        ),
        (
            "heartbeat_interval_secs",
            &|v| number(v, 3600),
            "a number from 1 to 3600",
        ),
        ("schemas", &texts, "a list of strings"),
        ("tables", &texts, "a list of strings"),
        ("auto_create_slot", &Value::is_boolean, "true or false"),
        (
            "auto_create_publication",
            &Value::is_boolean,
            "true or false",
        ),
        ("drop_slot_on_stop", &Value::is_boolean, "true or false"),
        ("topic_routing", &Value::is_string, "a text"),
    ];
    for (key, is_valid, what) in rules {
        let wrong = match config.at(&[key]) {
            None | Some(Node::Variable { .. }) => false,
            Some(Node::Plain(value)) => !is_valid(value),
            Some(Node::Map(_)) => true,
        };
        if wrong {
            return Err(refusal(format!("config.{key}: must be {what}")));
        }
    }
    match config.at(&["topic_routing"]) {
        Some(Node::Plain(Value::String(pattern))) => check_routing(pattern),
        _ => Ok(()),
    }
}

pub(super) fn check_routing(pattern: &str) -> Result<(), Cause> {
    let wrong = |what: &str| Err(refusal(format!("topicRouting: {pattern:?} {what}")));
    let mut rest = pattern;
    while let Some(at) = rest.find(['{', '}']) {
        let Some((name, after)) = rest[at..]
            .strip_prefix('{')
            .and_then(|inner| inner.split_once('}'))
        else {
            return wrong("has an unmatched brace");
        };
        if !PLACEHOLDERS.contains(&name) {
            return wrong(&format!(
                "has a placeholder other than {}",
                PLACEHOLDERS.join(", ")
            ));
        }
        rest = after;
    }
    let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '{' | '}');
    if pattern.chars().all(legal) {
        Ok(())
    } else {
        wrong("has characters that are not allowed in a topic name")
    }
}
