//! Risks of connectors that run anyway.

use serde_json::Value;

use crate::api::RivvenConnectSpec;
use crate::broker::without_secrets;

/// How the names of credentials end, in lower case and without separators.
const CREDENTIALS: [&str; 14] = [
    "password",
    "passwd",
    "passphrase",
    "secret",
    "token",
    "apikey",
    "accesskey",
    "accountkey",
    "secretkey",
    "privatekey",
    "credentials",
    "credentialsjson",
    "authorization",
    "cookie",
];
/// How many fields a message names.
const MOST_NAMED: usize = 10;

/// The fields that contain credentials, without their values. Those of disabled connectors can be
/// read as well.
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

pub(super) fn is_credential(key: &str) -> bool {
    let key = key.to_ascii_lowercase().replace(['_', '-', '.'], "");
    CREDENTIALS.iter().any(|ending| key.ends_with(ending))
}

fn find<'a>(path: &mut Vec<&'a str>, value: &'a Value, found: &mut Vec<String>) {
    let report = |path: &[&str], found: &mut Vec<String>| {
        if found.len() < MOST_NAMED {
            found.push(format!("{} contains a credential", path.join(".")));
        }
    };
    match value {
        // A URL with a login.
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
