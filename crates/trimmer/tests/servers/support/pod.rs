//! The containers of a broker's pod.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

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

pub struct Pod {
    data: PathBuf,
    pub addresses: Addresses,
    pub segment_bytes: u64,
}

impl Pod {
    pub fn new(data: &Path) -> Self {
        fs::create_dir_all(data.join("wal")).unwrap();
        fs::write(data.join("wal/.last_replayed_lsn"), u64::MAX.to_string()).unwrap();
        #[cfg(target_os = "linux")]
        rustix::fs::syncfs(fs::File::open(data).unwrap()).unwrap();
        Self {
            data: data.to_owned(),
            addresses: [address(), address()],
            segment_bytes: 1 << 30,
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.addresses[0]
    }

    /// Starts the broker, and again whenever it exits, as the kubelet does.
    pub async fn broker(&self) -> Process {
        let mut command = Command::new(released_broker());
        configure_broker(
            command.env_clear().env("RUST_LOG", "warn"),
            self.addresses,
            &self.data,
        );
        command.env("RIVVEN_MAX_SEGMENT_SIZE", self.segment_bytes.to_string());
        let mut broker = Process::start(command, Signal::KILL);
        until("the broker", async || {
            if !broker.is_running() {
                broker.restart();
            }
            TcpStream::connect(self.address()).await.ok()
        })
        .await;
        broker
    }

    pub async fn proxy(&self) -> Proxy {
        Proxy::start_before(PROGRAM, self.addresses, &self.data, &[]).await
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
