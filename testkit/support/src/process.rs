//! Finds, starts and waits for programs.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};

use rustix::io::retry_on_intr;
pub use rustix::process::Signal;
use rustix::process::{Pid, WaitId, WaitIdOptions, kill_process, waitid};
use tempfile::{NamedTempFile, TempDir};

use crate::wait::{eventually, until};

/// What `variable` names, or what `cargo xtask` has put at `path` in its cache.
pub fn program(variable: &str, path: &str) -> PathBuf {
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

/// A loopback address of this process, so that two test runs do not meet. Only Linux has more than one.
pub fn host() -> Ipv4Addr {
    if !cfg!(target_os = "linux") {
        return Ipv4Addr::LOCALHOST;
    }
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, high + 1, middle, low)
}

/// Below the ports of outgoing connections, so that it stays free while its server restarts.
pub fn address() -> SocketAddr {
    static PORT: AtomicU16 = AtomicU16::new(21_000);
    loop {
        let port = PORT.fetch_add(1, Ordering::Relaxed);
        // The address itself is not bound, because a fork in another thread keeps the probe open a while.
        let is_free = if host() == Ipv4Addr::LOCALHOST {
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err()
        } else {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
        };
        if is_free {
            return (host(), port).into();
        }
    }
}

/// Runs a program that must succeed, and returns its trimmed output.
pub fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// A running program, whose output is kept. It is killed when it is dropped.
pub struct Process {
    command: Command,
    child: Child,
    log: NamedTempFile,
    kill_signal: Signal,
}

impl Process {
    /// Starts a program that `kill_signal` ends at once.
    pub fn start(mut command: Command, kill_signal: Signal) -> Self {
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

    /// Ends the program, if it still runs.
    pub fn kill(&mut self) {
        if self.is_running() {
            self.signal(self.kill_signal);
            self.child.wait().unwrap();
        }
    }

    /// Ends the program, and starts it again.
    pub fn restart(&mut self) {
        self.kill();
        self.child = self.command.spawn().unwrap();
    }

    /// The ID of the process.
    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    /// Sends a signal. After `SIGSTOP`, it waits until all threads have stopped.
    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
        // Until one thread is scheduled and takes the signal, the others still answer requests.
        if signal == Signal::STOP {
            let until = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            retry_on_intr(|| waitid(WaitId::Pid(self.pid()), until)).unwrap();
        }
    }

    /// Waits for the program to exit. Returns `None` if a signal has ended it.
    pub async fn exit_code(&mut self) -> Option<i32> {
        until("the program to exit", async || {
            self.child.try_wait().unwrap()
        })
        .await
        .code()
    }

    /// Sends SIGTERM, as the kubelet does, and waits for the program to exit.
    pub async fn terminate(&mut self) -> Option<i32> {
        self.signal(Signal::TERM);
        self.exit_code().await
    }

    /// Whether the program has not exited yet.
    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// Fails if the program has exited.
    pub fn assert_running(&mut self) {
        assert_eq!(self.child.try_wait().unwrap(), None);
    }

    /// Both outputs of all starts.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap()).into_owned()
    }

    /// Waits until the output has this text.
    pub async fn logs(&self, text: &str) {
        eventually(text, async || self.log().contains(text)).await;
    }

    /// The path of a file about this process.
    pub fn proc(&self, file: &str) -> String {
        format!("/proc/{}/{file}", self.child.id())
    }

    /// The CPU time so far.
    pub fn cpu_seconds(&self) -> f64 {
        let stat = std::fs::read_to_string(self.proc("stat")).unwrap();
        let fields = stat.rsplit_once(')').unwrap().1.split_whitespace();
        let ticks = fields.skip(11).take(2).map(|it| it.parse::<f64>().unwrap());
        ticks.sum::<f64>() / 100.0
    }

    /// The most resident memory so far, in KiB.
    pub fn peak_kib(&self) -> u64 {
        let status = std::fs::read_to_string(self.proc("status")).unwrap();
        let (_, rest) = status.split_once("VmHWM:").unwrap();
        rest.split_whitespace().next().unwrap().parse().unwrap()
    }

    /// The same in MiB.
    pub fn peak_mib(&self) -> u64 {
        self.peak_kib().div_ceil(1024)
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
pub fn data_directory() -> TempDir {
    let free = rustix::fs::statvfs("/dev/shm").map_or(0, |info| info.f_bavail * info.f_frsize);
    if free > 4 << 30 {
        TempDir::new_in("/dev/shm").unwrap()
    } else {
        TempDir::new().unwrap()
    }
}
