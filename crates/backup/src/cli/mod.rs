//! The command line.

mod args;
mod maintain;
mod output;
mod restore;
mod save;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};

use self::args::{Cli, Command, Format};
use self::output::Printer;
use crate::failure;
use crate::progress;

/// Runs the program.
pub fn main() -> ExitCode {
    // Rivven's documentation calls it `rivven backup create`.
    let mut words: Vec<_> = std::env::args_os().collect();
    if words.get(1).is_some_and(|word| word == "backup") {
        words.remove(1);
    }
    let cli = Cli::try_parse_from(&words).unwrap_or_else(|error| {
        if error.use_stderr() {
            let printer = Printer {
                format: Format::Text,
                file: result_file(&words),
            };
            let _ = printer.brief(&failure::one_line(&[error.to_string()]));
        }
        error.exit()
    });
    let printer = Printer {
        format: cli.format,
        file: cli.result.clone(),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    let outcome = runtime.map_err(Into::into).and_then(|runtime| {
        let outcome = runtime.block_on(Box::pin(run(&cli, &printer)));
        // A write to a volume that hangs must not delay the exit.
        runtime.shutdown_background();
        outcome
    });
    let Err(error) = outcome else {
        return ExitCode::SUCCESS;
    };
    let _ = printer.brief(&failure::result(&error));
    eprintln!("rivven-backup: {}", failure::describe(&error));
    failure::exit_code(&error).into()
}

/// The value of `--result` in a command line that cannot be parsed.
fn result_file(words: &[OsString]) -> Option<PathBuf> {
    let mut words = words.iter().filter_map(|word| word.to_str());
    match words.find_map(|word| word.strip_prefix("--result"))? {
        "" => words.next().filter(|word| !word.starts_with('-')),
        rest => rest.strip_prefix('='),
    }
    .map(PathBuf::from)
}

async fn run(cli: &Cli, printer: &Printer) -> Result<()> {
    // In a container this is the first process, which the kernel does not end by itself.
    let mut stop = signal(SignalKind::terminate())?;
    // The follower has its own status, and saves what it has before it stops. For the other commands, the
    // next run goes on.
    let follows = matches!(cli.command, Command::Follow(_));
    if let Some(port) = cli.progress_port.filter(|_| !follows) {
        progress::tell(port).await;
    }
    let command = async {
        match &cli.command {
            Command::Create(args) => save::create(cli, args, printer).await,
            Command::Follow(args) => save::follow(cli, args).await,
            Command::List(source) => maintain::list(&source.url, printer).await,
            Command::Verify(args) => maintain::verify(args, printer).await,
            Command::Prune(args) => maintain::prune(cli, args, printer).await,
            Command::ConfirmLoss(args) => maintain::confirm(args, printer).await,
            Command::Restore(args) => restore::restore(cli, args, printer).await,
            Command::Compare(args) => restore::compare(cli, args, printer).await,
        }
    };
    tokio::select! {
        outcome = command => outcome,
        _ = stop.recv(), if !follows => bail!("stopped: run the same command again, and it goes on"),
    }
}
