//! Tells a file of records that the store cannot read from an outage of the store.
//!
//! A store with checksums never serves wrong bytes. It fails the request, as it does when it is overloaded, and an
//! overload can affect a single file. So only time tells them apart. A read reports a file as unreadable within
//! seconds, so that a command can find all such files. Before the command gives up any records, it must
//! [wait](Archive::wait_for_unreadable) for them, or find [a mark](super::damage) that is old enough.
//!
//! A backup run repairs an unreadable file at once, and waits in only two cases: records seem to be missing, but
//! may be in an unreadable file of the journal; or the store forbids deletion, and a file that had recovered from
//! an earlier failure is unreadable again.
//!
//! A file is unreadable if every request for it ends in a server error, a truncated response or an I/O error, while
//! other files can be read.
//!
//! A restore retries all unreadable files in parallel. If they stay unreadable, it fails and offers to skip them. It
//! does not wait for files that are skipped or already repaired.
//!
//! If the broker no longer has the records of an unreadable file, a backup run names the file in `readBack.error`, and
//! a later run reports the loss once the five minutes are over.
//!
//! A file that has a wrong checksum, is missing or is in cold storage counts as damaged at once. A damaged file stays
//! in the archive as long as a restore point refers to it.
//!
//! If eight files are unreadable, or every file that a command tries, the command reports an outage of the store
//! instead of damage. Refused credentials and timeouts are never treated as damage.
//!
//! A backup run reports no loss in such an outage, but tries to save the records of the failing files again, because a
//! store can lose its old files and still take new ones.

use std::time::Duration;

use anyhow::{Context, Error, Result, ensure};
use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::damage::Marks;
use super::files::{Archive, DATA, Damaged, Harm, POINTS, Part};
use crate::store::Fault;

/// A file that has failed for so long is damaged.
pub(crate) const LONGEST_OUTAGE: Duration = Duration::from_mins(5);
/// The pause between two reads of a file that is waited for. Each read has its own retries.
const PAUSE: Duration = Duration::from_secs(1);
/// So many failing files are an outage, even if others can be read.
const OUTAGE: usize = 8;
/// So many other files are tried.
const PROBES: usize = 3;
const UNREADABLE: &str = "cannot be read by the store, although other files can";

fn is_undelivered(read: &Result<Bytes>) -> bool {
    read.as_ref()
        .is_err_and(|error| Fault::of(error) == Some(Fault::Undelivered))
}

fn longest_wait() -> Duration {
    let seconds = std::env::var("RIVVEN_TEST_OUTAGE_SECONDS").ok();
    let seconds = seconds.and_then(|it| it.parse::<u16>().ok());
    seconds.map_or(LONGEST_OUTAGE, |it| Duration::from_secs(it.into()))
}

impl Archive {
    /// Reads a file of records or of the journal. Only these count as damaged while they are unreadable or in
    /// cold storage. Other damaged files are ignored or pruned, which must not happen to intact ones.
    pub(super) async fn get_records(&self, path: &str, part: Part) -> Result<Bytes> {
        let impatient = self.impatient();
        let (has_failed, has_returned) = {
            let failing = self.failing.lock().await;
            (
                failing.unreadable.contains_key(path),
                failing.returned.contains(path),
            )
        };
        // A restore meets a file several times, while its broker is down. Other parts of it may be readable.
        if impatient.is_some() && has_failed && !matches!(part, Part::Range(_)) {
            return Err(self.harmed(path, Harm::Unreadable, UNREADABLE));
        }
        // A file that comes and goes would otherwise make the command begin again without end.
        let read = if impatient.is_some() && has_returned {
            self.get_part(path, &part).await
        } else {
            let quick = impatient.as_ref().unwrap_or(self);
            match quick.get_part(path, &part).await {
                Err(error) => Box::pin(self.retry(impatient.as_ref(), (path, &part), error)).await,
                read => read,
            }
        };
        if read.is_ok() {
            self.failing.lock().await.new.remove(path);
        }
        read.map_err(|error| match Fault::of(&error) {
            Some(Fault::Cold) => self.harmed(
                path,
                Harm::Cold,
                "is in cold storage: retrieve it, and exclude the archive from lifecycle rules",
            ),
            _ => error,
        })
    }

    /// The files that this command has found unreadable. There are none in an outage.
    pub(crate) async fn unreadable_files(&self) -> Vec<String> {
        let failing = self.failing.lock().await;
        let damaged = failing.new.iter();
        damaged
            .filter(|path| failing.unreadable.contains_key(*path) && failing.new.len() < OUTAGE)
            .cloned()
            .collect()
    }

    /// The other files whose last read has failed. So many fail that it looks like an outage.
    pub(crate) async fn files_in_outage(&self) -> Vec<String> {
        let unreadable = self.unreadable_files().await;
        let failing = self.failing.lock().await;
        let others = failing.new.iter().filter(|it| !unreadable.contains(it));
        others.cloned().collect()
    }

    /// Notes that the command has another copy of a file's records, and need not wait for it.
    pub(super) async fn do_without(&self, path: &str) {
        self.failing.lock().await.given_up.insert(path.to_owned());
    }

    /// The same for all files that are unreadable now, because a person has given up their records.
    pub(crate) async fn give_up_unreadable(&self) {
        let failing = &mut *self.failing.lock().await;
        failing.given_up.extend(failing.unreadable.keys().cloned());
    }

    /// The unreadable files that may still be intact.
    pub(crate) async fn doubtful_files(&self) -> Vec<String> {
        let failing = self.failing.lock().await;
        let paths = failing.unreadable.keys();
        paths
            .filter(|path| !failing.given_up.contains(*path))
            .cloned()
            .collect()
    }

    /// Retries all doubtful files at the same time, each for up to five minutes. Returns true if one can be read again:
    /// what the command has concluded from its failure is then wrong.
    pub(crate) async fn wait_for_unreadable(&self) -> Result<bool> {
        let quick = &self.impatient().unwrap_or_else(|| self.clone());
        let paths = self.doubtful_files().await;
        let waits = paths.iter().map(|path| quick.wait_for(path));
        let mut has_any_returned = false;
        for has_returned in Box::pin(join_all(waits)).await {
            has_any_returned |= has_returned?;
        }
        Ok(has_any_returned)
    }

    async fn wait_for(&self, path: &str) -> Result<bool> {
        let Some(part) = self.failing.lock().await.unreadable.get(path).cloned() else {
            return Ok(true);
        };
        let (began, longest) = (Instant::now(), longest_wait());
        eprintln!(
            "warning: {path} {UNREADABLE}; it is retried for {} seconds",
            longest.as_secs()
        );
        loop {
            let is_last = began.elapsed() >= longest;
            // Any other error is for the next read to report.
            if !is_undelivered(&self.get_part(path, &part).await) {
                let mut failing = self.failing.lock().await;
                failing.new.remove(path);
                failing.unreadable.remove(path);
                failing.returned.insert(path.to_owned());
                return Ok(true);
            }
            if is_last {
                break;
            }
            sleep(PAUSE).await;
        }
        ensure!(
            self.fails_alone(path).await?,
            "{}/{path} cannot be read, and other files fail too: try again when the store works",
            self.url
        );
        self.failing.lock().await.given_up.insert(path.to_owned());
        Ok(false)
    }

    async fn get_part(&self, path: &str, part: &Part) -> Result<Bytes> {
        match part {
            Part::Whole => self.get(path).await,
            Part::Cached => self.get_cached(path).await,
            Part::Range(range) => self.get_range(path, Some(range.clone())).await,
        }
    }

    /// Goes on after a first read has failed. A patient command waits for minutes only in an outage.
    async fn retry(
        &self,
        impatient: Option<&Self>,
        (path, part): (&str, &Part),
        error: Error,
    ) -> Result<Bytes> {
        let (quick, mut read) = (impatient.unwrap_or(self), Err(error));
        // Such a command begins again after a failure, so it gives the file more time.
        if impatient.is_some() && is_undelivered(&read) {
            read = quick.get_part(path, part).await;
        }
        if is_undelivered(&read) && quick.fails_alone(path).await.unwrap_or(false) {
            read = quick.get_part(path, part).await;
            let mut failing = self.failing.lock().await;
            if is_undelivered(&read) && failing.new.len() < OUTAGE {
                failing.unreadable.insert(path.to_owned(), part.clone());
                return Err(self.harmed(path, Harm::Unreadable, UNREADABLE));
            }
        }
        let is_unexplained = |error: &Error| !error.is::<Damaged>() && Fault::of(error).is_none();
        if impatient.is_some()
            && (is_undelivered(&read) || read.as_ref().is_err_and(is_unexplained))
        {
            read = self.get_part(path, part).await;
            if is_undelivered(&read) {
                return read.context("if the store works and the same files keep failing, put intact copies back, or delete them, which gives up their records");
            }
        }
        read
    }

    /// Notes that a file fails. Returns whether few do, and another one can be read.
    async fn fails_alone(&self, path: &str) -> Result<bool> {
        let marks = Marks::list(self).await?;
        // Damage that is known adds up over the years, and is no sign of an outage.
        if marks.get(path).is_none() {
            self.failing.lock().await.new.insert(path.to_owned());
        }
        // Records may lie on other disks than small files do, so a restore point is only the last resort.
        for folder in [DATA, POINTS] {
            let (mut files, mut tried, mut has_failed) = (self.list(folder), 0, false);
            while tried < PROBES
                && let Some((name, _)) = files.try_next().await?
            {
                let (other, failing) = (
                    format!("{folder}/{name}"),
                    self.failing.lock().await.new.clone(),
                );
                if failing.len() >= OUTAGE {
                    return Ok(false);
                }
                if other == path || marks.get(&other).is_some() {
                    continue;
                }
                if failing.contains(&other) {
                    has_failed = true;
                    continue;
                }
                let read = self.get_range(&other, Some(0..1)).await;
                if read.is_ok() {
                    return Ok(true);
                }
                has_failed |= is_undelivered(&read);
                tried += 1;
            }
            if has_failed {
                break;
            }
        }
        Ok(false)
    }
}
