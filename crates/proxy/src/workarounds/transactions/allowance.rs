//! Slows down the clients that abort much, once the ledger is large.
//!
//! The ledger can forget an aborted range only with its records, and those may never expire. A fixed
//! limit would therefore end all transactions for good, also those of clients that never abort.
//!
//! Bound: one entry for each client that has not earned its aborted ranges back yet.

use std::collections::HashMap;
use std::time::{Duration, Instant};

/// So many ranges of 32 bytes in the ledger make it large.
pub(super) const LARGE: usize = 100_000;
/// The ranges of consecutive records that one transaction may have, and that a client may abort at once.
pub(super) const MAX_RANGES_PER_TRANSACTION: u32 = 5000;
/// A client earns one range back in this time, so it can add about 270 KiB a day.
const PER_RANGE: Duration = Duration::from_secs(10);
const ALLOWED: Duration = PER_RANGE.saturating_mul(MAX_RANGES_PER_TRANSACTION);

/// By client, when it has its whole allowance again.
#[derive(Default)]
pub(super) struct Allowances(HashMap<String, Instant>);

impl Allowances {
    pub(super) fn charge(&mut self, client: String, ranges: usize, now: Instant) {
        self.0.retain(|_, whole| *whole > now);
        let ranges = ranges.try_into().unwrap_or(u32::MAX);
        *self.0.entry(client).or_insert(now) += PER_RANGE.saturating_mul(ranges);
    }

    /// How long the client must wait before it begins a transaction.
    pub(super) fn wait(&self, client: &str, now: Instant) -> Option<Duration> {
        let whole = self.0.get(client)?;
        whole.checked_duration_since(now + ALLOWED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_client_that_aborts_much_waits_and_not_for_good() {
        let (mut allowances, now) = (Allowances::default(), Instant::now());
        allowances.charge("loader".into(), 5003, now);
        allowances.charge("shop".into(), 4999, now);
        assert_eq!(allowances.wait("loader", now), Some(3 * PER_RANGE));
        assert_eq!(allowances.wait("loader", now + 4 * PER_RANGE), None);
        assert_eq!(allowances.wait("shop", now), None);
    }
}
