//! `create` and `follow`.

use std::fmt::Write;
use std::time::Duration;

use anyhow::{Result, bail};
use futures::FutureExt;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use super::args::{Cli, CreateArgs, FollowArgs};
use super::output::{Printer, deleted, losses, missed, size};
use crate::archive::Archive;
use crate::archive::missed::Findings;
use crate::archive::superseded::Superseded;
use crate::broker::Broker;
use crate::failure;
use crate::format::point::rfc3339;
use crate::format::selection::Selection;
use crate::maintain::compact::compact;
use crate::maintain::prune::Pruner;
use crate::progress;
use crate::save::create::{self, Options, Outcome};
use crate::save::follow::{self, Follower, Settings, Status};
use crate::state::loss;

/// How many protected restore points go into the termination message, which takes 4 KiB.
const MOST_REPORTED: usize = 20;

pub(super) async fn create(cli: &Cli, args: &CreateArgs, printer: &Printer) -> Result<()> {
    let (archive, keep) = (&Archive::open(&args.save.output)?, args.keep);
    let mut broker = Broker::connect_with(&args.save.broker, &cli.access()).await?;
    let options = Options {
        identity: Some(&cli.identity),
        keep,
        ..Options::new(&args.save.choice, args.compress)
    };
    let Outcome {
        ref archive,
        mut created,
        incomplete,
        left_out,
        held_since,
    } = create::run(&mut broker, archive, &options).await?;
    drop(broker);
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
    loss::confirm_all(archive, &args.save.confirm_loss).await?;
    let mut findings = Findings::list(archive).await?;
    findings.confirm_all(&args.save.confirm_loss).await?;
    let unsaved = findings.summary().await?;
    let open = unsaved.as_ref().map_or(0, |unsaved| unsaved.records);
    created.gaps = created.gaps.saturating_add(open);
    text += &missed(unsaved.as_ref());
    let mut warnings = Vec::new();
    if !incomplete.is_empty() {
        warnings.push(("incomplete", "INCOMPLETE", failure::one_line(&incomplete)));
    }
    let backup = cli.identity.backup_name.as_deref();
    let pruned = if keep.is_given() {
        let pruner = Pruner {
            archive,
            keep,
            backup,
            is_scheduled: true,
        };
        pruner.prune().await.map(Some)
    } else {
        compact(archive, backup).await.map(|()| None)
    };
    match pruned {
        Ok(pruned) => created.pruned = pruned,
        Err(error) => warnings.push(("notPruned", "NOT PRUNED", failure::describe(&error))),
    }
    if let Some(late) = Superseded::report(archive).await? {
        warnings.push(("superseded", "SUPERSEDED", late));
    }
    if let Some(pruned) = &created.pruned {
        write!(text, "\n{}", deleted(pruned))?;
    }
    let (mut result, mut brief) = (json!(created), created.brief().parse::<Value>()?);
    for (field, label, message) in warnings {
        write!(text, "\n{label}: {message}")?;
        (result[field], brief[field]) = (json!(message), json!(message));
    }
    if let Some(until) = held_since.map(rfc3339) {
        write!(
            text,
            "\nan open transaction holds back newer records, so it is complete only until {until}"
        )?;
        (result["until"], brief["until"]) = (json!(until), json!(until));
    }
    if let Some(unsaved) = unsaved {
        (result["missed"], brief["missed"]) = (json!(unsaved), json!(unsaved));
    }
    if !left_out.is_empty() {
        write!(text, "\nnot selected: {}", left_out.join(", "))?;
        brief["leftOut"] = json!(failure::short_list(left_out.iter()));
        result["leftOut"] = json!(left_out);
    }
    let protected = loss::protected(archive).await?;
    if !protected.is_empty() {
        result["protected"] = json!(protected);
        brief["protected"] = json!(protected[protected.len().saturating_sub(MOST_REPORTED)..]);
    }
    printer.result(&result, &(text + &losses(archive, &protected).await?))?;
    printer.brief(&brief)
}

pub(super) async fn follow(cli: &Cli, args: &FollowArgs) -> Result<()> {
    let mut stop = signal(SignalKind::terminate())?;
    let (status, reported) = watch::channel(Status::new());
    if let Some(port) = cli.progress_port {
        progress::serve(port, move || reported.borrow().json().to_string()).await;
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
