//! What each login owes, and the task that pays it from the buckets of the login and of its namespace.

use std::collections::HashMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rivven_broker_client::access::{Direction, LimitedLogins, Policy};
use rivven_protocol::Response;
use tokio::sync::watch;

use super::bucket::Bucket;
use super::connections::Connections;
use super::limits;
use super::storage::Storage;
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
    pub(crate) storage: Storage,
    pub(crate) connections: Connections,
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
    /// Publishes wait for it in the order of their arrival, so that only one at a time adds to the debt.
    turn: tokio::sync::Mutex<()>,
    /// The fetches that wait, or whose page is not charged yet.
    fetches: AtomicU64,
    last_delay: Mutex<Option<Instant>>,
}

#[derive(Clone, Copy, Default)]
struct Balance {
    charged: u64,
    paid: u64,
    /// A task runs that pays the rest.
    is_paying: bool,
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
    /// What the request has added to the debt.
    charged: usize,
}

impl Quotas {
    pub(crate) fn new(
        gate: Arc<Gate>,
        metrics: Arc<Metrics>,
        workarounds: Arc<Workarounds>,
    ) -> Self {
        Self {
            storage: Storage::new(gate.clone(), workarounds.clone()),
            connections: Connections::default(),
            gate,
            metrics,
            workarounds,
            accounts: Mutex::default(),
            namespaces: Mutex::default(),
        }
    }

    /// Returns `None` if the login has no limit.
    pub(crate) fn ticket(self: &Arc<Self>, login: &str, direction: Direction) -> Option<Ticket> {
        Rates::of(&self.gate.policy(), login, direction).lowest()?;
        let key = (login.to_owned(), direction);
        let account = self.account(&key);
        if direction == Direction::Consume {
            account.fetches.fetch_add(1, Ordering::Relaxed);
        }
        Some(Ticket {
            quotas: self.clone(),
            key,
            account,
            charged: 0,
        })
    }

    /// The logins whose requests were delayed recently.
    pub(crate) fn limited(&self) -> LimitedLogins {
        let mut limited = LimitedLogins::new();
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
            let Balance { charged, paid, .. } = *account.balance.borrow();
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
                // A refund may have lowered the debt meanwhile.
                it.paid = (it.paid + slice).min(it.charged);
                it.is_paying = it.paid < it.charged;
                is_owed = it.is_paying;
            });
        }
    }
}

impl Ticket {
    pub(crate) const fn direction(&self) -> Direction {
        self.key.1
    }

    /// Waits until the earlier requests are paid, and then charges a publish for its `size`. It can be cancelled.
    pub(crate) async fn wait(&mut self, size: usize) {
        let account = self.account.clone();
        let mut balance = account.balance.subscribe();
        if self.direction() == Direction::Produce {
            let _turn = account.turn.lock().await;
            let _ = balance.wait_for(|it| it.paid == it.charged).await;
            self.charge(size);
        } else {
            let due = balance.borrow().charged;
            let _ = balance.wait_for(|it| it.paid >= due).await;
        }
    }

    /// The answer to a publish that has waited too long.
    pub(crate) fn refusal(&self) -> Response {
        let ((login, direction), policy) = (&self.key, self.quotas.gate.policy());
        let rates = Rates::of(&policy, login, *direction);
        let own = rates.own.map(|rate| format!("its own quota of {rate}"));
        let shared = rates
            .shared
            .map(|(namespace, rate)| format!("the quota of namespace {namespace} of {rate}"));
        let quotas: Vec<_> = own.into_iter().chain(shared).collect();
        limits::refusal(&format!(
            "user {login} has waited too long for {} produceBytesPerSecond, so the records were not stored: send them again later",
            quotas.join(" and ")
        ))
    }

    /// The bytes that this fetch should ask for. All fetches that wait run at once, so they share one allowance.
    pub(crate) fn page_bytes(&self) -> u64 {
        let (login, direction) = &self.key;
        let rate = Rates::of(&self.quotas.gate.policy(), login, *direction).lowest();
        let fetches = self.account.fetches.load(Ordering::Relaxed).max(1);
        rate.map_or(u64::MAX, |it| it / PAGES_PER_SECOND / fetches)
    }

    /// Adds to what the login owes.
    pub(crate) fn charge(&mut self, bytes: usize) {
        self.charged += bytes;
        let mut was_paying = false;
        // Only a payment concerns those who wait.
        self.account.balance.send_if_modified(|it| {
            it.charged += bytes as u64;
            was_paying = std::mem::replace(&mut it.is_paying, true);
            false
        });
        if !was_paying {
            let quotas = self.quotas.clone();
            tokio::spawn(quotas.pay(self.key.clone(), self.account.clone()));
        }
    }

    /// Takes back the charge for the `bytes` that have never arrived, as far as it is not paid yet.
    pub(crate) fn refund(&self, bytes: usize) {
        self.account.balance.send_modify(|it| {
            it.charged -= (bytes.min(self.charged) as u64).min(it.charged - it.paid);
        });
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if self.key.1 == Direction::Consume {
            self.account.fetches.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
