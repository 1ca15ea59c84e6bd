//! The command line. Every flag of the operator itself also has an environment variable.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::builder::BoolishValueParser;
use clap::{ArgAction, Args, Parser, Subcommand, ValueEnum};

use crate::api::Allowed;

/// The Kubernetes operator for Rivven clusters, topics, connectors and backups.
#[derive(Clone, Debug, Parser)]
#[command(
    name = "rivven-operator",
    version,
    about,
    args_conflicts_with_subcommands = true
)]
pub struct Cli {
    /// What to do; without one, the operator runs.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// How it runs.
    #[command(flatten)]
    pub run: RunArgs,
}

/// The whole command line. The released [`Cli`] and [`RunArgs`] cannot get more fields.
#[derive(Clone, Debug, Parser)]
#[command(name = "rivven-operator", about, long_about = None)]
pub struct CommandLine {
    /// The command and the other flags.
    #[command(flatten)]
    pub cli: Cli,

    /// Let specs have a podTemplate. Their authors can then run any image that --allowed permits.
    #[arg(long, env = "ALLOW_POD_TEMPLATE")]
    pub allow_pod_template: bool,

    /// The service accounts whose token a podTemplate may mount, separated by commas.
    #[arg(
        long,
        env = "ALLOWED_TOKENS",
        value_name = "NAMESPACE/NAME",
        value_delimiter = ','
    )]
    pub allowed_tokens: Vec<String>,
}

/// What else the binary can do.
#[derive(Clone, Debug, Subcommand, PartialEq, Eq)]
pub enum Command {
    /// Print the custom resource definitions as YAML.
    Crd,
    /// Request a URL once and exit 0 on success. For probes in an image without a shell.
    Probe(ProbeArgs),
    /// Write a record to a broker and read it back.
    Exchange(ExchangeArgs),
}

/// What to ask.
#[derive(Clone, Debug, Args, PartialEq, Eq)]
pub struct ProbeArgs {
    /// An http:// URL.
    #[arg(long)]
    pub url: http::Uri,
    /// Timeout in seconds.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=300))]
    pub timeout_seconds: u64,
}

/// With whom.
#[derive(Clone, Debug, Args, PartialEq, Eq)]
pub struct ExchangeArgs {
    /// The broker's client address. To log in, set `RIVVEN_USERNAME` and `RIVVEN_PASSWORD_FILE`.
    #[arg(long, value_name = "HOST:PORT", value_parser = host_and_port)]
    pub broker: (String, u16),
    /// Write to this existing topic, and leave the record there. Default: a temporary topic.
    #[arg(long, requires = "action")]
    pub topic: Option<String>,
    /// The record's value.
    #[arg(long, requires = "topic", group = "action")]
    pub text: Option<String>,
    /// Print the first 100 records of the topic's first partition, and write none.
    #[arg(long, requires = "topic", group = "action")]
    pub read: bool,
    /// Use TLS, and trust the CAs in this PEM file.
    #[arg(long, value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// The client certificate, for mutual TLS.
    #[arg(long, value_name = "FILE", requires_all = ["tls_ca", "tls_key"])]
    pub tls_cert: Option<PathBuf>,
    /// The key of the client certificate.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// The name in the broker's certificate, if it is not the host of --broker.
    #[arg(
        long,
        value_name = "NAME",
        requires = "tls_ca",
        env = "RIVVEN_TLS_SERVER_NAME"
    )]
    pub tls_server_name: Option<String>,
}

/// How the operator runs.
#[derive(Clone, Debug, Args)]
pub struct RunArgs {
    /// Where Prometheus metrics are served.
    #[arg(long, env = "METRICS_ADDR", default_value = "0.0.0.0:8080")]
    pub metrics_addr: SocketAddr,

    /// Where /healthz and /readyz are served.
    #[arg(long, env = "HEALTH_ADDR", default_value = "0.0.0.0:8081")]
    pub health_addr: SocketAddr,

    /// Take a Lease before writing, so that only one replica acts.
    #[arg(
        long,
        env = "LEADER_ELECTION",
        value_name = "BOOL",
        default_value = "true",
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true,
        action = ArgAction::Set,
        value_parser = BoolishValueParser::new(),
    )]
    pub leader_election: bool,

    /// The namespace to watch, or a comma-separated list of them; empty for all.
    #[arg(
        long = "namespace",
        env = "WATCH_NAMESPACE",
        default_value = "",
        hide_default_value = true
    )]
    pub namespaces: Namespaces,

    /// How brokers are reached.
    #[arg(long, env = "BROKER_ACCESS", value_enum, default_value_t = BrokerAccess::Auto)]
    pub broker_access: BrokerAccess,

    /// The DNS domain of the Kubernetes cluster.
    #[arg(long, env = "CLUSTER_DOMAIN", default_value = "cluster.local", value_parser = dns_name)]
    pub cluster_domain: String,

    /// How often every object is reconciled from the caches, even if nothing changed.
    #[arg(
        long,
        env = "RESYNC_SECONDS",
        value_name = "SECONDS",
        default_value_t = 300,
        value_parser = clap::value_parser!(u64).range(5..=86_400),
    )]
    pub resync_seconds: u64,

    /// The service account, in the operator's namespace, that reads volume usage from the kubelets.
    /// Empty: usage is not collected.
    #[arg(
        long,
        env = "VOLUME_FIGURES_ACCOUNT",
        value_name = "NAME",
        default_value = "",
        hide_default_value = true,
        value_parser = dns_name_or_none,
    )]
    pub volume_figures_account: String,

    /// Read the node and the volume of a broker that is down, and retain the volume of a dead node.
    /// Needs the permissions that the chart's value nodeRecovery.enabled grants.
    #[arg(long, env = "NODE_RECOVERY")]
    pub node_recovery: bool,

    /// The image that holds /rivven-backup, /rivven-proxy and /rivven-wal-trimmer: the operator's own.
    /// Empty: backups and TLS are refused for released brokers, and their log is not trimmed.
    #[arg(
        long,
        env = "BACKUP_IMAGE",
        value_name = "IMAGE",
        default_value = "",
        hide_default_value = true
    )]
    pub backup_image: String,

    /// What specs may use, as JSON like the chart's `allowed` values. Anything omitted is allowed.
    #[arg(
        long,
        env = "ALLOWED",
        value_name = "JSON",
        default_value = "{}",
        hide_default_value = true
    )]
    pub allowed: Allowed,

    /// The log format.
    #[arg(long, env = "LOG_FORMAT", value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,

    /// The name of the Lease. Operators that watch different namespaces need different names.
    #[arg(long, env = "LEASE_NAME", default_value = "rivven-operator", value_parser = dns_name)]
    pub lease_name: String,

    /// The namespace of the Lease.
    #[arg(long, env = "POD_NAMESPACE", default_value = "default", value_parser = dns_label)]
    pub lease_namespace: String,
}

impl RunArgs {
    /// [`resync_seconds`](Self::resync_seconds) as a duration.
    pub fn resync(&self) -> Duration {
        Duration::from_secs(self.resync_seconds)
    }
}

/// How brokers are reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum BrokerAccess {
    /// Directly when running in a Pod, else through the API server.
    Auto,
    /// By the addresses of pods and Services.
    Direct,
    /// By port-forwarding through the API server, for an operator that runs outside the cluster.
    PortForward,
}

/// The log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// For people.
    Text,
    /// For machines: one JSON object per line.
    Json,
}

/// The namespaces to watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Namespaces(Vec<String>);

impl Namespaces {
    /// Returns true if all namespaces are watched.
    pub fn is_all(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the names, sorted and deduplicated. Empty means all namespaces.
    pub fn names(&self) -> &[String] {
        &self.0
    }

    /// Returns true if the operator watches this namespace.
    pub fn contains(&self, namespace: &str) -> bool {
        self.is_all() || self.0.iter().any(|name| name == namespace)
    }
}

impl FromStr for Namespaces {
    type Err = String;

    /// Rejects empty elements, so that `,` does not silently mean "all namespaces".
    fn from_str(list: &str) -> Result<Self, Self::Err> {
        if list.trim().is_empty() {
            return Ok(Self::default());
        }
        let mut names = list
            .split(',')
            .map(|name| dns_label(name.trim()))
            .collect::<Result<Vec<_>, _>>()?;
        names.sort();
        names.dedup();
        Ok(Self(names))
    }
}

fn host_and_port(address: &str) -> Result<(String, u16), String> {
    let parts = address
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host.to_owned(), port.parse().ok()?)));
    parts
        .filter(|(host, _)| !host.is_empty())
        .ok_or_else(|| format!("{address:?} is not of the form host:port"))
}

fn dns_label(name: &str) -> Result<String, String> {
    if name.len() <= 63 && crate::names::is_dns_label(name) {
        Ok(name.to_owned())
    } else {
        Err(format!("{name:?} is not a DNS label"))
    }
}

fn dns_name_or_none(name: &str) -> Result<String, String> {
    if name.is_empty() {
        Ok(String::new())
    } else {
        dns_name(name)
    }
}

fn dns_name(name: &str) -> Result<String, String> {
    if name.len() > 253 {
        return Err("longer than 253 characters".to_owned());
    }
    name.split('.')
        .try_for_each(|label| dns_label(label).map(drop))?;
    Ok(name.to_owned())
}
