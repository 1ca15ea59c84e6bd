//! Runs a worker with the configuration that the operator writes.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use rivven_fsm::connect::{Connector, Role};
use rivven_operator::api::RivvenConnectSpec;
use rivven_operator::connect::render::{self, checks, translate};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

/// A `configSecretRef` of the spec holds the Secret itself, as `key=value key=value`.
pub(crate) fn configured(worker: &Path, broker: &str, mut spec: Value) -> (Command, NamedTempFile) {
    spec["clusterRef"] = json!({ "name": "x" });
    spec["settings"] = json!({ "health": { "enabled": false }, "metrics": { "enabled": false } });
    let spec: RivvenConnectSpec = serde_json::from_value(spec).unwrap();
    let secret = |entries: &Option<String>| -> translate::SecretData {
        let entries = entries.iter().flat_map(|all| all.split(' '));
        entries
            .filter_map(|entry| entry.split_once('='))
            .map(|(key, value)| (key.into(), value.into()))
            .collect()
    };
    let id = |role, name: &str| Connector {
        role,
        name: name.to_owned(),
    };
    let mut all = BTreeMap::new();
    for source in &spec.sources {
        checks::check_source(source, &spec.image, &spec.version).unwrap();
        let secret = secret(&source.config_secret_ref);
        let entry = translate::source(source, &spec.image, Some(&secret));
        all.insert(id(Role::Source, &source.name), entry.unwrap());
    }
    for sink in &spec.sinks {
        let secret = secret(&sink.config_secret_ref);
        let entry = translate::sink(sink, &spec.image, &sink.topics, Some(&secret));
        all.insert(id(Role::Sink, &sink.name), entry.unwrap());
    }
    let runs = [(0, all.keys().cloned().collect())].into();
    let rendered = &render::files(&spec, broker, None, &runs, &all)[&0];
    let (mut command, file) = (Command::new(worker), NamedTempFile::new().unwrap());
    std::fs::write(&file, &rendered.text).unwrap();
    command
        .env_clear()
        .envs(&rendered.variables)
        .arg("--config")
        .arg(file.path());
    (command, file)
}
