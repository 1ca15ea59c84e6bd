//! `kubectl rivven delete-group`: deletes the offsets of a consumer group that is retired.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use rivven_protocol::Request;

use super::access::AccessArgs;
use super::sinks::Sinks;
use super::{catalog, groups, tunnel};
use crate::duration;
use crate::server::{Error, Target};
use crate::text::{self, plain, say};

/// Which group to delete.
#[derive(Clone, Debug, Args)]
pub struct DeleteGroupArgs {
    /// The consumer group.
    group: String,
    /// How long to watch for commits.
    #[arg(long, value_name = "TIME", value_parser = duration::parse, default_value = "6s")]
    watch: Duration,
    /// Do not ask.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    access: AccessArgs,
}

/// Shows the offsets, asks, and deletes them. Until then a closed output is an error, because nothing is deleted.
pub async fn run(args: &DeleteGroupArgs, target: &Target) -> Result<ExitCode> {
    let group = &args.group;
    let broker = &mut tunnel::connect(&args.access, target, tunnel::Purpose::Write).await?;
    catalog::groups(broker, Some(group)).await?;
    let sinks = Sinks::none(&broker.transport.access, group).await?;
    let offsets = catalog::offsets(broker, group).await?;
    let logs = catalog::logs_read_by(broker, [&offsets]).await?;
    text::print(&groups::table(&groups::rows(&logs, group, &offsets)))?;
    say(
        "\nThese offsets are deleted, and the records stay. A consumer that returns begins as a new one, so it repeats or skips records.",
    )?;
    sinks.name_unread()?;
    say(&format!(
        "Watching for commits for {}s.",
        args.watch.as_secs()
    ))?;
    tokio::time::sleep(args.watch).await;
    if !args.yes && !text::ask(&format!("Delete {}?", plain(group))).await? {
        say("Nothing was deleted. A script confirms with --yes.")?;
        return Ok(ExitCode::FAILURE);
    }
    // The answer can take any time.
    Sinks::none(&broker.transport.access, group).await?;
    ensure!(
        catalog::offsets(broker, group).await? == offsets,
        "a consumer is committing offsets for {group}, so nothing was deleted; stop it first"
    );
    let consumer_group = group.clone();
    broker
        .request(None, Request::DeleteGroup { consumer_group })
        .await?;
    say(&format!("Deleted {}.", plain(group))).map_err(Error::Output)?;
    Ok(ExitCode::SUCCESS)
}
