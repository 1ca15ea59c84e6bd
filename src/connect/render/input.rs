//! The input from which the objects of a connect are rendered.

use std::collections::{BTreeMap, BTreeSet};

use rivven_fsm::connect::{Object, Runs};

use crate::api::RivvenConnectSpec;
use crate::k8s::metadata::hash;

/// Where the file of a worker is mounted.
pub(super) const CONFIG_DIR: &str = "/etc/rivven";

/// Where the certificates are mounted.
pub(super) const TLS_DIR: &str = "/etc/rivven-tls";

/// What the objects are made of.
pub struct Input<'a> {
    /// Name of the connect.
    pub name: &'a str,
    /// Its namespace.
    pub namespace: &'a str,
    /// Its uid: the owner of every object.
    pub uid: &'a str,
    /// Its spec.
    pub spec: &'a RivvenConnectSpec,
    /// Another value restarts every worker.
    pub restarted_at: Option<&'a str>,
    /// What each worker runs.
    pub runs: &'a Runs,
    /// Its file.
    pub files: &'a BTreeMap<u32, File>,
    /// Workers whose Deployment cannot be told yet, as their Secret is not there.
    pub secrets: &'a BTreeMap<u32, String>,
    /// This Kubernetes has the kind `ServiceMonitor`.
    pub monitors: bool,
    /// Secrets of workers that need none any more, and hold something still.
    pub emptied: &'a BTreeSet<u32>,
    /// Objects that are noted as made, beside those that are wanted.
    pub noted: &'a BTreeSet<Object>,
}

/// The file of a worker, and the environment it takes values from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// Its text. It holds no secret.
    pub text: String,
    /// The variables, as they must be pasted.
    pub variables: BTreeMap<String, String>,
}

impl File {
    /// The key of the file in the ConfigMap. It tells the content: a pod keeps the file that it was
    /// made with, whatever becomes of the ConfigMap while it runs or is started again.
    pub fn key(&self, index: u32) -> String {
        format!("worker-{index}-{}.yaml", &hash(&[self.text.as_bytes()]))
    }
}

pub(super) fn ports(spec: &RivvenConnectSpec) -> Vec<(&'static str, u16)> {
    let (health, metrics) = (&spec.settings.health, &spec.settings.metrics);
    let all = [
        (health.enabled, "health", health.port),
        (metrics.enabled, "metrics", metrics.port),
    ];
    all.into_iter()
        .filter(|(enabled, ..)| *enabled)
        .map(|(_, name, port)| (name, port))
        .collect()
}
