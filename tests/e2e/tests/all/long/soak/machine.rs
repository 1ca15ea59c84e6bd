//! What the kernel reports on the processes and volumes of pods. All nodes run on this machine.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result};

/// The unit of times in `/proc/PID/stat` is the same on every x86-64 Linux.
const MILLISECONDS_PER_TICK: u64 = 10;
/// States of sockets in `/proc/PID/net/tcp`.
const LISTENING: &str = "0A";
const ESTABLISHED: &str = "01";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process(u32);

impl Process {
    /// Returns all processes that run the binary at this path in their image.
    pub fn running(program: &str) -> impl Iterator<Item = Self> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries.filter_map(move |entry| {
            let id = entry.file_name().to_str()?.parse().ok()?;
            let runs = fs::read_link(entry.path().join("exe")).ok()?;
            (runs == Path::new(program)).then_some(Self(id))
        })
    }

    fn read(self, file: &str) -> Result<String> {
        let path = format!("/proc/{}/{file}", self.0);
        fs::read_to_string(&path).context(path)
    }

    /// Whether this process's `file` in `/proc` contains `text`.
    pub fn has(self, file: &str, text: &str) -> bool {
        self.read(file).is_ok_and(|content| content.contains(text))
    }

    /// The process's resident memory in bytes, without file-backed pages.
    pub fn memory(self) -> Result<u64> {
        self.status("RssAnon:")
    }

    /// The process's peak resident memory, including the pages of its binary and of mapped files.
    pub fn peak(self) -> Result<u64> {
        self.status("VmHWM:")
    }

    fn status(self, field: &str) -> Result<u64> {
        let status = self.read("status")?;
        let line = status.lines().find_map(|line| line.strip_prefix(field));
        let kib = line.with_context(|| format!("{self:?} has no {field}"))?;
        Ok(kib.trim_end_matches("kB").trim().parse::<u64>()? << 10)
    }

    pub fn open_files(self) -> Result<u64> {
        Ok(fs::read_dir(format!("/proc/{}/fd", self.0))?.count() as u64)
    }

    /// Milliseconds since the process started. Excludes the kubelet's restart backoff.
    pub fn age(self) -> Result<u64> {
        let (stat, uptime) = (self.read("stat")?, fs::read_to_string("/proc/uptime")?);
        // The start time is field 22. Field 2, the process name, may contain spaces.
        let (_, fields) = stat.rsplit_once(") ").context("a name")?;
        let created: u64 = fields.split(' ').nth(19).context("a start")?.parse()?;
        // The uptime is in seconds, with two decimals.
        let now = uptime.split(' ').next().context("the uptime")?;
        let now: u64 = now.replace('.', "").parse()?;
        Ok(now.saturating_sub(created) * MILLISECONDS_PER_TICK)
    }

    /// Whether the process's pod listens on a port.
    pub fn listens(self, port: u16) -> bool {
        self.has_socket(1, port, LISTENING)
    }

    /// Whether the process's pod has a connection to a port.
    pub fn is_connected(self, port: u16) -> bool {
        self.has_socket(2, port, ESTABLISHED)
    }

    fn has_socket(self, column: usize, port: u16, state: &str) -> bool {
        let tables = ["net/tcp", "net/tcp6"].map(|file| self.read(file).unwrap_or_default());
        tables.iter().flat_map(|table| table.lines()).any(|line| {
            let fields: Vec<_> = line.split_whitespace().collect();
            fields.get(3) == Some(&state) && fields[column].ends_with(&format!(":{port:04X}"))
        })
    }
}

/// The number of files below a folder, and the bytes that they take on the disk.
pub fn files(folder: &Path) -> (u64, u64) {
    // Files may be deleted meanwhile.
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let sizes = entries.filter_map(|entry| {
        let meta = entry.metadata().ok()?;
        Some(if meta.is_dir() {
            files(&entry.path())
        } else {
            (1, meta.blocks() * 512)
        })
    });
    sizes.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
}
