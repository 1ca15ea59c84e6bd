//! Reads facts about this machine, and changes nothing.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// What the requirements depend on. A text that cannot be read is empty.
#[derive(Default)]
pub(crate) struct Machine {
    /// For example `linux x86_64`.
    pub(crate) platform: String,
    /// `/proc/self/status`.
    pub(crate) process: String,
    /// `/proc/meminfo`.
    pub(crate) memory: String,
    /// `/proc/net/route`.
    pub(crate) routes: String,
    /// The options that the kernel was built with.
    pub(crate) kernel_config: String,
    pub(crate) has_kernel_modules: bool,
    /// The names of the enabled cgroup controllers.
    pub(crate) controllers: Vec<String>,
    /// The programs that run, of those that tasks look for.
    pub(crate) programs: Vec<&'static str>,
    /// For example `go1.26.8`.
    pub(crate) go_version: String,
    pub(crate) needs_compilers: bool,
    pub(crate) cache: Option<Cache>,
}

pub(crate) struct Cache {
    pub(crate) path: PathBuf,
    /// Whether an earlier run has compiled into it.
    pub(crate) has_builds: bool,
    pub(crate) file_system: String,
    pub(crate) free_bytes: Option<u64>,
}

impl Machine {
    pub(crate) fn read() -> Self {
        let kernel = text("/proc/sys/kernel/osrelease");
        let kernel = kernel.trim();
        let programs = [
            "apt-get",
            "micromamba",
            "curl",
            "wget",
            "clippy-driver",
            "rustfmt",
        ];
        let runs = |name: &&str| !output(name, ["--version"]).is_empty();
        Self {
            platform: format!("{} {}", std::env::consts::OS, std::env::consts::ARCH),
            process: text("/proc/self/status"),
            memory: text("/proc/meminfo"),
            routes: text("/proc/net/route"),
            kernel_config: text(format!("/boot/config-{kernel}"))
                + &output("zcat", ["/proc/config.gz"]),
            has_kernel_modules: Path::new(&format!("/lib/modules/{kernel}/modules.dep")).exists(),
            controllers: controllers(),
            programs: programs.into_iter().filter(runs).collect(),
            go_version: output("go", ["env", "GOVERSION"]),
            needs_compilers: crate::prebuilt_programs().is_none(),
            cache: crate::cache().map(Cache::read),
        }
    }
}

impl Cache {
    fn read(path: PathBuf) -> Self {
        let existing = path
            .ancestors()
            .find(|folder| folder.exists())
            .unwrap_or(&path);
        let columns = ["-B1".as_ref(), "--output=fstype,avail".as_ref(), existing];
        let table = output("df", columns);
        let mut row = table.lines().nth(1).unwrap_or_default().split_whitespace();
        Self {
            file_system: row.next().unwrap_or_default().to_owned(),
            free_bytes: row.next().and_then(|bytes| bytes.parse().ok()),
            has_builds: path.join("broker").exists(),
            path,
        }
    }
}

/// cgroup v2 lists its controllers in a file, and v1 has a folder for each.
fn controllers() -> Vec<String> {
    if let Ok(list) = std::fs::read_to_string("/sys/fs/cgroup/cgroup.controllers") {
        return list.split_whitespace().map(str::to_owned).collect();
    }
    let folders = std::fs::read_dir("/sys/fs/cgroup").into_iter().flatten();
    folders
        .filter_map(|folder| folder.ok()?.file_name().into_string().ok())
        .collect()
}

fn text(file: impl AsRef<Path>) -> String {
    std::fs::read_to_string(file).unwrap_or_default()
}

fn output(program: &str, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> String {
    match Command::new(program).args(args).output() {
        Ok(output) if output.status.success() => {
            String::from_utf8_lossy(&output.stdout).into_owned()
        }
        _ => String::new(),
    }
}
