//! What all rebuilds have left out of their volumes. Each has reported that itself, so no backup does.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use anyhow::Result;

use super::files::{Archive, Fingerprint, parse_full_path};
use super::generations::Generations;
use crate::store::Fault;

type Offsets = HashMap<(String, u32), Vec<Range<u64>>>;

#[derive(Default)]
pub(crate) struct Skipped {
    gaps: Offsets,
    /// The other offsets that they could not restore, and the damaged files that they passed.
    passed: Offsets,
    paths: BTreeSet<String>,
}

impl Skipped {
    pub async fn read(archive: &Archive) -> Result<Self> {
        let (all, mut skipped) = (Generations::list(archive).await?, Self::default());
        for number in all.numbers() {
            let generation = match all.read(archive, number).await {
                // Nothing can repair the file of an earlier rebuild, so it must not fail every run.
                Err(error)
                    if number < all.current() && Fault::of(&error) == Some(Fault::Undelivered) =>
                {
                    eprintln!(
                        "warning: what rebuild {number} has left out may be reported again: {error:#}"
                    );
                    continue;
                }
                read => read?,
            };
            for (topic, gaps) in generation.gaps {
                for (partition, gap) in gaps {
                    skipped
                        .gaps
                        .entry((topic.clone(), partition))
                        .or_default()
                        .push(gap.from..gap.to);
                }
            }
            for (topic, partition, offsets) in generation.passed.offsets {
                skipped
                    .passed
                    .entry((topic, partition))
                    .or_default()
                    .push(offsets);
            }
            skipped.paths.extend(generation.passed.paths);
        }
        Ok(skipped)
    }

    /// They can overlap, and a volume has only the gaps of the rebuilds that it descends from.
    pub fn gaps(&self, (topic, number): (&str, u32)) -> &[Range<u64>] {
        self.gaps
            .get(&(topic.to_owned(), number))
            .map_or(&[], Vec::as_slice)
    }

    pub fn passed(&self, (topic, number): (&str, u32)) -> &[Range<u64>] {
        self.passed
            .get(&(topic.to_owned(), number))
            .map_or(&[], Vec::as_slice)
    }

    /// Whether a person has given up this file, or another one with the same records.
    pub fn is_given_up(&self, path: &str) -> bool {
        let records =
            |path| parse_full_path(path).map(|(of, epoch, file)| Fingerprint::of(of, epoch, &file));
        match records(path) {
            None => self.paths.contains(path),
            wanted => self.paths.iter().any(|other| records(other) == wanted),
        }
    }
}
