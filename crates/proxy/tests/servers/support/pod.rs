//! The volumes, ports and containers of a broker's pod.

use std::fs;
use std::net::SocketAddr;
use std::ops::Range;
use std::os::unix::fs::symlink;
use std::process::Command;

use rivven_test_support::certificates::{Ca, Secret};
use rivven_test_support::process::{Process, Signal, address};
use rivven_test_support::servers::Released;
use rivven_test_support::wait::eventually;
use rustix::process::{Resource, getrlimit, setrlimit};
use rustls::version::TLS13;
use serde_json::Value;
use tempfile::TempDir;
use tokio_rustls::TlsConnector;

use super::client::{Client, TlsStream, tcp, tls};

pub(crate) const HOST: &str = "broker.test";
pub(crate) const TOKEN: &str = "token-of-the-test";

pub(crate) struct Pod {
    pub(crate) ca: Ca,
    pub(crate) client_ca: Ca,
    pub(crate) flags: Vec<&'static str>,
    pub(crate) broker_settings: Vec<(&'static str, &'static str)>,
    pub(crate) tls: bool,
    pub(crate) mutual: bool,
    pub(crate) dual_stack: bool,
    /// The operator gives the token to the proxy only on a cluster with logins.
    pub(crate) proxy_token: Option<&'static str>,
    pub(crate) max_connections: u32,
    /// Requests per second, or 0 for no limit.
    pub(crate) rate_limit: u32,
    pub(crate) listen: SocketAddr,
    pub(crate) http: SocketAddr,
    pub(crate) broker: SocketAddr,
    pub(crate) broker_http: SocketAddr,
    pub(crate) root: TempDir,
}

/// A range of Unix times, from seconds that are relative to now.
pub(crate) fn from_now(seconds: Range<i64>) -> Range<i64> {
    let now = chrono::Utc::now().timestamp();
    now + seconds.start..now + seconds.end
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
            flags: Vec::new(),
            broker_settings: Vec::new(),
            tls: true,
            mutual: true,
            dual_stack: false,
            proxy_token: Some(TOKEN),
            max_connections: 100,
            rate_limit: 0,
            listen: address(),
            http: address(),
            broker: address(),
            broker_http: address(),
            root: TempDir::new().unwrap(),
        };
        fs::create_dir(pod.root.path().join("state")).unwrap();
        pod.mount(&pod.ca.issue(&[HOST]));
        pod
    }

    /// Replaces the Secret and the clients' CA by swapping a link, as the kubelet does.
    pub(crate) fn mount(&self, secret: &Secret) {
        let root = self.root.path();
        let data = TempDir::new_in(root).unwrap().keep();
        for (name, pem) in secret.data() {
            fs::write(data.join(name), pem).unwrap();
        }
        fs::write(data.join("clients.crt"), self.client_ca.pem()).unwrap();
        symlink(data, root.join("next")).unwrap();
        fs::rename(root.join("next"), root.join("tls")).unwrap();
    }

    /// Mounts a Secret, waits until the proxy has read it, and returns the error that it reports.
    pub(crate) async fn renew(&self, secret: &Secret) -> Option<String> {
        let before = self.status().await;
        self.mount(secret);
        let is_read = async || self.status().await["files"] != before["files"];
        eventually("the new files", is_read).await;
        self.error().await
    }

    pub(crate) fn spawn_proxy(&self) -> Process {
        let listen = if self.dual_stack {
            format!("[::ffff:{}]:{}", self.listen.ip(), self.listen.port())
        } else {
            self.listen.to_string()
        };
        let program = std::env::var_os("RIVVEN_PROXY");
        let mut command =
            Command::new(program.unwrap_or(env!("CARGO_BIN_EXE_rivven-proxy").into()));
        command
            .env_clear()
            .current_dir(&self.root)
            .args(["--listen", &listen])
            .args(["--broker", &self.broker.to_string()])
            .args(["--http-listen", &self.http.to_string()])
            .args(["--broker-http", &self.broker_http.to_string()])
            .args(["--state-dir", "state"])
            .args(&self.flags)
            .envs(self.proxy_token.map(|it| ("RIVVEN_CLUSTER_AUTH_TOKEN", it)))
            .arg(format!("--max-connections-per-ip={}", self.max_connections))
            .args(self.mutual.then_some("--client-ca=tls/clients.crt"));
        if self.tls {
            command.args(["--certificate-dir", "tls", "--server-name", HOST]);
        }
        Process::start(command, Signal::KILL)
    }

    pub(crate) async fn start_proxy(&self) -> Process {
        let proxy = self.spawn_proxy();
        proxy.logs("listening").await;
        proxy
    }

    pub(crate) async fn start_broker(&self) -> Released {
        let variables = [
            ("RIVVEN_MODE", "standalone"),
            ("RIVVEN_CLUSTER_AUTH_TOKEN", TOKEN),
            ("RIVVEN_CLUSTER_BIND", &address().to_string()),
            (
                "RIVVEN_MAX_CONNECTIONS_PER_IP",
                &self.max_connections.to_string(),
            ),
            ("RIVVEN_RATE_LIMIT_PER_IP", &self.rate_limit.to_string()),
        ];
        let variables = [&variables[..], &self.broker_settings].concat();
        let addresses = [self.broker, self.broker_http];
        Released::start_at(TempDir::new().unwrap(), addresses, &variables).await
    }

    /// Returns the proxy and the broker.
    pub(crate) async fn start(&self) -> (Process, Released) {
        (self.start_proxy().await, self.start_broker().await)
    }

    /// Connects to the client port with mutual TLS, from 127.0.0.`client`.
    pub(crate) async fn connect(&self, client: u8) -> TlsStream {
        let connector = self
            .ca
            .connector(Some(&self.client_ca.issue(&[HOST])), &TLS13);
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

pub(crate) async fn assert_serves(pod: &Pod, secret: &Secret) {
    for stream in [pod.connect(1).await, pod.https().await] {
        assert_eq!(
            stream.get_ref().1.peer_certificates().unwrap()[0],
            secret.der()
        );
    }
}
