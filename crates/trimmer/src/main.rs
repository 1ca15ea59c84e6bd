//! Keeps the write-ahead log of a broker empty, from a sidecar in its pod.

mod log;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};

const INTERVAL: Duration = Duration::from_millis(250);

/// Keeps the write-ahead log of Rivven 0.0.22 empty. That broker syncs each record to its segment
/// before it acknowledges it, so it does not need the log.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// The folder `wal` of the broker's data directory.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Arguments { dir } = Arguments::parse();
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
    println!("trimming the write-ahead log in {}", dir.display());
    loop {
        log::trim(dir, || available(dir))?;
        tokio::select! {
            _ = terminate.recv() => return Ok(()),
            () = tokio::time::sleep(INTERVAL) => {}
        }
    }
}

/// Returns the free bytes of the volume.
fn available(dir: &Path) -> Result<u64> {
    let volume = rustix::fs::statvfs(dir).context("cannot read the free space")?;
    Ok(volume.f_bavail.saturating_mul(volume.f_frsize))
}
