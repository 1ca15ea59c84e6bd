//! Runs the program as the operator does.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use chrono::{DateTime, SecondsFormat, Utc};
use rivven_backup::Record;
use rivven_backup::archive::Archive;
use rivven_backup::point::Groups;
use serde_json::Value;
use tempfile::{NamedTempFile, TempDir, tempdir};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::sleep;

use crate::broker::Released;
use crate::made::{archive, records};
use crate::released::start_on;

/// An archive, and the environment of the pods that use it.
pub struct Site {
    folder: TempDir,
    pub url: String,
    pub variables: Vec<(String, String)>,
}

#[derive(Debug)]
pub struct Outcome {
    code: Option<i32>,
    /// The file of `--result`.
    result: String,
    pub stdout: String,
    stderr: String,
}

impl Outcome {
    #[track_caller]
    pub fn ok(&self) -> Value {
        assert_eq!(self.code, Some(0), "{self:?}");
        assert!(self.result.len() < 4096);
        serde_json::from_str(&self.result).unwrap_or_default()
    }

    /// Returns the message, which must be in the result and last on stderr.
    #[track_caller]
    pub fn fails(self, code: i32, with: &str) -> String {
        assert!(
            self.code == Some(code) && self.result.contains(with),
            "{self:?}"
        );
        assert!(
            self.stderr.lines().last().unwrap().ends_with(&self.result),
            "{self:?}"
        );
        self.result
    }
}

impl Site {
    /// For runs without a uid and a name.
    pub fn anonymous() -> Self {
        let folder = tempdir().unwrap();
        Self {
            url: folder.path().display().to_string(),
            folder,
            variables: Vec::new(),
        }
    }

    pub fn new() -> Self {
        let mut site = Self::anonymous();
        site.set("RIVVEN_BACKUP_CLUSTER_UID", "uid-1");
        site.set("RIVVEN_BACKUP_CLUSTER_NAME", "shop/orders");
        site.set("RIVVEN_BACKUP_NAME", "nightly");
        site
    }

    pub fn set(&mut self, name: &str, value: &str) {
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    pub fn archive(&self) -> Archive {
        Archive::open_with(&self.url, self.variables.clone()).unwrap()
    }

    pub async fn points(&self) -> Vec<String> {
        self.archive().points().await.unwrap()
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    pub fn files(&self, end: &str) -> Vec<PathBuf> {
        crate::files::files(self.path(), end)
    }

    pub fn command(&self, words: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_rivven-backup"));
        command
            .args(words.split_whitespace())
            .env_clear()
            .envs(self.variables.clone())
            .kill_on_drop(true);
        command
    }

    pub async fn run(&self, words: &str) -> Outcome {
        let result = NamedTempFile::new().unwrap();
        let output = self
            .command(words)
            .arg("--result")
            .arg(result.path())
            .output()
            .await
            .unwrap();
        Outcome {
            code: output.status.code(),
            result: fs::read_to_string(result.path()).unwrap(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }

    /// Runs a command with the archive as its source.
    pub async fn read(&self, words: &str) -> Outcome {
        self.run(&format!("{words} --source {}", self.url)).await
    }

    pub async fn create(&self, broker: &Released, more: &str) -> Outcome {
        self.run(&format!(
            "create --broker {} --output {} {more}",
            broker.address, self.url
        ))
        .await
    }

    pub async fn volume(&self, more: &str) -> (TempDir, Outcome) {
        let volume = tempdir().unwrap();
        let outcome = self
            .read(&format!(
                "restore --volume {} {more}",
                volume.path().display()
            ))
            .await;
        (volume, outcome)
    }

    /// A broker on a restored volume.
    pub async fn restored(&self, more: &str) -> Released {
        let (volume, outcome) = self.volume(more).await;
        outcome.ok();
        Released::start(volume).await
    }

    /// Loses a broker, and starts another at its address on a rebuilt volume.
    pub async fn rebuild(&self, lost: Released, more: &str) -> (Released, Value) {
        let addresses = lost.lose().await;
        let (volume, outcome) = self.volume(&format!("--rebuild {more}")).await;
        let result = outcome.ok();
        (Released::start_at(volume, addresses).await, result)
    }

    pub async fn follow(&self, address: &str, interval: u32) -> Follower {
        let mut command = self.command(&format!(
            "follow --broker {address} --output {} --interval-seconds {interval}",
            self.url
        ));
        let mut process = command
            .env("RIVVEN_BACKUP_PROGRESS_PORT", "0")
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut log = BufReader::new(process.stderr.take().unwrap()).lines();
        let first = log.next_line().await.unwrap().unwrap();
        let port = first.rsplit(' ').next().unwrap().parse().expect(&first);
        tokio::spawn(async move {
            while let Ok(Some(line)) = log.next_line().await {
                eprintln!("follower: {line}");
            }
        });
        Follower { process, port }
    }
}

pub struct Follower {
    process: Child,
    port: u16,
}

impl Follower {
    pub async fn status(&self) -> Value {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer.split_once("\r\n\r\n").unwrap().1.parse().unwrap()
    }

    pub async fn wait(&self, condition: impl Fn(&Value) -> bool) -> Value {
        let began = Instant::now();
        loop {
            let status = self.status().await;
            if condition(&status) {
                return status;
            }
            assert!(began.elapsed() < Duration::from_mins(2), "{status}");
            sleep(Duration::from_millis(40)).await;
        }
    }

    /// Waits for a complete round that began after this call.
    pub async fn caught_up(&self) -> Value {
        let began = Instant::now();
        loop {
            let waited = began.elapsed().as_secs();
            let status = self.status().await;
            if status["behindSeconds"].as_u64().unwrap() < waited {
                return status;
            }
            assert!(waited < 120, "{status}");
            sleep(Duration::from_millis(40)).await;
        }
    }

    pub fn peak_kib(&self) -> u64 {
        let status =
            fs::read_to_string(format!("/proc/{}/status", self.process.id().unwrap())).unwrap();
        let (_, rest) = status.split_once("VmHWM:").unwrap();
        rest.split_whitespace().next().unwrap().parse().unwrap()
    }

    pub async fn stop(mut self) {
        signal(&self.process, "TERM").await;
        assert!(self.process.wait().await.unwrap().success());
    }

    pub async fn kill(mut self) {
        self.process.kill().await.unwrap();
    }
}

pub async fn signal(process: &Child, name: &str) {
    let kill = format!("kill -{name} {}", process.id().unwrap());
    assert!(
        Command::new("sh")
            .args(["-c", &kill])
            .status()
            .await
            .unwrap()
            .success()
    );
}

pub async fn broker_with(topics: &[(&str, Vec<Vec<Record>>)], groups: Groups) -> Released {
    let folder = tempdir().unwrap();
    start_on(&archive(folder.path(), topics, groups, 500).await).await
}

/// A broker with three orders and two payments.
pub async fn shop() -> Released {
    broker_with(
        &[
            ("orders", vec![records(0..3)]),
            ("payments", vec![records(0..2)]),
        ],
        Groups::new(),
    )
    .await
}

/// Publishes to partition 0, and returns the first offset.
pub async fn publish(broker: &Released, topic: &str, count: u64) -> u64 {
    broker
        .connect()
        .await
        .publish(topic, 0, records(0..count))
        .await
        .unwrap()
}

/// The option that restores all that was published before this call, and nothing after it.
pub async fn until_now() -> String {
    let now = Utc::now();
    while Utc::now().timestamp_millis() <= now.timestamp_millis() {
        tokio::task::yield_now().await;
    }
    format!(
        "--until {}",
        now.to_rfc3339_opts(SecondsFormat::Millis, true)
    )
}

pub fn time(value: &Value) -> Option<DateTime<Utc>> {
    value.as_str()?.parse().ok()
}
