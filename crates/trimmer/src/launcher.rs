//! Starts the broker with a higher limit of open files. It holds two for each segment, some container
//! runtimes allow 1,024, and its image has no shell that could raise that.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::{env, fs, io};

use rustix::process::{Resource, getrlimit, setrlimit};

/// The exit code of a shell that cannot run a program. The operator then starts the broker directly.
const CANNOT_RUN: u8 = 127;

/// Copies this program to a volume that the broker's container mounts.
pub(crate) fn install(path: &Path) -> io::Result<()> {
    // A running launcher cannot be overwritten, and a partial copy must not be run.
    let temporary = path.with_added_extension("tmp");
    fs::copy(env::current_exe()?, &temporary)?;
    fs::rename(temporary, path)
}

/// Replaces this process with `program`, which so gets the signals. Returns only if that fails.
pub(crate) fn launch(program: &Path, arguments: &[OsString]) -> ExitCode {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        eprintln!("warning: cannot raise the limit of open files: {error}");
    }
    let error = Command::new(program).args(arguments).exec();
    eprintln!("error: cannot run {}: {error}", program.display());
    ExitCode::from(CANNOT_RUN)
}

/// Returns how many files the broker may open. All containers of a pod start with the same limits.
pub(crate) fn file_limit(is_launched: bool) -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let limit = if is_launched {
        limit.maximum
    } else {
        limit.current
    };
    limit.unwrap_or(u64::MAX)
}
