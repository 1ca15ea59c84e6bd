//! Shares the broker's per-address limits among the connectors. The budget is global, because the broker
//! sees the whole process as one client.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// How long the worker uses fewer connections after the broker refuses one. Probing the limit again
/// briefly takes all connections allowed for this address, so it must be rare.
const REDUCED_FOR: Duration = Duration::from_mins(5);
/// Allows 4000 requests a second. Added to a sink's 5000, that is below the broker's default limit of
/// 10,000.
const PUBLISH_INTERVAL: Duration = Duration::from_micros(250);
const PUBLISH_BURST: Duration = Duration::from_millis(200);

static BUDGET: Mutex<Budget> = Mutex::new(Budget {
    clients: 0,
    shares: BTreeMap::new(),
    reduced: None,
    next_publish: None,
});

#[derive(Clone, Copy)]
struct ReducedLimit {
    connections: usize,
    until: Instant,
}

struct Budget {
    /// The number of live clients. Each has at most one connection to a broker.
    clients: usize,
    shares: BTreeMap<u64, Usage>,
    /// Set after the broker has refused a connection.
    reduced: Option<ReducedLimit>,
    /// The time up to which earlier requests have used the allowed rate.
    next_publish: Option<Instant>,
}

/// How many extra connections a source has for publishing, and whether records wait for another.
#[derive(Clone, Copy, Default)]
struct Usage {
    extra: usize,
    wants_more: bool,
}

impl Budget {
    fn reduced(&self) -> Option<usize> {
        let reduced = self.reduced.filter(|it| Instant::now() < it.until);
        reduced.map(|it| it.connections)
    }

    fn limit(&self, configured: usize) -> usize {
        self.reduced().unwrap_or(configured).min(configured)
    }

    /// Whether a source with fewer than `extra` extra connections is waiting for another.
    fn is_smaller_share_waiting(&self, extra: usize) -> bool {
        let mut all = self.shares.values();
        all.any(|usage| usage.wants_more && usage.extra < extra)
    }
}

/// Counts a client while it lives. A connector cannot work without its own clients, so they never wait for
/// the budget. Instead, sources close the extra connections on which they publish in parallel.
pub(super) struct ClientCount(());

impl ClientCount {
    pub(super) fn new() -> Self {
        BUDGET.lock().clients += 1;
        Self(())
    }
}

impl Drop for ClientCount {
    fn drop(&mut self) {
        BUDGET.lock().clients -= 1;
    }
}

/// One source's share of the connections that remain after every connector has its own clients.
pub(crate) struct Share {
    id: u64,
    configured: usize,
}

impl Share {
    pub(crate) fn new(max_connections: u64) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self {
            id: NEXT.fetch_add(1, Ordering::Relaxed),
            configured: usize::try_from(max_connections).unwrap_or(usize::MAX),
        }
    }

    /// Records how many extra connections this source has, and whether it needs more.
    pub(crate) fn report(&self, extra: usize, wants_more: bool) {
        BUDGET
            .lock()
            .shares
            .insert(self.id, Usage { extra, wants_more });
    }

    /// Whether a source with `extra` connections may open another one.
    pub(crate) fn may_grow(&self, extra: usize) -> bool {
        let budget = BUDGET.lock();
        budget.clients < budget.limit(self.configured) && !budget.is_smaller_share_waiting(extra)
    }

    /// Whether this source must close a connection. Sources may differ by one connection, because
    /// otherwise they would pass it back and forth.
    pub(crate) fn must_shrink(&self, extra: usize) -> bool {
        let budget = BUDGET.lock();
        let limit = budget.limit(self.configured);
        budget.clients > limit
            || (budget.clients == limit && budget.is_smaller_share_waiting(extra.saturating_sub(1)))
    }

    /// The most connections that a source can get.
    pub(crate) fn limit(&self) -> usize {
        BUDGET.lock().limit(self.configured)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        BUDGET.lock().shares.remove(&self.id);
    }
}

/// Lowers the limit after the broker has refused a connection or a request. A quarter of the connections
/// that it accepted is left to other clients with the same address.
pub(super) fn reduce() {
    let mut budget = BUDGET.lock();
    if budget.shares.values().all(|usage| usage.extra == 0) {
        return;
    }
    let earlier = budget.reduced();
    let limit = budget.clients.saturating_sub(1) * 3 / 4;
    let limit = earlier.unwrap_or(limit).min(limit);
    budget.reduced = Some(ReducedLimit {
        connections: limit,
        until: Instant::now() + REDUCED_FOR,
    });
    drop(budget);
    if earlier.is_none() {
        tracing::warn!(
            "the broker refused a connection or a request, so the sources use fewer connections for 5 minutes; unless it restarts, lower broker.max_connections or raise its limits for one address"
        );
    }
}

/// Restores the full limit. A stopping broker also refuses connections, regardless of its limit.
pub(super) fn forget_refusals() {
    BUDGET.lock().reduced = None;
}

/// Waits until the worker may publish. Records queue up meanwhile, so the next requests are larger.
pub(super) async fn throttle_publish() {
    let now = Instant::now();
    let turn = {
        let mut budget = BUDGET.lock();
        let turn = budget.next_publish.map_or(now, |next| next.max(now));
        budget.next_publish = Some(turn + PUBLISH_INTERVAL);
        turn
    };
    if turn > now + PUBLISH_BURST {
        sleep_until(turn - PUBLISH_BURST).await;
    }
}
