//! What each login owes, and the task that pays it from the buckets of the login and of its namespace.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rivven_broker_client::access::{Direction, Policy};
use tokio::sync::watch;

use super::bucket::Bucket;
use crate::access::Gate;
use crate::metrics::Metrics;
use crate::workarounds::Workarounds;

/// A small request waits for one slice of each other busy login of its namespace, so a slice lasts only 5 ms.
const SLICES_PER_SECOND: u64 = 200;
/// The pages that all connections of a login fetch at once hold the allowance of this part of a second.
const PAGES_PER_SECOND: u64 = 2;
/// How long a login counts as limited after its last delay. The operator asks once a minute.
const RECENT: Duration = Duration::from_mins(2);

type Key = (String, Direction);

pub(crate) struct Quotas {
    gate: Arc<Gate>,
    metrics: Arc<Metrics>,
    workarounds: Arc<Workarounds>,
    accounts: Mutex<HashMap<Key, Arc<Account>>>,
    namespaces: Mutex<HashMap<Key, Arc<Bucket>>>,
}

#[derive(Default)]
struct Account {
    bucket: Bucket,
    balance: watch::Sender<Balance>,
    /// The fetches that wait, or whose page is not charged yet.
    fetches: AtomicU64,
    last_delay: Mutex<Option<Instant>>,
}

/// Both sums only grow.
#[derive(Clone, Copy, Default)]
struct Balance {
    charged: u64,
    paid: u64,
}

/// The limits of a login in one direction.
struct Rates<'a> {
    own: Option<NonZeroU64>,
    shared: Option<(&'a String, NonZeroU64)>,
}

impl<'a> Rates<'a> {
    fn of(policy: &'a Policy, login: &str, direction: Direction) -> Self {
        let user = policy.users.get(login);
        let shared = |namespace| {
            Some((
                namespace,
                *policy.namespaces.get(namespace)?.get(&direction)?,
            ))
        };
        Self {
            own: user.and_then(|it| it.quota.get(&direction).copied()),
            shared: user.and_then(|it| it.namespace.as_ref()).and_then(shared),
        }
    }

    /// The most bytes of one payment. Within a namespace, all logins pay equal slices, unless a login's own quota is so
    /// low that a slice would delay its next request noticeably.
    fn slice(&self) -> u64 {
        let turn = self.shared.map(|(_, rate)| rate).or(self.own);
        let turn = turn.map_or(u64::MAX, |it| it.get().div_ceil(SLICES_PER_SECOND));
        self.own.map_or(turn, |it| turn.min(it.get().div_ceil(10)))
    }

    fn lowest(&self) -> Option<u64> {
        let shared = self.shared.map(|(_, rate)| rate);
        self.own
            .into_iter()
            .chain(shared)
            .min()
            .map(NonZeroU64::get)
    }
}

/// The place of one request in the account of its login.
pub(crate) struct Ticket {
    quotas: Arc<Quotas>,
    key: Key,
    account: Arc<Account>,
    /// The request may run once this sum is paid.
    due: u64,
}

impl Quotas {
    pub(crate) fn new(
        gate: Arc<Gate>,
        metrics: Arc<Metrics>,
        workarounds: Arc<Workarounds>,
    ) -> Self {
        Self {
            gate,
            metrics,
            workarounds,
            accounts: Mutex::default(),
            namespaces: Mutex::default(),
        }
    }

    /// Returns `None` if the login has no limit. `size` is that of the request.
    pub(crate) fn ticket(
        self: &Arc<Self>,
        login: &str,
        direction: Direction,
        size: usize,
    ) -> Option<Ticket> {
        Rates::of(&self.gate.policy(), login, direction).lowest()?;
        let key = (login.to_owned(), direction);
        let account = self.account(&key);
        let mut ticket = Ticket {
            quotas: self.clone(),
            key,
            account,
            due: 0,
        };
        ticket.due = match direction {
            Direction::Produce => ticket.charge(size),
            Direction::Consume => {
                ticket.account.fetches.fetch_add(1, Ordering::Relaxed);
                ticket.charge(0)
            }
        };
        Some(ticket)
    }

    /// The logins whose requests were delayed recently.
    pub(crate) fn limited(&self) -> BTreeMap<String, BTreeSet<Direction>> {
        let mut limited = BTreeMap::<_, BTreeSet<_>>::new();
        for ((login, direction), account) in &*self.accounts.lock() {
            if account
                .last_delay
                .lock()
                .is_some_and(|at| at.elapsed() < RECENT)
            {
                limited.entry(login.clone()).or_default().insert(*direction);
            }
        }
        limited
    }

    fn account(&self, key: &Key) -> Arc<Account> {
        let mut accounts = self.accounts.lock();
        if !accounts.contains_key(key) {
            // Users come and go, and the memory must not grow with them.
            let policy = self.gate.policy();
            accounts.retain(|(login, _), _| policy.users.contains_key(login));
            let mut namespaces = self.namespaces.lock();
            namespaces.retain(|(name, _), _| policy.namespaces.contains_key(name));
        }
        accounts.entry(key.clone()).or_default().clone()
    }

    /// Pays until nothing is owed. It reads the policy for each slice, so a change also applies to waiting requests.
    async fn pay(self: Arc<Self>, (login, direction): Key, account: Arc<Account>) {
        let mut is_owed = true;
        while is_owed {
            let Balance { charged, paid } = *account.balance.borrow();
            let (policy, began) = (self.gate.policy(), Instant::now());
            let rates = Rates::of(&policy, &login, direction);
            let slice = (charged - paid).min(rates.slice());
            let mut has_waited = false;
            if let Some(rate) = rates.own {
                has_waited |= account.bucket.take(slice, rate).await;
            }
            if let Some((namespace, rate)) = rates.shared {
                let key = (namespace.clone(), direction);
                let bucket = self.namespaces.lock().entry(key).or_default().clone();
                has_waited |= bucket.take(slice, rate).await;
            }
            if has_waited && account.balance.receiver_count() > 0 {
                *account.last_delay.lock() = Some(Instant::now());
                self.metrics.add_delay(&login, direction, began.elapsed());
                self.workarounds
                    .extend_transactions(&login, began.elapsed());
            }
            account.balance.send_modify(|it| {
                it.paid += slice;
                is_owed = it.paid < it.charged;
            });
        }
    }
}

impl Ticket {
    /// Waits until the request may run. It can be cancelled.
    pub(crate) async fn wait(&self) {
        let mut balance = self.account.balance.subscribe();
        let _ = balance.wait_for(|it| it.paid >= self.due).await;
    }

    /// The bytes that this fetch should ask for. All fetches that wait run at once, so they share one allowance.
    pub(crate) fn page_bytes(&self) -> u64 {
        let (login, direction) = &self.key;
        let rate = Rates::of(&self.quotas.gate.policy(), login, *direction).lowest();
        let fetches = self.account.fetches.load(Ordering::Relaxed).max(1);
        rate.map_or(u64::MAX, |it| it / PAGES_PER_SECOND / fetches)
    }

    /// Adds to what the login owes, and returns the sum.
    pub(crate) fn charge(&self, bytes: usize) -> u64 {
        let mut before = Balance::default();
        // Only a payment concerns those who wait.
        self.account.balance.send_if_modified(|it| {
            before = *it;
            it.charged += bytes as u64;
            false
        });
        // The task ends as it pays the last byte, so exactly one runs while something is owed.
        if before.paid == before.charged && bytes > 0 {
            tokio::spawn(
                self.quotas
                    .clone()
                    .pay(self.key.clone(), self.account.clone()),
            );
        }
        before.charged + bytes as u64
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if self.key.1 == Direction::Consume {
            self.account.fetches.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
