//! Runs the program as the operator does.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use rivven_backup::archive::Archive;
use rivven_backup::state::loss;
use rivven_test_support::process::{Process, Signal};
use rivven_test_support::wait::until;
use serde_json::Value;
use tempfile::{NamedTempFile, TempDir, tempdir};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::broker::Released;
use crate::bucket::{self, Bucket, SECRET};
use crate::made::{Topics, add, files, records};

pub const PROGRAM: &str = env!("CARGO_BIN_EXE_rivven-backup");
/// The variable that shortens the wait for an unreadable file.
pub const OUTAGE_SECONDS: &str = "RIVVEN_TEST_OUTAGE_SECONDS";

/// An archive, and the environment of the pods that use it.
pub struct Site {
    folder: TempDir,
    pub url: String,
    program: String,
    pub variables: Vec<(String, String)>,
}

#[derive(Debug)]
pub struct Outcome {
    pub code: Option<i32>,
    /// The file of `--result`.
    result: String,
    pub stdout: String,
    pub stderr: String,
}

impl Outcome {
    #[track_caller]
    pub fn ok(&self) -> Value {
        assert_eq!(self.code, Some(0), "{self:?}");
        assert!(self.result.len() < 4096);
        serde_json::from_str(&self.result).unwrap_or_default()
    }

    /// What a successful command has printed with `-o json`.
    #[track_caller]
    pub fn json(&self) -> Value {
        self.ok();
        self.stdout.parse().unwrap()
    }

    /// Asserts that it has succeeded, and has printed this text.
    #[track_caller]
    pub fn prints(&self, text: &str) {
        self.ok();
        assert!(
            self.stdout.contains(text) || self.stderr.contains(text),
            "{self:?}"
        );
    }

    /// Returns the result. Its last line is the message, which must also be last on stderr.
    #[track_caller]
    pub fn fails(self, code: i32, with: &str) -> String {
        assert!(
            self.code == Some(code) && self.result.contains(with),
            "{self:?}"
        );
        let message = self.result.lines().last().unwrap();
        assert!(
            self.stderr.lines().last().unwrap().ends_with(message),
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
            program: std::env::var("RIVVEN_BACKUP").unwrap_or_else(|_| PROGRAM.to_owned()),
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

    /// An anonymous archive with one restore point.
    pub async fn with(topics: &Topics<'_>) -> Self {
        let site = Self::anonymous();
        add(&site.archive(), topics, TimeDelta::zero()).await;
        site
    }

    /// Uses a bucket instead of the folder.
    pub fn in_bucket(mut self, url: &str, variables: Vec<(String, String)>) -> Self {
        url.clone_into(&mut self.url);
        self.variables.extend(variables);
        self
    }

    /// An archive in a bucket of its own.
    pub async fn with_bucket() -> (Self, Bucket) {
        let bucket = Bucket::start().await;
        (
            Self::new().in_bucket(bucket::URL, bucket.variables()),
            bucket,
        )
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
        files(self.path(), end)
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(&self.program);
        command
            .args(words.split_whitespace())
            .env_clear()
            .envs(self.variables.clone());
        command
    }

    pub fn spawn(&self, words: &str) -> Process {
        Process::start(self.command(words), Signal::KILL)
    }

    pub async fn run(&self, words: &str) -> Outcome {
        let result = NamedTempFile::new().unwrap();
        let output = tokio::process::Command::from(self.command(words))
            .arg("--result")
            .arg(result.path())
            .kill_on_drop(true)
            .output()
            .await
            .unwrap();
        let outcome = Outcome {
            code: output.status.code(),
            result: fs::read_to_string(result.path()).unwrap(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        };
        assert!(!format!("{outcome:?}").contains(SECRET), "{outcome:?}");
        outcome
    }

    /// Runs a command with the archive as its source.
    pub async fn read(&self, words: &str) -> Outcome {
        self.run(&format!("{words} --source {}", self.url)).await
    }

    /// The words of a backup of the broker at this address.
    pub fn creation(&self, address: &str) -> String {
        format!("create --broker {address} --output {}", self.url)
    }

    pub async fn try_create(&self, broker: &Released, more: &str) -> Outcome {
        let words = format!("{} {more}", self.creation(&broker.address));
        self.run(&words).await
    }

    pub async fn create(&self, broker: &Released, more: &str) -> Value {
        self.try_create(broker, more).await.ok()
    }

    pub async fn volume(&self, more: &str) -> (TempDir, Outcome) {
        let volume = tempdir().unwrap();
        let words = format!("restore --volume {} {more}", volume.path().display());
        (volume, self.read(&words).await)
    }

    /// Restores to a volume that no broker starts on.
    pub async fn try_restore(&self, more: &str) -> Outcome {
        self.volume(more).await.1
    }

    pub async fn restore(&self, more: &str) -> Value {
        self.try_restore(more).await.ok()
    }

    /// The option for the newest state, which a restore needs only while a loss is unconfirmed.
    pub async fn newest(&self) -> String {
        if loss::protected(&self.archive()).await.unwrap().is_empty() {
            return String::new();
        }
        let [_, newest] = choices(self.try_restore("").await);
        newest
    }

    /// Asserts that a restore brings back exactly what a broker has now.
    pub async fn assert_restores(&self, broker: &Released) {
        let copy = self.restored(&self.newest().await).await;
        assert_eq!(copy.everything().await, broker.everything().await);
    }

    pub async fn compare(&self, live: &str, restored: &Released) -> Outcome {
        let words = format!("compare --broker {live} --restored {}", restored.address);
        self.run(&words).await
    }

    /// A broker on a restored volume.
    pub async fn restored(&self, more: &str) -> Released {
        let (volume, outcome) = self.volume(more).await;
        outcome.ok();
        Released::start(volume).await
    }

    /// Loses a broker, and starts another at its address on a rebuilt volume.
    pub async fn rebuild(&self, lost: Released, more: &str) -> (Released, Value) {
        let addresses = lost.lose();
        let (volume, outcome) = self.volume(&format!("--rebuild {more}")).await;
        let result = outcome.ok();
        (Released::start_at(volume, addresses).await, result)
    }

    pub async fn follow(&self, address: &str, interval: u32) -> Follower {
        let mut command = self.command(&format!(
            "follow --broker {address} --output {} --interval-seconds {interval}",
            self.url
        ));
        command.env("RIVVEN_BACKUP_PROGRESS_PORT", "0");
        let process = Process::start(command, Signal::KILL);
        process.logs("\n").await;
        let log = process.log();
        let port = log.lines().next().unwrap().rsplit(' ').next().unwrap();
        Follower {
            process,
            port: port.parse().expect(&log),
        }
    }
}

pub struct Follower {
    pub process: Process,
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
        until("the follower's status", async || {
            Some(self.status().await).filter(&condition)
        })
        .await
    }

    /// Waits until anything can be restored.
    pub async fn has_saved(&self) -> Value {
        self.wait(|status| status["recoverableUntil"].is_string())
            .await
    }

    pub async fn reports_error(&self, text: &str) {
        self.wait(|status| status["error"].to_string().contains(text))
            .await;
    }

    /// Waits for a complete round that began after this call.
    pub async fn caught_up(&self) -> Value {
        let began = Instant::now();
        until("a complete round", async || {
            let waited = began.elapsed().as_secs();
            Some(self.status().await)
                .filter(|status| status["behindSeconds"].as_u64().unwrap() < waited)
        })
        .await
    }

    pub async fn stop(mut self) {
        assert_eq!(self.process.terminate().await, Some(0));
    }

    pub fn kill(mut self) {
        self.process.kill();
    }
}

/// Runs commands of the manual in a shell that finds the program. Returns all that is printed.
pub async fn shell(
    commands: &str,
    folder: &Path,
    variables: impl IntoIterator<Item = (String, String)>,
) -> Result<String, String> {
    let programs = Path::new(PROGRAM).parent().unwrap().display();
    let mut shell = tokio::process::Command::new("sh");
    shell
        .args(["-euc", commands])
        .current_dir(folder)
        .env_clear()
        .envs(variables)
        .env("PATH", format!("{programs}:/usr/bin:/bin"));
    let output = shell.output().await.unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() {
        Ok(printed)
    } else {
        Err(printed)
    }
}

/// A broker with three orders and two payments.
pub async fn shop() -> Released {
    let topics = [
        ("orders", vec![records(0..3)]),
        ("payments", vec![records(0..2)]),
    ];
    Released::with(&topics).await
}

/// Publishes to partition 0, and returns the first offset.
pub async fn publish(broker: &Released, topic: &str, count: u64) -> u64 {
    broker.publish(topic, records(0..count)).await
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

pub fn site_with(fixture: &str) -> Site {
    let site = Site::new();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/data")
        .join(fixture);
    for file in files(&folder, "") {
        let copy = site.path().join(file.strip_prefix(&folder).unwrap());
        fs::create_dir_all(copy.parent().unwrap()).unwrap();
        fs::copy(&file, copy).unwrap();
    }
    site
}

/// Adds a restore point of yesterday with five orders. Returns the archive and its name.
pub async fn yesterday(site: &Site) -> (Archive, String) {
    let topics = [
        ("orders", vec![records(0..5)]),
        ("audit", vec![records(0..2)]),
    ];
    let point = add(&site.archive(), &topics, TimeDelta::days(1)).await;
    (site.archive(), point)
}

/// The records that a restore to a volume reports as missed.
pub async fn lacks(site: &Site, options: &str) -> Option<u64> {
    let outcome = site.try_restore(options).await;
    let records = outcome.ok()["missed"]["records"].as_u64();
    assert_eq!(
        outcome.stdout.contains("all records"),
        records.is_none(),
        "{outcome:?}"
    );
    records
}

/// Asserts that a restore has failed for damaged files, and returns the option that confirms them.
#[track_caller]
pub fn confirmation(outcome: Outcome) -> String {
    let message = outcome.fails(6, "cannot be read");
    let (_, rest) = message.split_once("confirm-damage=").unwrap();
    format!("--confirm-damage {}", rest.split(' ').next().unwrap())
}

/// Asserts that a restore was refused for a loss. Returns the options for the state before it, and for the newest.
#[track_caller]
pub fn choices(outcome: Outcome) -> [String; 2] {
    let message = outcome.fails(4, "choose a state");
    let quoted: Vec<_> = message.split('`').collect();
    [quoted[1], quoted[3]].map(|setting| format!("--{}", setting.replace(": ", " ")))
}
