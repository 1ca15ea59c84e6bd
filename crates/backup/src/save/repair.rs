//! Saves the records of damaged files again, and reports those that the broker no longer has.
//!
//! A repair only adds files, so it also works where nothing may be deleted or overwritten. Its steps leave
//! [marks](crate::archive::damage), from which the next run continues if this one is killed.
//!
//! In an outage of the store, a run still tries to save the records of the failing files again. It stops at the
//! first new file that it cannot read.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use chrono::DateTime;
use futures::StreamExt;
use futures::future::join_all;
use rivven_contract::backup::ReadBack;

use super::create::{self, Options, Outcome};
use super::partition::is_refusal;
use crate::archive::damage::{Mark, Marks};
use crate::archive::journal::{Change, Entry};
use crate::archive::manifest::Manifest;
use crate::archive::missed::{Findings, Missed};
use crate::archive::skipped::Skipped;
use crate::archive::upload::{Draft, Encoding};
use crate::archive::{
    Archive, Damaged, Fingerprint, Harm, LONGEST_OUTAGE, intact, parse_full_path, path, point_path,
};
use crate::broker::Broker;
use crate::broker::reader::Reader;
use crate::failure::{describe, short_list};
use crate::format::point::{File, rfc3339};
use crate::maintain::read_back;

/// No file of records is this large, so the broker has other records at these offsets.
const LARGEST_REPLACEMENT: usize = 32 << 20;
/// So many files are tried at a time in an outage, because each read takes seconds to fail.
const PROBES: usize = 32;

/// What has become of the files that were found damaged, besides those that were reported.
#[derive(Default)]
struct Repairs {
    /// Describes those that were replaced.
    replaced: Vec<String>,
    /// Those that cannot be read or replaced, and have not failed for long enough to count as lost.
    doubtful: Vec<String>,
}

/// Reads back the share of a run, and repairs what is damaged. The run has saved its records, so this
/// never fails. If its restore point names a damaged file, `outcome` becomes that of a second one.
pub(crate) async fn check(
    connect: impl AsyncFn() -> Result<Broker>,
    options: &Options<'_>,
    outcome: &mut Outcome,
) -> ReadBack {
    let (mut report, mut checked) = (ReadBack::default(), read_back::Checked::default());
    match outcome.share.take() {
        Some(Ok(share)) => {
            report.days = Some(share.days);
            checked = read_back::check(&outcome.archive, share, &outcome.manifest).await;
        }
        Some(Err(error)) => checked.failures.push(error),
        None => {}
    }
    checked
        .damaged
        .extend(outcome.archive.unreadable_files().await);
    match repair(connect, options, outcome, checked.damaged).await {
        Ok(Repairs { replaced, doubtful }) => {
            report.repaired = (!replaced.is_empty()).then(|| short_list(replaced.iter()));
            if !doubtful.is_empty() {
                checked.failures.push(anyhow!(
                    "the store cannot read {}; a later run reports the loss of its records if that lasts for five minutes",
                    short_list(doubtful.iter())
                ));
            }
        }
        Err(error) => checked.failures.insert(0, error),
    }
    report.error = checked.failures.first().map(describe);
    report
}

/// Repairs the `damaged` files, and those that were marked earlier.
async fn repair(
    connect: impl AsyncFn() -> Result<Broker>,
    options: &Options<'_>,
    outcome: &mut Outcome,
    damaged: BTreeSet<String>,
) -> Result<Repairs> {
    let archive = &outcome.archive.clone();
    let mut marks = Marks::list(archive).await?;
    let found = marks
        .paths()
        .filter(|path| marks.get(path) == Some(Mark::Found));
    let pending: BTreeSet<_> = found.cloned().chain(damaged).collect();
    let mut copied = BTreeSet::new();
    // A failure shows that the outage is real, and the check has reported that already.
    let _ = replace_in_outage(&connect, options.level, outcome, &mut marks, &mut copied).await;
    if pending.is_empty() && copied.is_empty() {
        return Ok(Repairs::default());
    }
    let repaired = async {
        for path in &pending {
            marks.add(archive, path, Mark::Found).await?;
        }
        let broker = &mut connect().await?;
        let run = (options.level, outcome.created.point.as_str());
        let mut repaired = replace_or_report(broker, archive, run, &mut marks, &pending).await?;
        let describe = |path| format!("{path} {}", Harm::Unreadable);
        repaired.replaced.extend(copied.iter().map(describe));
        // The newest restore point must name no damaged file, because a file may have no replacement.
        let is_damaged = |path: String| pending.contains(&path) || copied.contains(&path);
        if outcome.manifest.paths().any(is_damaged) {
            let options = Options {
                read_back: 0,
                follows_repair: true,
                ..*options
            };
            let mut second = create::run(broker, archive, &options).await?;
            ensure!(
                second.created.errors.is_empty(),
                second.created.errors.join("; ")
            );
            second.created.new_records += outcome.created.new_records;
            *outcome = second;
        }
        Ok(repaired)
    };
    let repaired = repaired.await;
    if repaired.is_err() && !pending.is_empty() {
        let files = short_list(pending.iter());
        outcome.incomplete.push(format!(
            "damaged files are not repaired yet, and the next run tries again: {files}"
        ));
    }
    repaired
}

/// Saves again the records of files that fail as in an outage, and adds their paths to `copied`. The store may
/// have lost all old files and still take new ones, and an idle broker gives no new file that would show it.
///
/// It ends at the first copy that cannot be read back, and never reports a loss.
async fn replace_in_outage(
    connect: impl AsyncFn() -> Result<Broker>,
    level: u32,
    outcome: &Outcome,
    marks: &mut Marks,
    copied: &mut BTreeSet<String>,
) -> Result<()> {
    let (archive, harm) = (&outcome.archive, Harm::Unreadable);
    let failed = archive.files_in_outage().await;
    if failed.is_empty() {
        return Ok(());
    }
    archive.get(&point_path(&outcome.created.point)).await?;
    let broker = &mut connect().await?;
    // The check ends after a few failures. Once a copy has worked, one byte of each other file shows which fail too.
    let others = outcome.manifest.paths().filter(|it| !failed.contains(it));
    let others: Vec<_> = others.collect();
    for (paths, range) in [(failed, None), (others, Some(0..1))] {
        let fails = async |path: &String| archive.get_range(path, range.clone()).await.is_err();
        for paths in paths.chunks(PROBES) {
            for (path, fails) in paths.iter().zip(join_all(paths.iter().map(fails)).await) {
                if let Some((of, epoch, file)) = parse_full_path(path).filter(|_| fails)
                    && replace(broker, archive, level, (of, epoch, &file)).await?
                {
                    eprintln!("{path} {harm}, and its records were saved again");
                    marks.add(archive, path, Mark::Replaced).await?;
                    copied.insert(path.clone());
                }
            }
        }
        if copied.is_empty() {
            break;
        }
    }
    Ok(())
}

/// `point` is the restore point that this run has written.
async fn replace_or_report(
    broker: &mut Broker,
    archive: &Archive,
    (level, point): (u32, &str),
    marks: &mut Marks,
    paths: &BTreeSet<String>,
) -> Result<Repairs> {
    let (mut repairs, mut lost) = (Repairs::default(), BTreeMap::new());
    let skipped = Skipped::read(archive).await?;
    for path in paths {
        let Err(error) = read_back::read(archive, path).await else {
            // A rebuilt broker lacks the records of a passed file, so no run may build on that one.
            if skipped.is_given_up(path) || !marks.delete(archive, path).await? {
                marks.add(archive, path, Mark::Replaced).await?;
            }
            continue;
        };
        let harm = Harm::of(&error).ok_or(error)?;
        let is_replaced = match parse_full_path(path) {
            Some((of, epoch, file)) => replace(broker, archive, level, (of, epoch, &file))
                .await
                .with_context(|| format!("{path} {harm}, and could not be saved again"))?,
            None => false,
        };
        if is_replaced {
            eprintln!("{path} {harm}, and its records were saved again");
            repairs.replaced.push(format!("{path} {harm}"));
            marks.add(archive, path, Mark::Replaced).await?;
        } else if harm != Harm::Unreadable
            || skipped.is_given_up(path)
            || has_failed_for_long(archive, marks, path, point).await?
        {
            lost.insert(path.as_str(), harm);
        } else if marks.get(path) == Some(Mark::Found) {
            repairs.doubtful.push(path.clone());
        }
    }
    let losses = describe_losses(archive, &lost).await?;
    let unknown = losses.iter().filter(|(path, _)| !skipped.is_given_up(path));
    let missed: Vec<_> = unknown.flat_map(|(_, missed)| missed).cloned().collect();
    for missed in &missed {
        eprintln!("DAMAGED: {missed}");
    }
    // Before the marks, after which no run looks at these files again.
    Findings::note(archive, &missed).await?;
    for path in lost.keys() {
        let mark = if losses.contains_key(*path) {
            Mark::Reported
        } else {
            Mark::Replaced
        };
        marks.add(archive, path, mark).await?;
    }
    Ok(repairs)
}

/// Whether an unreadable file has failed for longer than an outage lasts.
async fn has_failed_for_long(
    archive: &Archive,
    marks: &Marks,
    path: &str,
    point: &str,
) -> Result<bool> {
    match (marks.get(path), marks.found_at(path)) {
        (Some(Mark::Reported), _) => Ok(true),
        // Each run has read the file since then. The store has dated both files, so the clock of this machine does not matter.
        (Some(Mark::Found), Some(found_at)) => {
            Ok(archive.written(point).await? >= found_at + LONGEST_OUTAGE)
        }
        // These marks are from an earlier failure, and a locked store does not let a run date this one.
        _ => {
            archive.wait_for_unreadable().await?;
            Ok(intact(read_back::read(archive, path).await)?.is_none())
        }
    }
}

/// Writes a file with the same records and another name, and reads it back. Returns false if the broker
/// lacks some of them.
async fn replace(
    broker: &mut Broker,
    archive: &Archive,
    level: u32,
    (of, epoch, file): ((&str, u32), u32, &File),
) -> Result<bool> {
    if archive.read_replacement(of, epoch, file).await?.is_some() {
        return Ok(true);
    }
    let copy = match copy(broker, of, file, level).await {
        Err(error) if is_refusal(&error) => None,
        copy => copy?,
    };
    let Some((new, content)) = copy.filter(|(new, _)| new.contents() == file.contents()) else {
        return Ok(false);
    };
    archive.save(of, epoch, &new, content).await?;
    let read = archive.read_exactly(of, epoch, &new).await;
    if read.as_ref().is_err_and(anyhow::Error::is::<Damaged>) {
        // No later run may choose it. The next one repairs the first file again.
        Marks::default()
            .add(archive, &path(of, epoch, &new), Mark::Replaced)
            .await?;
    }
    read.map(|_| true)
}

/// Encodes what the broker has at the offsets of a file.
async fn copy(
    broker: &mut Broker,
    of: (&str, u32),
    file: &File,
    level: u32,
) -> Result<Option<(File, Bytes)>> {
    let (start, end) = broker.bounds(of.0, of.1).await?;
    let mut reader = Reader::new(of, file.from.max(start), file.next.min(end), None);
    // The file may have been compressed, whatever this run does.
    let mut draft = Draft::new(of, file.from, Encoding::unique(level.max(1)));
    while draft.size() < LARGEST_REPLACEMENT {
        let page = reader.next(broker).await?;
        if page.is_empty() {
            return draft.finish().map(Some);
        }
        draft.add(&page)?;
    }
    Ok(None)
}

/// Names the offsets of each file, and what can no longer be restored. Leaves out files that nothing needs.
async fn describe_losses(
    archive: &Archive,
    lost: &BTreeMap<&str, Harm>,
) -> Result<BTreeMap<String, Vec<Missed>>> {
    let files = lost.keys().filter_map(|path| parse_full_path(path));
    let mut broken = broken_points(
        archive,
        files
            .map(|(of, epoch, file)| Fingerprint::of(of, epoch, &file))
            .collect(),
    )
    .await?;
    let mut losses = BTreeMap::new();
    for (&path, harm) in lost {
        let what = format!("{path} {harm}");
        let missed = if let Some((of, epoch, file)) = parse_full_path(path) {
            // A file and its replacement can both be lost, and their records count once.
            let points = match broken.remove(&Fingerprint::of(of, epoch, &file)) {
                Some((oldest, newest)) if oldest == newest => format!("restore point {oldest}"),
                Some((oldest, newest)) => format!("the restore points from {oldest} to {newest}"),
                None => continue,
            };
            vec![Missed::damaged(
                of,
                file.from..file.next,
                format!("{what}, which breaks {points}"),
            )]
        } else if *harm == Harm::Missing {
            // It was pruned or merged since it was marked.
            continue;
        } else if let Some(entry) = Entry::of_path(path) {
            describe_journal(archive, &entry, &what).await?
        } else {
            vec![Missed::damaged_file(format!(
                "{what}, which breaks that restore point"
            ))]
        };
        losses.insert(path.to_owned(), missed);
    }
    Ok(losses)
}

/// The first and the last restore point that names each of these files.
async fn broken_points(
    archive: &Archive,
    files: HashSet<Fingerprint>,
) -> Result<HashMap<Fingerprint, (String, String)>> {
    let mut broken = HashMap::new();
    if files.is_empty() {
        return Ok(broken);
    }
    let mut manifests = Manifest::read_all(archive, archive.points().await?).await;
    while let Some((name, read)) = manifests.next().await {
        let manifest = match read {
            Err(error) if Harm::of(&error).is_some() => continue,
            read => read?,
        };
        for file in manifest.fingerprints().filter(|it| files.contains(it)) {
            let (_, last) = broken
                .entry(file)
                .or_insert_with(|| (name.clone(), String::new()));
            last.clone_from(&name);
        }
    }
    Ok(broken)
}

async fn describe_journal(archive: &Archive, entry: &Entry, what: &str) -> Result<Vec<Missed>> {
    let time = rfc3339(DateTime::from_timestamp_micros(entry.first).unwrap_or_default());
    let damage = format!(
        "{what}, which breaks restores to a time between {time} and the next restore point"
    );
    let mut missed = Vec::new();
    if let Some(content) = intact(entry.fetch_whole(archive).await)? {
        for (topic, changes) in intact(content.steps())?
            .iter()
            .flatten()
            .flat_map(|step| &step.topics)
        {
            for chunk in changes.iter().filter_map(Change::chunk) {
                if chunk.extent.is_some_and(|it| content.blocks(it).is_err()) {
                    let offsets = chunk.first.offset..chunk.last.next();
                    missed.push(Missed::damaged(
                        (topic, chunk.partition),
                        offsets,
                        damage.clone(),
                    ));
                }
            }
        }
    }
    // Its header, which has the offsets, cannot be read.
    if missed.is_empty() {
        missed.push(Missed::damaged_file(damage));
    }
    Ok(missed)
}
