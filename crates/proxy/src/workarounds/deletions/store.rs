//! Keeps what was deleted, in memory and in one file for each topic: a line of JSON, and its checksum.
//!
//! The proxy deletes records because of these files, so it ignores one that it does not fully understand.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use rivven_broker_client::Partition;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::task::spawn_blocking;

use crate::workarounds::clock::Millis;
use crate::{files, log};

const FOLDER: &str = "deleted";
/// Raise it for any change that a proxy must not ignore.
const VERSION: u32 = 1;

/// The records of a partition before `offset` were deleted at the time `at`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Start {
    pub(super) offset: u64,
    pub(super) at: Millis,
}

/// By partition.
pub(super) type Starts = BTreeMap<u32, Start>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Deleted {
    pub(super) starts: Starts,
    /// Where the partitions ended when a client deleted the topic, until the operator has said whether a
    /// RivvenTopic gets these records back.
    pub(super) undecided: Starts,
}

#[derive(Serialize, Deserialize)]
struct Saved {
    version: u32,
    #[serde(flatten)]
    deleted: serde_json::Value,
}

pub(super) struct Store {
    folder: PathBuf,
    topics: Mutex<BTreeMap<String, Deleted>>,
    /// The topics whose file is outdated.
    unsaved: Mutex<BTreeSet<String>>,
    /// Held by the thread that writes, which goes on even if its request is cancelled.
    writing: Mutex<()>,
}

impl Store {
    /// Never fails, because a broker that shows deleted records is better than none.
    pub(super) fn load(parent: &Path) -> Arc<Self> {
        let folder = parent.join(FOLDER);
        let topics = read_all(&folder).unwrap_or_else(|error| {
            let folder = folder.display();
            tracing::error!("deleted records can return, because {folder} cannot be read: {error}");
            BTreeMap::new()
        });
        Arc::new(Self {
            folder,
            topics: topics.into(),
            unsaved: Mutex::default(),
            writing: Mutex::default(),
        })
    }

    pub(super) fn start(&self, of: &Partition) -> Option<Start> {
        self.topics
            .lock()
            .get(&of.topic)?
            .starts
            .get(&of.index)
            .copied()
    }

    /// The partitions that have a start.
    pub(super) fn partitions(&self) -> Vec<Partition> {
        let mut all = Vec::new();
        for (topic, deleted) in &*self.topics.lock() {
            all.extend(deleted.starts.keys().map(|&index| Partition {
                topic: topic.clone(),
                index,
            }));
        }
        all
    }

    pub(super) fn undecided_topics(&self) -> Vec<String> {
        let topics = self.topics.lock();
        let undecided = topics.iter().filter(|(_, it)| !it.undecided.is_empty());
        undecided.map(|(topic, _)| topic.clone()).collect()
    }

    /// Returns whether anything has changed. That is in force at once, and [`Self::save`] makes it last.
    pub(super) fn update(&self, topic: &str, change: impl FnOnce(&mut Deleted)) -> bool {
        let mut topics = self.topics.lock();
        let before = topics.remove(topic).unwrap_or_default();
        let mut after = before.clone();
        change(&mut after);
        let has_changed = after != before;
        if has_changed {
            self.unsaved.lock().insert(topic.to_owned());
        }
        if after != Deleted::default() {
            topics.insert(topic.to_owned(), after);
        }
        has_changed
    }

    /// Only logs a failure, because deleting must work on a full disk. The next call tries again.
    pub(super) async fn save(self: &Arc<Self>) {
        let store = self.clone();
        let _ = spawn_blocking(move || store.write_unsaved()).await;
    }

    fn write_unsaved(&self) {
        let _writing = self.writing.lock();
        let (unsaved, mut failure) = (std::mem::take(&mut *self.unsaved.lock()), None);
        for topic in unsaved {
            let deleted = self.topics.lock().get(&topic).cloned().unwrap_or_default();
            let path = self.folder.join(&topic);
            let written =
                encode(&topic, &deleted).and_then(|it| files::replace_synced(&path, it.as_bytes()));
            if let Err(error) = written {
                failure = Some(format!("{} cannot be written: {error}", path.display()));
                self.unsaved.lock().insert(topic);
            }
        }
        if let Some(failure) = failure {
            log::limited(format_args!(
                "deleted records can return if the proxy restarts now, because {failure}"
            ));
        }
    }
}

fn read_all(folder: &Path) -> Result<BTreeMap<String, Deleted>> {
    let mut topics = BTreeMap::new();
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(topics),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let (topic, path) = (
            entry.file_name().to_string_lossy().into_owned(),
            entry.path(),
        );
        if topic == files::TEMPORARY {
            continue;
        }
        let text = fs::read_to_string(&path).context("cannot be read");
        match text.and_then(|text| decode(&topic, &text)) {
            Ok(deleted) => _ = topics.insert(topic, deleted),
            Err(error) => tracing::error!(
                "deleted records of topic {topic} can return, because {} {error:#}: delete them again",
                path.display()
            ),
        }
    }
    Ok(topics)
}

/// Includes the topic, so that a renamed file deletes nothing.
fn checksum(topic: &str, json: &str) -> String {
    format!("{:.16x}", Sha256::digest(format!("{topic} {json}")))
}

fn encode(topic: &str, deleted: &Deleted) -> Result<String> {
    let json = serde_json::to_string(&Saved {
        version: VERSION,
        deleted: serde_json::to_value(deleted)?,
    })?;
    Ok(format!("{json}\n{}\n", checksum(topic, &json)))
}

fn decode(topic: &str, text: &str) -> Result<Deleted> {
    let (json, sum) = text.split_once('\n').context("is damaged")?;
    let Saved { version, deleted } = serde_json::from_str(json).context("is damaged")?;
    ensure!(
        version == VERSION,
        "has version {version}, and this proxy knows only {VERSION}"
    );
    ensure!(sum.trim_end() == checksum(topic, json), "is damaged");
    serde_json::from_value(deleted).context("is damaged")
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: &str = r#"{"version":1,"starts":{"2":{"at":5,"offset":30}},"undecided":{}}"#;

    fn file(json: &str) -> String {
        format!("{json}\n{}\n", checksum("orders", json))
    }

    #[test]
    fn the_stored_form_stays_readable() {
        let stored = format!("{JSON}\ned856c5c2ccbc16f\n");
        let deleted = decode("orders", &stored).unwrap();
        assert_eq!(deleted.starts, [(2, Start { offset: 30, at: 5 })].into());
        let again = decode("orders", &encode("orders", &deleted).unwrap());
        assert_eq!(again.unwrap(), deleted);
    }

    #[test]
    fn a_changed_renamed_or_newer_file_is_refused() {
        let whole = file(JSON);
        for position in 0..whole.len() - 1 {
            assert!(decode("orders", &whole[..position]).is_err());
            let mut bytes = whole.clone().into_bytes();
            bytes[position] ^= 1;
            assert!(decode("orders", str::from_utf8(&bytes).unwrap()).is_err());
        }
        assert!(decode("payments", &whole).is_err());
        let newer = decode("orders", &file(&JSON.replace(":1,", ":2,")));
        assert!(newer.unwrap_err().to_string().contains("has version 2"));
    }
}
