//! Writes what a broker finds at its first start: every record as it was, with offset, timestamp
//! and headers.
//!
//! The form of these files is the broker's own, so it holds for the versions that it was tested
//! with.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use chrono::Utc;
use rivven_contract::versions::TESTED;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::messages::Messages;
use super::segments::{Background, Log, sync};
use crate::failure::Blocked;
use crate::format::topics::Chosen;
use crate::progress::Progress;
use crate::state::Restorable;

/// Holds what is written until all of it is. The broker takes no folder with such a name for a
/// topic.
const UNFINISHED: &str = ".restoring";
/// Says what the volume was written from. It is the last file that gets its place.
const DONE: &str = ".restored";
/// Every file system has it, on a new volume too.
const NOT_OURS: &str = "lost+found";

/// What a volume was written from.
#[derive(Serialize, Deserialize)]
pub(crate) struct Restored {
    /// The restore point.
    pub point: String,
    /// By topic.
    pub records: BTreeMap<String, u64>,
    /// Settings of topics. The broker keeps them in memory only: whoever manages a topic must set
    /// them again.
    pub config: BTreeMap<String, BTreeMap<String, String>>,
}

impl Restored {
    pub(crate) fn new(point: &str, chosen: &Chosen) -> Self {
        let topics = || {
            chosen
                .topics
                .iter()
                .map(|(name, (_, topic))| (name.clone(), topic))
        };
        Self {
            point: point.to_owned(),
            records: topics()
                .map(|(name, topic)| {
                    (
                        name,
                        topic
                            .partitions
                            .iter()
                            .map(|partition| partition.records)
                            .sum(),
                    )
                })
                .collect(),
            config: topics()
                .map(|(name, topic)| (name, topic.config.clone()))
                .collect(),
        }
    }
}

pub(crate) struct Volume<'a>(&'a Path);

impl<'a> Volume<'a> {
    pub fn open(volume: &'a Path, version: &str) -> Result<Self> {
        ensure!(
            TESTED.contains(&version),
            "the volume format of broker {version} is not tested; tested: {}. Restore into a running broker instead (without the operator: --target HOST:PORT)",
            TESTED.join(", ")
        );
        fs::create_dir_all(volume)
            .with_context(|| format!("{} cannot be created", volume.display()))?;
        Ok(Self(volume))
    }

    /// The result of an earlier run for the same request that had written everything. The archive may have
    /// grown since.
    pub fn resume<T: DeserializeOwned>(&self, request: &Value) -> Result<Option<T>> {
        let note = self.finish_if(|note| note["request"] == *request)?;
        Ok(note.map(serde_json::from_value).transpose()?)
    }

    fn finish_if(&self, is_same: impl Fn(&Value) -> bool) -> Result<Option<Value>> {
        let unfinished = self.0.join(UNFINISHED);
        if let Some(note) = note(&self.0.join(DONE)).filter(&is_same) {
            // All that a run may have left that was killed at its very end.
            let _ = fs::remove_dir(&unfinished);
            return Ok(Some(note));
        }
        // One that only had to be moved may be in its place in part.
        let note = note(&unfinished.join(DONE)).filter(&is_same);
        note.map(|note| self.move_into_place().map(|()| note))
            .transpose()
    }

    pub fn ensure_empty(&self) -> Result<()> {
        let volume = self.0;
        let names: Vec<_> = entries(volume)?
            .into_iter()
            .filter(|name| name != UNFINISHED)
            .collect();
        ensure!(
            names.is_empty(),
            "{} is not empty: it holds {}. Only the volume of a broker that has not started yet can be written",
            volume.display(),
            names.join(", ")
        );
        Ok(())
    }

    /// Writes the volume, and notes the request and its result there.
    pub async fn write(
        &self,
        source: &Restorable,
        chosen: &Chosen,
        request: &Value,
        result: &impl Serialize,
    ) -> Result<()> {
        let (volume, unfinished) = (self.0, self.0.join(UNFINISHED));
        let mut note = serde_json::to_value(result)?;
        if self
            .finish_if(|found| {
                ["point", "records", "config", "lost"]
                    .iter()
                    .all(|field| found[field] == note[field])
            })?
            .is_some()
        {
            return Ok(());
        }
        self.ensure_empty()?;
        match fs::remove_dir_all(&unfinished) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                bail!("{} cannot be emptied: {error}", volume.display())
            }
            _ => fs::create_dir(&unfinished)?,
        }
        if let Err(error) = write(source, chosen, &unfinished).await {
            let _ = fs::remove_dir_all(&unfinished);
            let full = |error: &io::Error| error.kind() == ErrorKind::StorageFull;
            let state = format!(
                "{} could not be written and is empty again",
                volume.display()
            );
            return Err(if error.downcast_ref().is_some_and(full) {
                let way_out = "use a larger one, or leave topics out";
                error.context(Blocked::VolumeFull(format!("{state}: {way_out}")))
            } else {
                error.context(format!("{state}: run it again"))
            });
        }
        note["request"] = request.clone();
        write_file(&unfinished.join(DONE), &serde_json::to_vec(&note)?)?;
        self.move_into_place()
    }

    fn move_into_place(&self) -> Result<()> {
        let (volume, unfinished) = (self.0, self.0.join(UNFINISHED));
        for name in entries(&unfinished)?.iter().filter(|name| *name != DONE) {
            let to = volume.join(name);
            ensure!(
                !to.exists(),
                "{} is there already: a broker has started too early. Begin again with a new volume",
                to.display()
            );
            fs::rename(unfinished.join(name), to)?;
        }
        sync(volume)?;
        fs::rename(unfinished.join(DONE), volume.join(DONE))?;
        fs::remove_dir(&unfinished)?;
        sync(volume)
    }
}

fn note(file: &Path) -> Option<Value> {
    serde_json::from_slice(&fs::read(file).ok()?).ok()
}

fn entries(folder: &Path) -> Result<Vec<String>> {
    let list =
        fs::read_dir(folder).with_context(|| format!("{} cannot be read", folder.display()))?;
    let names = list.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<Result<Vec<_>>>()?;
    names.retain(|name| name != NOT_OURS);
    names.sort();
    Ok(names)
}

async fn write(source: &Restorable, chosen: &Chosen, folder: &Path) -> Result<()> {
    let mut progress = Progress::new("restoring", chosen.records());
    let topics = chosen.topics.values();
    let count = topics.map(|(_, topic)| topic.partitions.len() as u64).sum();
    let (mut partitions, mut logs) = (Vec::new(), Vec::new());
    for (name, (saved, topic)) in &chosen.topics {
        for (number, partition) in (0..).zip(&topic.partitions) {
            let log = Log::new(
                folder.join(name).join(format!("partition-{number}")),
                partition,
                count,
            )?;
            partitions.push((saved.as_str(), number));
            logs.push((log, partition));
        }
        sync(&folder.join(name))?;
    }
    let mut background = Background::default();
    let written = source.for_each(&partitions, Messages::of, |index, messages| {
        progress.end(messages.count() as u64);
        logs[index].0.add(&messages, &mut background)
    });
    written.await?;
    for (log, partition) in logs {
        log.end(partition.end, partition.records, &mut background)?;
    }
    background.wait(0)?;
    let now = Utc::now().timestamp_millis();
    let topic = |(name, (_, topic)): (&String, &(_, crate::format::point::Topic))| json!({ "name": name, "num_partitions": topic.partitions.len(), "created_at": now });
    let topics: Vec<_> = chosen.topics.iter().map(topic).collect();
    write_file(
        &folder.join("topic_metadata.json"),
        &serde_json::to_vec(&topics)?,
    )?;
    write_file(
        &folder.join("offsets/offsets.json"),
        &serde_json::to_vec(&chosen.groups)?,
    )?;
    // Has the broker never write records again after a kill, which would hide others.
    write_file(
        &folder.join("wal/.last_replayed_lsn"),
        u64::MAX.to_string().as_bytes(),
    )
}

fn write_file(path: &Path, content: &[u8]) -> Result<()> {
    let folder = path.parent().context("a file in a folder")?;
    fs::create_dir_all(folder)?;
    let mut file = File::create(path)?;
    file.write_all(content)?;
    file.sync_all()?;
    sync(folder)
}
