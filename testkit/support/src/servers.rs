//! The released broker, MinIO and Python, as `cargo xtask test` installs them.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;
use tokio::net::TcpStream;

use crate::process::{Process, address, data_directory, program};
use crate::wait::until;

/// The program of the released broker.
pub fn released_broker() -> PathBuf {
    program("RIVVEN_RELEASED_BROKER", "broker/bin/rivvend")
}

/// A Python with boto3, DuckDB, fastavro and moto.
pub fn python() -> PathBuf {
    program("RIVVEN_PYTHON", "python/bin/python")
}

/// Where a broker listens for clients, and for HTTP.
pub type Addresses = [SocketAddr; 2];

/// Configures a standalone broker that needs no login, released or not.
pub fn configure_broker(command: &mut Command, [address, api]: Addresses, data: &Path) {
    command
        .env("NO_COLOR", "1")
        .env("RIVVEN_NO_REQUIRE_AUTH", "true")
        .env("RIVVEN_BIND", address.to_string())
        .env("RIVVEN_API_BIND", api.to_string())
        .env("RIVVEN_DATA_DIR", data);
}

/// A running released broker.
pub struct Released {
    /// Where clients connect.
    pub address: SocketAddr,
    /// Where it serves HTTP.
    pub api: SocketAddr,
    /// Its process, which ends before its volume is deleted.
    pub process: Process,
    /// Its volume.
    pub data: TempDir,
}

impl Released {
    /// Starts a broker on an empty volume.
    pub async fn empty() -> Self {
        Self::start(data_directory()).await
    }

    /// Starts a broker on this volume.
    pub async fn start(data: TempDir) -> Self {
        Self::start_at(data, [address(), address()], &[]).await
    }

    /// Starts a broker at these addresses, with further environment variables.
    pub async fn start_at(data: TempDir, at: Addresses, variables: &[(&str, &str)]) -> Self {
        let mut command = Command::new(released_broker());
        configure_broker(command.env_clear().env("RUST_LOG", "warn"), at, data.path());
        command.envs(variables.iter().copied()).current_dir(&data);
        let mut broker = Self {
            address: at[0],
            api: at[1],
            process: Process::start(command, Signal::KILL),
            data,
        };
        broker.listening().await;
        broker
    }

    async fn listening(&mut self) {
        for address in [self.address, self.api] {
            until("the broker", async || {
                self.process.assert_running();
                TcpStream::connect(address).await.ok()
            })
            .await;
        }
    }

    /// `kill -9`, and a new start on the volume as it is.
    pub async fn crash(&mut self) {
        self.process.restart();
        self.listening().await;
    }

    /// `kill -9`, and a new start as in the operator's pods: without replaying the write-ahead log,
    /// which would make the broker lose records.
    pub async fn restart(&mut self) {
        self.process.kill();
        let log = self.data.path().join("wal");
        std::fs::create_dir_all(&log).unwrap();
        std::fs::write(log.join(".last_replayed_lsn"), u64::MAX.to_string()).unwrap();
        self.crash().await;
    }

    /// Kills the broker and deletes its volume. Its successor takes the addresses, as a new pod
    /// behind the same Service does.
    pub fn lose(self) -> Addresses {
        [self.address, self.api]
    }
}

/// Starts MinIO with the folders `drive` and `certs` of `home`. It serves TLS if the latter has
/// `public.crt` and `private.key`.
pub fn minio(address: SocketAddr, home: &Path, login: [&str; 2], region: Option<&str>) -> Process {
    let mut command = Command::new(program("RIVVEN_MINIO", "bin/minio"));
    command
        .args(["server", "--quiet", "--address", &address.to_string()])
        .arg("--certs-dir")
        .args([home.join("certs"), home.join("drive")])
        .env_clear()
        .env("HOME", home)
        .envs(region.map(|region| ("MINIO_SITE_REGION", region)))
        .envs([
            ("MINIO_ROOT_USER", login[0]),
            ("MINIO_ROOT_PASSWORD", login[1]),
            ("MINIO_BROWSER", "off"),
            ("MINIO_UPDATE", "off"),
            ("MINIO_CALLHOME_ENABLE", "off"),
            ("MINIO_CI_CD", "on"),
        ]);
    Process::start(command, Signal::KILL)
}
