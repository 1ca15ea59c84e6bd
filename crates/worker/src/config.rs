//! The configuration file. Connectors parse their own entries, so that a mistake in one does not
//! stop the others.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use rivven_broker_client::Login;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::variables::{Escaping, substitute};

/// The Kubernetes operator adds this key to a connector's entry. Its value lists the settings that came from
/// a Secret.
pub(crate) const FROM_SECRET: &str = "from_secret";
const MIN_BACKOFF_MS: u64 = 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// Where the file is.
    #[serde(skip)]
    pub(crate) path: PathBuf,
    version: Option<String>,
    pub(crate) broker: Broker,
    #[serde(default)]
    pub(crate) settings: Settings,
    #[serde(default)]
    pub(crate) sources: BTreeMap<String, Value>,
    #[serde(default)]
    pub(crate) sinks: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Broker {
    pub(crate) bootstrap_servers: Vec<String>,
    #[serde(default = "number::<10_000>")]
    pub(crate) connection_timeout_ms: u64,
    #[serde(default = "number::<60_000>")]
    pub(crate) request_timeout_ms: u64,
    /// The limit for all connectors together. By default the broker allows 100 per address.
    #[serde(default = "number::<90>")]
    pub(crate) max_connections: u64,
    #[serde(default)]
    pub(crate) tls: BrokerTls,
    auth: Option<BrokerAuth>,
    /// From `auth`, or else from the environment.
    #[serde(skip)]
    pub(crate) login: Option<Login>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BrokerAuth {
    username: String,
    password_path: PathBuf,
}

impl BrokerAuth {
    fn from_environment() -> Option<Self> {
        let [username, path] = ["RIVVEN_USERNAME", "RIVVEN_PASSWORD_FILE"]
            .map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()));
        // One of the two alone is no error, because the configuration file may use it as `${RIVVEN_USERNAME}`
        // for another purpose.
        if username.is_some() != path.is_some() {
            tracing::warn!("no login, as it needs both RIVVEN_USERNAME and RIVVEN_PASSWORD_FILE");
        }
        Some(Self {
            username: username?,
            password_path: path?.into(),
        })
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct BrokerTls {
    pub(crate) enabled: bool,
    pub(crate) ca_path: Option<PathBuf>,
    pub(crate) cert_path: Option<PathBuf>,
    pub(crate) key_path: Option<PathBuf>,
    pub(crate) server_name: Option<String>,
    pub(crate) insecure: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    pub(crate) topic: Topics,
    pub(crate) retry: Retry,
    pub(crate) health: Listener,
    pub(crate) metrics: Listener,
}

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Topics {
    pub(crate) auto_create: bool,
    pub(crate) default_partitions: u32,
    pub(crate) default_replication_factor: u32,
}

impl Default for Topics {
    fn default() -> Self {
        Self {
            auto_create: true,
            default_partitions: 1,
            default_replication_factor: 1,
        }
    }
}

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Retry {
    pub(crate) max_retries: u32,
    initial_backoff_ms: u64,
    max_backoff_ms: u64,
}

impl Default for Retry {
    fn default() -> Self {
        Self {
            max_retries: 10,
            initial_backoff_ms: 100,
            max_backoff_ms: 30_000,
        }
    }
}

impl Retry {
    /// The delay before a retry. Jitter cuts it by up to a quarter, so that connectors do not retry
    /// together.
    pub(crate) fn backoff(&self, failures: u32) -> Duration {
        let doubled = self
            .initial_backoff_ms
            .max(MIN_BACKOFF_MS)
            .saturating_mul(2_u64.saturating_pow(failures));
        let longest = doubled.min(self.max_backoff_ms).max(MIN_BACKOFF_MS);
        Duration::from_millis(longest - fastrand::u64(..=longest / 4))
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Listener {
    pub(crate) enabled: bool,
    pub(crate) address: Option<std::net::IpAddr>,
    pub(crate) port: Option<u16>,
}

impl Config {
    /// Reads and checks the file. `escaping` says whether the environment variables that it uses are already
    /// escaped for YAML.
    pub(crate) fn load(path: &Path, escaping: Escaping) -> Result<Self> {
        let name = path.display();
        let text = read(path).with_context(|| format!("cannot read {name}; check --config"))?;
        // The parser's own message quotes the line, which may hold a secret.
        let value = serde_saphyr::from_str(&substitute(&text, escaping)?).map_err(|error| {
            let line = error.location().map_or(1, |location| location.line());
            anyhow!("{name} is not valid YAML: correct line {line}, or the variables in it")
        })?;
        let mut config: Self = parse(&value)?;
        path.clone_into(&mut config.path);
        ensure!(
            config
                .version
                .as_ref()
                .is_none_or(|version| version == "1.0"),
            "version is unsupported: set it to \"1.0\""
        );
        ensure!(
            !config.broker.bootstrap_servers.is_empty(),
            "broker.bootstrap_servers is empty: add HOST:PORT"
        );
        ensure!(
            config.broker.connection_timeout_ms > 0 && config.broker.request_timeout_ms > 0,
            "a timeout of 0 would end every request to the broker: raise it, or remove it"
        );
        let auth = config
            .broker
            .auth
            .take()
            .or_else(BrokerAuth::from_environment);
        config.broker.login = auth.map(|auth| Login::new(auth.username, auth.password_path));
        let tls = &config.broker.tls;
        if !tls.enabled && (tls.ca_path.is_some() || tls.cert_path.is_some()) {
            tracing::warn!(
                "broker.tls has certificates, but the connection is not encrypted: set broker.tls.enabled"
            );
        }
        Ok(config)
    }
}

/// Reads a file, or the variable that `env:NAME` names.
fn read(path: &Path) -> Result<String> {
    Ok(match path.to_str().and_then(|it| it.strip_prefix("env:")) {
        // The error for a value that is not Unicode would quote it.
        Some(name) => std::env::var(name)
            .ok()
            .context("the variable is not set to a text")?,
        None => std::fs::read_to_string(path)?,
    })
}

/// Returns a connector's entry without `enabled` and `from_secret`, or `None` if it is disabled.
pub(crate) fn if_enabled(entry: &Value) -> Option<Value> {
    let mut entry = entry.clone();
    let enabled = entry["enabled"].as_bool();
    if let Some(entry) = entry.as_object_mut() {
        entry.remove(FROM_SECRET);
        // A value that is no boolean stays, so that the connector refuses it.
        if enabled.is_some() {
            entry.remove("enabled");
        }
    }
    enabled.unwrap_or(true).then_some(entry)
}

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct InvalidSetting {
    pub(crate) path: String,
    message: String,
}

/// Deserializes settings. An error names the setting but not its value, which may be secret.
pub(crate) fn parse<T: DeserializeOwned>(value: &Value) -> Result<T> {
    let empty = Value::Object(serde_json::Map::new());
    let value = if value.is_null() { &empty } else { value };
    serde_path_to_error::deserialize(value).map_err(|error| {
        let path = error.path();
        let message = error.inner().to_string();
        // serde writes "invalid type: VALUE, expected TYPE", so only the second half is kept. The message
        // for an unknown field quotes its name and no value.
        let message = match message.rsplit_once(", expected ") {
            Some((_, expected)) if !message.starts_with("unknown field") => {
                format!("invalid setting {path}: expected {expected}")
            }
            _ if path.iter().len() == 0 => format!("invalid settings: {message}"),
            _ => format!("invalid setting {path}: {message}"),
        };
        let path = path.to_string();
        InvalidSetting { path, message }.into()
    })
}

/// Returns `N`, because serde accepts only functions as defaults.
pub(crate) fn number<const N: u64>() -> u64 {
    N
}

pub(crate) fn default_true() -> bool {
    true
}
