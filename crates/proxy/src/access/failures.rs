//! Slows down logins from addresses with recent failures. Nobody is ever locked out.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const STEP: Duration = Duration::from_millis(100);
const MAX_DELAY: Duration = Duration::from_secs(1);
const REMEMBERED: Duration = Duration::from_mins(1);
const MAX_ADDRESSES: usize = 4096;

/// The delay and the last failure of each address.
#[derive(Default)]
pub(super) struct Failures(Mutex<HashMap<IpAddr, (Duration, Instant)>>);

impl Failures {
    /// Also applies to a right password, or the lack of a quick answer would reveal a wrong one.
    pub(super) fn delay(&self, address: IpAddr) -> Option<Duration> {
        let (delay, last) = *self.0.lock().get(&address)?;
        (last.elapsed() < REMEMBERED).then_some(delay)
    }

    pub(super) fn add(&self, address: IpAddr) {
        let delay = MAX_DELAY.min(self.delay(address).unwrap_or_default() + STEP);
        let mut addresses = self.0.lock();
        addresses.insert(address, (delay, Instant::now()));
        if addresses.len() > MAX_ADDRESSES
            && let Some((&oldest, _)) = addresses.iter().min_by_key(|(_, (_, last))| *last)
        {
            addresses.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_has_a_limit_and_applies_to_one_address() {
        let (failures, address) = (Failures::default(), [127, 0, 0, 1].into());
        (0..100).for_each(|_| failures.add(address));
        assert_eq!(failures.delay(address), Some(MAX_DELAY));
        assert_eq!(failures.delay([127, 0, 0, 2].into()), None);
    }
}
