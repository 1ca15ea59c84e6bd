//! The only code that writes, to Kubernetes or to a broker. It runs the steps that were decided and
//! decides nothing.

use std::sync::Arc;

use kube::runtime::events::Reporter;
use kube::{Api, Client};
use parking_lot::Mutex;
use tokio::time::sleep_until;

use super::apply::MANAGER;
use super::error::StepError;
use super::event_correlator::EventCorrelator;
use crate::k8s::key::Namespaced;
use crate::memory::Memory;
use crate::process::leader::Rights;

/// What may be written now, by what the process knows of its lease.
pub type MayWrite = Arc<dyn Fn() -> Rights + Send + Sync>;

/// Runs steps.
#[derive(Clone)]
pub struct Executor {
    pub(crate) client: Client,
    may_write: MayWrite,
    pub(super) reporter: Reporter,
    pub(crate) memory: Memory,
    pub(super) correlator: Arc<Mutex<EventCorrelator>>,
}

impl Executor {
    /// An executor that writes through `client` what `may_write` allows.
    pub fn new(client: Client, may_write: MayWrite) -> Self {
        let reporter = Reporter {
            controller: MANAGER.to_owned(),
            instance: std::env::var("POD_NAME").ok(),
        };
        Self {
            client,
            may_write,
            reporter,
            memory: Memory::default(),
            correlator: Arc::default(),
        }
    }

    pub(crate) fn api<K: Namespaced>(&self, namespace: &str) -> Api<K> {
        Api::namespaced(self.client.clone(), namespace)
    }

    /// Asked before every single write. Kubernetes has no fencing. Two things close the race
    /// between an old leader that is slow and the new one: no write begins after the old leader's
    /// own deadline, and every write that could hurt carries a uid or a resourceVersion.
    ///
    /// This is for writes that are refused to the second of two leaders, and for Events.
    pub(crate) fn ensure_leader(&self) -> Result<(), StepError> {
        match (self.may_write)() {
            Rights::Nothing => Err(StepError::NotLeading),
            Rights::Guarded(_) | Rights::Everything => Ok(()),
        }
    }

    /// The same for all that somebody would have to undo if an earlier leader did it too: what is
    /// asked of brokers, and what stops or deletes. If one may still be writing, this waits until
    /// that is over. What was decided meanwhile is decided anew: it does not know what that leader
    /// did last.
    pub(crate) async fn ensure_sole_leader(&self) -> Result<(), StepError> {
        match (self.may_write)() {
            Rights::Nothing => Err(StepError::NotLeading),
            Rights::Everything => Ok(()),
            Rights::Guarded(until) => {
                sleep_until(until).await;
                let why = "an earlier leader could write until now";
                Err(StepError::conflict(why))
            }
        }
    }
}
