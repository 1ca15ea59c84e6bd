//! Finds out which generation of the archive a broker belongs to.
//!
//! The backup itself cannot tell: a container that restarts on a lost node has the same settings as
//! its successor. But only the rebuilt volume has the gaps of the rebuild.

use anyhow::Result;
use rivven_broker_client::Denied;
use rivven_contract::backup::Owner;
use rivven_contract::canary;

use crate::archive::Archive;
use crate::archive::generations::{Generations, Mark, with_generation};
use crate::archive::owner::Identity;
use crate::archive::voucher::Voucher;
use crate::broker::live::{self, Live, is_compacted};
use crate::broker::{Broker, Refused};
use crate::failure::NotOwner;
use crate::format::Record;
use crate::format::generation::{BRIDGE_KEY, Gap, Generation};
use crate::format::selection::Selection;
use crate::state::State;
use crate::state::loss::Loss;

/// Enough to get past the markers of transactions.
const PROBED_RECORDS: u32 = 16;

/// Notes whether the broker runs on the volume of a recent rebuild, and returns the archive in the
/// generation that is current then.
pub(super) async fn enter(
    archive: &Archive,
    voucher: &Voucher,
    broker: &mut Broker,
    choice: &Selection,
) -> Result<Archive> {
    let mut all = Generations::list(archive).await?;
    for number in all.pending() {
        let live = Live::read(broker, choice, Vec::new()).await?;
        let found = has_gaps(broker, &live, &all.read(archive, number).await?).await?;
        // Only the gaps prove something, because the broker of a copy lacks them too.
        if found != Some(true) && !all.has(number, Mark::Abandoned) {
            voucher.require("record the outcome of a rebuild").await?;
        }
        if found.unwrap_or(!all.has(number, Mark::Abandoned)) {
            all.mark(archive, number, Mark::Started).await?;
            break;
        }
        all.mark(archive, number, Mark::Abandoned).await?;
    }
    all.enter(archive).await
}

/// Fails for a broker that lacks saved records or topics, unless the operator vouches that it is no older
/// copy. Returns false if it had to wait for that, because `saved` and `live` are then outdated.
pub(super) async fn refuse_copy(
    voucher: &Voucher,
    choice: &Selection,
    (saved, live): (&State, &Live),
    losses: &[Loss],
) -> Result<bool> {
    let is_gone = |name: &&String| {
        choice.has(name) && !canary::is_reserved(name) && !live.names.contains(*name)
    };
    let lost = losses.first().map(|loss| &loss.topic);
    let lacking = lost.or_else(|| saved.topics.keys().find(is_gone));
    let Some(topic) = lacking.filter(|_| !voucher.is_valid()) else {
        return Ok(true);
    };
    let action = format!("record that the broker lacks what is saved of {topic}");
    voucher.require(&action).await?;
    Ok(false)
}

/// Fails for a broker on a volume that a rebuild has replaced: it has the records before a gap, but
/// not the gap. Any other broker that lacks saved records has lost them.
pub(super) async fn refuse_replaced(
    archive: &Archive,
    identity: &Identity,
    broker: &mut Broker,
    (saved, live): (&State, &Live),
) -> Result<()> {
    let own = archive.generation().await?;
    let saved_end = |of: (&str, u32)| saved.partition(of).map_or(0, |history| history.end);
    let mut behind: Vec<_> = live.partitions().collect();
    behind.retain(|(of, (_, end))| *end < saved_end(*of));
    if own.number == 0 || behind.is_empty() || has_gaps(broker, live, &own).await? == Some(true) {
        return Ok(());
    }
    let mut all = Generations::list(archive).await?;
    for number in all.numbers() {
        let Some(uid) = all.rebuilt_for(number).filter(|_| all.is_started(number)) else {
            continue;
        };
        let owner = with_generation(uid, own.number);
        if all.has(number, Mark::Reverted) {
            continue;
        }
        let generation = all.read(archive, number).await?;
        for &(of, bounds) in &behind {
            if let Some(gap) = generation.gap(of)
                && (bounds.1 + 1..=saved_end(of)).contains(&gap.to)
                && reaches(broker, of, bounds, gap).await?
            {
                if identity.takes_over(&owner) {
                    // A quiet partition keeps its gap in the journal, so the next run would be refused again.
                    all.mark(archive, number, Mark::Reverted).await?;
                    break;
                }
                let message = format!(
                    "this broker runs on a volume that a rebuild has replaced, and the archive belongs to the rebuilt one: stop this broker. To go on with it instead, stop the rebuilt one and annotate the RivvenBackup rivven.io/take-over-archive={owner} (without the operator: --take-over {owner})"
                );
                return Err(NotOwner::error(Owner::new(owner, None), message));
            }
        }
    }
    Ok(())
}

/// Whether a partition has had the records before a gap.
async fn reaches(
    broker: &mut Broker,
    of: (&str, u32),
    bounds: (u64, u64),
    gap: Gap,
) -> Result<bool> {
    Ok(match gap.last {
        Some(last) => live::difference(broker, of, bounds, last, true)
            .await?
            .is_none(),
        None => (1..=bounds.1).contains(&gap.from),
    })
}

/// `None`: no partition tells.
async fn has_gaps(
    broker: &mut Broker,
    live: &Live,
    generation: &Generation,
) -> Result<Option<bool>> {
    let mut found = None;
    for (of, (start, end)) in live.partitions().collect::<Vec<_>>() {
        let Some(Gap { from, to, .. }) = generation.gap(of) else {
            continue;
        };
        if end < to {
            found = Some(false);
        // In time the old broker gets beyond the gap too, and then deletes its records there.
        } else if end == to || start < to && !is_compacted(&live.topics[of.0].config) {
            match is_empty(broker, of, from.max(start), to).await {
                Ok(true) => return Ok(Some(true)),
                Ok(false) => found = Some(false),
                // Whoever reads the partition next reports this.
                Err(error) if error.is::<Refused>() || error.is::<Denied>() => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(found)
}

async fn is_empty(broker: &mut Broker, of: (&str, u32), from: u64, to: u64) -> Result<bool> {
    let is_within = |it: &Record| {
        (from..to).contains(&it.offset) && it.key.as_deref() != Some(BRIDGE_KEY.as_bytes())
    };
    // Twice, because the broker also returns nothing at a marker that ends a segment.
    for offset in [from, from.midpoint(to)] {
        let page = broker.consume(of.0, of.1, offset, PROBED_RECORDS).await?;
        if page.iter().any(is_within) {
            return Ok(false);
        }
    }
    Ok(true)
}
