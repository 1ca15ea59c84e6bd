//! `kubectl rivven`: shows the status of clusters and their dependent resources, and suggests fixes.

mod args;
mod backup;
mod brokers;
mod change;
mod check;
mod commands;
mod complete;
mod confirm;
mod dashboard;
mod duration;
mod facts;
mod guest;
mod help;
mod interrupt;
mod kubeconfig;
mod lenient;
mod logs;
mod metrics;
mod name;
mod nodes;
mod plan;
mod port_forward;
mod proxy;
mod raft;
mod rebuild;
mod recover;
mod refusals;
mod rehearsal;
mod rehearse;
mod report;
mod server;
mod sources;
mod status;
mod text;
mod tls;
mod top;
mod topics;
mod upstream;
mod version;

use std::process::ExitCode;

use args::{ClusterArgs, NameArgs, TableArgs};
use backup::{BackupArgs, RestoreArgs};
use change::RestartArgs;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use confirm::ConfirmArgs;
use dashboard::DashboardArgs;
use logs::LogsArgs;
use nodes::NodesArgs;
use plan::PlanArgs;
use rebuild::RebuildArgs;
use refusals::RefusalsArgs;
use rehearse::RehearseArgs;
use report::ReportArgs;
use server::{Error, Target};
use sources::{CopyArgs, VerifyArgs};
use status::StatusArgs;
use topics::{consume, delete_group, groups, list, produce, rewind};

/// Inspect and operate Rivven clusters.
#[derive(Debug, Parser)]
#[command(name = "kubectl-rivven", bin_name = "kubectl rivven", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    target: Target,
}

// Help is printed as it is written here, under the headings of `help.rs`. A test keeps it within 80 columns.
#[derive(Debug, Subcommand)]
enum Command {
    /// Show clusters: their state, its cause, and what to do.
    #[command(after_help = "Exit code: 0 if all is healthy, 1 if not, 2 if unknown.")]
    Status(StatusArgs),
    /// Watch traffic, errors, lag and the disk of a cluster.
    #[command(
        after_help = "Ctrl-C ends it. Into a pipe it prints once, and exits with 2 if a part could\nnot be read."
    )]
    Top(top::TopArgs),
    /// Show each broker with its pod, its node and its volume.
    #[command(after_help = "Exit code: 0 if every broker is ready, 1 if not, 2 if unknown.")]
    Nodes(NodesArgs),
    /// Show the Raft leader and the voters of a cluster.
    #[command(
        after_help = "Exit code: 0 if each has a leader or runs alone, 1 if not, 2 if unknown."
    )]
    Raft(TableArgs),
    /// Check whether a cluster is ready for production.
    #[command(after_help = "Exit code: 0 if nothing is open, 1 if something is, 2 if unknown.")]
    Check(ClusterArgs),
    /// Show the logs of a cluster's brokers, merged by time.
    Logs(LogsArgs),
    /// List the requests that lack a login or a right.
    #[command(after_help = "Exit code: 0 if there are none, 1 if there are some, 2 if unknown.")]
    Refusals(RefusalsArgs),
    /// Serve the web page of a broker on this machine.
    Dashboard(DashboardArgs),
    /// Write objects, Events and logs into a zip file, without secrets.
    #[command(
        after_help = "Exit code: 0 if it is written, 2 if not.\nThe file lists what could not be read."
    )]
    Report(ReportArgs),
    /// List every topic with its records, size, retention and object.
    Topics(list::TopicsArgs),
    /// Publish each line of the standard input to a topic.
    #[command(
        after_help = "Examples:\n  echo ada:19.90 | kubectl rivven produce orders -K :\n  kubectl rivven consume rejected -J | kubectl rivven produce orders -J\n\nExit code: 0 if every line is acknowledged, 2 if not."
    )]
    Produce(produce::ProduceArgs),
    /// Print the records of a topic. No offset is committed.
    #[command(
        after_help = "Examples:\n  kubectl rivven consume orders --tail 10 -f\n  kubectl rivven consume orders --offset 2026-01-31 --until 1h30m -J\n\nExit code: 0 if all is read, 1 if a record is too large, 2 after an error."
    )]
    Consume(consume::ConsumeArgs),
    /// Show the offsets and the lag of consumer groups.
    Groups(groups::GroupsArgs),
    /// Move the offsets of a consumer group, after a confirmation.
    #[command(
        after_help = "Example:\n  kubectl rivven rewind billing --to 1h --dry-run\n\nExit code: 0 if it is moved, 1 if you decline, 2 if it is refused or fails."
    )]
    Rewind(rewind::RewindArgs),
    /// Delete the offsets of a retired group, after a confirmation.
    #[command(
        after_help = "Exit code: 0 if it is deleted, 1 if you decline, 2 if it is refused or fails."
    )]
    DeleteGroup(delete_group::DeleteGroupArgs),
    /// Show what the operator would do with a change. Nothing is sent.
    #[command(after_help = "Exit code: 0 if the change can be applied, 1 if not, 2 if unknown.")]
    Plan(PlanArgs),
    /// Restart all brokers, or one, with the checks of a rollout.
    #[command(
        after_help = "Exit code: 0 if it is requested or done, 1 if --wait ends early, 2 if refused."
    )]
    Restart(RestartArgs),
    /// Pause reconciliation of a cluster; its status is still updated.
    Pause(NameArgs),
    /// Resume reconciliation of a paused cluster.
    Resume(NameArgs),
    /// Stop all brokers of a cluster, and keep their volumes.
    Stop(NameArgs),
    /// Start the brokers of a stopped cluster.
    Start(NameArgs),
    /// Show the backups of a namespace.
    #[command(after_help = "Exit code: 0 if every backup is Ready, 1 if one is not, 2 if unknown.")]
    Backups,
    /// Run a backup now, and show its progress.
    #[command(after_help = "Exit code: 0 if it succeeded, 1 if it failed, 2 if it did not start.")]
    Backup(BackupArgs),
    /// Check a backup's archive, or compare tables with their topics.
    #[command(
        after_help = "Exit code: 0 if the archive is intact or all tables are equal, 1 if not,\n2 if unknown."
    )]
    Verify(VerifyArgs),
    /// Let a CDC source copy one of its tables again.
    #[command(after_help = "Exit code: 0 if the copy is requested, 1 or 2 if not.")]
    Copy(CopyArgs),
    /// Restore records into a running cluster, with a RivvenRestore.
    #[command(after_help = "Exit code: 0 if they are written, 1 if not, 2 if it did not start.")]
    Restore(RestoreArgs),
    /// Restore a backup into a temporary cluster, and compare records.
    #[command(
        after_help = "Exit code: 0 if they are equal, 1 if the restore or the comparison failed,\n2 if the rehearsal or its cleanup did not finish."
    )]
    Rehearse(RehearseArgs),
    /// List the copies of a cluster's records, or return to one.
    #[command(
        after_help = "Without --volume or --from-backup, it changes nothing.\nAfter an interruption, the same command continues.\n\nExit code: 0 if the cluster serves the chosen copy, 1 if you decline or must\nact first, 2 if it is refused or fails."
    )]
    Recover(recover::RecoverArgs),
    /// Rebuild a lost volume from its backup.
    Rebuild(RebuildArgs),
    /// List the losses that wait for a confirmation, or confirm one.
    #[command(
        after_help = "Exit code: 0 if nothing waits or it is confirmed, 1 if something waits,\n2 if unknown or not confirmed."
    )]
    Confirm(ConfirmArgs),
    /// Print the completion script for kubectl.
    #[command(
        after_help = "Put it into your PATH as kubectl_complete-rivven, and make it executable."
    )]
    Completion,
    /// Show the versions of the plugin and of the operator.
    Version(version::VersionArgs),
}

fn main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let outcome = match runtime {
        Ok(runtime) => runtime.block_on(async {
            let outcome = run().await;
            topics::forwarder::delete_all().await;
            outcome
        }),
        Err(error) => Err(Error::Usage(error.to_string())),
    };
    outcome.unwrap_or_else(|error| {
        // The reader, such as `head`, has closed the pipe.
        if matches!(&error, Error::Output(error) if error.kind() == std::io::ErrorKind::BrokenPipe)
        {
            return ExitCode::SUCCESS;
        }
        text::complain(&error.to_string());
        ExitCode::from(2)
    })
}

async fn run() -> Result<ExitCode, Error> {
    // A completion request has incomplete arguments, which clap must not parse.
    let mut words = std::env::args_os()
        .skip(1)
        .map(|word| word.to_string_lossy().into_owned());
    if words.next().as_deref() == Some(complete::QUESTION) {
        return complete::complete(&Cli::command(), &words.collect::<Vec<_>>()).await;
    }
    let matches = help::with_headings(Cli::command()).get_matches();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    commands::aim(&cli.target);
    match cli.command {
        Command::Status(args) => status::run(&args, &cli.target).await,
        Command::Plan(args) => Box::pin(plan::run(&args, &cli.target)).await,
        Command::Nodes(args) => nodes::run(&args, &cli.target).await,
        Command::Raft(args) => raft::run(&args, &cli.target).await,
        Command::Check(args) => check::run(&args, &cli.target).await,
        Command::Logs(args) => logs::run(&args, &cli.target).await,
        Command::Produce(args) => Ok(Box::pin(produce::run(&args, &cli.target)).await?),
        Command::Consume(args) => Ok(Box::pin(consume::run(&args, &cli.target)).await?),
        Command::Groups(args) => Ok(Box::pin(groups::run(&args, &cli.target)).await?),
        Command::Rewind(args) => Ok(Box::pin(rewind::run(&args, &cli.target)).await?),
        Command::DeleteGroup(args) => Ok(Box::pin(delete_group::run(&args, &cli.target)).await?),
        Command::Topics(args) => Ok(Box::pin(list::run(&args, &cli.target)).await?),
        Command::Top(args) => Ok(Box::pin(top::run(&args, &cli.target)).await?),
        Command::Report(args) => Box::pin(report::run(&args, &cli.target)).await,
        Command::Restart(args) => change::restart(&args, &cli.target).await,
        Command::Pause(args) => change::pause(&args, &cli.target, true).await,
        Command::Resume(args) => change::pause(&args, &cli.target, false).await,
        Command::Stop(args) => change::stop(&args, &cli.target, true).await,
        Command::Start(args) => change::stop(&args, &cli.target, false).await,
        Command::Dashboard(args) => Box::pin(dashboard::run(&args, &cli.target)).await,
        Command::Rehearse(args) => Box::pin(rehearse::run(&args, &cli.target)).await,
        Command::Refusals(args) => Box::pin(refusals::run(&args, &cli.target)).await,
        Command::Recover(args) => Ok(Box::pin(recover::run(&args, &cli.target)).await?),
        Command::Rebuild(args) => rebuild::run(&args, &cli.target).await,
        Command::Confirm(args) => confirm::run(&args, &cli.target).await,
        Command::Backups => backup::list(&cli.target).await,
        Command::Backup(args) => Box::pin(backup::now(&args, &cli.target)).await,
        Command::Verify(args) => Box::pin(sources::verify(&args, &cli.target)).await,
        Command::Copy(args) => Box::pin(sources::copy(&args, &cli.target)).await,
        Command::Restore(args) => Box::pin(backup::restore(&args, &cli.target)).await,
        Command::Completion => complete::script(),
        Command::Version(args) => version::run(&args, &cli.target).await,
    }
}
