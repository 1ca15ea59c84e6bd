//! Fixes the files that a rebuild builds on, while backups of the old broker may still run.

use anyhow::Result;

use crate::archive::generations::Generations;
use crate::archive::{Archive, journal, runs};
use crate::format::generation::{Generation, Inherited};

/// Announces the next generation, and returns it without its gaps.
pub(super) async fn next_generation(
    archive: &Archive,
    generations: &Generations,
) -> Result<Generation> {
    // Before the listings: no prune may replace these files with a restore point that is left out.
    let number = generations.announce(archive).await?;

    let archive = &generations.enter(archive).await?;
    let points = archive.points().await?.into_iter().collect();
    let mut entries = journal::list(archive, journal::ALL).await?;
    // A listing can miss a file that is written or merged meanwhile, and yet have a later one.
    let newest = entries.iter().map(|entry| entry.last).max();
    entries.extend(journal::list(archive, 0..=newest.unwrap_or_default()).await?);
    let steps = entries.iter().flat_map(|it| [it.first, it.last]).collect();
    Ok(Generation {
        number,
        nonce: runs::random(),
        inherited: Some(Inherited { points, steps }),
        ..Generation::default()
    })
}
