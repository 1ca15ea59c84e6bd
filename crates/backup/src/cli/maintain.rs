//! `list`, `verify`, `prune` and `confirm-loss`.

use std::fmt::Write;

use anyhow::{Result, ensure};
use chrono::DateTime;
use futures::{StreamExt, TryStreamExt};
use serde_json::{Value, json};

use super::args::{Cli, ConfirmArgs, PruneArgs, VerifyArgs};
use super::output::{Printer, deleted, losses, missed, size};
use crate::archive::Archive;
use crate::archive::journal::{self, Folders};
use crate::archive::manifest::Manifest;
use crate::archive::missed::{Findings, is_id};
use crate::archive::superseded::Superseded;
use crate::format::point::{self, Partition, rfc3339};
use crate::maintain::prune::Pruner;
use crate::maintain::verify;
use crate::state::State;
use crate::state::loss;
use crate::store::Patience;

pub(super) async fn list(url: &str, printer: &Printer) -> Result<()> {
    let archive = Archive::open(url)?;
    let mut places = vec![url.to_owned()];
    if archive.points().await?.is_empty() {
        places = archive.below().await?;
    }
    let mut points = Vec::new();
    let mut text = format!(
        "{:<18} {:>7} {:>12} {:>10}  ARCHIVE",
        "POINT", "TOPICS", "RECORDS", "SIZE"
    );
    for place in &places {
        let archive = Archive::for_command(place, Patience::Minutes)?
            .pin()
            .await?;
        let protected = loss::protected(&archive).await?;
        let mut manifests = Manifest::read_all(&archive, archive.points().await?).await;
        while let Some((name, read)) = manifests.next().await {
            let Manifest { point, notes, .. } = read?;
            let sum = |of: fn(&Partition) -> u64| -> u64 {
                point.partitions().map(|(.., p)| of(p)).sum()
            };
            let (topics, records, bytes) =
                (point.topics.len(), sum(|p| p.records), sum(|p| p.bytes));
            write!(
                text,
                "\n{name:<18} {topics:>7} {records:>12} {:>10}  {place}",
                size(bytes)
            )?;
            if let Some(backup) = &notes.backup {
                write!(text, " ({backup})")?;
            }
            points.push(json!({ "point": name, "backup": notes.backup, "topics": topics, "records": records, "bytes": bytes, "archive": place, "protected": protected.contains(&name) }));
        }
        let unsaved = Findings::list(&archive).await?.summary().await?;
        let unsaved = unsaved.filter(|unsaved| unsaved.records > 0);
        if let Some(newest) = points.last_mut().filter(|point| point["archive"] == *place) {
            if let Some((journal, line)) = describe_journal(&archive).await? {
                newest["continuous"] = journal;
                text += &line;
            }
            if let Some(late) = Superseded::report(&archive).await? {
                write!(text, "\nSUPERSEDED: {late}")?;
                newest["superseded"] = json!(late);
            }
            if unsaved.is_some() {
                newest["missed"] = json!(unsaved);
            }
        }
        text += &missed(unsaved.as_ref());
        text += &losses(&archive, &protected).await?;
    }
    if points.is_empty() {
        text = format!("{url} holds no restore point");
    }
    printer.result(&points, &text)
}

/// The journal as JSON and as a line of text, if there is one.
async fn describe_journal(archive: &Archive) -> Result<Option<(Value, String)>> {
    let mut entries = Folders::all(archive).await?.stream(|_| journal::ALL);
    let (mut files, mut bytes) = (0_u64, 0);
    while let Some(entry) = entries.try_next().await? {
        files += 1;
        bytes += u64::from(entry.bytes);
    }
    if files == 0 {
        return Ok(None);
    }
    let until = rfc3339(State::newest(archive).await?.until.unwrap_or_default());
    let line = format!(
        "\ncontinuous backup: saved until {until}, {files} files, {}",
        size(bytes)
    );
    Ok(Some((
        json!({ "until": until, "files": files, "bytes": bytes }),
        line,
    )))
}

pub(super) async fn verify(args: &VerifyArgs, printer: &Printer) -> Result<()> {
    let archive = Archive::for_command(&args.source.url, Patience::Minutes)?;
    let mut found = verify::verify(&archive, args.point.as_deref()).await?;
    while archive.wait_for_unreadable().await? {
        found = verify::verify(&archive, args.point.as_deref()).await?;
    }
    let mut text = format!(
        "{} restore points, {} files, {} records",
        found.whole.len() + found.broken.len(),
        found.files,
        found.records
    );
    let sound = found.damaged.is_empty();
    if sound {
        text += ": all as they were written";
    }
    for damaged in &found.damaged {
        write!(text, "\nDAMAGED: {damaged}")?;
    }
    if !sound {
        let or_none = |names: &[String]| match names {
            [] => "none".to_owned(),
            names => names.join(", "),
        };
        write!(
            text,
            "\nrestore points that are intact: {}",
            or_none(&found.whole)
        )?;
        write!(
            text,
            "\nrestore points that are not: {}",
            or_none(&found.broken)
        )?;
    }
    printer.result(&found, &text)?;
    ensure!(sound, found.damaged.join("; "));
    printer.brief(&json!({ "files": found.files, "records": found.records }))
}

pub(super) async fn prune(cli: &Cli, args: &PruneArgs, printer: &Printer) -> Result<()> {
    let archive = &Archive::for_command(&args.source.url, Patience::Minutes)?;
    let generations = cli.identity.check(archive).await?;
    let archive = &generations.enter(archive).await?;
    if let Some(generation) = args.superseded {
        let late = Superseded::of(archive, generation).await?;
        ensure!(
            generations.is_started(generations.current()),
            "the late uploads are needed if the rebuild is abandoned: back up the rebuilt broker first"
        );
        late.delete(archive).await?;
        let result = json!({ "deleted": late.points, "files": late.entries.len() });
        let text = format!("the late uploads of generation {generation} are deleted");
        return printer.result(&result, &text);
    }
    let backup = cli.identity.backup_name.as_deref();
    let (pruned, others) = Pruner {
        archive,
        keep: args.keep,
        backup,
        is_scheduled: false,
    }
    .prune()
    .await?;
    let mut text = deleted(&pruned) + &losses(archive, &loss::protected(archive).await?).await?;
    for other in others {
        write!(
            text,
            "\nthe restore points of {other} are pruned only with --backup-name {other}"
        )?;
    }
    printer.result(&pruned, &text)
}

pub(super) async fn confirm(args: &ConfirmArgs, printer: &Printer) -> Result<()> {
    let archive = Archive::open(&args.source.url)?;
    if is_id(&args.point) {
        Findings::list(&archive).await?.confirm(&args.point).await?;
        let text = format!("{} and all earlier gaps are confirmed", args.point);
        return printer.result(&json!({ "confirmed": args.point }), &text);
    }
    // Only the exact time: a mistyped one must not confirm another loss.
    let name = DateTime::parse_from_rfc3339(&args.point)
        .map_or(args.point.clone(), |time| point::name(time.into()));
    let point = archive.find(Some(&name)).await?;
    loss::confirm(&archive, &point).await?;
    let text = format!("restore point {point} now expires like any other");
    printer.result(&json!({ "confirmed": point }), &text)
}
