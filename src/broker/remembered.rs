//! Cached responses and their expiry.

use std::time::Duration;

use tokio::time::Instant;

/// The kubelet watches readiness and reports it through the pod. The broker itself is queried once
/// after each start and then at this interval, to detect one that is running but unhealthy.
pub(super) const RESPONSE_TTL: Duration = Duration::from_mins(5);
/// The TTL while the cluster is changing, because formation and restarts wait for responses.
pub(super) const RECENT: Duration = Duration::from_millis(400);
/// The initial back-off after a failed request. It doubles up to the limit.
pub(super) const FIRST_RETRY: Duration = Duration::from_millis(500);
const RETRY_LIMIT: Duration = Duration::from_secs(30);

/// The acceptable age of a cached response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Freshness {
    /// The cluster is stable, so an older response suffices unless it reported a problem.
    Settled,
    /// The cluster is changing, so the response must be recent.
    Recent,
    /// A decision depends on the response, so it must be fetched now.
    Now,
}

/// A cached response of one broker container.
pub(super) struct Cached<T> {
    pub(super) container_id: String,
    pub(super) answer: T,
    pub(super) at: Instant,
    /// The start of the reported problem, if there is one.
    pub(super) since: Instant,
    pub(super) ttl: Duration,
    /// The number of consecutive failed requests.
    pub(super) failures: u32,
}

impl<T> Cached<T> {
    pub(super) fn answer(container_id: &str, answer: T, ttl: Duration) -> Self {
        let now = Instant::now();
        Self {
            container_id: container_id.to_owned(),
            answer,
            at: now,
            since: now,
            ttl,
            failures: 0,
        }
    }

    /// Caches a placeholder for a failed request that follows `failures` earlier ones.
    pub(super) fn failure(container_id: &str, answer: T, failures: u32) -> Self {
        Self {
            failures: failures + 1,
            ..Self::answer(container_id, answer, backoff(failures))
        }
    }

    pub(super) fn is_valid(&self) -> bool {
        self.at.elapsed() < self.ttl
    }

    /// Returns true if the entry is fresh enough. A failure always is, until its back-off ends.
    pub(super) fn is(&self, freshness: Freshness) -> bool {
        let is_fresh = match freshness {
            Freshness::Settled => true,
            Freshness::Recent => self.at.elapsed() < RECENT,
            Freshness::Now => false,
        };
        self.is_valid() && (is_fresh || self.failures > 0)
    }
}

/// Returns the entry if it belongs to this container.
pub(super) fn of<'a, T>(
    cached: Option<&'a Cached<T>>,
    container_id: &str,
) -> Option<&'a Cached<T>> {
    cached.filter(|cached| cached.container_id == container_id)
}

pub(super) fn backoff(failures: u32) -> Duration {
    FIRST_RETRY
        .saturating_mul(1 << failures.min(6))
        .min(RETRY_LIMIT)
}
