//! Produces numbered records to a topic and reads them back. Reports lost records, with exit code 1.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::Result;
use clap::Parser;
use rivven_conformance::load::{Options, run, verify_file};
use tokio::signal::unix::{SignalKind, signal};

#[derive(Parser)]
#[command(about)]
struct Arguments {
    #[command(flatten)]
    options: Options,
    /// Produces nothing; reads back what is in this file of acknowledgements
    #[arg(long)]
    verify_only: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    let report = if let Some(acks) = &arguments.verify_only {
        verify_file(&arguments.options, acks).await?
    } else {
        stop_on_sigterm(&arguments.options)?;
        run(&arguments.options).await?
    };
    println!("{}", serde_json::to_string_pretty(&report)?);
    Ok(if report.lost > 0 {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

/// SIGTERM only ends the producing, so that the records are still read back.
fn stop_on_sigterm(options: &Options) -> Result<()> {
    let mut sigterm = signal(SignalKind::terminate())?;
    let stop = Arc::clone(&options.stop);
    tokio::spawn(async move {
        sigterm.recv().await;
        stop.store(true, Ordering::Relaxed);
    });
    Ok(())
}
