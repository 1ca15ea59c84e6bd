//! Keeps the write-ahead log of a broker empty, from a sidecar in its pod, and repairs its volume
//! before it starts.

mod check;
mod log;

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
    /// write-ahead log. Exits with 0 whatever it finds, so that the broker starts.
    Check {
        /// The broker's data directory.
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// Also writes the last line of the output, a summary in JSON, to this file.
        #[arg(long, value_name = "FILE")]
        result: Option<PathBuf>,
    },
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Arguments { dir, command } = Arguments::parse();
    if let Some(Command::Check { data_dir, result }) = command {
        let summary = check::run(&data_dir);
        println!("{summary}");
        if let Some(path) = result
            && let Err(error) = fs::write(&path, summary)
        {
            eprintln!("error: cannot write {}: {error}", path.display());
        }
        return ExitCode::SUCCESS;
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
        log::trim(dir, || log::available(dir))?;
        tokio::select! {
            _ = terminate.recv() => return Ok(()),
            () = tokio::time::sleep(INTERVAL) => {}
        }
    }
}
