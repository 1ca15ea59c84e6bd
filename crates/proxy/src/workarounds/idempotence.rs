//! Fault: the broker counts a producer's sequence by partition number, without the topic, and drops
//! what it takes for a duplicate. It also refuses a producer for good after a restart or a skipped
//! number, and the published clients skip one at every failure.
//!
//! So the broker gets plain records, and a duplicate is only a request that was stored with the same
//! topic, partition, sequence and content.
//!
//! Bound: the last [`REMEMBERED`] requests of each producer in a [`Table`], in memory. A request that
//! is forgotten is stored again.

use std::collections::VecDeque;

use rivven_protocol::Response;

use super::table::Table;
use crate::frames::error;

const REMEMBERED: usize = 16;

/// A producer stays locked during its request, so that a retry on a new connection cannot overtake it.
pub(super) type Producers = Table<u64, Producer>;

/// A partition, and the offset of a request's first record.
pub(super) type Position = (u32, u64);

#[derive(Default)]
pub(crate) struct Producer {
    epoch: Option<u16>,
    stored: VecDeque<(u128, Position)>,
}

impl Producer {
    /// Takes the epoch from the journal, unless one is known.
    pub(super) fn recall(&mut self, journaled: impl FnOnce() -> Option<u16>) {
        self.epoch = self.epoch.or_else(journaled);
    }

    /// Returns the epoch of a new instance. The broker forgets its own at a restart.
    pub(super) fn renew(&mut self, of_broker: u16) -> u16 {
        let own = self.epoch.map_or(0, |epoch| epoch.wrapping_add(1));
        self.forget_requests();
        *self.epoch.insert(own.max(of_broker))
    }

    /// Refuses an instance that a newer one has replaced. Returns whether this one replaces another.
    pub(super) fn fence(&mut self, epoch: u16) -> Result<bool, Response> {
        if let Some(current) = self.epoch.filter(|current| *current > epoch) {
            return Err(error(format!(
                "PRODUCER_FENCED: an instance with epoch {current} has replaced this one with {epoch}: stop it, or create a new producer"
            )));
        }
        let before = self.epoch.replace(epoch);
        if before != Some(epoch) {
            self.forget_requests();
        }
        Ok(before.is_some_and(|before| before < epoch))
    }

    pub(super) fn find(&self, request: u128) -> Option<Position> {
        let found = self.stored.iter().find(|(stored, _)| *stored == request);
        found.map(|(_, position)| *position)
    }

    pub(super) fn remember(&mut self, request: u128, position: Position) {
        self.stored.truncate(REMEMBERED - 1);
        self.stored.push_front((request, position));
    }

    pub(super) fn forget_requests(&mut self) {
        self.stored.clear();
    }
}
