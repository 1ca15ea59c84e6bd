//! Turns watch caches and answers of brokers into the plain observations that decisions are made
//! from. Reads only.

use std::sync::Arc;

use kube::Client;

use crate::api::Allowed;
use crate::broker::Brokers;
use crate::k8s::caches::Caches;
use crate::k8s::kubelets::Kubelets;
use crate::k8s::permits::Permits;
use crate::k8s::read_cache;
use crate::memory::Memory;

/// Reads Kubernetes and the brokers. Clones share what they remember.
#[derive(Clone)]
pub struct Observer {
    pub(crate) client: Client,
    pub(crate) caches: Caches,
    pub(crate) brokers: Brokers,
    pub(crate) domain: String,
    pub(crate) read_cache: read_cache::ReadCache,
    /// For connects that read a Secret, hold large Secrets, or match many patterns.
    pub(crate) secret_reads: Arc<Permits>,
    pub(crate) large_secrets: Arc<Permits>,
    pub(crate) matching: Arc<Permits>,
    pub(crate) memory: Memory,
    pub(crate) trusts: bool,
    pub(crate) kubelets: Option<Kubelets>,
    pub(crate) allowed: Arc<Allowed>,
    pub(crate) home: Option<Arc<str>>,
    pub(crate) backup_image: Option<Arc<str>>,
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
            memory: Memory::default(),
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

    /// The brokers.
    pub const fn brokers(&self) -> &Brokers {
        &self.brokers
    }
}
