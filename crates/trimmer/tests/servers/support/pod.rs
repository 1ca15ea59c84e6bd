//! The containers of a broker's pod.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use rivven_contract::disk::{Compaction, Contents};
use rivven_test_support::process::{Process, Signal, address, output};
use rivven_test_support::proxy::Proxy;
use rivven_test_support::servers::{Addresses, configure_broker, released_broker};
use rivven_test_support::wait::until;
use serde::Deserialize;
use tempfile::NamedTempFile;
use tokio::net::TcpStream;

use super::files::snapshot;

pub const PROGRAM: &str = env!("CARGO_BIN_EXE_rivven-wal-trimmer");

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Summary {
    pub repaired: String,
    pub damaged: String,
    pub failed: String,
}

pub fn check(data: &Path) -> Summary {
    let (mut command, result) = (Command::new(PROGRAM), NamedTempFile::new().unwrap());
    output(
        command
            .args(["check", "--data-dir"])
            .arg(data)
            .arg("--result")
            .arg(result.path()),
    );
    serde_json::from_slice(&fs::read(result).unwrap()).unwrap()
}

/// Runs a check that must find nothing but repairs, and returns these.
#[track_caller]
pub fn repair(data: &Path) -> String {
    let summary = check(data);
    assert!(
        summary.damaged.is_empty() && summary.failed.is_empty(),
        "{summary:?}"
    );
    summary.repaired
}

/// What the proxy reports about the volume.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DiskReport {
    pub full: bool,
    pub io_error: Option<String>,
    pub contents: Option<Contents>,
    pub compaction: Compaction,
}

impl DiskReport {
    pub async fn of(proxy: &Proxy) -> Self {
        serde_json::from_value(proxy.health().await["disk"].take()).unwrap()
    }

    pub fn contents(&self) -> Contents {
        self.contents.clone().unwrap_or_default()
    }
}

pub struct Pod {
    data: PathBuf,
    pub addresses: Addresses,
    pub segment_bytes: u64,
    pub has_launcher: bool,
    memory_limit: NamedTempFile,
}

impl Pod {
    pub fn new(data: &Path) -> Self {
        fs::create_dir_all(data.join("wal")).unwrap();
        fs::write(data.join("wal/.last_replayed_lsn"), u64::MAX.to_string()).unwrap();
        #[cfg(target_os = "linux")]
        rustix::fs::syncfs(fs::File::open(data).unwrap()).unwrap();
        let pod = Self {
            data: data.to_owned(),
            addresses: [address(), address()],
            segment_bytes: 1 << 30,
            has_launcher: false,
            memory_limit: NamedTempFile::new().unwrap(),
        };
        pod.limit_memory(1 << 30);
        pod
    }

    /// Sets the limit that the proxy reads.
    pub fn limit_memory(&self, bytes: u64) {
        fs::write(&self.memory_limit, bytes.to_string()).unwrap();
    }

    pub fn address(&self) -> SocketAddr {
        self.addresses[0]
    }

    pub async fn broker(&self) -> Process {
        let mut command = Command::new(released_broker());
        if self.has_launcher {
            command = Command::new(PROGRAM);
            command.arg("launch").arg(released_broker());
        }
        configure_broker(
            command
                .env_clear()
                .env("RUST_LOG", "warn,rivven_core::topic=info"),
            self.addresses,
            &self.data,
        );
        command.env("RIVVEN_MAX_SEGMENT_SIZE", self.segment_bytes.to_string());
        let mut broker = Process::start(command, Signal::KILL);
        self.keep_starting(&mut broker).await;
        broker
    }

    /// Starts the broker again whenever it exits, as the kubelet does, until it serves.
    pub async fn keep_starting(&self, broker: &mut Process) {
        until("the broker", async || {
            if !broker.is_running() {
                broker.restart();
            }
            TcpStream::connect(self.address()).await.ok()
        })
        .await;
    }

    pub async fn proxy(&self) -> Proxy {
        let limit = format!("--memory-limit-file={}", self.memory_limit.path().display());
        Proxy::start_before(PROGRAM, self.addresses, &self.data, &[&limit]).await
    }

    pub async fn trimmer(&self) -> Process {
        let mut command = Command::new(PROGRAM);
        command.arg("--dir").arg(self.data.join("wal"));
        let trimmer = Process::start(command, Signal::KILL);
        trimmer.logs("trimming").await;
        trimmer
    }
}

#[track_caller]
pub fn assert_left_alone(data: &Path) {
    let before = snapshot(data);
    assert_eq!(check(data), Summary::default());
    assert!(snapshot(data) == before);
}
