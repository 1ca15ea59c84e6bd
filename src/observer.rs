//! The sources that observations are made from.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use kube::Client;

use crate::api::{Allowed, AllowedTemplates, PodTemplate, RivvenClusterSpec, RivvenConnectSpec};
use crate::broker::Brokers;
use crate::k8s::caches::Caches;
use crate::k8s::caches::lists::{Purpose, SharedLists};
use crate::k8s::caches::live::LiveRead;
use crate::k8s::key::ObjectKey;
use crate::k8s::kubelets::Kubelets;
use crate::k8s::permits::Permits;
use crate::k8s::read::Reader;
use crate::k8s::read_cache::ReadCache;
use crate::memory::Memory;

/// The sources of all observations. Functions that need at most two of its fields take those
/// instead. Clones share their state.
#[derive(Clone)]
pub struct Observer {
    pub(crate) caches: Caches,
    pub(crate) reader: Reader,
    pub(crate) lists: Arc<SharedLists>,
    pub(crate) brokers: Brokers,
    pub(crate) kubelets: Option<Kubelets>,
    pub(crate) memory: Memory,
    pub(crate) settings: Settings,
    pub(crate) limits: Arc<Limits>,
    /// The time for decisions, and for the dates of certificates.
    pub(crate) clock: Arc<dyn Fn() -> DateTime<Utc> + Send + Sync>,
}

/// The settings of this installation.
#[derive(Clone, Default)]
pub(crate) struct Settings {
    pub domain: String,
    pub allowed: Allowed,
    pub templates: AllowedTemplates,
    pub namespace: Option<Arc<str>>,
    pub backup_image: Option<Arc<str>>,
    pub node_recovery: bool,
}

/// Each method returns a message for every setting that this installation does not allow.
impl Settings {
    pub(crate) fn refused_of_template(
        &self,
        template: Option<&PodTemplate>,
        namespace: &str,
        account: Option<&str>,
    ) -> Vec<String> {
        template.map_or_else(Vec::new, |it| {
            let account = format!("{namespace}/{}", account.unwrap_or("default"));
            self.templates.refused(&self.allowed, it, &account)
        })
    }

    pub(crate) fn refused_of_cluster(
        &self,
        namespace: &str,
        spec: &RivvenClusterSpec,
    ) -> Vec<String> {
        let mut refused = self.allowed.refused_of_cluster(spec);
        refused.extend(self.refused_of_template(
            spec.pod_template.as_ref(),
            namespace,
            spec.service_account_name.as_deref(),
        ));
        if let Some(from) = &spec.restore_from {
            let of_job = self.refused_of_template(
                from.pod_template.as_ref(),
                namespace,
                from.service_account_name.as_deref(),
            );
            refused.extend(of_job.iter().map(|it| format!("restoreFrom.{it}")));
        }
        refused
    }

    pub(crate) fn refused_of_connect(
        &self,
        namespace: &str,
        spec: &RivvenConnectSpec,
    ) -> Vec<String> {
        let mut refused = self.allowed.refused_of_connect(spec);
        refused.extend(self.refused_of_template(
            spec.pod_template.as_ref(),
            namespace,
            spec.service_account_name.as_deref(),
        ));
        refused
    }
}

/// What the operator knows without a request.
#[derive(Clone, Copy)]
pub(crate) struct Known<'a> {
    pub caches: &'a Caches,
    pub memory: &'a Memory,
    pub settings: &'a Settings,
    /// The program only plans, and reads no Secrets.
    pub plan_only: bool,
}

/// Limits the work that takes much memory or processor time.
pub(crate) struct Limits {
    pub secret_reads: Permits,
    pub large_secrets: Permits,
    pub matching: Permits,
    /// Retention reads records in pages of up to 20 MiB.
    pub record_reads: Permits,
}

impl Observer {
    /// Creates an observer. `domain` is the DNS domain of the Kubernetes cluster.
    pub fn new(client: Client, caches: Caches, brokers: Brokers, domain: String) -> Self {
        Self {
            caches,
            reader: Reader {
                client,
                cache: ReadCache::default(),
                plan_only: false,
            },
            lists: Arc::default(),
            brokers,
            kubelets: None,
            clock: Arc::new(Utc::now),
            memory: Memory::default(),
            settings: Settings {
                domain,
                ..Settings::default()
            },
            limits: Arc::new(Limits {
                secret_reads: Permits::new(4),
                large_secrets: Permits::new(2),
                matching: Permits::new(1),
                record_reads: Permits::new(2),
            }),
        }
    }

    /// Reads no Secrets, for a program that only plans. Those that a spec names are assumed to be
    /// usable, and the operator's own to be as the operator left it.
    #[must_use]
    pub(crate) fn plan_only(mut self) -> Self {
        self.reader.plan_only = true;
        // It does not know the limits of the installation.
        self.with_pod_templates(true, vec!["*".to_owned()])
    }

    /// Sets whether specs may have a `podTemplate`, and the service accounts whose token that may mount.
    #[must_use]
    pub fn with_pod_templates(mut self, enabled: bool, token_accounts: Vec<String>) -> Self {
        self.settings.templates = AllowedTemplates {
            enabled,
            token_accounts,
        };
        self
    }

    /// Restricts what specs may ask for.
    #[must_use]
    pub fn with_allowed(mut self, allowed: Allowed) -> Self {
        self.settings.allowed = allowed;
        self
    }

    /// Sets the namespace of the operator's pod.
    #[must_use]
    pub fn with_namespace(mut self, namespace: Option<&str>) -> Self {
        self.settings.namespace = namespace.map(Arc::from);
        self
    }

    /// Sets the image of backups and restores. Without one, none run.
    #[must_use]
    pub fn with_backup_image(mut self, image: Option<&str>) -> Self {
        self.settings.backup_image = image.map(Arc::from);
        self
    }

    /// Sets whether the operator may read nodes, and read and patch volumes.
    #[must_use]
    pub const fn with_node_recovery(mut self, is_allowed: bool) -> Self {
        self.settings.node_recovery = is_allowed;
        self
    }

    /// Reads the usage of volumes from the kubelets.
    #[must_use]
    pub fn with_kubelets(self, kubelets: Option<Kubelets>) -> Self {
        Self { kubelets, ..self }
    }

    pub(crate) fn live_read<'a>(
        &'a self,
        subject: ObjectKey<'a>,
        purpose: Purpose,
    ) -> LiveRead<'a> {
        LiveRead::new(
            &self.caches,
            &self.reader.client,
            &self.lists,
            subject,
            purpose,
        )
    }

    /// Returns an observer that reads the caches of a live read.
    pub(crate) fn through(&self, read: &LiveRead<'_>) -> Self {
        Self {
            caches: read.caches.clone(),
            ..self.clone()
        }
    }

    pub(crate) const fn known(&self) -> Known<'_> {
        Known {
            caches: &self.caches,
            memory: &self.memory,
            settings: &self.settings,
            plan_only: self.reader.plan_only,
        }
    }
}
