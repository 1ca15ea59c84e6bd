//! `rivven-proxy` in front of a released broker, for the tests of other crates.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;
use tokio::net::TcpStream;

use crate::process::{Process, Signal, address};
use crate::servers::Released;
use crate::wait::until;

/// A running proxy without TLS.
pub struct Proxy {
    /// Where clients connect.
    pub address: SocketAddr,
    /// Its process.
    pub process: Process,
    _state: TempDir,
}

impl Proxy {
    /// Starts the proxy that was built into the folder of the program `beside`.
    pub async fn start(beside: &str, broker: &Released, flags: &[&str]) -> Self {
        let built = Path::new(beside).with_file_name("rivven-proxy");
        let program = std::env::var_os("RIVVEN_PROXY").map_or(built, Into::into);
        assert!(program.exists(), "run cargo build -p rivven-proxy");
        let (state, address, http) = (TempDir::new().unwrap(), address(), address());
        let mut command = Command::new(program);
        command.current_dir(&state).args(flags).args([
            &format!("--listen={address}"),
            &format!("--http-listen={http}"),
            &format!("--broker={}", broker.address),
            &format!("--broker-http={}", broker.api),
            &format!("--data-dir={}", broker.data.path().join(".proxy").display()),
            "--state-dir=.",
            "--inspect",
            "--max-connections-per-ip=100",
        ]);
        let mut proxy = Self {
            address,
            process: Process::start(command, Signal::KILL),
            _state: state,
        };
        proxy.listening().await;
        proxy
    }

    /// `kill -9`, and a new start.
    pub async fn restart(&mut self) {
        self.process.restart();
        self.listening().await;
    }

    async fn listening(&mut self) {
        until("the proxy", async || {
            self.process.assert_running();
            TcpStream::connect(self.address).await.ok()
        })
        .await;
    }
}
