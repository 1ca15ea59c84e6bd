//! All brokers, with their cached responses and sessions.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rivven_contract::proxy::ProxyHealth;
use rivven_fsm::cluster::Partitions;
use rivven_fsm::connect;
use rivven_fsm::facts::Answer;

use super::groups::Groups;
use super::listing::Listing;
use crate::broker::calls::access::{Access, BrokerAddress};
use crate::broker::calls::caller::{CallObserver, Caller};
use crate::broker::calls::sessions::Sessions;
use crate::broker::error::Error;
use crate::broker::http::admin;
use crate::broker::http::worker::{BrokerStart, ConnectorStats, Workers};
use crate::broker::remembered::{Cached, Freshness, RESPONSE_TTL};
use crate::broker::requests::canary::Answers;
use crate::broker::requests::request::Request;

/// The brokers, by address. Cheap to clone.
#[derive(Clone)]
pub struct Brokers {
    pub(in crate::broker) shared: Arc<Shared>,
}

pub(in crate::broker) struct Shared {
    pub(in crate::broker) caller: Caller,
    pub(in crate::broker) listing_ttl: Duration,
    known: Mutex<HashMap<BrokerAddress, Arc<BrokerState>>>,
    workers: Workers,
}

/// What a standalone broker holds open.
#[derive(Clone, Copy, Default)]
pub(crate) struct Load {
    pub connections: u64,
    pub partitions: u64,
}

type Listed = Result<Arc<Listing>, Error>;

/// The state of one broker. Async locks are held during a request, so that callers share it.
#[derive(Default)]
pub(in crate::broker) struct BrokerState {
    pub(in crate::broker) sessions: Sessions,
    pub(in crate::broker) health: tokio::sync::Mutex<Option<Cached<Answer>>>,
    pub(in crate::broker) partitions: tokio::sync::Mutex<Option<Cached<Partitions>>>,
    pub(in crate::broker) topics: tokio::sync::Mutex<Option<Cached<Listed>>>,
    pub(in crate::broker) groups: Groups,
    pub(in crate::broker) proxy: Mutex<Option<ProxyHealth>>,
    pub(in crate::broker) connections: tokio::sync::Mutex<Option<Cached<Option<Load>>>>,
    pub(in crate::broker) canary: tokio::sync::Mutex<Answers>,
    /// A container id, and the topics in which that container had no leftover records.
    clean: Mutex<(String, BTreeSet<String>)>,
}

impl BrokerState {
    pub(in crate::broker) fn clean(&self) -> MutexGuard<'_, (String, BTreeSet<String>)> {
        self.clean.lock()
    }
}

impl Brokers {
    /// Brokers that are reached by `access`.
    pub fn new(access: Access) -> Self {
        Self::with_resync(access, Arc::new(|_, _, _| {}), RESPONSE_TTL)
    }

    /// Like [`Self::new`], but reports every call to `observer` and caches topic listings so that
    /// the first object of each `resync` period refreshes the listing and the others reuse it.
    pub fn with_resync(access: Access, observer: CallObserver, resync: Duration) -> Self {
        // Shorter than one object's resync interval, longer than the spread between objects.
        let listing_ttl = resync.mul_f64(0.8);
        let (known, workers) = (Mutex::default(), Workers::default());
        Self {
            shared: Arc::new(Shared {
                caller: Caller::new(access, observer),
                listing_ttl,
                known,
                workers,
            }),
        }
    }

    /// Caches responses as if this container had sent them, to plan or benchmark without brokers.
    pub async fn assume(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        answer: Answer,
        partitions: Partitions,
    ) {
        let known = self.known(address);
        *known.health.lock().await = Some(Cached::answer(container_id, answer, RESPONSE_TTL));
        *known.partitions.lock().await =
            Some(Cached::answer(container_id, partitions, RESPONSE_TTL));
    }

    /// Drops the cached health, partitions and topics of these brokers after a possible change.
    pub async fn invalidate(&self, addresses: impl Iterator<Item = &BrokerAddress>) {
        for address in addresses {
            let known = self.known(address);
            *known.health.lock().await = None;
            *known.partitions.lock().await = None;
            *known.topics.lock().await = None;
        }
    }

    /// Forgets the brokers of a namespace whose pods are `gone`, and closes the sessions with them.
    pub fn forget(&self, namespace: &str, gone: impl Fn(&str) -> bool) {
        let mut known = self.shared.known.lock();
        known.retain(|address, _| address.namespace != namespace || !gone(&address.pod));
    }

    /// Returns the connector health that a Connect worker reports, cached per container and start of the `broker`.
    pub(crate) async fn worker_health(
        &self,
        address: &BrokerAddress,
        worker: &str,
        container_id: &str,
        broker: &BrokerStart,
    ) -> connect::Answer {
        let caller = &self.shared.caller;
        let ask = || caller.timed("worker_health", admin::worker_health(caller, address));
        self.shared
            .workers
            .ask(&address.namespace, worker, container_id, broker, ask)
            .await
    }

    /// Returns the progress of a backup or restore in percent, if its pod responds.
    pub async fn progress(&self, address: &BrokerAddress) -> Option<u8> {
        let caller = &self.shared.caller;
        let request = caller.timed("progress", admin::progress(caller, address));
        request.await.ok()
    }

    /// Returns the version of a broker that belongs to no cluster, if it responds.
    pub(crate) async fn uncached_version(&self, address: &BrokerAddress) -> Option<String> {
        let caller = &self.shared.caller;
        let request = caller.timed("version", admin::version(caller, address));
        request.await.ok()
    }

    /// Drops the cached state of the matching Connect workers.
    pub fn forget_workers(&self, namespace: &str, matches: impl Fn(&str) -> bool) {
        self.shared.workers.forget(namespace, matches);
    }

    pub(in crate::broker) fn known(&self, address: &BrokerAddress) -> Arc<BrokerState> {
        let mut known = self.shared.known.lock();
        Arc::clone(known.entry(address.clone()).or_default())
    }

    /// Makes a call over the client protocol.
    pub(in crate::broker) async fn call<R: Request>(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        request: &R,
    ) -> Result<R::Answer, Error> {
        self.known(address)
            .sessions
            .call(&self.shared.caller, address, container_id, request)
            .await
    }
}

/// Returns the requested freshness, or `Settled` when offline.
pub(in crate::broker) fn effective_freshness(brokers: &Brokers, request: Freshness) -> Freshness {
    if brokers.shared.caller.access.is_offline() {
        Freshness::Settled
    } else {
        request
    }
}

/// Makes a call that may block the broker's connection for long, on a session of its own.
pub(in crate::broker) async fn slow_call<R: Request>(
    brokers: &Brokers,
    address: &BrokerAddress,
    container_id: &str,
    request: &R,
) -> Result<R::Answer, Error> {
    let (known, caller) = (brokers.known(address), &brokers.shared.caller);
    known
        .sessions
        .slow_call(caller, address, container_id, request)
        .await
}

/// Returns the figures from a worker's last response, without a request.
pub(crate) async fn connector_stats(
    brokers: &Brokers,
    namespace: &str,
    worker: &str,
) -> BTreeMap<connect::Connector, ConnectorStats> {
    let stats = brokers.shared.workers.stats(namespace, worker).await;
    stats.unwrap_or_default()
}
