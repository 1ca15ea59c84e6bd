//! The handle through which steps write, and the leadership checks that precede each write.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use kube::runtime::events::Reporter;
use kube::{Api, Client};
use parking_lot::Mutex;
use tokio::time::sleep_until;

use super::error::StepError;
use super::event_correlator::EventCorrelator;
use crate::k8s::key::Namespaced;
use crate::k8s::read_cache::ReadCache;
use crate::memory::Memory;
use crate::process::leader::Rights;

/// Field manager of every write.
pub const MANAGER: &str = "rivven-operator";

/// Returns the write permissions that the Lease currently gives this process.
pub type MayWrite = Arc<dyn Fn() -> Rights + Send + Sync>;

/// Runs steps.
#[derive(Clone)]
pub struct Executor {
    pub(crate) client: Client,
    may_write: MayWrite,
    pub(super) reporter: Reporter,
    pub(crate) clock: Arc<dyn Fn() -> DateTime<Utc> + Send + Sync>,
    pub(crate) memory: Memory,
    pub(crate) read_cache: ReadCache,
    pub(super) correlator: Arc<Mutex<EventCorrelator>>,
}

impl Executor {
    /// Creates an executor that writes through `client` while `may_write` allows it.
    pub fn new(client: Client, may_write: MayWrite) -> Self {
        let reporter = Reporter {
            controller: MANAGER.to_owned(),
            instance: std::env::var("POD_NAME").ok(),
        };
        Self {
            client,
            may_write,
            reporter,
            clock: Arc::new(Utc::now),
            memory: Memory::default(),
            read_cache: ReadCache::default(),
            correlator: Arc::default(),
        }
    }

    pub(crate) fn api<K: Namespaced>(&self, namespace: &str) -> Api<K> {
        Api::namespaced(self.client.clone(), namespace)
    }

    /// Checks leadership before an Event, or a write that would conflict for a second leader.
    ///
    /// Kubernetes has no fencing. Two rules close the race between a slow old leader and the new
    /// one: no write begins after the old leader's own deadline, and every write that could do harm
    /// carries a uid or a resourceVersion.
    pub(crate) fn ensure_leader(&self) -> Result<(), StepError> {
        match (self.may_write)() {
            Rights::Nothing => Err(StepError::NotLeading),
            Rights::Guarded(_) | Rights::Everything => Ok(()),
        }
    }

    /// Checks leadership before a write that two leaders must not both do: a broker request, a stop
    /// or a deletion. If the previous leader may still write, waits until it cannot and returns a
    /// conflict, because the decision may have missed that leader's last writes.
    pub(crate) async fn ensure_sole_leader(&self) -> Result<(), StepError> {
        match (self.may_write)() {
            Rights::Nothing => Err(StepError::NotLeading),
            Rights::Everything => Ok(()),
            Rights::Guarded(until) => {
                sleep_until(until).await;
                let why = "the previous leader may have written since the last read";
                Err(StepError::conflict(why))
            }
        }
    }
}
