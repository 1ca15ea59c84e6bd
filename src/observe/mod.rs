//! Turns watch caches and answers of brokers into the plain observations that decisions are made
//! from. Reads only.

pub mod acls;
mod attempts;
mod backup;
pub mod caches;
pub(crate) mod canary;
mod certificate;
mod cluster;
pub mod compare;
mod connect;
mod credentials;
mod error;
mod explained;
mod external;
mod history;
mod key;
pub mod kubelets;
mod last_backup;
mod live;
mod malformed;
pub mod memory;
mod monitor;
pub mod moves;
pub mod ours;
pub mod packed;
pub(crate) mod permits;
pub mod pod;
mod read_cache;
mod redact;
mod refusals;
mod restore;
pub mod retention;
mod topic;
mod unseen;
mod upgrade;

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::Arc;

use kube::core::NamespaceResourceScope;
use kube::{Api, Client, Resource};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

pub use backup::BackupView;
pub use caches::{Cache, Caches};
pub use cluster::ClusterView;
pub use connect::{ConnectView, Reading, WorkerSecret};
pub use error::ObserveError;
pub use history::Halt;
pub use kubelets::Kubelets;
pub(crate) use last_backup::{LastBackup, confirmed_losses};
pub use malformed::RecordedStatus;
pub use restore::RestoreView;
pub use topic::{TopicView, serves};

use crate::api::Allowed;
use crate::broker::Brokers;
use permits::Permits;

pub use refusals::Refusals;

/// Reads Kubernetes and the brokers. Clones share what they remember.
#[derive(Clone)]
pub struct Observer {
    client: Client,
    caches: Caches,
    brokers: Brokers,
    domain: String,
    read_cache: read_cache::ReadCache,
    /// For connects that read a Secret, hold large Secrets, or match many patterns.
    secret_reads: Arc<Permits>,
    large_secrets: Arc<Permits>,
    matching: Arc<Permits>,
    /// What the operator's own Secret of each cluster held when it was last read, by the uid.
    last_keys: Arc<Mutex<HashMap<String, live::Keys>>>,
    acls: Arc<Mutex<acls::Gathered>>,
    refusals: Refusals,
    missed: explained::Missed,
    retention_outcomes: retention::Outcomes,
    trusts: bool,
    kubelets: Option<Kubelets>,
    allowed: Arc<Allowed>,
    home: Option<Arc<str>>,
    backup_image: Option<Arc<str>>,
}

impl Observer {
    /// An observer over `caches` and `brokers`. `domain` is the DNS domain of the Kubernetes
    /// cluster.
    pub fn new(client: Client, caches: Caches, brokers: Brokers, domain: String) -> Self {
        Self {
            client,
            caches,
            brokers,
            domain,
            read_cache: read_cache::ReadCache::default(),
            secret_reads: Arc::new(Permits::new(4)),
            large_secrets: Arc::new(Permits::new(2)),
            matching: Arc::new(Permits::new(1)),
            last_keys: Arc::default(),
            acls: Arc::default(),
            refusals: Refusals::default(),
            missed: explained::Missed::default(),
            retention_outcomes: retention::Outcomes::default(),
            trusts: false,
            kubelets: None,
            allowed: Arc::default(),
            home: None,
            backup_image: None,
        }
    }

    /// The same for a program that only plans. No Secret is read: those that a spec names are taken
    /// to exist and to be usable, and the operator's own Secret to be as the operator left it.
    #[must_use]
    pub fn trusting(self) -> Self {
        Self {
            trusts: true,
            ..self
        }
    }

    /// The same, where specs may not ask for everything.
    #[must_use]
    pub fn allowing(self, allowed: Allowed) -> Self {
        Self {
            allowed: Arc::new(allowed),
            ..self
        }
    }

    /// The same, where the operator runs in a pod of this namespace.
    #[must_use]
    pub fn living_in(self, namespace: Option<&str>) -> Self {
        Self {
            home: namespace.map(Arc::from),
            ..self
        }
    }

    /// The same, where backups are made by this image; without one, none are.
    #[must_use]
    pub fn backing_up_by(self, image: Option<&str>) -> Self {
        Self {
            backup_image: image.map(Arc::from),
            ..self
        }
    }

    /// The same, with kubelets that tell how full volumes are.
    #[must_use]
    pub fn asking(self, kubelets: Option<Kubelets>) -> Self {
        Self { kubelets, ..self }
    }

    /// One object by name, from the API server. `None`: there is none.
    async fn read<K>(&self, namespace: &str, name: &str) -> Result<Option<K>, ObserveError>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + Debug
            + DeserializeOwned,
    {
        let api = Api::<K>::namespaced(self.client.clone(), namespace);
        api.get_opt(name)
            .await
            .map_err(ObserveError::reading(&K::kind(&()), namespace, name))
    }

    /// The caches.
    pub const fn caches(&self) -> &Caches {
        &self.caches
    }

    /// What specs may ask for.
    pub(crate) fn allowed(&self) -> &Allowed {
        &self.allowed
    }

    /// What the API server and brokers refused.
    pub const fn refusals(&self) -> &Refusals {
        &self.refusals
    }

    /// The brokers.
    pub const fn brokers(&self) -> &Brokers {
        &self.brokers
    }
}
