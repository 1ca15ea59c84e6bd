//! The placement of connectors by a hash of their names.

use crate::connect::placement::place_on;
use crate::connect::{Connector, Placement, Runs};

/// The worker of a connector, by rendezvous hashing: when a worker is added or removed, only the
/// connectors that go to it or come from it move. `None`: there is no worker.
#[cfg_attr(any(clippy, doc), deprecated = "use connect::Assignment")]
pub fn worker_of(connector: &Connector, workers: u32) -> Option<u32> {
    (0..workers).max_by_key(|worker| weight(connector, *worker))
}

/// FNV-1a of connector and worker, with a final mix that spreads similar names across workers.
fn weight(connector: &Connector, worker: u32) -> u64 {
    let text = format!("{connector}#{worker}");
    let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

/// Like [`crate::connect::Assignment::place`], with the workers of [`worker_of`].
#[cfg_attr(any(clippy, doc), deprecated = "use connect::Assignment")]
pub fn place<'a>(
    connectors: impl IntoIterator<Item = (&'a Connector, bool)>,
    workers: u32,
    may_run: &Runs,
    unsettled: bool,
) -> Placement {
    let connectors = connectors.into_iter().filter(|_| workers > 0);
    place_on(
        connectors.map(|(id, ends)| (id, worker_of(id, workers).filter(|_| !ends))),
        may_run,
        unsettled,
    )
}
