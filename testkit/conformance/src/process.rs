//! A broker as a process on loopback, with a data directory of its own.

use std::ffi::OsString;
use std::fs::{File, read_to_string};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rivven_client::Client;
use rivven_protocol::Request;
use rivven_test_support::certificates::Ca;
use rivven_test_support::process::{address, host};
use rivven_test_support::servers::{Addresses, configure_broker};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::aids::folder::Swap;
use crate::aids::relay::Relay;
use crate::http::Api;
use crate::tls::Tls;
use crate::wait::until;
use crate::wire::{LIMIT, Wire};

/// The token of every broker's HTTP API.
pub const TOKEN: &str = "conformance";

/// The timeout for a broker to start serving. The released broker needs less than a second.
const START: Duration = Duration::from_mins(2);
/// How long a graceful stop may take; the released broker's own limit is 30 s.
const STOP: Duration = Duration::from_mins(2);

/// A broker, running or not. Dropping it kills the process and removes its data.
pub struct Node {
    /// `RIVVEN_NODE_ID`
    pub id: String,
    /// The client's TLS settings, if the broker uses TLS.
    pub tls: Option<Tls>,
    binary: PathBuf,
    /// The addresses of the client protocol and the HTTP API.
    addresses: Addresses,
    cluster_address: SocketAddr,
    environment: Vec<(String, String)>,
    wrapper: Vec<String>,
    /// Set if the broker runs with the aids.
    relay: Option<Relay>,
    child: Option<Child>,
    directory: TempDir,
}

impl Node {
    /// A broker that is not started yet.
    pub fn new(binary: impl Into<PathBuf>, id: &str) -> Result<Self> {
        Ok(Self {
            id: id.to_owned(),
            tls: None,
            binary: binary.into(),
            addresses: [address(), address()],
            cluster_address: address(),
            environment: Vec::new(),
            wrapper: Vec::new(),
            relay: None,
            child: None,
            directory: tempfile::tempdir()?,
        })
    }

    /// Sets an environment variable of the broker.
    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        self.environment.push((name.to_owned(), value.into()));
    }

    /// Enables TLS with a certificate from this CA, and makes the broker and its clients trust the CA.
    pub fn speak_tls(&mut self, ca: &Ca) {
        let [cert, key] = ca.issue_files(&[&self.id, &host().to_string()]);
        for (name, file) in [("CERT", cert), ("KEY", key), ("CA", ca.file())] {
            self.set(&format!("RIVVEN_TLS_{name}"), file.display().to_string());
        }
        self.set("RIVVEN_TLS_ENABLED", "true");
        self.tls = Some(Tls::new(ca.file()));
    }

    /// Gives a released broker the two aids without which it joins no Raft group. They need Linux.
    pub fn aid(&mut self) -> Result<()> {
        self.relay = Some(Relay::start(self.addresses[1], TOKEN)?);
        Ok(())
    }

    /// `host:port` for clients.
    pub fn address(&self) -> String {
        self.addresses[0].to_string()
    }

    /// `host:port` for the other brokers.
    pub fn cluster_address(&self) -> String {
        self.cluster_address.to_string()
    }

    /// `host:port` of the HTTP API.
    pub fn api_address(&self) -> String {
        self.addresses[1].to_string()
    }

    /// The URL of the HTTP API, as members of a cluster know it.
    pub fn url(&self) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let address = self
            .relay
            .as_ref()
            .map_or(self.addresses[1], |it| it.address);
        format!("{scheme}://{address}")
    }

    /// The HTTP API, with the token.
    pub fn api(&self) -> Api {
        Api::new(self.api_address(), Some(TOKEN)).with_tls(self.tls.clone())
    }

    /// The JSON at a path of the HTTP API, which must have this status.
    pub async fn get(&self, path: &str, status: u16) -> Result<Value> {
        self.api().get(path).await?.with(status)
    }

    /// Calls an operation below `/api/v1`, which must answer with this status.
    pub async fn post(&self, operation: &str, body: &Value, status: u16) -> Result<Value> {
        let path = format!("/api/v1/{operation}");
        self.api().post(&path, body).await?.with(status)
    }

    /// Connects the published Rivven client.
    pub async fn client(&self) -> Result<Client> {
        ensure!(
            self.tls.is_none(),
            "the published client is built without TLS"
        );
        Ok(Client::connect(&self.address()).await?)
    }

    /// Opens a connection for raw protocol requests.
    pub async fn wire(&self) -> Result<Wire> {
        Wire::connect_with(&self.address(), self.tls.as_ref(), LIMIT).await
    }

    /// Runs the process under another program, such as `strace`, from its next start on.
    pub fn run_under(&mut self, program: &str, arguments: impl IntoIterator<Item = String>) {
        self.wrapper = std::iter::once(program.to_owned())
            .chain(arguments)
            .collect();
    }

    /// Whether the process was started, and not stopped or killed through this `Node`.
    pub fn is_up(&self) -> bool {
        self.child.is_some()
    }

    /// Starts the process on its existing data, and waits until it serves.
    pub async fn start(&mut self) -> Result<()> {
        ensure!(self.child.is_none(), "{} runs already", self.id);
        let log = File::options().create(true).append(true).open(self.log())?;
        let wrapper = self.wrapper.iter().map(OsString::from);
        let mut words = wrapper.chain([self.binary.clone().into()]);
        let mut command = Command::new(words.next().unwrap_or_default());
        configure_broker(command.as_std_mut(), self.addresses, &self.data());
        command
            .args(words)
            .env("RIVVEN_NODE_ID", &self.id)
            .env("RIVVEN_CLUSTER_BIND", self.cluster_address())
            .env("RIVVEN_CLUSTER_AUTH_TOKEN", TOKEN)
            .env("RUST_BACKTRACE", "0")
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .current_dir(self.directory.path())
            .stdin(std::process::Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log.try_clone()?)
            .kill_on_drop(true);
        let swap = self
            .relay
            .is_some()
            .then(|| Swap::prepare(&mut command, &self.data()))
            .transpose()?;
        let child = command
            .spawn()
            .with_context(|| format!("starting {}", self.binary.display()))?;
        let pid = child.id().context("it has exited")?;
        self.child = Some(child);
        let started = async {
            if let Some(swap) = swap {
                swap.run(pid, log).await?;
            }
            self.serving().await
        };
        started
            .await
            .with_context(|| format!("{}; its log ends with:\n{}", self.id, self.end_of_log()))
    }

    async fn serving(&mut self) -> Result<()> {
        let (api, address, tls) = (self.api(), self.address(), self.tls.clone());
        let in_cluster = self
            .environment
            .iter()
            .any(|(name, value)| name == "RIVVEN_MODE" && value == "cluster");
        let mut child = self.child.take().context("not started")?;
        let answers = until("serving", START, || async {
            let health = api.get("/health").await?;
            health.json()?;
            if health.status == 200 {
                Wire::connect_with(&address, tls.as_ref(), LIMIT)
                    .await?
                    .ask(&Request::Ping)
                    .await?;
            } else {
                // A 503 is expected from a broker whose cluster is not formed yet.
                ensure!(in_cluster, "{}", health.text);
            }
            Ok(())
        });
        tokio::select! {
            answers = answers => {
                self.child = Some(child);
                answers
            }
            ended = child.wait() => bail!("ended by itself: {}", ended?),
        }
    }

    /// Sends SIGTERM, and waits until the process has exited.
    pub async fn stop(&mut self) -> Result<()> {
        let ended = self.end(Signal::TERM).await?;
        ensure!(ended.success(), "{} ended with {ended}", self.id);
        Ok(())
    }

    /// Sends SIGKILL, and waits until the process has exited.
    pub async fn kill(&mut self) -> Result<()> {
        self.end(Signal::KILL).await.map(drop)
    }

    /// Stops the broker gracefully, and starts it again.
    pub async fn restart(&mut self) -> Result<()> {
        self.stop().await?;
        self.start().await
    }

    /// Kills the broker with SIGKILL, and starts it again.
    pub async fn crash(&mut self) -> Result<()> {
        self.kill().await?;
        self.start().await
    }

    /// Deletes the broker's data, so that it next starts with an empty directory.
    pub async fn wipe(&mut self) -> Result<()> {
        ensure!(self.child.is_none(), "{} runs", self.id);
        Ok(tokio::fs::remove_dir_all(self.data()).await?)
    }

    async fn end(&mut self, signal: Signal) -> Result<ExitStatus> {
        let mut child = self
            .child
            .take()
            .with_context(|| format!("{} does not run", self.id))?;
        let pid = child
            .id()
            .and_then(|pid| Pid::from_raw(pid.try_into().ok()?))
            .context("no process any more")?;
        kill_process(pid, signal)?;
        Ok(timeout(STOP, child.wait())
            .await
            .with_context(|| format!("{} did not end within {STOP:?}", self.id))??)
    }

    /// The data directory, which the broker creates at its first start.
    pub fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn log(&self) -> PathBuf {
        self.directory.path().join("log")
    }

    fn end_of_log(&self) -> String {
        let log = read_to_string(self.log()).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(5)..].join("\n")
    }
}
