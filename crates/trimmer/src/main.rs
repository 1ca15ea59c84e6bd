//! Keeps the write-ahead log of a broker empty, from a sidecar in its pod, and repairs its volume
//! before it starts. It also launches the broker.

mod blank;
mod check;
mod launcher;
mod log;

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

const INTERVAL: Duration = Duration::from_millis(250);

/// Keeps the write-ahead log of Rivven 0.0.22 empty. That broker syncs each record to its segment
/// before it acknowledges it, so it does not need the log.
#[derive(Parser)]
#[command(
    version,
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true
)]
struct Arguments {
    /// The folder `wal` of the broker's data directory.
    #[arg(long, value_name = "DIR", required = true)]
    dir: Option<PathBuf>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Repairs what a power cut has left on the volume of a stopped broker, and frees its
    /// write-ahead log. Exits with 0 whatever damage it finds, so that the broker starts.
    Check {
        /// The broker's data directory.
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// Also writes the last line of the output, a summary in JSON, to this file.
        #[arg(long, value_name = "FILE")]
        result: Option<PathBuf>,
        /// Closes the topics that exceed the broker's limit of open files, until a later check finds
        /// room for them. The broker must get the same limits as this process.
        // The operator sets the variables, because an older image would refuse the flags.
        #[arg(long, env = "RIVVEN_COUNT_FILES")]
        count_files: bool,
        /// Copies this program to this file, from where it will launch the broker.
        #[arg(long, value_name = "FILE", env = "RIVVEN_LAUNCHER")]
        launcher: Option<PathBuf>,
        /// A file with `true` if the volume must have records. A blank volume then ends this with exit code 66.
        #[arg(long, value_name = "FILE", env = "RIVVEN_EXPECTS_RECORDS_FILE")]
        expects_records_file: Option<PathBuf>,
    },
    /// Raises the soft limit of open files to the hard one, and replaces itself with a program.
    Launch {
        /// First deletes the copies of unfinished compactions in this data directory of a stopped broker.
        #[arg(long, value_name = "DIR", env = "RIVVEN_DATA_DIR")]
        data_dir: Option<PathBuf>,
        /// A file with `true` if the volume must have records. A blank volume then ends this with exit code 66.
        #[arg(long, value_name = "FILE", env = "RIVVEN_EXPECTS_RECORDS_FILE")]
        expects_records_file: Option<PathBuf>,
        /// The program.
        program: PathBuf,
        /// Its arguments.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Arguments { dir, command } = Arguments::parse();
    match command {
        Some(Command::Launch {
            data_dir,
            expects_records_file,
            program,
            arguments,
        }) => {
            // Kubernetes runs no check when only the broker restarts.
            if let Some(data) = data_dir.filter(|it| it.is_dir()) {
                if let Some(refusal) = blank::refuse(&data, expects_records_file.as_deref()) {
                    return refusal;
                }
                check::delete_copies(&data);
            }
            return launcher::launch(&program, &arguments);
        }
        Some(Command::Check {
            data_dir,
            result,
            count_files,
            launcher,
            expects_records_file,
        }) => {
            // First, because the check would write to the volume.
            if let Some(refusal) = blank::refuse(&data_dir, expects_records_file.as_deref()) {
                return refusal;
            }
            if let Some(path) = &launcher
                && let Err(error) = launcher::install(path)
            {
                eprintln!("error: cannot write {}: {error}", path.display());
            }
            let file_limit = count_files.then(|| launcher::file_limit(launcher.is_some()));
            let summary = check::run(&data_dir, file_limit);
            println!("{summary}");
            if let Some(path) = result
                && let Err(error) = fs::write(&path, summary)
            {
                eprintln!("error: cannot write {}: {error}", path.display());
            }
            return ExitCode::SUCCESS;
        }
        None => {}
    }
    let dir = dir.unwrap_or_default();
    match run(&dir).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: cannot trim {}: {error:#}", dir.display());
            ExitCode::FAILURE
        }
    }
}

async fn run(dir: &Path) -> Result<()> {
    // First, because the kernel drops a signal that PID 1 has no handler for.
    let mut terminate = signal(SignalKind::terminate())?;
    ensure!(
        !log::lacks_sparse_files(dir),
        "its file system has no sparse files; use a storage class with ext4 or XFS"
    );
    // Tells a check that the pod's containers run. Trimming also works where locks do not.
    let _lock = File::open(dir).and_then(|dir| dir.lock_shared().map(|()| dir));
    println!("trimming the write-ahead log in {}", dir.display());
    loop {
        let available = || Ok(log::available(dir)?.saturating_add(log::preallocated(dir)));
        log::trim(dir, log::reserve(dir)?, available)?;
        tokio::select! {
            _ = terminate.recv() => return Ok(()),
            () = tokio::time::sleep(INTERVAL) => {}
        }
    }
}
