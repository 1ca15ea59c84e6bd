//! The files that note missed records.

use anyhow::{Result, ensure};
use chrono::{DateTime, Utc};
use futures::{StreamExt, TryStreamExt, stream};
use rivven_contract::backup::Missed as Summary;

use super::offsets::{Missed, summarize};
use crate::archive::files::{Archive, intact};
use crate::archive::skipped::Skipped;
use crate::format::point::sha256;
use crate::format::ranges;

const MISSED: &str = "missed";
/// With the number of a finding, what a person confirms. No restore point has such a name.
const ID: &str = "gap-";
/// Another run finds the same records again within so many findings, if at all.
const RECENT: usize = 4;
const READ_AHEAD: usize = 16;
/// Each rebuild skips more offsets.
const SMALLEST_GAP: u64 = 1_000_000;

pub(crate) fn is_id(text: &str) -> bool {
    text.starts_with(ID)
}

/// A file, as its name describes it. A backup that stays behind retention writes one in each round,
/// so their total must not take a request for each.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    /// Milliseconds since 1970, but growing also if a clock is behind.
    pub number: i64,
    records: u64,
    hash: String,
}

impl Finding {
    fn parse(name: &str) -> Option<Self> {
        let [number, records, hash] =
            name.strip_suffix(".json")?.split('-').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let finding = Self {
            number: number.parse().ok()?,
            records: records.parse().ok()?,
            hash: hash.to_owned(),
        };
        (hash.len() == 16 && finding.path() == format!("{MISSED}/{name}")).then_some(finding)
    }

    fn path(&self) -> String {
        format!(
            "{MISSED}/{}-{}-{}.json",
            self.number, self.records, self.hash
        )
    }

    fn id(&self) -> String {
        format!("{ID}{}", self.number)
    }

    /// Nothing if it is damaged or gone: that must stop neither a backup nor a restore.
    async fn read(&self, archive: &Archive) -> Result<Vec<Missed>> {
        let content = intact(archive.get(&self.path()).await)?.unwrap_or_default();
        Ok(serde_json::from_slice(&content).unwrap_or_default())
    }
}

pub(crate) struct Findings<'a> {
    archive: &'a Archive,
    /// The oldest first.
    all: Vec<Finding>,
    /// A confirmation covers all earlier findings too.
    confirmed: Vec<i64>,
}

impl<'a> Findings<'a> {
    pub async fn list(archive: &'a Archive) -> Result<Self> {
        let (mut all, mut confirmed) = (Vec::new(), Vec::new());
        let mut files = archive.list(MISSED);
        while let Some((name, _)) = files.try_next().await? {
            all.extend(Finding::parse(&name));
            let number = name.strip_suffix(".confirmed");
            confirmed.extend(number.and_then(|number| number.parse::<i64>().ok()));
        }
        all.sort_unstable();
        confirmed.sort_unstable();
        Ok(Self {
            archive,
            all,
            confirmed,
        })
    }

    pub(crate) fn is_open(&self, finding: &Finding) -> bool {
        self.confirmed.last() < Some(&finding.number)
    }

    pub fn any_is_open(&self) -> bool {
        self.all.last().is_some_and(|it| self.is_open(it))
    }

    /// Writes a finding, without what a run that failed or ran at the same time has noted.
    pub async fn note(archive: &'a Archive, missed: &[Missed]) -> Result<()> {
        let (known, mut missed) = (
            Self::list(archive).await?,
            without_gaps(archive, missed).await?,
        );
        missed.sort_by(|a, b| a.of().cmp(&b.of()));
        for finding in &known.all[known.all.len().saturating_sub(RECENT)..] {
            for earlier in finding.read(archive).await? {
                let first = missed.partition_point(|new| new.of() < earlier.of());
                let same = missed[first..].iter_mut();
                for new in same.take_while(|new| new.of() == earlier.of()) {
                    // After another time, the same offsets may be those of a new epoch.
                    if new.since == earlier.since && earlier.offsets.contains(&new.offsets.start) {
                        new.offsets.start = earlier.offsets.end;
                    }
                }
            }
        }
        missed.retain(|missed| missed.records() > 0);
        if missed.is_empty() {
            return Ok(());
        }
        let content = serde_json::to_vec(&missed)?;
        let newest = known.all.last().map(|finding| finding.number);
        let after = newest.max(known.confirmed.last().copied()).unwrap_or(0);
        let finding = Finding {
            number: Utc::now().timestamp_millis().max(after.saturating_add(1)),
            records: summarize(&missed).records,
            hash: sha256(&content)[..16].to_owned(),
        };
        archive.put(&finding.path(), content.into()).await
    }

    /// What nobody has confirmed, with the newest offsets of each cause. It has no records if all
    /// is confirmed, and is `None` if nothing was ever missed.
    pub async fn summary(&self) -> Result<Option<Summary>> {
        let Some(newest) = self.all.last() else {
            return Ok(None);
        };
        let open: Vec<_> = self.all.iter().filter(|it| self.is_open(it)).collect();
        let mut summary = Summary::default();
        if !open.is_empty() {
            // Unsaved records and damage need different remedies, so neither may hide the other.
            for finding in open.iter().rev().take(RECENT) {
                let found = summarize(&finding.read(self.archive).await?);
                if summary.offsets.is_empty() {
                    summary.offsets = found.offsets;
                }
                if summary.damaged.is_empty() {
                    summary.damaged = found.damaged;
                }
            }
            summary.records = open
                .iter()
                .fold(0, |sum, it| it.records.saturating_add(sum));
        }
        let mut shown = vec![&mut summary.offsets, &mut summary.damaged];
        shown.retain(|list| !list.is_empty());
        if open.len() > shown.len()
            && let Some(list) = shown.pop()
        {
            *list += ", and earlier ones";
        }
        summary.id = newest.id();
        Ok(Some(summary))
    }

    /// Passes on the contents of the findings that are open, or were made after a time.
    pub(crate) async fn for_each(
        &self,
        after: DateTime<Utc>,
        mut take: impl FnMut(&Finding, Missed),
    ) -> Result<()> {
        let is_wanted = |it: &&Finding| self.is_open(it) || it.number >= after.timestamp_millis();
        let wanted = || stream::iter(self.all.iter().filter(is_wanted));
        let contents = wanted()
            .map(|it| it.read(self.archive))
            .buffered(READ_AHEAD);
        let mut contents = wanted().zip(contents);
        while let Some((finding, content)) = contents.next().await {
            for missed in content? {
                take(finding, missed);
            }
        }
        Ok(())
    }

    /// Confirms a finding and all before it. Fails if there is none with this id.
    pub async fn confirm(&mut self, id: &str) -> Result<()> {
        ensure!(
            self.all.iter().any(|finding| finding.id() == id),
            "the archive has no {id}: `rivven-backup list` shows what can be confirmed"
        );
        self.confirm_all(&[id.to_owned()]).await
    }

    /// The same for those of the ids that are open.
    pub async fn confirm_all(&mut self, ids: &[String]) -> Result<()> {
        let mut open = self.all.iter().rev().take_while(|it| self.is_open(it));
        if let Some(number) = open.find(|it| ids.contains(&it.id())).map(|it| it.number) {
            let text = "a person confirmed the loss\n";
            self.archive.put(&confirmation(number), text.into()).await?;
            self.confirmed.push(number);
        }
        Ok(())
    }

    /// Deletes the confirmed findings from before the oldest restore point. The newest one stays,
    /// because its id tells the operator what is confirmed.
    pub async fn prune(&self, oldest_point: DateTime<Utc>) -> Result<()> {
        for finding in self.all.iter().rev().skip(1) {
            if !self.is_open(finding) && finding.number < oldest_point.timestamp_millis() {
                self.archive.delete(&finding.path()).await?;
            }
        }
        for number in self.confirmed.iter().rev().skip(1) {
            self.archive.delete(&confirmation(*number)).await?;
        }
        Ok(())
    }
}

/// Leaves out the gaps of rebuilds. Only a whole gap counts, because a replaced broker has records there.
pub(crate) async fn without_gaps(archive: &Archive, missed: &[Missed]) -> Result<Vec<Missed>> {
    let (unsaved, mut rest): (Vec<_>, Vec<_>) = missed
        .iter()
        .cloned()
        .partition(|it| it.damage.is_none() && it.records() >= SMALLEST_GAP);
    if unsaved.is_empty() {
        return Ok(rest);
    }
    let skipped = Skipped::read(archive).await?;
    for missed in unsaved {
        let all = &missed.offsets;
        let gaps = skipped
            .gaps(missed.of())
            .iter()
            .filter(|gap| all.start <= gap.start && gap.end <= all.end);
        let parts = ranges::without(all.clone(), gaps.cloned());
        rest.extend(parts.into_iter().map(|offsets| Missed {
            offsets,
            ..missed.clone()
        }));
    }
    Ok(rest)
}

fn confirmation(number: i64) -> String {
    format!("{MISSED}/{number}.confirmed")
}
