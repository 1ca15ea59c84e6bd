//! `restore` and `compare`.

use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use chrono::{DateTime, TimeDelta, Utc};
use rivven_contract::backup::{Lost, RestoredRecords, RestoredVolume};
use rivven_contract::checkpoint::is_checkpoint;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::args::{Cli, CompareArgs, RestoreArgs};
use super::output::Printer;
use crate::archive::manifest::Manifest;
use crate::archive::missed::Summary;
use crate::archive::superseded::Superseded;
use crate::archive::{Archive, Damaged};
use crate::broker::Broker;
use crate::broker::access::Access;
use crate::failure::{Blocked, short_list_of_any};
use crate::format::point::rfc3339;
use crate::format::selection::Selection;
use crate::format::topics::{Chosen, choose};
use crate::restore::compare;
use crate::restore::damage::{Attempt, Restart};
use crate::restore::deleted;
use crate::restore::missed;
use crate::restore::publish::{self, Occupied, Published};
use crate::restore::rebuild;
use crate::restore::unconfirmed;
use crate::restore::volume::{Restored, Volume};
use crate::state::{Moment, Restorable};
use crate::store::Patience;

/// How long `compare` waits for a broker that is starting.
const STARTUP: Duration = Duration::from_secs(30);
/// An interrupted restore into a running broker is continued after up to so many backups.
const RESUMED_POINTS: usize = 5;

pub(super) async fn restore(cli: &Cli, args: &RestoreArgs, printer: &Printer) -> Result<()> {
    let mut run = Run {
        cli,
        args,
        printer,
        archive: Archive::for_command(&args.source.url, Patience::Minutes)?.caching_journal(),
        attempt: Attempt::First,
    };
    loop {
        let Err(error) = run.restore().await else {
            return Ok(());
        };
        let is_first = matches!(run.attempt, Attempt::First);
        let restart = match error.downcast_ref() {
            Some(restart) => restart,
            None if is_first && error.is::<Damaged>() => &Restart::CheckAll,
            // An unreadable file of the journal can keep the state from being loaded at all.
            None if run.archive.wait_for_unreadable().await? => &Restart::AfterOutage,
            None => return Err(error),
        };
        run.attempt = match restart {
            Restart::CheckAll => {
                eprintln!("warning: {}; all files are now checked", error.root_cause());
                let confirmed = args.confirm_damage.as_deref();
                Attempt::AfterDamage { confirmed }
            }
            Restart::AfterOutage => {
                eprintln!("{restart}, so the restore begins again");
                Attempt::First
            }
        };
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Written {
    #[serde(flatten)]
    restored: Restored,
    until: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    missed: Option<Summary>,
    /// The wanted topics that the broker had and the backup did not select.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    left_out: Vec<String>,
}

struct Run<'a> {
    cli: &'a Cli,
    args: &'a RestoreArgs,
    printer: &'a Printer,
    archive: Archive,
    attempt: Attempt<'a>,
}

impl Run<'_> {
    async fn restore(&self) -> Result<()> {
        let target = self.args.destination.target.as_deref();
        // Rivven's documentation gives a folder as the target.
        let folder = target.filter(|target| target.contains('/')).map(Path::new);
        match folder.or(self.args.destination.volume.as_deref()) {
            Some(folder) if self.args.rebuild => self.rebuild(folder).await,
            Some(folder) => self.write_volume(folder).await,
            None => self.publish(target.context("--volume or --target")?).await,
        }
    }

    fn moment(&self) -> Option<Moment<'_>> {
        self.args
            .until
            .map(Moment::Until)
            .or(self.args.point.as_deref().map(Moment::Point))
    }

    fn is_newest(&self) -> bool {
        self.moment().is_none() && self.args.superseded.is_none()
    }

    /// What a restore has of the records up to a time.
    fn extent(&self, until: &str, missed: Option<&Summary>) -> String {
        match (self.args.superseded, missed) {
            (Some(generation), _) => format!("the late uploads of generation {generation}"),
            (_, Some(missed)) => format!("the records until {until}, EXCEPT {}", missed.describe()),
            _ => format!("all records of the restored topics until {until}"),
        }
    }

    async fn load(&self, moment: Moment<'_>) -> Result<(Restorable, Chosen)> {
        let mut source = match self.args.superseded {
            Some(generation) => {
                Restorable::superseded(&self.archive, generation, self.args.point.as_deref())
                    .await?
            }
            None => Restorable::load(&self.archive, moment).await?,
        };
        if self.is_newest() {
            // After the state is loaded, because a backup marks a loss before it saves anything newer.
            unconfirmed::refuse_loss(&self.archive, &self.args.choice).await?;
        }
        if self.is_newest()
            && let Some(late) = Superseded::report(&self.archive).await?
        {
            eprintln!("warning: {late}");
        }
        self.attempt
            .pass_damage(&self.archive, &mut source, |topic| {
                self.args.choice.has(topic)
            })
            .await?;
        if let Some(names) = self.args.choice.unmatched(&source.state.topics.keys())
            && let Some(advice) = self.deletions(&source).await?
        {
            bail!("the archive has no topic {names} at this time; {advice}");
        }
        let chosen = choose(source.outline(), &self.args.choice, &self.args.rename)?;
        Ok((source, chosen))
    }

    async fn deletions(&self, source: &Restorable) -> Result<Option<String>> {
        deleted::advice(&self.archive, &source.state, &self.args.choice).await
    }

    async fn missed(&self, source: &Restorable) -> Result<Option<Summary>> {
        let restored = |topic: &str| self.args.choice.has(topic);
        let lacks = missed::of_restore(&self.archive, source, restored).await?;
        Ok(lacks.summary)
    }

    async fn write_volume(&self, folder: &Path) -> Result<()> {
        let args = self.args;
        ensure!(
            !args.dry_run,
            "--dry-run is for a running broker: a volume is written only if it is empty"
        );
        let volume = Volume::open(folder, &args.broker_version)?;
        let mut request = json!({ "source": args.source.url, "moment": self.moment(), "choice": args.choice, "rename": args.rename });
        if let Some(generation) = args.superseded {
            request["superseded"] = json!(generation);
        }
        let written = if let Some(written) = volume.resume(&request)? {
            written
        } else {
            let moment = self.moment().unwrap_or(Moment::Newest);
            let (source, chosen) = self.load(moment).await?;
            let unsaved = source.state.unsaved_topics();
            let written = Written {
                left_out: unsaved.filter(|it| args.choice.has(it)).cloned().collect(),
                restored: Restored::new(&source.name, &chosen),
                until: rfc3339(
                    source
                        .state
                        .complete_until(&Selection::exactly(&args.choice)),
                ),
                missed: self.missed(&source).await?,
            };
            volume.write(&source, &chosen, &request, &written).await?;
            written
        };
        let Written {
            restored,
            until,
            missed,
            left_out,
        } = &written;
        let (name, records) = (&restored.point, restored.records.values().sum::<u64>());
        let mut text = format!(
            "{} holds {records} records of {name}; the broker can start\nit has {}",
            folder.display(),
            self.extent(until, missed.as_ref())
        );
        for (topic, config) in restored
            .config
            .iter()
            .filter(|(_, config)| !config.is_empty())
        {
            write!(
                text,
                "\nset again, unless a RivvenTopic does: {topic} {}",
                json!(config)
            )?;
        }
        if !left_out.is_empty() {
            write!(text, "\nNOT RESTORED: {}", left_out.join(", "))?;
        }
        self.printer.result(&written, &text)?;
        self.printer.brief(&json!(RestoredVolume {
            point: name.clone(),
            records,
            until: until.parse().ok(),
            missed: missed.clone(),
            left_out: short_list_of_any(left_out),
            ..RestoredVolume::default()
        }))
    }

    async fn rebuild(&self, folder: &Path) -> Result<()> {
        let (moment, volume) = (
            self.moment().unwrap_or(Moment::Newest),
            (folder, self.args.broker_version.as_str()),
        );
        let rebuilt = rebuild::rebuild(
            &self.archive,
            &self.cli.identity,
            moment,
            &self.args.choice,
            volume,
            self.attempt,
        )
        .await?;
        let mut text = format!(
            "{} holds {} records; the broker can start\nit has {}",
            folder.display(),
            rebuilt.records,
            self.extent(&rebuilt.until, rebuilt.missed.as_ref())
        );
        for Lost {
            topic,
            partition,
            from,
            to,
        } in &rebuilt.lost
        {
            write!(
                text,
                "\n{topic}/{partition}: records from offset {from} on may be lost; new ones begin at {to}"
            )?;
        }
        if !rebuilt.left_out.is_empty() {
            write!(text, "\nNOT REBUILT: {}", rebuilt.left_out.join(", "))?;
        }
        self.printer.result(&rebuilt, &text)?;
        self.printer.brief(&json!(rebuilt.brief()))
    }

    async fn load_to_publish(&self, moment: Moment<'_>) -> Result<(Restorable, Chosen)> {
        let (source, mut chosen) = self.load(moment).await?;
        if self.args.choice.topics.is_empty() {
            // Nobody asked for these checkpoints, and the sources of a running broker have their own.
            chosen.topics.retain(|_, (saved, _)| {
                let bases = &source.state.bases;
                !is_checkpoint(saved)
                    || bases.iter().any(|base| base.notes.choice.chosen.has(saved))
            });
        }
        Ok((source, chosen))
    }

    /// The times of the states that an interrupted restore may have begun with.
    async fn times_to_resume(&self) -> Result<Vec<DateTime<Utc>>> {
        if !self.is_newest() {
            // It may have begun without a time, which it needs since a backup has found a loss.
            return Ok(Vec::from_iter(self.args.until));
        }
        let (points, mut times) = (self.archive.points().await?, Vec::new());
        for name in points.iter().skip(1).rev().take(RESUMED_POINTS) {
            let began = Manifest::read(&self.archive, name).await?.notes.began;
            times.push(began - TimeDelta::milliseconds(1));
        }
        Ok(times)
    }

    /// Continues a restore whose topics begin with records that the `wanted` state lacks, because they have
    /// expired or were compacted meanwhile.
    async fn resume(
        &self,
        broker: &mut Broker,
        wanted: &Chosen,
    ) -> Result<Option<(Restorable, Published)>> {
        let starts = |chosen: &Chosen| -> Vec<(u32, u64)> {
            let partitions = chosen.topics.values().flat_map(|(_, it)| &it.partitions);
            partitions.map(|it| (it.epoch, it.start)).collect()
        };
        let mut tried = starts(wanted);
        for time in self.times_to_resume().await? {
            let before = Moment::UntilWithExpired(time);
            // A state that cannot be restored is not the one to continue.
            let (source, chosen) = match self.load_to_publish(before).await {
                Err(error)
                    if error.is::<Restart>()
                        || matches!(
                            error.downcast_ref(),
                            Some(Blocked::UnconfirmedDamage(_) | Blocked::UnconfirmedLoss(_))
                        ) =>
                {
                    return Err(error);
                }
                Err(_) => continue,
                Ok(loaded) => loaded,
            };
            if std::mem::replace(&mut tried, starts(&chosen)) == tried
                || chosen.topics.keys().ne(wanted.topics.keys())
            {
                continue;
            }
            match publish::restore(broker, &source, &chosen, self.args.dry_run).await {
                Err(error) if error.is::<Occupied>() => {}
                published => return Ok(Some((source, published?))),
            }
        }
        Ok(None)
    }

    async fn publish(&self, address: &str) -> Result<()> {
        let Self { args, printer, .. } = self;
        let moment = self.moment().unwrap_or(Moment::NewestWithExpired);
        let (source, chosen) = self.load_to_publish(moment).await?;
        let mut broker = Broker::connect_with(address, &self.cli.access()).await?;
        let advice = self.deletions(&source).await?.filter(|_| self.is_newest());
        if let Some(advice) = &advice {
            let is_futile =
                deleted::brings_nothing_back(&mut broker, &source.state, &chosen).await?;
            ensure!(!is_futile, "{advice}");
            eprintln!("warning: {advice}");
        }
        let published = publish::restore(&mut broker, &source, &chosen, args.dry_run).await;
        let (source, published) = match published {
            Err(error) if error.is::<Occupied>() => {
                drop(source);
                let error = advice.into_iter().fold(error, anyhow::Error::context);
                self.resume(&mut broker, &chosen).await?.ok_or(error)?
            }
            published => (source, published?),
        };
        let will = if args.dry_run { "would be" } else { "were" };
        let mut text = String::new();
        for (topic, count) in &published.topics {
            writeln!(
                text,
                "{topic}: {} records {will} written, {} were there",
                count.written, count.there
            )?;
            if count.deleted > 0 {
                writeln!(
                    text,
                    "{topic}: the broker had deleted the oldest {} of these records",
                    count.deleted
                )?;
            }
        }
        let missed = self.missed(&source).await?;
        let until = source
            .state
            .complete_until(&Selection::exactly(&args.choice));
        writeln!(
            text,
            "these are {}",
            self.extent(&rfc3339(until), missed.as_ref())
        )?;
        text += "Timestamps are new, and headers are lost: the broker's protocol cannot carry them";
        let mut result = json!(published);
        result["until"] = json!(rfc3339(until));
        if let Some(missed) = &missed {
            result["missed"] = json!(missed);
        }
        printer.result(&result, &text)?;
        let sum = |of: fn(&publish::Count) -> u64| published.topics.values().map(of).sum::<u64>();
        printer.brief(&json!(RestoredRecords {
            written: sum(|count| count.written),
            there: sum(|count| count.there),
            headers_lost: sum(|count| count.headers_lost),
            deleted: Some(sum(|count| count.deleted)),
            missed,
        }))
    }
}

pub(super) async fn compare(cli: &Cli, args: &CompareArgs, printer: &Printer) -> Result<()> {
    let mut restored = Broker::connect_within(&args.restored, &Access::default(), STARTUP).await?;
    let mut live = Broker::connect_within(&args.broker, &cli.access(), STARTUP).await?;
    let compared = compare::compare(&mut live, &mut restored, &args.choice, args.until).await?;
    let mut text = format!(
        "{} records in {} topics are equal; the live broker has {} newer ones",
        compared.records, compared.topics, compared.newer
    );
    if compared.extra_keys > 0 {
        write!(
            text,
            "\nonly the restored broker has {} keys, which may have been deleted since the backup",
            compared.extra_keys
        )?;
    }
    printer.result(&compared, &text)?;
    printer.brief(&json!(compared))
}
