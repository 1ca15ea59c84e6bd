//! `kubectl rivven recover`: lists the copies of a single broker's records, or puts the cluster on one of them.
//!
//! [`rivven_fsm::recovery`] chooses each step. This module observes, asks, executes and reports.
//!
//! A recovery first sets the reclaim policy of the current and the chosen volume to `Retain`. It then pauses the
//! cluster, and deletes the broker's StatefulSet, restore Job, pod and volume claim. Last, it creates the new
//! claim or requests the rebuild, and resumes the cluster. Its progress is in the cluster's annotation
//! `rivven.io/recovery`.

mod copies;
mod evidence;
mod execute;
mod messages;
mod observe;
mod outcome;
mod owner;
mod resume;
mod waiting;

use std::process::ExitCode;

use anyhow::{Context, Result, anyhow, ensure};
use chrono::{DateTime, TimeDelta, Utc};
use clap::{ArgGroup, Args};
use rivven_fsm::recovery::{self, Command, Next, Request, Step};
use rivven_operator::rebuild;

use self::execute::{ATTEMPTS, Writer};
use self::observe::View;
pub use self::resume::resume;
use self::waiting::Waiting;
use crate::server::{Error, Server, Target};
use crate::text::{self, say};
use crate::{args, name};

/// The most that the cluster's clocks may be ahead of this machine's.
const CLOCK_SKEW: TimeDelta = TimeDelta::minutes(10);

/// Which cluster, and which copy.
#[derive(Clone, Debug, Args)]
#[command(group = ArgGroup::new("copy").args(["volume", "from_backup"]))]
pub struct RecoverArgs {
    /// The cluster.
    #[arg(value_parser = name::object)]
    name: String,
    /// Run the broker on this persistent volume.
    #[arg(long, value_name = "NAME", value_parser = name::object)]
    volume: Option<String>,
    /// Write a new volume from the backup.
    #[arg(long)]
    from_backup: bool,
    /// The RivvenBackup to use, if there are several.
    #[arg(long, value_name = "NAME", value_parser = name::object, requires = "copy")]
    backup: Option<String>,
    /// Only records up to this time (RFC 3339).
    #[arg(long, value_name = "TIME", value_parser = past, requires = "copy", conflicts_with = "volume")]
    until: Option<String>,
    /// Take the archive over from this owner.
    #[arg(long, value_name = "UID", value_parser = owner, requires = "copy")]
    take_over: Option<String>,
    /// Do not ask.
    #[arg(short, long)]
    yes: bool,
}

/// A mistyped year would choose the newest state, which may be empty.
fn past(text: &str) -> Result<String, &'static str> {
    let is_future = DateTime::parse_from_rfc3339(text).is_ok_and(|it| it > Utc::now() + CLOCK_SKEW);
    if is_future {
        return Err("it is in the future");
    }
    args::time(text)
}

fn owner(text: &str) -> Result<String, &'static str> {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_.@".contains(it);
    (!text.is_empty() && text.chars().all(is_plain))
        .then(|| text.to_owned())
        .ok_or("copy it from status.archiveOwner.uid of the backup")
}

pub async fn run(args: &RecoverArgs, target: &Target) -> Result<ExitCode> {
    let (server, name) = (&Server::connect(target).await?, &args.name);
    let request = match &args.volume {
        Some(volume) => Request::of_volume(volume.clone()),
        None if args.from_backup => Request::of_backup(args.until.clone()),
        None => return copies::list(server, name).await,
    };
    let request = &request
        .with_backup(args.backup.clone())
        .taking_over(args.take_over.clone());
    let (view, steps) = check(server, name, request).await?;
    if !steps.is_empty() {
        say(&messages::plan(&view, &steps))?;
    }
    if !steps.is_empty() && !args.yes {
        if !text::ask(&format!("Recover {name}?")).await? {
            say("Nothing was changed. A script confirms with --yes.")?;
            return Ok(ExitCode::FAILURE);
        }
        // The answer can take any time.
        ensure!(
            check(server, name, request).await?.1 == steps,
            "the cluster has changed meanwhile; run the command again to see the new plan"
        );
    }
    recover(server, &view)
        .await
        .map_err(|error| anyhow!("{error:#}; to continue: {}", request.command(name)))
}

/// Returns the steps, after a dry run of each has shown that the person may take it.
async fn check<'a>(
    server: &Server,
    name: &'a str,
    request: &'a Request,
) -> Result<(Box<View<'a>>, Vec<Step>)> {
    const UNCHANGED: &str = "nothing was changed";
    let view = View::read(server, name, request).await.context(UNCHANGED)?;
    let steps = recovery::plan(request, &view.seen)
        .map_err(|it| anyhow!(messages::obstacle(&view, &it)).context(UNCHANGED))?;
    for step in &steps {
        Writer::dry_run(server, &view)
            .run(step)
            .await
            .map_err(Error::from)
            .context(UNCHANGED)?;
    }
    Ok((view, steps))
}

/// `approved` is the view from which the plan was made.
async fn recover(server: &Server, approved: &View<'_>) -> Result<ExitCode> {
    let (name, request) = (approved.name, approved.request);
    let mut command = Command::new(request.clone(), &approved.seen);
    let (mut attempted, mut waiting) = (Vec::new(), Waiting::new());
    loop {
        let view = View::read(server, name, request).await?;
        ensure!(
            view.seen.uid == approved.seen.uid,
            "another cluster has this name now"
        );
        if let Some(interruption) = command.interruption(&view.seen) {
            return outcome::interrupted(&view, &interruption);
        }
        let problem = match command.next(&view.seen) {
            Next::Run(step) => {
                announce(&view, &step, &attempted).await?;
                if run_step(server, &view, &step).await? && matches!(step, Step::Record(_)) {
                    command.has_recorded();
                }
                attempted.push(step);
                None
            }
            Next::Wait(wait) => waiting.until_next_look(&view, wait).await?,
            Next::Stop(obstacle) => Some(messages::obstacle(&view, &obstacle)),
            Next::End => return outcome::report(server, view, command).await,
        };
        if let Some(problem) = problem {
            return outcome::unfinished(&view, &problem);
        }
    }
}

/// Prints a step, or pauses before it is repeated at once.
async fn announce(view: &View<'_>, step: &Step, attempted: &[Step]) -> Result<()> {
    let what = messages::step(view, step);
    ensure!(
        attempted.iter().filter(|it| *it == step).count() < ATTEMPTS,
        "the command has tried {ATTEMPTS} times to {what}; check whether an admission policy or a deployment tool undoes that"
    );
    if attempted.last() == Some(step) {
        waiting::pause().await;
        return Ok(());
    }
    Ok(say(&format!("Next: {what}."))?)
}

/// Returns whether the step has taken place.
async fn run_step(server: &Server, view: &View<'_>, step: &Step) -> Result<bool, Error> {
    // The view has read the record first. A command that was suspended after that has seen the objects of a later time.
    let is_current = rebuild::recovery(&server.read_cluster(view.name).await?) == view.seen.record;
    Ok(is_current && Writer::new(server, view).run(step).await?)
}
