//! How long the next request of a connection may wait for its quota.
//!
//! A client that gets no answer within 30 seconds sends its records again, and they would be stored twice. Its time runs
//! from when it has sent a request, so pipelined requests share the limit.

use std::collections::VecDeque;
use std::time::Duration;

pub(super) const MAX_WAIT: Duration = Duration::from_secs(20);
/// More requests than the published clients have in flight. Without this bound, a connection that always has its next
/// request ready would use up its time for good.
const PIPELINE: usize = 8;

#[derive(Default)]
pub(crate) struct Patience {
    /// The waits of the served requests behind which the next one may have been sent.
    earlier: VecDeque<Duration>,
    /// The wait since the last served request.
    latest: Duration,
}

impl Patience {
    pub(crate) fn left(&self) -> Duration {
        MAX_WAIT.saturating_sub(self.earlier.iter().sum::<Duration>() + self.latest)
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.earlier.is_empty() && self.latest.is_zero()
    }

    /// A refusal does not advance the pipeline. A whole backlog is refused in a moment, and its end would otherwise
    /// wait again.
    pub(crate) fn spend(&mut self, wait: Duration, is_served: bool) {
        self.latest += wait;
        if is_served {
            self.earlier.push_front(std::mem::take(&mut self.latest));
            self.earlier.truncate(PIPELINE - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pipelined_requests_share_the_wait_until_they_are_answered() {
        let (mut patience, second) = (Patience::default(), Duration::from_secs(1));
        for _ in 0..100 {
            patience.spend(second, true);
        }
        assert_eq!(patience.left(), 13 * second);
        patience.spend(13 * second, false);
        for _ in 0..100 {
            patience.spend(Duration::ZERO, false);
        }
        assert_eq!(patience.left(), Duration::ZERO);
        for _ in 0..PIPELINE {
            patience.spend(Duration::ZERO, true);
        }
        assert_eq!(patience.left(), MAX_WAIT);
    }
}
