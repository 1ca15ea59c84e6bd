//! Remembers and logs what was refused, or in audit mode would be.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rivven_broker_client::access::{Mode, Refusal};

use super::needs::Need;
use crate::log::{self, printable};
use crate::metrics::Metrics;

/// For users, and as many again for clients without a login.
const MAX_ENTRIES: usize = 1000;
const LOG_INTERVAL: Duration = Duration::from_mins(1);

pub(super) struct Refusals {
    users: Mutex<Table<Arc<str>>>,
    /// By address, which is all that tells such clients apart.
    strangers: Mutex<Table<IpAddr>>,
    metrics: Arc<Metrics>,
}

/// Each client's entries, by resource and right.
struct Table<C> {
    clients: BTreeMap<C, BTreeMap<(String, String), Entry>>,
    entries: usize,
}

struct Entry {
    refusal: Refusal,
    last: Instant,
    logged: Option<Instant>,
}

impl Refusals {
    pub(super) fn new(metrics: Arc<Metrics>) -> Self {
        Self {
            users: Table::new().into(),
            strangers: Table::new().into(),
            metrics,
        }
    }

    pub(super) fn record(&self, user: Option<Arc<str>>, address: IpAddr, need: Need, mode: Mode) {
        let mut refusal = Refusal::default();
        (refusal.resource, refusal.right) = match need {
            Need::Topic(right, name) => {
                (format!("topic:{}", printable(name)), format!("{right:?}"))
            }
            Need::Group(right, name) => {
                (format!("group:{}", printable(name)), format!("{right:?}"))
            }
            Need::Login => ("cluster".into(), "Describe".into()),
            Need::Admin => ("cluster".into(), "Admin".into()),
            Need::ProducerId(_) if user.is_some() => ("producer".into(), "Own".into()),
            Need::Producer | Need::ProducerId(_) => ("producer".into(), "Write".into()),
        };
        refusal.mode = mode;
        self.add(user, address, refusal);
    }

    /// Audit mode does not accept a wrong password either.
    pub(super) fn record_failed_login(&self, user: Option<Arc<str>>, address: IpAddr) {
        let mut refusal = Refusal::default();
        (refusal.resource, refusal.right) = ("cluster".into(), "Login".into());
        refusal.mode = Mode::Enforce;
        self.add(user, address, refusal);
    }

    fn add(&self, user: Option<Arc<str>>, address: IpAddr, mut refusal: Refusal) {
        refusal.user = user.as_deref().map(str::to_owned);
        refusal.address = address.to_string();
        let dropped = match user {
            Some(user) => self.users.lock().add(user, refusal),
            None => self.strangers.lock().add(address, refusal),
        };
        self.metrics.dropped_refusals.inc_by(dropped as u64);
    }

    pub(super) fn list(&self) -> Vec<Refusal> {
        let (users, strangers) = (self.users.lock(), self.strangers.lock());
        let clients = users.clients.values().chain(strangers.clients.values());
        let aged = |entry: &Entry| {
            let mut refusal = entry.refusal.clone();
            refusal.seconds_ago = entry.last.elapsed().as_secs();
            refusal
        };
        clients.flat_map(BTreeMap::values).map(aged).collect()
    }
}

impl<C: Clone + Ord> Table<C> {
    fn new() -> Self {
        Self {
            clients: BTreeMap::new(),
            entries: 0,
        }
    }

    /// Returns how many entries it has dropped to make room.
    fn add(&mut self, client: C, mut refusal: Refusal) -> usize {
        let key = (refusal.resource.clone(), refusal.right.clone());
        let (entries, last) = (self.clients.entry(client).or_default(), Instant::now());
        let earlier = entries.get(&key);
        self.entries += usize::from(earlier.is_none());
        refusal.count = earlier.map_or(0, |entry| entry.refusal.count) + 1;
        let mut logged = earlier.and_then(|entry| entry.logged);
        if logged.is_none_or(|time| last - time >= LOG_INTERVAL) {
            logged = Some(last);
            log(&refusal);
        }
        entries.insert(
            key,
            Entry {
                refusal,
                last,
                logged,
            },
        );
        if self.entries > MAX_ENTRIES {
            self.shrink()
        } else {
            0
        }
    }

    /// Drops a tenth, from the clients with the most, so that one client cannot displace the others.
    fn shrink(&mut self) -> usize {
        let mut ranked = Vec::new();
        for (client, entries) in std::mem::take(&mut self.clients) {
            let mut entries: Vec<_> = entries.into_iter().collect();
            entries.sort_by_key(|(_, entry)| Reverse(entry.last));
            ranked.extend(
                (0..)
                    .zip(entries)
                    .map(|(rank, entry)| (rank, client.clone(), entry)),
            );
        }
        ranked.sort_by_key(|(rank, _, (_, entry))| (*rank, Reverse(entry.last)));
        self.entries = MAX_ENTRIES - MAX_ENTRIES / 10;
        for (_, client, (key, entry)) in ranked.drain(..self.entries) {
            self.clients.entry(client).or_default().insert(key, entry);
        }
        ranked.len()
    }
}

fn log(refusal: &Refusal) {
    let Refusal {
        address,
        resource,
        right,
        count,
        ..
    } = refusal;
    let verb = if refusal.mode == Mode::Audit {
        "would refuse"
    } else {
        "refused"
    };
    let user = refusal
        .user
        .as_deref()
        .unwrap_or("a client without a login");
    log::limited(format_args!(
        "{verb} {right} on {resource} to {user} at {address} ({count} so far)"
    ));
}
