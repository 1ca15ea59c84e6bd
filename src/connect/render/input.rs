//! The input from which the objects of a connect are rendered.

use std::collections::{BTreeMap, BTreeSet};

use rivven_fsm::connect::{Object, Role, Runs};

use crate::api::RivvenConnectSpec;
use crate::k8s::metadata::hash;

/// The mount path of a worker's config file.
pub(super) const CONFIG_DIR: &str = "/etc/rivven";

/// The mount path of the certificates.
pub(super) const TLS_DIR: &str = "/etc/rivven-tls";

/// The input for rendering the objects of a connect.
pub struct Input<'a> {
    /// Name of the connect.
    pub name: &'a str,
    /// Its namespace.
    pub namespace: &'a str,
    /// Its uid: the owner of every object.
    pub uid: &'a str,
    /// Its spec.
    pub spec: &'a RivvenConnectSpec,
    /// The restart annotation. Changing it restarts every worker.
    pub restarted_at: Option<&'a str>,
    /// The connectors of each worker.
    pub runs: &'a Runs,
    /// The config file of each worker.
    pub files: &'a BTreeMap<u32, File>,
    /// The salted hash of each worker's variables, once its Secret exists. A worker that has
    /// variables but no hash gets no Deployment or Job yet.
    pub secrets: &'a BTreeMap<u32, String>,
    /// A `ServiceMonitor` is requested, and its CRD is installed.
    pub monitors: bool,
    /// The workers whose Secret is no longer needed and must be emptied.
    pub emptied: &'a BTreeSet<u32>,
    /// The objects that stay recorded as created, in addition to the desired ones.
    pub recorded: &'a BTreeSet<Object>,
}

impl Input<'_> {
    pub(super) fn runs_source(&self, worker: u32, name: &str) -> bool {
        let mut runs = self.runs.get(&worker).into_iter().flatten();
        runs.any(|id| id.role == Role::Source && id.name == name)
    }
}

/// The config file of a worker, and the environment variables that it refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// Its text. It holds no secret.
    pub text: String,
    /// The variables, escaped for substitution into the text.
    pub variables: BTreeMap<String, String>,
}

impl File {
    /// Returns the key of the file in the ConfigMap. It includes a hash of the content, so a pod
    /// keeps its original file when the ConfigMap changes, even across container restarts.
    pub fn key(&self, index: u32) -> String {
        format!("worker-{index}-{}.yaml", &hash(&[self.text.as_bytes()]))
    }
}

pub(super) fn ports(spec: &RivvenConnectSpec) -> Vec<(String, u16)> {
    let (health, metrics) = (&spec.settings.health, &spec.settings.metrics);
    let all = [
        (health.enabled, "health", health.port),
        (metrics.enabled, "metrics", metrics.port),
    ];
    all.into_iter()
        .filter(|(enabled, ..)| *enabled)
        .map(|(_, name, port)| (name.to_owned(), port))
        .collect()
}
