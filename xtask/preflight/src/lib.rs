//! The check of the machine, and the settings that it and `cargo xtask` both read from the environment.

mod machine;
mod requirements;

use std::env::{var, var_os};
use std::ffi::OsStr;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::Command;

use machine::Machine;
pub use requirements::Task;

/// Fails with everything that keeps a task from running on this machine, and how to provide it.
pub fn require(task: Task) -> Result<(), String> {
    let problems = requirements::check(task, &Machine::read());
    let lines = problems
        .iter()
        .map(|it| format!("\n\n- {}\n    {}", it.cause, it.fix));
    match lines.collect::<Vec<_>>().concat() {
        text if text.is_empty() => Ok(()),
        text => Err(format!(
            "This machine cannot run the task yet. Nothing was installed or changed.{text}"
        )),
    }
}

/// Returns the first cause that keeps a task from running on this machine.
pub fn first_problem(task: Task) -> Option<String> {
    let problems = requirements::check(task, &Machine::read());
    problems.into_iter().next().map(|problem| problem.cause)
}

/// Creates a command that behaves as it does outside of `cargo run`.
pub fn command(name: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(name);
    // Drop the variables that `cargo run` sets for this package. Otherwise `cargo xtask` and
    // `cargo test` would in turn rebuild `ring` and everything that uses TLS.
    let printed =
        |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(printed)) {
        command.env_remove(name);
    }
    command
}

/// Whether this process runs as root.
pub fn is_root() -> bool {
    std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

/// The folder that keeps tools, builds and the state of local clusters between runs.
pub fn cache() -> Option<PathBuf> {
    let folder = |name| {
        var_os(name)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    let base = folder("XDG_CACHE_HOME").or_else(|| Some(folder("HOME")?.join(".cache")))?;
    Some(base.join("rivven-operator"))
}

/// The first three octets of the subnet between this machine and the cluster `demo` or `test`.
pub fn subnet(cluster: &str) -> String {
    let network = var("RIVVEN_NETWORK").unwrap_or_else(|_| "10.251".to_owned());
    format!("{network}.{}", if cluster == "demo" { 1 } else { 2 })
}

/// A folder with the programs of this checkout, for a machine without a compiler.
pub fn prebuilt_programs() -> Option<PathBuf> {
    var_os("RIVVEN_PROGRAMS").map(PathBuf::from)
}
