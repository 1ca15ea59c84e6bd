//! Deletes the unfinished copies of compacted partitions from a full store.
//!
//! Each compaction outdates such a copy. Otherwise it would stay until a run has succeeded, which it prevents.

use anyhow::Result;

use super::compacted::check_checksums;
use super::create::Options;
use super::partition::is_refusal;
use crate::archive::{Archive, Fingerprint, path};
use crate::broker::Broker;
use crate::broker::live::{self, Live, is_compacted, keeps_newest};
use crate::format::selection::Selection;
use crate::maintain::prune::{Unneeded, delete_leftovers};
use crate::state::{State, loss};

/// Keeps each file that may be the only copy of its records. Returns the bytes that it has freed.
pub(crate) async fn delete(
    broker: &mut Broker,
    archive: &Archive,
    options: &Options<'_>,
) -> Result<u64> {
    let (saved, choice) = (
        State::newest(archive).await?,
        Selection::with_checkpoints(options.choice),
    );
    let live = Live::read(broker, &choice, saved.topics.keys().collect()).await?;
    if options.is_broker_damaged
        || !loss::protected(archive).await?.is_empty()
        || !loss::find(archive, broker, &saved, &live).await?.is_empty()
    {
        return Ok(0);
    }
    let mut leftovers = Vec::new();
    for (of, bounds) in live.partitions().collect::<Vec<_>>() {
        let (config, history) = (&live.topics[of.0].config, saved.partition(of));
        if !is_compacted(config) && !saved.is_compacted(of.0) {
            continue;
        }
        let base = history
            .map(|it| &it.base)
            .filter(|base| !base.files.is_empty());
        let mut files = Vec::new();
        archive
            .for_each_file_of(Some(of), |_, epoch, stored| {
                files.extend(
                    base.is_none_or(|base| base.epoch < epoch)
                        .then_some((epoch, stored)),
                );
            })
            .await?;
        if files.is_empty() {
            continue;
        }
        match check_checksums(broker, of).await {
            Err(error) if is_refusal(&error) => continue,
            checked => checked?,
        }
        for (epoch, stored) in files {
            let file = &stored.file;
            let first_unsaved = file.from.max(history.map_or(0, |it| it.end));
            // Compaction explains single absent records, but neither a deleted topic nor the gap of a rebuild.
            let has_expired = first_unsaved < file.next.min(bounds.0)
                && (!keeps_newest(config) || file.next <= bounds.0);
            // A copy from before a rebuild ends within its gap. A later one only spans it.
            let mut gaps = history.iter().flat_map(|it| &it.gaps);
            let ends_in_gap = gaps.any(|gap| gap.start < file.next && file.next <= gap.end);
            if !has_expired
                && !ends_in_gap
                && live::difference(broker, of, bounds, file.into(), true)
                    .await?
                    .is_none()
            {
                leftovers.push(Unneeded {
                    path: path(of, epoch, file),
                    bytes: stored.bytes,
                    fingerprint: Fingerprint::of(of, epoch, file),
                });
            }
        }
    }
    delete_leftovers(archive, leftovers).await
}
