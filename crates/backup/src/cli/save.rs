//! `create` and `follow`.

use std::fmt::Write;
use std::time::Duration;

use anyhow::{Error, Result, bail};
use futures::FutureExt;
use rivven_contract::backup::{ReadBack, Saved, Shortfalls};
use serde::Serialize;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use super::args::{Cli, CreateArgs, FollowArgs};
use super::output::{Printer, deleted, fit, losses, missed, size};
use crate::archive::Archive;
use crate::archive::missed::{Findings, is_id};
use crate::archive::superseded::Superseded;
use crate::broker::Broker;
use crate::failure::{self, NotOwner};
use crate::format::point::rfc3339;
use crate::format::selection::Selection;
use crate::maintain::compact::compact;
use crate::maintain::prune::{Pruner, is_full};
use crate::progress;
use crate::save::create::{self, Created, Options, Outcome};
use crate::save::follow::{self, Follower, Settings, Status};
use crate::save::{leftovers, repair};
use crate::state::loss::{self, MOST_REPORTED};
use crate::store::Patience;

pub(super) async fn create(cli: &Cli, args: &CreateArgs, printer: &Printer) -> Result<()> {
    let (archive, keep) = (
        &Archive::for_command(&args.save.output, Patience::Seconds)?,
        args.keep,
    );
    let connect = async || Broker::connect_with(&args.save.broker, &cli.access()).await;
    let confirmed = &known_losses(archive, &args.save.confirm_loss).await?;
    let options = Options {
        confirmed,
        keep,
        read_back: u64::from(args.read_back_mib_per_day) << 20,
        is_broker_damaged: args.broker_damaged,
        ..Options::new(&cli.identity, &args.save.choice, args.compress)
    };
    let save = async || create::run(&mut connect().await?, archive, &options).await;

    let mut outcome = match save().await {
        Err(full) if is_full(&full) && keep.is_given() => {
            let has_freed = delete_leftovers(cli, args, archive, &options).await;
            if let Err(error) = make_room(cli, args, archive, full).await
                && !has_freed
            {
                return Err(error);
            }
            let saved = save().await;
            // A copy that does not fit must leave the room to the journal.
            if saved.as_ref().is_err_and(is_full) {
                delete_leftovers(cli, args, archive, &options).await;
            }
            saved?
        }
        Err(mut error) => {
            if let Some(refusal) = error.downcast_mut::<NotOwner>() {
                Box::pin(loss::describe_archive(archive, refusal)).await?;
            }
            return Err(error);
        }
        Ok(saved) => saved,
    };
    let mut read_back = ReadBack::default();
    if outcome.created.errors.is_empty() {
        read_back = repair::check(connect, &options, &mut outcome).await;
    }
    finish(cli, args, printer, outcome, read_back).await
}

/// Leaves out the restore points that are not protected yet: nobody has seen a loss that this run finds.
async fn known_losses(archive: &Archive, confirmed: &[String]) -> Result<Vec<String>> {
    let mut known = confirmed.to_vec();
    if !known.is_empty() {
        let protected = loss::protected(archive).await?;
        known.retain(|name| is_id(name) || protected.contains(name));
    }
    Ok(known)
}

fn pruner<'a>(cli: &'a Cli, args: &CreateArgs, archive: &'a Archive) -> Pruner<'a> {
    Pruner {
        archive,
        keep: args.keep,
        backup: cli.identity.backup_name.as_deref(),
        is_scheduled: true,
    }
}

/// Returns whether it has freed space. Its failure must not hide that the store is full.
async fn delete_leftovers(
    cli: &Cli,
    args: &CreateArgs,
    archive: &Archive,
    options: &Options<'_>,
) -> bool {
    let freed = Box::pin(async {
        let archive = &cli.identity.check(archive).await?.enter(archive).await?;
        let broker = &mut Broker::connect_with(&args.save.broker, &cli.access()).await?;
        leftovers::delete(broker, archive, options).await
    })
    .await;
    match &freed {
        Ok(0) => {}
        Ok(bytes) => eprintln!(
            "warning: the store was full: {} of unfinished copies were deleted",
            size(*bytes)
        ),
        Err(error) => eprintln!(
            "warning: unfinished copies could not be deleted: {}",
            failure::describe(error)
        ),
    }
    freed.is_ok_and(|bytes| bytes > 0)
}

/// Prunes a store that is too `full` for a backup. Fails if that has freed nothing.
async fn make_room(cli: &Cli, args: &CreateArgs, archive: &Archive, full: Error) -> Result<()> {
    let archive = &cli.identity.check(archive).await?.enter(archive).await?;
    match pruner(cli, args, archive).delete_expired().await {
        Ok((pruned, _)) if pruned.bytes == 0 && pruned.deleted.is_empty() => {
            Err(full.context("nothing has expired that could be pruned"))
        }
        Ok((pruned, _)) => {
            eprintln!("warning: the store was full: {}", deleted(&pruned));
            Ok(())
        }
        Err(error) if is_full(&error) => Err(error),
        Err(error) => {
            Err(full.context(format!("pruning failed too: {}", failure::describe(&error))))
        }
    }
}

/// Prunes after a backup, and reports both.
async fn finish(
    cli: &Cli,
    args: &CreateArgs,
    printer: &Printer,
    outcome: Outcome,
    read_back: ReadBack,
) -> Result<()> {
    let Outcome {
        ref archive,
        mut created,
        incomplete,
        left_out,
        manifest,
        ..
    } = outcome;
    let mut text = format!(
        "restore point {}: {} records, {} of them new, in {}",
        created.point,
        created.records,
        created.new_records,
        size(created.bytes)
    );
    for (topic, missing) in &created.missing {
        write!(
            text,
            "\n{topic}: {missing} offsets have no record on the broker (compacted, transactions, or lost there)"
        )?;
    }
    for error in &created.errors {
        write!(text, "\nNOT SAVED: {error}")?;
    }
    if !created.errors.is_empty() {
        printer.result(&created, &text)?;
        bail!(
            "{}; the rest is in restore point {}, and nothing was pruned",
            created.errors.join("; "),
            created.point
        );
    }
    let unsaved = Findings::list(archive).await?.summary().await?;
    let open = unsaved.as_ref().map_or(0, |unsaved| unsaved.records);
    created.gaps = created.gaps.saturating_add(open);
    text += &missed(unsaved.as_ref());
    let mut shortfalls = Shortfalls {
        incomplete: (!incomplete.is_empty()).then(|| failure::one_line(&incomplete)),
        missed: unsaved,
        ..Shortfalls::default()
    };
    let backup = cli.identity.backup_name.as_deref();
    let pruned = if args.keep.is_given() {
        pruner(cli, args, archive)
            .prune()
            .await
            .map(|(pruned, _)| Some(pruned))
    } else {
        compact(archive, backup).await.map(|()| None)
    };
    match pruned {
        Ok(pruned) => created.pruned = pruned,
        Err(error) => shortfalls.not_pruned = Some(failure::describe(&error)),
    }
    shortfalls.superseded = Superseded::report(archive).await?;
    if let Some(pruned) = &created.pruned {
        write!(text, "\n{}", deleted(pruned))?;
    }
    for (label, warning) in [
        ("INCOMPLETE", &shortfalls.incomplete),
        ("NOT PRUNED", &shortfalls.not_pruned),
        ("SUPERSEDED", &shortfalls.superseded),
    ] {
        text.extend(warning.iter().map(|it| format!("\n{label}: {it}")));
    }
    text.extend(read_back.describe().map(|line| format!("\n{line}")));
    shortfalls.read_back = Some(read_back);
    let until = manifest.notes.held_since;
    if let Some(until) = until.map(rfc3339) {
        write!(
            text,
            "\nan open transaction holds back newer records, so it is complete only until {until}"
        )?;
    }
    let protected = loss::protected(archive).await?;
    if !protected.is_empty() {
        let times = loss::times(archive, &protected).await?;
        (shortfalls.loss_times, shortfalls.noticed_times) = (times.loss_times, times.noticed_times);
    }
    let mut saved = Saved {
        point: created.point.clone(),
        until,
        records: created.records,
        bytes: created.bytes,
        gaps: created.gaps,
        protected,
        shortfalls,
    };
    let mut result = json!(Printed {
        created: &created,
        saved: &saved
    });
    if !left_out.is_empty() {
        write!(text, "\nnot selected: {}", left_out.join(", "))?;
        result["leftOut"] = json!(left_out);
    }
    printer.result(&result, &(text + &losses(archive, &saved.protected).await?))?;

    // A termination message has room only for a part of each list.
    saved.shortfalls.left_out = failure::short_list_of_any(&left_out);
    let surplus = saved.protected.len().saturating_sub(MOST_REPORTED);
    saved.protected.drain(..surplus);
    printer.brief(&fit(json!(saved)))
}

/// The result of `create --format json`. The fields that both parts have are equal.
#[derive(Serialize)]
struct Printed<'a> {
    #[serde(flatten)]
    created: &'a Created,
    #[serde(flatten)]
    saved: &'a Saved,
}

pub(super) async fn follow(cli: &Cli, args: &FollowArgs) -> Result<()> {
    let mut stop = signal(SignalKind::terminate())?;
    let (status, reported) = watch::channel(Status::new());
    if let Some(port) = cli.progress_port {
        progress::serve(port, move || json!(reported.borrow().now()).to_string()).await;
    }
    let settings = Settings {
        broker: args.save.broker.clone(),
        // Each round tries again, and puts a denial into the status.
        access: cli.access().without_waiting(),
        url: args.save.output.clone(),
        choice: Selection::with_checkpoints(&args.save.choice),
        identity: cli.identity.clone(),
        confirm_loss: args.save.confirm_loss.clone(),
    };
    let interval = Duration::from_secs(args.interval_seconds.into());
    Box::pin(follow::follow(
        Follower::new(settings, status),
        interval,
        stop.recv().map(drop),
    ))
    .await
}
