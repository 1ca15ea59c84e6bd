//! The volumes, ports and containers of a broker's pod.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::{env, fs};

use rustix::process::{Resource, getrlimit, setrlimit};
use rustls::version::TLS13;
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::client::{Client, TlsStream, tcp, tls};
use super::pki::{Ca, HOST, Secret};
use super::process::{Process, until};

pub(crate) const TOKEN: &str = "token-of-the-test";

pub(crate) struct Pod {
    pub(crate) ca: Ca,
    pub(crate) client_ca: Ca,
    pub(crate) mutual: bool,
    pub(crate) dual_stack: bool,
    pub(crate) max_connections: u32,
    /// Requests per second, or 0 for no limit.
    pub(crate) rate_limit: u32,
    pub(crate) listen: SocketAddr,
    pub(crate) http: SocketAddr,
    pub(crate) broker: SocketAddr,
    pub(crate) broker_http: SocketAddr,
    pub(crate) root: TempDir,
}

/// A loopback address that only this process listens on, below the ports of outgoing connections.
fn address() -> SocketAddr {
    static PORT: AtomicU16 = AtomicU16::new(23_000);
    let host = Ipv4Addr::from_bits(0x7f80_0000 + std::process::id());
    (host, PORT.fetch_add(1, Ordering::Relaxed)).into()
}

fn released_broker() -> PathBuf {
    let path = |name| env::var_os(name).map(PathBuf::from);
    let program = path("RIVVEN_RELEASED_BROKER").unwrap_or_else(|| {
        let cache = path("XDG_CACHE_HOME").unwrap_or_else(|| path("HOME").unwrap().join(".cache"));
        cache.join("rivven-operator/broker/bin/rivvend")
    });
    assert!(
        program.exists(),
        "the broker is missing: run cargo xtask test, or set RIVVEN_RELEASED_BROKER"
    );
    program
}

impl Pod {
    pub(crate) fn new() -> Self {
        // Tests that run together need more than the usual 1024 descriptors.
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        setrlimit(Resource::Nofile, limit).unwrap();
        let pod = Self {
            ca: Ca::new("brokers"),
            client_ca: Ca::new("clients"),
            mutual: true,
            dual_stack: false,
            max_connections: 100,
            rate_limit: 0,
            listen: address(),
            http: address(),
            broker: address(),
            broker_http: address(),
            root: TempDir::new().unwrap(),
        };
        fs::create_dir(pod.root.path().join("state")).unwrap();
        pod.mount(&pod.ca.issue());
        pod
    }

    /// Replaces the Secret and the clients' CA by swapping a link, as the kubelet does.
    pub(crate) fn mount(&self, secret: &Secret) {
        let root = self.root.path();
        let data = TempDir::new_in(root).unwrap().keep();
        fs::write(data.join("tls.crt"), &secret.certificate).unwrap();
        fs::write(data.join("tls.key"), &secret.key).unwrap();
        fs::write(data.join("clients.crt"), self.client_ca.pem()).unwrap();
        if let Some(ca) = &secret.ca {
            fs::write(data.join("ca.crt"), ca).unwrap();
        }
        symlink(data, root.join("next")).unwrap();
        fs::rename(root.join("next"), root.join("tls")).unwrap();
    }

    /// Mounts a Secret, waits until the proxy has read it, and returns the error that it reports.
    pub(crate) async fn renew(&self, secret: &Secret) -> Option<String> {
        let before = self.status().await;
        self.mount(secret);
        until(async || self.status().await["files"] != before["files"]).await;
        self.error().await
    }

    pub(crate) fn spawn_proxy(&self) -> Process {
        let listen = if self.dual_stack {
            format!("[::ffff:{}]:{}", self.listen.ip(), self.listen.port())
        } else {
            self.listen.to_string()
        };
        Process::start(
            Command::new(env!("CARGO_BIN_EXE_rivven-proxy"))
                .env_clear()
                .current_dir(&self.root)
                .args(["--listen", &listen])
                .args(["--broker", &self.broker.to_string()])
                .args(["--http-listen", &self.http.to_string()])
                .args(["--broker-http", &self.broker_http.to_string()])
                .args(["--certificate-dir", "tls", "--state-dir", "state"])
                .args(["--server-name", HOST])
                .arg(format!("--max-connections-per-ip={}", self.max_connections))
                .args(self.mutual.then_some("--client-ca=tls/clients.crt")),
        )
    }

    pub(crate) async fn start_proxy(&self) -> Process {
        let proxy = self.spawn_proxy();
        proxy.logs("listening").await;
        proxy
    }

    pub(crate) async fn start_broker(&self) -> Process {
        let broker = Process::start(
            Command::new(released_broker())
                .env_clear()
                .current_dir(&self.root)
                .env("RUST_LOG", "warn")
                .env("RIVVEN_MODE", "standalone")
                .env("RIVVEN_NO_REQUIRE_AUTH", "true")
                .env("RIVVEN_CLUSTER_AUTH_TOKEN", TOKEN)
                .env("RIVVEN_BIND", self.broker.to_string())
                .env("RIVVEN_API_BIND", self.broker_http.to_string())
                .env("RIVVEN_CLUSTER_BIND", address().to_string())
                .env(
                    "RIVVEN_MAX_CONNECTIONS_PER_IP",
                    self.max_connections.to_string(),
                )
                .env("RIVVEN_RATE_LIMIT_PER_IP", self.rate_limit.to_string()),
        );
        for port in [self.broker, self.broker_http] {
            until(async || TcpStream::connect(port).await.is_ok()).await;
        }
        broker
    }

    /// Returns the proxy and the broker.
    pub(crate) async fn start(&self) -> (Process, Process) {
        (self.start_proxy().await, self.start_broker().await)
    }

    /// Connects to the client port with mutual TLS, from 127.0.0.`client`.
    pub(crate) async fn connect(&self, client: u8) -> TlsStream {
        let connector = self.ca.connector(Some(&self.client_ca.issue()), &TLS13);
        tls(&connector, tcp(client, self.listen).await)
            .await
            .unwrap()
    }

    pub(crate) async fn admits(&self, connector: &TlsConnector) -> bool {
        match tls(connector, tcp(1, self.listen).await).await {
            Ok(mut stream) => stream.ping().await,
            Err(_) => false,
        }
    }

    pub(crate) async fn https(&self) -> TlsStream {
        tls(&self.ca.connector(None, &TLS13), tcp(1, self.http).await)
            .await
            .unwrap()
    }

    pub(crate) async fn get(&self, path: &str) -> (u16, String) {
        tcp(1, self.http)
            .await
            .http(&format!("GET {path}"), "", "")
            .await
    }

    pub(crate) async fn status(&self) -> Value {
        serde_json::from_str(&self.get("/proxy/status").await.1).unwrap()
    }

    pub(crate) async fn error(&self) -> Option<String> {
        self.status().await["error"].as_str().map(str::to_owned)
    }
}
