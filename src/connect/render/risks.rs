//! Finds risks in a spec that cause a warning but do not stop a connector.

use rivven_contract::secret_words::is_credential;
use serde_json::Value;

use super::connector_type::ConnectorType;
use super::image::{LAST_TESTED, has_released_name, is_newer};
use crate::api::RivvenConnectSpec;
use crate::api::connectors::SinkConnector;
use crate::broker::without_secrets;

const MAX_REPORTED_FIELDS: usize = 10;

/// Names the fields that contain credentials. Disabled connectors expose theirs too.
pub(crate) fn credentials(spec: &RivvenConnectSpec) -> Vec<String> {
    let mut found = Vec::new();
    for source in &spec.sources {
        let name = format!("sources[{}]", source.name);
        find(
            &mut vec![&name],
            &serde_json::json!({ "config": source.config, "http": source.http }),
            &mut found,
        );
    }
    for sink in &spec.sinks {
        let name = format!("sinks[{}]", sink.name);
        find(
            &mut vec![&name],
            &serde_json::json!({ "config": sink.config, "httpSink": sink.http_sink }),
            &mut found,
        );
    }
    found
}

/// Names the sinks for which the released worker loses records.
pub(crate) fn losses(spec: &RivvenConnectSpec) -> Vec<String> {
    if !has_released_name(&spec.image) || is_newer(&spec.image, &spec.version) {
        return Vec::new();
    }
    let loss = |has: fn(&SinkConnector) -> bool, what: &str| {
        let sinks = spec.sinks.iter().filter(|sink| sink.enabled && has(sink));
        let names: Vec<&str> = sinks.map(|sink| sink.name.as_str()).collect();
        (!names.is_empty()).then(|| {
            format!(
                "sinks[{}]: the released worker ({LAST_TESTED}) {what}",
                names.join(", ")
            )
        })
    };
    let losses = [
        loss(
            |sink| ConnectorType::of_sink(sink).is_bucket_sink(),
            "overwrites its own objects, and commits the offsets of the lost records",
        ),
        loss(
            |sink| ConnectorType::of_sink(sink).is_http_sink(),
            "skips records while the receiver is unavailable",
        ),
        loss(
            |sink| {
                sink.s3.as_ref().is_some_and(|s3| {
                    s3.format.as_deref() == Some("parquet")
                        && s3.compression.as_deref() == Some("gzip")
                })
            },
            "compresses the whole Parquet file with gzip, so Parquet readers cannot open it",
        ),
    ];
    losses.into_iter().flatten().collect()
}

fn find<'a>(path: &mut Vec<&'a str>, value: &'a Value, found: &mut Vec<String>) {
    let report = |path: &[&str], found: &mut Vec<String>| {
        if found.len() < MAX_REPORTED_FIELDS {
            found.push(format!("{} contains a credential", path.join(".")));
        }
    };
    match value {
        Value::String(text) if text.contains("PRIVATE KEY-----") => report(path, found),
        // A URL with credentials.
        Value::String(text) if without_secrets(text, &[]) != *text => report(path, found),
        Value::Array(items) => items.iter().for_each(|item| find(path, item, found)),
        Value::Object(fields) => {
            for (key, field) in fields {
                path.push(key);
                let is_set =
                    field.is_number() || field.as_str().is_some_and(|text| !text.is_empty());
                if is_set && is_credential(key) {
                    report(path, found);
                } else {
                    find(path, field, found);
                }
                path.pop();
            }
        }
        _ => {}
    }
}
