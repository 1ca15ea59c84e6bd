//! Workarounds for faults of `rivvend` 0.0.22. Each module names its fault and the bound of its state.
//! None keeps a record. `testkit/conformance` shows which of the faults a broker has.

mod clock;
mod closed;
mod compaction;
mod deletions;
mod disk;
mod gaps;
mod groups;
mod idempotence;
mod io_error;
mod loss;
mod peer;
mod preallocation;
mod reads;
mod records;
mod requests;
mod reserve;
mod segments;
mod settings;
mod skips;
mod table;
mod transactions;
mod unsynced;
mod volume;
mod volume_id;
mod writes;

pub(crate) use deletions::managed_topics;
pub(crate) use groups::Assignment;
pub(crate) use peer::{Client, Peer};
pub(crate) use reads::{Fetch, Page};
pub(crate) use requests::{Options, Workarounds};
pub(crate) use volume::{Footprint, Volume};
pub(crate) use writes::{Records, Sequence};
