//! The controllers of a cluster, as plain functions over the store. Each call does all the work that is
//! currently possible.

mod csi;
mod deployment;
mod disruption;
mod events;
mod gc;
mod job;
mod kubelet;
mod statefulset;
mod volumes;

use serde_json::{Value, json};

use crate::store::Store;

pub use csi::Driver;
pub use kubelet::Behaviour;
pub(crate) use kubelet::{behaviour, restart};
pub use volumes::VolumeBehaviour;

type Rule = Box<dyn Fn(&Value) -> Option<Behaviour> + Send>;

/// How the simulated pods and volumes behave.
#[derive(Default)]
pub(crate) struct Nodes {
    /// The rule added last takes precedence.
    pub(crate) rules: Vec<Rule>,
    pub(crate) volumes: VolumeBehaviour,
}

/// A simulated Kubernetes controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Controller {
    StatefulSet,
    Deployment,
    Job,
    Scheduler,
    Kubelet,
    Volumes,
    Disruption,
    GarbageCollector,
    Namespaces,
}

impl Controller {
    /// All controllers.
    pub const ALL: [Self; 9] = [
        Self::StatefulSet,
        Self::Deployment,
        Self::Job,
        Self::Scheduler,
        Self::Kubelet,
        Self::Volumes,
        Self::Disruption,
        Self::GarbageCollector,
        Self::Namespaces,
    ];

    pub(crate) fn run(self, store: &mut Store, nodes: &Nodes) {
        match self {
            Self::StatefulSet => statefulset::run(store, nodes),
            Self::Deployment => deployment::run(store, nodes),
            Self::Job => job::run(store, nodes),
            Self::Scheduler => kubelet::schedule(store, nodes),
            Self::Kubelet => kubelet::run(store, nodes),
            Self::Volumes => volumes::run(store, nodes.volumes),
            Self::Disruption => disruption::run(store),
            Self::GarbageCollector => gc::run(store),
            Self::Namespaces => gc::namespaces(store),
        }
    }
}

/// The objects that a new cluster starts with.
pub(crate) fn furniture() -> Vec<Value> {
    let namespace = |name: &str| json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } });
    let class = |name: &str, grows: bool| {
        json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "model", "allowVolumeExpansion": grows,
            "reclaimPolicy": "Delete", "volumeBindingMode": "Immediate",
            "metadata": { "name": name, "annotations": { "storageclass.kubernetes.io/is-default-class": grows.to_string() } },
        })
    };
    let node = |zone: &str| {
        let name = format!("node-{zone}");
        json!({
            "apiVersion": "v1", "kind": "Node", "spec": {},
            "metadata": { "name": name, "labels": { "kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone } },
        })
    };
    vec![
        namespace("default"),
        namespace("kube-system"),
        class("standard", true),
        class("fixed", false),
        node("a"),
        node("b"),
        node("c"),
    ]
}
