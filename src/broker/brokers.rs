//! All brokers: what each answered when it was last asked, and the sessions with it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rivven_fsm::cluster::{Answer, Partitions};
use rivven_fsm::connect;

use super::access::{Access, BrokerAddress};
use super::admin;
use super::caller::{CallObserver, Caller};
use super::canary_requests::Answers;
use super::error::Error;
use super::groups::Groups;
use super::listing::Listing;
use super::record_requests::GroupLag;
use super::remembered::{ANSWER_COUNTS, Freshness, Remembered};
use super::request::Request;
use super::sessions::Sessions;
use super::worker::Workers;

/// The brokers, by address. Cheap to clone.
#[derive(Clone)]
pub struct Brokers {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    pub(super) caller: Caller,
    /// How long a listing of topics counts.
    pub(super) listing_counts: Duration,
    known: Mutex<HashMap<BrokerAddress, Arc<Known>>>,
    workers: Workers,
}

/// What became of listing the topics.
type Listed = Result<Arc<Listing>, Error>;

/// What is known of one broker. Each lock is held while the broker is asked, so that many who want
/// to know ask once.
#[derive(Default)]
pub(super) struct Known {
    pub(super) sessions: Sessions,
    pub(super) health: tokio::sync::Mutex<Option<Remembered<Answer>>>,
    pub(super) partitions: tokio::sync::Mutex<Option<Remembered<Partitions>>>,
    pub(super) topics: tokio::sync::Mutex<Option<Remembered<Listed>>>,
    pub(super) groups: Groups,
    pub(super) canary: tokio::sync::Mutex<Answers>,
    /// A start of the broker, and the topics that held nothing from before they were made when it
    /// was asked.
    clean: Mutex<(String, BTreeSet<String>)>,
}

impl Known {
    pub(super) fn clean(&self) -> MutexGuard<'_, (String, BTreeSet<String>)> {
        self.clean.lock()
    }
}

impl Brokers {
    /// Brokers that are reached by `access`.
    pub fn new(access: Access) -> Self {
        Self::with_resync(access, Arc::new(|_, _, _| {}), ANSWER_COUNTS)
    }

    /// The same, with every call told to `observer`, for objects that are looked at again after
    /// `resync`: the first of them that is has the topics listed anew, and the others take what it
    /// was told.
    pub fn with_resync(access: Access, observer: CallObserver, resync: Duration) -> Self {
        // Less than the least that the resyncs of two objects are apart, and more than what lies
        // between theirs.
        let listing_counts = resync.mul_f64(0.8);
        let (known, workers) = (Mutex::default(), Workers::default());
        Self {
            shared: Arc::new(Shared {
                caller: Caller::new(access, observer),
                listing_counts,
                known,
                workers,
            }),
        }
    }

    /// Takes answers as given, as if this start of the broker had just given them: for who plans or
    /// measures without brokers.
    pub async fn assume(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        answer: Answer,
        partitions: Partitions,
    ) {
        let known = self.known(address);
        *known.health.lock().await = Some(Remembered::answer(container_id, answer, ANSWER_COUNTS));
        *known.partitions.lock().await =
            Some(Remembered::answer(container_id, partitions, ANSWER_COUNTS));
    }

    /// Forgets what the brokers said of their cluster and of their partitions: it was just changed,
    /// or may have been.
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

    /// How many records of these topics a group has yet to read, if that is known. As old as an
    /// answer may be: it changes with every record, and is told in a status.
    pub async fn lag(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        group: &str,
        topics: &[String],
    ) -> Option<u64> {
        let ask = || async {
            self.call(address, container_id, &GroupLag { group, topics })
                .await
        };
        self.known(address)
            .groups
            .lag(container_id, group, topics, ask)
            .await
    }

    /// How far consumer groups are behind, as the last listing of topics told, those first that are
    /// furthest. Nobody is asked.
    pub fn cached_lags(&self, address: &BrokerAddress) -> Arc<[(String, u64)]> {
        self.known(address).groups.shown()
    }

    /// What the worker of a connect says of its connectors. It is asked when this start of it was
    /// not asked yet, or when the answer is old.
    pub async fn worker(
        &self,
        address: &BrokerAddress,
        worker: &str,
        container_id: &str,
    ) -> connect::Answer {
        let caller = &self.shared.caller;
        let ask = || caller.timed("worker_health", admin::worker_health(caller, address));
        self.shared
            .workers
            .ask(&address.namespace, worker, container_id, ask)
            .await
    }

    /// How far the run of a backup or a restore is, in hundredths, if its pod can be asked.
    pub async fn progress(&self, address: &BrokerAddress) -> Option<u8> {
        let caller = &self.shared.caller;
        let asked = caller.timed("progress", admin::progress(caller, address));
        asked.await.ok()
    }

    /// Forgets the workers of a connect.
    pub fn forget_workers(&self, namespace: &str, is_one: impl Fn(&str) -> bool) {
        self.shared.workers.forget(namespace, is_one);
    }

    pub(super) fn known(&self, address: &BrokerAddress) -> Arc<Known> {
        let mut known = self.shared.known.lock();
        Arc::clone(known.entry(address.clone()).or_default())
    }

    /// Makes a call over the client protocol.
    pub(super) async fn call<R: Request>(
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

    /// How fresh an answer must be, where `asked` is what is wished for.
    pub(super) fn freshness(&self, asked: Freshness) -> Freshness {
        if self.shared.caller.access.is_to_nobody() {
            Freshness::Settled
        } else {
            asked
        }
    }
}
