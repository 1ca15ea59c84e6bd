//! `rivven-proxy` in front of a released broker, for the tests of other crates.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::process::{Process, Signal, address};
use crate::servers::{Addresses, Released};
use crate::wait::until;

const LIMIT: &str = "--max-connections-per-ip";

/// A running proxy without TLS.
pub struct Proxy {
    /// Where clients connect.
    pub address: SocketAddr,
    /// Its process.
    pub process: Process,
    http: SocketAddr,
    state: TempDir,
}

impl Proxy {
    /// Starts the proxy that was built into the folder of the program `beside`.
    pub async fn start(beside: &str, broker: &Released, flags: &[&str]) -> Self {
        let addresses = [broker.address, broker.api];
        Self::start_before(beside, addresses, broker.data.path(), flags).await
    }

    /// The same for the broker with these addresses and this data directory.
    pub async fn start_before(
        beside: &str,
        broker: Addresses,
        data: &Path,
        flags: &[&str],
    ) -> Self {
        let built = Path::new(beside).with_file_name("rivven-proxy");
        let program = std::env::var_os("RIVVEN_PROXY").map_or(built, Into::into);
        assert!(program.exists(), "run cargo build -p rivven-proxy");
        let (state, address, http) = (TempDir::new().unwrap(), address(), address());
        let mut command = Command::new(program);
        command.current_dir(&state).args(flags).args([
            &format!("--listen={address}"),
            &format!("--http-listen={http}"),
            &format!("--broker={}", broker[0]),
            &format!("--broker-http={}", broker[1]),
            &format!("--data-dir={}", data.join(".proxy").display()),
            "--state-dir=.",
            "--inspect",
        ]);
        if !flags.iter().any(|flag| flag.starts_with(LIMIT)) {
            command.args([LIMIT, "100"]);
        }
        let mut proxy = Self {
            address,
            process: Process::start(command, Signal::KILL),
            http,
            state,
        };
        proxy.listening().await;
        proxy
    }

    /// `kill -9`, and a new start.
    pub async fn restart(&mut self) {
        self.process.restart();
        self.listening().await;
    }

    /// `kill -9`, and a start with an empty state directory, as in a new pod.
    pub async fn replace(&mut self) {
        self.process.kill();
        for file in std::fs::read_dir(&self.state).unwrap() {
            std::fs::remove_file(file.unwrap().path()).unwrap();
        }
        self.restart().await;
    }

    /// What the proxy adds to the broker's health. Waits for a broker that is starting.
    pub async fn health(&self) -> Value {
        until("the broker's health", async || {
            let mut health: Value = self.get("/health").await.parse().ok()?;
            Some(health["proxy"].take())
        })
        .await
    }

    /// The number of requests that have written to a topic or read from it.
    pub async fn requests(&self, topic: &str) -> u64 {
        self.metric(&format!(
            "rivven_proxy_requests_total{{user=\"\",topic=\"{topic}\"}} "
        ))
        .await
    }

    /// The number of open client connections.
    pub async fn connections(&self) -> u64 {
        self.metric("rivven_proxy_connections ").await
    }

    async fn metric(&self, name: &str) -> u64 {
        let text = self.get("/metrics").await;
        let count = text.lines().find_map(|line| line.strip_prefix(name));
        count.map_or(0, |count| count.parse().unwrap())
    }

    /// The body of its answer to a request for this HTTP path.
    pub async fn get(&self, path: &str) -> String {
        let mut stream = TcpStream::connect(self.http).await.unwrap();
        let request = format!("GET {path} HTTP/1.0\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        text.split_once("\r\n\r\n").unwrap().1.to_owned()
    }

    async fn listening(&mut self) {
        until("the proxy", async || {
            self.process.assert_running();
            // The proxy opens this port last.
            TcpStream::connect(self.http).await.ok()
        })
        .await;
    }
}
