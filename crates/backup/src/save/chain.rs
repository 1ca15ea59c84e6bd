//! Chooses the saved files that a new restore point builds on.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::Result;

use crate::archive::upload::partition_of;
use crate::archive::{Archive, Stored, path};
use crate::format::point::Partition;
use crate::state::State;

/// The files of a partition, each of which continues the one before.
#[derive(Clone)]
pub(super) struct Chain {
    pub epoch: u32,
    pub files: Vec<Stored>,
    /// Why the broker's records after them could not be read.
    pub error: Option<String>,
}

impl Chain {
    pub fn empty(epoch: u32) -> Self {
        Self {
            epoch,
            files: Vec::new(),
            error: None,
        }
    }

    /// The offset after its last record, in a partition that begins at `start`.
    pub fn end(&self, start: u64) -> u64 {
        self.files.last().map_or(start, |last| last.file.next)
    }

    /// Describes it for a restore point, and counts the records within these bounds.
    pub async fn partition(
        &self,
        archive: &Archive,
        of: (&str, u32),
        bounds: (u64, u64),
    ) -> Result<Partition> {
        let mut partition = partition_of(self.epoch, &self.files, bounds);
        partition.records = archive.before(of, &partition, bounds.1).await?;
        partition.error.clone_from(&self.error);
        Ok(partition)
    }
}

/// The files of a partition that a run may use.
#[derive(Default)]
pub(super) struct Candidates {
    pub newest_epoch: Option<u32>,
    /// That of the last restore point.
    pub saved_epoch: Option<u32>,
    /// Of these two epochs, by their first offset. Where runs overlapped, the longest.
    files: BTreeMap<u32, BTreeMap<u64, Stored>>,
}

impl Candidates {
    /// Lists one partition, or all.
    pub async fn list(
        archive: &Archive,
        partition: Option<(&str, u32)>,
        saved: &State,
        avoided: &BTreeSet<String>,
    ) -> Result<HashMap<(String, u32), Self>> {
        let mut all = HashMap::<_, Self>::new();
        archive
            .for_each_file_of(partition, |of, epoch, stored| {
                let candidates = all.entry((of.0.to_owned(), of.1)).or_insert_with(|| {
                    let base = saved.partition(of).map(|history| &history.base);
                    Self {
                        saved_epoch: base.filter(|it| !it.files.is_empty()).map(|it| it.epoch),
                        ..Self::default()
                    }
                });
                candidates.newest_epoch = candidates.newest_epoch.max(Some(epoch));
                if avoided.is_empty() || !avoided.contains(&path(of, epoch, &stored.file)) {
                    candidates.add(epoch, stored);
                }
            })
            .await?;
        Ok(all)
    }

    fn add(&mut self, epoch: u32, stored: Stored) {
        // By the hash too, so that the choice does not depend on the order of the listing.
        fn rank(Stored { file, .. }: &Stored) -> (u64, u64, Reverse<&str>) {
            (file.next, file.records, Reverse(&file.sha256))
        }
        let files = self.files.entry(epoch).or_default();
        if files
            .get(&stored.file.from)
            .is_none_or(|known| rank(known) < rank(&stored))
        {
            files.insert(stored.file.from, stored);
        }
        if self.files.len() > 2 {
            let wanted = [self.newest_epoch, self.saved_epoch];
            self.files.retain(|epoch, _| wanted.contains(&Some(*epoch)));
        }
    }

    /// Leaves out the files that begin at this offset.
    pub fn discard_from(&mut self, offset: u64) {
        for files in self.files.values_mut() {
            files.remove(&offset);
        }
    }

    pub fn unused_epoch(&self) -> u32 {
        self.newest_epoch.map_or(0, |epoch| epoch + 1)
    }

    /// The files of an epoch from the offset `start` on. They do not overlap, but some may be missing
    /// between them.
    pub fn sequence(&self, epoch: u32, start: u64) -> Vec<Stored> {
        let Some(files) = self.files.get(&epoch) else {
            return Vec::new();
        };
        let after = |offset| files.range(offset..).next().map(|(_, stored)| stored);
        let mut earlier = files.range(..=start).map(|(_, stored)| stored);
        let first = earlier
            .rfind(|stored| stored.file.next > start)
            .or_else(|| after(start));
        std::iter::successors(first, |stored| after(stored.file.next))
            .cloned()
            .collect()
    }
}
