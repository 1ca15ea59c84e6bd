//! Strips objects with the operator's label before they are cached.
//!
//! Anybody can put that label on a hundred objects of 1 MiB. So an object is cached in full only if
//! the operator creates one of that name for its owner. Those are bounded: the operator reverts
//! drift in them, and Kubernetes deletes objects whose owner does not exist.

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job, JobCondition, JobStatus};
use k8s_openapi::api::core::v1::{
    ConfigMap, Container, PersistentVolumeClaim, Pod, PodSpec, Service,
};
use k8s_openapi::api::networking::v1::{Ingress, NetworkPolicy};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use rivven_fsm::Kind;

use crate::k8s::pod::{APPLICATION, PROVISIONER, RESTARTED, REVISION, SELECTED_NODE, has_stopped};
use crate::k8s::sync_options;
use crate::names;

/// The labels that the operator reads.
const LABELS: [&str; 9] = [
    names::BACKUP,
    names::CLUSTER,
    names::CLUSTER_UID,
    names::CONNECT,
    names::RESTORE,
    names::WORKER,
    names::MANAGED_BY.0,
    APPLICATION,
    REVISION,
];

/// The maximum length of an object's name. An owner reference has no such limit.
const MAX_NAME: usize = 253;

/// How many finalizers of a pod a message names.
const MAX_FINALIZERS: usize = 4;
/// Enough for the longest name, tag and digest. The API server sets no limit.
const MAX_IMAGE_BYTES: usize = 520;

/// An object that is watched by the operator's label.
pub trait Lean {
    /// Drops the fields that the operator does not read.
    fn lean(&mut self);
}

macro_rules! impl_lean_for_owned {
    ($($kind:ty),+) => {$(
        impl Lean for $kind {
            fn lean(&mut self) {
                if is_managed(&self.metadata) {
                    self.metadata.managed_fields = None;
                } else {
                    *self = Self {
                        metadata: outline(&self.metadata),
                        ..Self::default()
                    };
                }
            }
        }
    )+};
}

impl_lean_for_owned!(
    StatefulSet,
    Service,
    ConfigMap,
    Deployment,
    CronJob,
    PodDisruptionBudget,
    NetworkPolicy,
    Ingress
);

impl Lean for Job {
    fn lean(&mut self) {
        if is_managed(&self.metadata) {
            self.metadata.managed_fields = None;
            return;
        }
        // Of a scheduled run, the operator must know its template's hash, and whether it has ended.
        let conditions = self.status.take().and_then(|it| it.conditions);
        let end = conditions
            .into_iter()
            .flatten()
            .find(|it| matches!(it.type_.as_str(), "Complete" | "Failed") && it.status == "True");
        *self = Self {
            metadata: with_annotations(&self.metadata),
            spec: None,
            status: end.map(|end| JobStatus {
                conditions: Some(vec![JobCondition {
                    message: None,
                    reason: None,
                    ..end
                }]),
                ..JobStatus::default()
            }),
        };
    }
}

impl Lean for Pod {
    fn lean(&mut self) {
        let has_stopped = has_stopped(self);
        let finalizers = self.metadata.finalizers.take().filter(|_| has_stopped);
        self.metadata = with_annotations(&self.metadata);
        self.metadata.deletion_grace_period_seconds = has_stopped.then_some(0);
        self.metadata.finalizers =
            finalizers.map(|all| all.iter().take(MAX_FINALIZERS).cloned().collect());
        let node = self.spec.as_mut().and_then(|spec| spec.node_name.take());
        let deadline = self.spec.as_ref().and_then(|it| it.active_deadline_seconds);
        // Of the containers, a resize reads the resources, and the restart of a silent broker the image.
        let mut containers = self
            .spec
            .take()
            .into_iter()
            .flat_map(|spec| spec.containers);
        let own = containers.find(|container| container.name == names::CONTAINER);
        self.spec = own.map(|mut own| {
            if let Some(resources) = &mut own.resources {
                resources.claims = None;
                for sizes in [&mut resources.limits, &mut resources.requests]
                    .into_iter()
                    .flatten()
                {
                    sizes.retain(|name, _| name == "cpu" || name == "memory");
                }
            }
            let container = Container {
                name: own.name,
                image: own.image.filter(|it| it.len() <= MAX_IMAGE_BYTES),
                resources: own.resources,
                ..Container::default()
            };
            PodSpec {
                containers: vec![container],
                ..PodSpec::default()
            }
        });
        if node.is_some() {
            let spec = self.spec.get_or_insert_default();
            spec.node_name = node;
            spec.active_deadline_seconds = deadline;
        }
    }
}

impl Lean for PersistentVolumeClaim {
    fn lean(&mut self) {
        self.metadata = with_annotations(&self.metadata);
    }
}

/// Returns whether the operator creates an object of this name for its controlling owner.
fn is_managed(meta: &ObjectMeta) -> bool {
    let name = meta.name.as_deref().unwrap_or_default();
    controller(meta).is_some_and(|owner| {
        owner.api_version.starts_with(names::PREFIX)
            && match Kind::ALL.into_iter().find(|it| it.as_str() == owner.kind) {
                Some(Kind::Cluster) => names::is_of_cluster(&owner.name, name),
                Some(Kind::Connect) => names::is_of_connect(&owner.name, name),
                Some(Kind::Backup) => names::backup(&owner.name) == name,
                Some(Kind::Restore) => names::publish(&owner.name) == name,
                Some(Kind::Topic | Kind::User) | None => false,
            }
    })
}

fn controller(meta: &ObjectMeta) -> Option<&OwnerReference> {
    let mut owners = meta.owner_references.iter().flatten();
    owners.find(|owner| owner.controller == Some(true))
}

/// Returns only the metadata that identifies the object and its version.
pub(crate) fn name_and_version(meta: &ObjectMeta) -> ObjectMeta {
    ObjectMeta {
        name: meta.name.clone(),
        namespace: meta.namespace.clone(),
        uid: meta.uid.clone(),
        resource_version: meta.resource_version.clone(),
        generation: meta.generation,
        ..ObjectMeta::default()
    }
}

/// Returns only the metadata that identifies the object and its owner.
pub(crate) fn outline(meta: &ObjectMeta) -> ObjectMeta {
    let cut = |text: &str| text.chars().take(MAX_NAME).collect::<String>();
    let owner = controller(meta).map(|owner| OwnerReference {
        api_version: cut(&owner.api_version),
        kind: cut(&owner.kind),
        name: cut(&owner.name),
        uid: cut(&owner.uid),
        controller: Some(true),
        block_owner_deletion: None,
    });
    let labels = meta.labels.iter().flatten();
    let labels = labels.filter(|(key, _)| LABELS.contains(&key.as_str()));
    ObjectMeta {
        creation_timestamp: meta.creation_timestamp.clone(),
        deletion_timestamp: meta.deletion_timestamp.clone(),
        labels: Some(labels.map(|(k, v)| (k.clone(), v.clone())).collect()),
        owner_references: owner.map(|owner| vec![owner]),
        ..name_and_version(meta)
    }
}

/// Returns the [`outline`] with the operator's annotations and those of others that it reads.
fn with_annotations(meta: &ObjectMeta) -> ObjectMeta {
    let kept = meta.annotations.iter().flatten();
    let kept = kept.filter(|(key, _)| {
        key.starts_with(names::PREFIX)
            || *key == RESTARTED
            || *key == SELECTED_NODE
            || *key == sync_options::KEY
            || PROVISIONER.contains(&key.as_str())
    });
    ObjectMeta {
        annotations: Some(kept.map(|(k, v)| (k.clone(), v.clone())).collect()),
        ..outline(meta)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use serde_json::{Value, json};

    use super::*;

    fn map(name: &str, kind: &str, owner: &str) -> ConfigMap {
        let owner = json!({ "apiVersion": "rivven.io/v1alpha1", "kind": kind, "name": owner, "uid": "u", "controller": true });
        let mut map: ConfigMap = serde_json::from_value(json!({
            "metadata": {
                "name": name, "namespace": "n", "ownerReferences": [owner],
                "labels": { "rivven.io/cluster": "x", "other": "1" }, "annotations": { "a": "long" },
            },
            "data": { "a": "long" },
        }))
        .unwrap();
        map.lean();
        map
    }

    #[test]
    fn only_managed_objects_are_cached_in_full() {
        for (name, kind, owner) in [
            ("rivven-x-config", "RivvenCluster", "x"),
            ("rivven-connect-p-config", "RivvenConnect", "p"),
        ] {
            let kept = map(name, kind, owner);
            assert_eq!(kept.data.unwrap().len(), 1, "{name}");
            assert_eq!(kept.metadata.annotations.unwrap().len(), 1, "{name}");
        }
        for (name, kind, owner) in [
            ("rivven-x-config-2", "RivvenCluster", "x"),
            ("rivven-x-007-ext", "RivvenCluster", "x"),
            ("rivven-x-100-ext", "RivvenCluster", "x"),
            ("rivven-x-config", "Deployment", "x"),
            ("rivven-y-config", "RivvenCluster", "x"),
            ("rivven-connect-p-w01", "RivvenConnect", "p"),
        ] {
            let kept = map(name, kind, owner);
            assert_eq!(kept.data, None, "{name}");
            assert_eq!(kept.metadata.annotations, None, "{name}");
            assert_eq!(kept.metadata.labels.unwrap().len(), 1, "{name}");
            assert_eq!(kept.metadata.owner_references.unwrap()[0].name, owner);
        }
    }

    #[test]
    fn cached_pod_keeps_status_and_operator_annotations() {
        let mut pod: Pod = serde_json::from_value(json!({
            "metadata": { "name": "p", "annotations": { "a": "long", "rivven.io/restart": "true", RESTARTED: "now" } },
            "spec": { "containers": [] }, "status": { "podIP": "1.2.3.4" },
        }))
        .unwrap();
        pod.lean();
        let kept: Value = serde_json::to_value(&pod).unwrap();
        assert_eq!(
            kept["metadata"]["annotations"],
            json!({ "rivven.io/restart": "true", RESTARTED: "now" })
        );
        assert_eq!(kept["status"]["podIP"], "1.2.3.4");
        assert_eq!(pod.spec, None);
    }
}
