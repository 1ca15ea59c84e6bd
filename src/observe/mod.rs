//! Turns watch caches and answers of brokers into the plain observations that decisions are made
//! from. Reads only.

pub mod acls;
pub(crate) mod attempts;
pub(crate) mod backup;
pub mod caches;
pub(crate) mod canary;
pub(crate) mod certificate;
pub(crate) mod cluster;
pub mod compare;
pub(crate) mod connect;
pub(crate) mod credentials;
pub(crate) mod error;
pub(crate) mod explained;
pub(crate) mod external;
pub(crate) mod history;
pub(crate) mod key;
pub mod kubelets;
pub(crate) mod last_backup;
pub(crate) mod live;
pub(crate) mod malformed;
pub mod memory;
pub(crate) mod monitor;
pub mod moves;
pub mod ours;
pub mod packed;
pub(crate) mod permits;
pub mod pod;
pub(crate) mod read_cache;
pub(crate) mod redact;
pub(crate) mod refusals;
pub(crate) mod restore;
pub mod retention;
pub(crate) mod topic;
pub(crate) mod unseen;
pub(crate) mod upgrade;

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::Arc;

use kube::core::NamespaceResourceScope;
use kube::{Api, Client, Resource};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use self::permits::Permits;
use crate::api::Allowed;
use crate::broker::Brokers;
pub use backup::BackupView;
pub use caches::{Cache, Caches};
pub use cluster::{ClusterView, observe_cluster};
pub use connect::{ConnectView, Reading, WorkerSecret};
pub use error::ObserveError;
pub use history::Halt;
pub use kubelets::Kubelets;
pub(crate) use last_backup::{LastBackup, confirmed_losses};
pub use malformed::RecordedStatus;
pub use refusals::Refusals;
pub use restore::RestoreView;
pub use topic::{TopicView, serves};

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

/// One object by name, from the API server. `None`: there is none.
async fn read_named<K>(
    observer: &Observer,
    namespace: &str,
    name: &str,
) -> Result<Option<K>, ObserveError>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + Debug
        + DeserializeOwned,
{
    let api = Api::<K>::namespaced(observer.client.clone(), namespace);
    api.get_opt(name)
        .await
        .map_err(ObserveError::reading(&K::kind(&()), namespace, name))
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
