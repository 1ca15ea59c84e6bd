//! `kubectl rivven top`: one screen with a cluster's phase, disk, traffic, lag, connectors and backups.

mod screen;
mod traffic;
mod view;

use std::io::{IsTerminal, Write, stdout};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use futures::StreamExt;
use terminal_size::{Height, terminal_size};
use tokio::time::sleep;

use self::view::Watcher;
use crate::server::{Error, Target};
use crate::topics::access::ClusterAccessArgs;
use crate::topics::tunnel::{self, Purpose};
use crate::{duration, interrupt, text};

/// Switches to the terminal's second screen and hides the cursor, and back.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";
const HOME: &str = "\x1b[H";
const CLEAR_LINE: &str = "\x1b[2K";
const CLEAR_BELOW: &str = "\x1b[J";

/// Which cluster, and how often.
#[derive(Clone, Debug, Args)]
pub struct TopArgs {
    /// The time between two measurements.
    #[arg(long, value_name = "TIME", value_parser = duration::parse, default_value = "2s")]
    interval: Duration,
    #[command(flatten)]
    access: ClusterAccessArgs,
}

/// Refreshes a terminal until Ctrl-C. A pipe gets one screen with all rows.
pub async fn run(args: &TopArgs, target: &Target) -> Result<ExitCode> {
    let broker = tunnel::connect(&args.access.merged(), target, Purpose::Read).await?;
    if let Some(user) = &broker.transport.access.guest {
        return Err(crate::guest::needs_more(user).into());
    }
    let mut watcher = Watcher::new(broker);
    if !stdout().is_terminal() {
        // A rate needs two measurements.
        watcher.look().await;
        sleep(args.interval).await;
        let view = watcher.look().await;
        text::print(&screen::draw(&view, text::width(), usize::MAX)).map_err(Error::Output)?;
        return Ok(ExitCode::from(if view.problems.is_empty() { 0 } else { 2 }));
    }
    let mut interrupts = interrupt::catch()?;
    control(ENTER)?;
    let outcome = tokio::select! {
        outcome = refresh(&mut watcher, args.interval) => outcome,
        _ = interrupts.next() => Ok(()),
    };
    control(LEAVE)?;
    outcome.map(|()| ExitCode::SUCCESS)
}

async fn refresh(watcher: &mut Watcher, interval: Duration) -> Result<()> {
    loop {
        let view = watcher.look().await;
        // A line break on the last row would scroll.
        let height = terminal_size().map_or(24, |(_, Height(rows))| usize::from(rows)) - 1;
        // Replacing line by line does not flicker, as clearing the screen would.
        control(HOME)?;
        for line in screen::draw(&view, text::width(), height).split_inclusive('\n') {
            control(CLEAR_LINE)?;
            text::print(line)?;
        }
        control(CLEAR_BELOW)?;
        sleep(interval).await;
    }
}

/// Bypasses [`text::print`], which removes all escape codes if colours are off.
fn control(code: &str) -> std::io::Result<()> {
    stdout().write_all(code.as_bytes())?;
    stdout().flush()
}
