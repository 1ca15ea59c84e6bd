//! Finds, starts and waits for programs.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::{NamedTempFile, TempDir};

const TIMEOUT: Duration = Duration::from_mins(2);

/// What `variable` names, or what `cargo xtask` has put at `path` in its cache.
pub(crate) fn program(variable: &str, path: &str) -> PathBuf {
    let named = |name| std::env::var_os(name).map(PathBuf::from);
    let cache = || named("XDG_CACHE_HOME").unwrap_or_else(|| named("HOME").unwrap().join(".cache"));
    let program = named(variable).unwrap_or_else(|| cache().join("rivven-operator").join(path));
    assert!(
        program.exists(),
        "{} is missing: run cargo xtask test, or set {variable}",
        program.display()
    );
    program
}

/// A loopback address of this process, so that two test runs do not meet.
pub(crate) fn host() -> Ipv4Addr {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, high + 1, middle, low)
}

/// Below the ports of outgoing connections, so that it stays free while its server restarts.
pub(crate) fn address() -> SocketAddr {
    static PORT: AtomicU16 = AtomicU16::new(21_000);
    loop {
        let port = PORT.fetch_add(1, Ordering::Relaxed);
        // Probed on another address, because a fork in another thread keeps the probe open a while.
        if TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok() {
            return (host(), port).into();
        }
    }
}

pub(crate) async fn until<T>(what: &str, mut check: impl AsyncFnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(value) = check().await {
            return value;
        }
        assert!(started.elapsed() < TIMEOUT, "timed out waiting for {what}");
        let pause =
            (started.elapsed() / 10).clamp(Duration::from_millis(10), Duration::from_millis(200));
        tokio::time::sleep(pause).await;
    }
}

pub(crate) fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

pub(crate) fn client() -> reqwest::Client {
    let _ = rustls::crypto::ring::default_provider().install_default();
    reqwest::Client::builder()
        .no_proxy()
        .tls_certs_only([])
        .build()
        .unwrap()
}

pub(crate) struct Process {
    command: Command,
    child: Child,
    log: NamedTempFile,
    kill_signal: Signal,
}

impl Process {
    pub(crate) fn start(mut command: Command, kill_signal: Signal) -> Self {
        let log = NamedTempFile::new().unwrap();
        let file = || log.as_file().try_clone().unwrap();
        let child = command
            .stdin(Stdio::null())
            .stdout(file())
            .stderr(file())
            .spawn()
            .unwrap();
        Self {
            command,
            child,
            log,
            kill_signal,
        }
    }

    pub(crate) fn kill(&mut self) {
        if self.child.try_wait().unwrap().is_none() {
            self.signal(self.kill_signal);
            self.child.wait().unwrap();
        }
    }

    pub(crate) fn restart(&mut self) {
        self.kill();
        self.child = self.command.spawn().unwrap();
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    pub(crate) async fn exit_code(&mut self) -> Option<i32> {
        until("the program to exit", async || {
            self.child.try_wait().unwrap()
        })
        .await
        .code()
    }

    pub(crate) async fn terminate(&mut self) -> Option<i32> {
        self.signal(Signal::TERM);
        self.exit_code().await
    }

    pub(crate) fn assert_running(&mut self) {
        assert_eq!(self.child.try_wait().unwrap(), None);
    }

    /// Both outputs of all starts.
    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap()).into_owned()
    }

    pub(crate) fn peak_mib(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let kib = status
            .split_whitespace()
            .skip_while(|word| *word != "VmHWM:")
            .nth(1);
        kib.unwrap().parse::<u64>().unwrap().div_ceil(1024)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            eprintln!("--- {}", self.command.get_program().display());
            for line in log.lines().skip(log.lines().count().saturating_sub(10)) {
                eprintln!("{line:.400}");
            }
        }
    }
}

/// In memory if there is room, because the broker syncs every record. No test cuts the power.
pub(crate) fn data_directory() -> TempDir {
    let free = rustix::fs::statvfs("/dev/shm").map_or(0, |info| info.f_bavail * info.f_frsize);
    if free > 4 << 30 {
        TempDir::new_in("/dev/shm").unwrap()
    } else {
        TempDir::new().unwrap()
    }
}
