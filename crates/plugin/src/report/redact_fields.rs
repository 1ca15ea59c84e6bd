//! Redacts secrets in objects by their field. Every free-form value is redacted, even a harmless one.

use std::collections::BTreeSet;

use rivven_operator::names;
use serde_json::{Map, Value};

use super::redact_text::{Cleaner, OUT, names_a_secret};

/// Fields that hold free-form user input, wherever they occur.
const FREE: [&str; 8] = [
    "columnMasks",
    "endpoint",
    "headers",
    "options",
    "parameters",
    "url",
    "urls",
    "volumeAttributes",
];
/// Fields that may hold anything in a container that the operator did not create.
const COMMANDS: [&str; 6] = [
    "args",
    "command",
    "lifecycle",
    "livenessProbe",
    "readinessProbe",
    "startupProbe",
];
/// The names of the containers that the operator creates, and of its own container.
const OWN: [&str; 2] = [names::CONTAINER, "operator"];
/// The prefix of the broker variables that only the operator may set.
const BROKER: &str = "RIVVEN_";
/// The other variables that the operator and its chart set.
const SETTINGS: [&str; 13] = [
    "BACKUP_IMAGE",
    "BROKER_ACCESS",
    "CLUSTER_DOMAIN",
    "HEALTH_ADDR",
    "LEADER_ELECTION",
    "LEASE_NAME",
    "LOG_FORMAT",
    "METRICS_ADDR",
    "NO_COLOR",
    "RESYNC_SECONDS",
    "RUST_LOG",
    "VOLUME_FIGURES_ACCOUNT",
    "WATCH_NAMESPACE",
];
/// The prefix of the operator's annotations, which hold at most hashes of secrets.
const OPERATOR: &str = "rivven.io";
/// Prefixes of annotations that only describe an object's use. Other annotations may hold anything.
const ANNOTATORS: [&str; 7] = [
    "batch.kubernetes.io",
    "deployment.kubernetes.io",
    "meta.helm.sh",
    "pv.kubernetes.io",
    "service.beta.kubernetes.io",
    "storageclass.kubernetes.io",
    "volume.kubernetes.io",
];
/// The minimum length of a value to search for. Shorter values also occur in harmless words.
const SHORTEST: usize = 6;
/// The minimum length of a part of a value to search for.
const SHORTEST_PART: usize = 10;

/// The fields and values that were redacted in objects.
#[derive(Debug, Default)]
pub struct Taken {
    /// The paths of the redacted fields.
    pub places: Vec<String>,
    /// The values that may also occur elsewhere, such as in a log.
    values: BTreeSet<String>,
}

impl Taken {
    /// Returns a cleaner for the redacted values. Skips values that occur in the names or labels of
    /// `objects`, because those are public.
    pub fn cleaner<'a>(&self, objects: impl Iterator<Item = &'a Value>) -> Cleaner {
        let mut public = BTreeSet::new();
        for object in objects {
            let metadata = &object["metadata"];
            let labels = metadata["labels"]
                .as_object()
                .into_iter()
                .flat_map(Map::values);
            public.extend(
                labels
                    .chain([&metadata["name"], &metadata["namespace"]])
                    .filter_map(Value::as_str),
            );
        }
        let is_secret = |value: &&str| !public.iter().any(|public| public.contains(value));
        Cleaner::new(self.values.iter().map(String::as_str).filter(is_secret))
    }

    /// Redacts everything in `value` that may be secret. `at`: the path of `value`.
    pub fn out_of(&mut self, value: &mut Value, at: &str) {
        match value {
            Value::Object(fields) => self.out_of_fields(fields, at),
            Value::Array(items) => {
                // In `--password VALUE`, the secret is the next argument.
                let mut is_next = false;
                for (index, item) in items.iter_mut().enumerate() {
                    let at = format!("{at}[{index}]");
                    if std::mem::take(&mut is_next) {
                        self.take(item, &at, true);
                    }
                    let asks = |flag: &str| {
                        flag.starts_with('-') && !flag.contains('=') && names_a_secret(flag)
                    };
                    is_next = item.as_str().is_some_and(asks);
                    self.out_of(item, &at);
                }
            }
            _ => {}
        }
    }

    fn out_of_fields(&mut self, fields: &mut Map<String, Value>, at: &str) {
        let is_connector = fields.contains_key("connector");
        let is_container = fields.contains_key("image") && fields.contains_key("name");
        let is_own = is_container
            && fields["name"]
                .as_str()
                .is_some_and(|name| OWN.contains(&name));
        for (name, value) in fields {
            let at = format!("{at}.{name}");
            match name.as_str() {
                "env" => self.out_of_variables(value, &at, is_own),
                "annotations" | "podAnnotations" => self.out_of_annotations(value, &at),
                "data" | "binaryData" => self.out_of_files(value, &at),
                "config" if is_connector => self.take_texts(value, &at),
                command if is_container && !is_own && COMMANDS.contains(&command) => {
                    self.take_texts(value, &at);
                }
                free if FREE.contains(&free) => self.take_texts(value, &at),
                secret if names_a_secret(secret) && (value.is_string() || value.is_number()) => {
                    self.take(value, &at, true);
                }
                _ => self.out_of(value, &at),
            }
        }
    }

    /// Redacts the environment variables of a container or a spec.
    fn out_of_variables(&mut self, variables: &mut Value, at: &str, is_own: bool) {
        for variable in variables.as_array_mut().into_iter().flatten() {
            let name = variable["name"].as_str().unwrap_or_default().to_owned();
            let is_setting = name.starts_with(BROKER) || SETTINGS.contains(&name.as_str());
            if let Some(value) = variable.get_mut("value")
                && (!is_own || !is_setting || names_a_secret(&name))
            {
                // Redact regardless of the name, because users often put secrets in variables.
                self.take(value, &format!("{at}.{name}"), true);
            }
        }
    }

    fn out_of_annotations(&mut self, annotations: &mut Value, at: &str) {
        for (name, value) in annotations.as_object_mut().into_iter().flatten() {
            let at = format!("{at}.{name}");
            let whose = name.split_once('/').map_or("", |(whose, _)| whose);
            let stays = whose == OPERATOR || ANNOTATORS.contains(&whose) && !names_a_secret(name);
            // `kubectl apply` stores a whole object in an annotation. Record its secrets too.
            let places = self.places.len();
            let is_object = self.out_of_json(value, &at);
            if !stays {
                self.places.truncate(places);
                if is_object {
                    self.hide(value, &at);
                } else {
                    self.take(value, &at, names_a_secret(name));
                }
            }
        }
    }

    /// Redacts the files of a ConfigMap.
    fn out_of_files(&mut self, files: &mut Value, at: &str) {
        let Some(files) = files.as_object_mut() else {
            return;
        };
        for (name, value) in files {
            let at = format!("{at}.{name}");
            if !value.is_string() {
                self.out_of(value, &at);
            } else if !self.out_of_json(value, &at) {
                self.hide(value, &at);
            }
        }
    }

    /// Redacts a string that holds a JSON object or array. Returns whether it holds one.
    fn out_of_json(&mut self, text: &mut Value, at: &str) -> bool {
        let object = text
            .as_str()
            .and_then(|text| serde_json::from_str::<Value>(text).ok());
        let Some(mut object) = object.filter(|object| object.is_object() || object.is_array())
        else {
            return false;
        };
        self.out_of(&mut object, at);
        *text = object.to_string().into();
        true
    }

    /// Redacts every string, and any other value whose key names a secret.
    fn take_texts(&mut self, value: &mut Value, at: &str) {
        match value {
            Value::String(_) => self.take(value, at, false),
            Value::Array(items) => items.iter_mut().for_each(|item| self.take_texts(item, at)),
            Value::Object(fields) => {
                for (name, value) in fields {
                    let at = format!("{at}.{name}");
                    if names_a_secret(name) && !value.is_object() && !value.is_array() {
                        self.take(value, &at, true);
                    } else {
                        self.take_texts(value, &at);
                    }
                }
            }
            _ => {}
        }
    }

    /// Redacts a value, and records it for redaction elsewhere. `sure`: record even an ordinary word.
    fn take(&mut self, value: &mut Value, at: &str, sure: bool) {
        let text = value
            .as_str()
            .map_or_else(|| value.to_string(), |text| text.trim().to_owned());
        // A part, such as a URL's password or the token after `Bearer`, may occur elsewhere alone.
        let login = text
            .rsplit_once('@')
            .and_then(|(login, _)| login.rsplit_once(':'));
        let parts = text.split(|c: char| c.is_whitespace() || "/?&=:@,;\"'".contains(c));
        let found = parts.filter(|part| part.len() >= SHORTEST_PART && is_mixed(part));
        let found = found.chain(login.map(|(_, password)| password));
        let found = found.chain(Some(text.as_str()).filter(|text| sure || is_distinctive(text)));
        self.values.extend(
            found
                .filter(|value| value.len() >= SHORTEST)
                .map(str::to_owned),
        );
        self.hide(value, at);
    }

    fn hide(&mut self, value: &mut Value, at: &str) {
        *value = OUT.into();
        self.places.push(at.to_owned());
    }
}

/// Whether a possibly harmless value is distinctive enough to redact wherever it occurs. A word such as
/// `production` and a path are too common.
fn is_distinctive(text: &str) -> bool {
    !text.starts_with('/') && (is_mixed(text) || text.len() >= 16)
}

fn is_mixed(text: &str) -> bool {
    let has = |is: fn(&u8) -> bool| text.as_bytes().iter().any(is);
    has(u8::is_ascii_digit) && has(u8::is_ascii_alphabetic)
}
