//! Decides which position is confirmed to PostgreSQL. Confirming late keeps the changes in the slot
//! until a backup has their records, so that the source can publish them again after a loss.
//!
//! The slot must also follow the WAL of other tables while the source is idle and writes no
//! checkpoint. It then gets ahead of the checkpoint, like a slot that has skipped changes. To tell
//! the two apart, the source confirms only positions whose low bits are a [`Signature`].

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::pgoutput::Lsn;
use crate::source::event::Generation;

/// The bits of a position that hold the signature. An idle source therefore moves its slot in steps of 8 MiB.
const SIGNATURE_MASK: u64 = (8 << 20) - 1;

#[derive(Clone, Copy)]
struct Unconfirmed {
    position: Lsn,
    saved_at: Instant,
}

/// Low bits of a position that show that the source had nothing to publish since a given checkpoint.
#[derive(Clone, Copy)]
pub(crate) struct Signature(u64);

impl Signature {
    pub(crate) fn new(generation: Generation, position: Lsn) -> Self {
        let hash =
            crc32fast::hash(&[generation.0.to_be_bytes(), position.0.to_be_bytes()].concat());
        // WAL records begin at multiples of 8, so the server's own positions are never odd.
        Self((u64::from(hash) << 3 | 1) & SIGNATURE_MASK)
    }

    pub(crate) fn is_on(self, position: Lsn) -> bool {
        position.0 & SIGNATURE_MASK == self.0
    }

    /// The last position up to `limit` that has this signature.
    fn before(self, limit: Lsn) -> Option<Lsn> {
        Some(Lsn(limit.0.checked_sub(self.0)? & !SIGNATURE_MASK | self.0))
    }
}

/// Whether a [`ReplayWindow`] confirmed this position. The server's own positions are even, and so are
/// those that were confirmed for a checkpoint without `position`.
pub(crate) fn is_from_window(position: Lsn) -> bool {
    position.0 % 2 == 1
}

/// Holds back the confirmation of each checkpoint for `delay`, or until more than `bytes` of WAL are
/// unconfirmed.
pub(crate) struct ReplayWindow {
    delay: Duration,
    bytes: u64,
    /// The positions of the checkpoints that are not confirmed yet, and when they were saved.
    waiting: VecDeque<Unconfirmed>,
    confirmed: Lsn,
}

impl ReplayWindow {
    pub(crate) fn new(delay: Duration, max_wal_bytes: u64, confirmed: Lsn) -> Self {
        Self {
            delay,
            // The server frees WAL only up to a point that it has chosen at an earlier confirmation,
            // so it keeps up to twice as much as is unconfirmed.
            bytes: max_wal_bytes / 2,
            waiting: VecDeque::new(),
            confirmed,
        }
    }

    pub(crate) fn add(&mut self, position: Lsn) {
        self.waiting.push_back(Unconfirmed {
            position,
            saved_at: Instant::now(),
        });
    }

    /// The position to confirm now, if it is a new one. The last checkpoint has `signature`, and
    /// covers all records before `processed_lsn`.
    pub(crate) fn advance(&mut self, processed_lsn: Lsn, signature: Signature) -> Option<Lsn> {
        let before = self.confirmed;
        while let Some(&Unconfirmed { position, saved_at }) = self.waiting.front()
            && (saved_at.elapsed() >= self.delay
                || processed_lsn.bytes_since(self.confirmed) > self.bytes)
        {
            // No WAL record begins one byte before a position, so confirming that byte is equivalent.
            self.confirmed = self.confirmed.max(Lsn(position.0.saturating_sub(1) | 1));
            self.waiting.pop_front();
        }
        if self.waiting.is_empty()
            && let Some(position) = signature.before(processed_lsn)
        {
            self.confirmed = self.confirmed.max(position);
        }
        (self.confirmed > before).then_some(self.confirmed)
    }
}
