//! Gets the released broker through its start in cluster mode.
//!
//! It uses the path `raft` as a folder, then as a database file, and then as a folder again. It logs one line
//! between each two uses, so a full pipe as its output holds it there while the path is swapped.

use std::fs::{self, File};
use std::io::{self, PipeReader, PipeWriter, Read};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::process::Command;

use crate::wait::until;

/// Makes those two lines the first of the log.
const LOG_FILTER: &str = "rivven_cluster::raft=info,rivven_cluster::storage=info";
const DATABASE: &str = "raft.redb";
const FOLDER: &str = "raft.d";
const LIMIT: Duration = Duration::from_mins(1);

pub(crate) struct Swap {
    raft: PathBuf,
    output: PipeReader,
}

impl Swap {
    /// Makes the broker of this command wait at its first line.
    pub(crate) fn prepare(command: &mut Command, data: &Path) -> Result<Self> {
        let raft = data.join("raft");
        if raft.is_symlink() {
            fs::remove_file(&raft)?;
        }
        let (output, mut writer) = io::pipe()?;
        fill(&mut writer)?;
        command.env("RUST_LOG", LOG_FILTER).stdout(writer);
        Ok(Self { raft, output })
    }

    /// Swaps the path twice under the process `pid`, and then copies its output to `log`.
    pub(crate) async fn run(self, pid: u32, mut log: File) -> Result<()> {
        let Self { raft, mut output } = self;
        until("the broker creates its folder", LIMIT, || async {
            Ok(fs::metadata(raft.join("snapshots"))?)
        })
        .await?;
        fs::remove_dir_all(&raft)?;
        symlink(DATABASE, &raft)?;
        output.read_exact(&mut [0])?;

        until("the broker opens its database", LIMIT, || async {
            let descriptors = fs::read_dir(format!("/proc/{pid}/fd"))?.flatten();
            let mut files = descriptors.flat_map(|it| fs::read_link(it.path()));
            ensure!(files.any(|file| file.ends_with(DATABASE)));
            Ok(())
        })
        .await?;
        fs::remove_file(&raft)?;
        fs::create_dir_all(raft.with_file_name(FOLDER))?;
        symlink(FOLDER, &raft)?;
        std::thread::spawn(move || io::copy(&mut output, &mut log));
        Ok(())
    }
}

/// Fills a pipe with packets of one byte. Reading one then makes room for exactly one write.
#[cfg(target_os = "linux")]
fn fill(pipe: &mut PipeWriter) -> Result<()> {
    use rustix::fs::{OFlags, fcntl_setfl};

    fcntl_setfl(&*pipe, OFlags::DIRECT | OFlags::NONBLOCK)?;
    while io::Write::write_all(pipe, b"\n").is_ok() {}
    Ok(fcntl_setfl(&*pipe, OFlags::DIRECT)?)
}

#[cfg(not(target_os = "linux"))]
fn fill(_: &mut PipeWriter) -> Result<()> {
    anyhow::bail!("only Linux has pipes of packets")
}
