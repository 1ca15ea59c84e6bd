//! The pod template from which brokers, workers and Jobs are rendered.
//!
//! Its JSON is hashed, so `None` and an empty list differ: to swap them restarts pods.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Container, PodAffinity, PodAffinityTerm, PodSecurityContext, PodSpec, PodTemplateSpec,
    SeccompProfile, TopologySpreadConstraint, Volume, WeightedPodAffinityTerm,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use serde::Serialize;
use serde_json::json;

use super::{container, metadata, volume};
use crate::annotations::{Annotation, Annotations, Encoding};
use crate::api::{PodTemplate, SecurityContextSpec};
use crate::names;

pub(crate) const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
/// The mount path of a client's password.
pub(crate) const LOGIN_DIR: &str = "/etc/rivven-login";

/// A pod template that always has a first container. The large parts are boxed, because it is held
/// across awaits.
#[derive(Clone, PartialEq, Serialize)]
#[serde(into = "PodTemplateSpec")]
pub(crate) struct Template {
    pub metadata: ObjectMeta,
    /// The first container.
    pub main: Box<Container>,
    /// The rest of the pod. Its `containers` are the sidecars.
    pub spec: Box<PodSpec>,
}

impl From<Template> for PodTemplateSpec {
    fn from(mut template: Template) -> Self {
        template.spec.containers.insert(0, *template.main);
        Self {
            metadata: Some(template.metadata),
            spec: Some(*template.spec),
        }
    }
}

impl Template {
    /// Returns a pod that gets no token for the API server and no variables of Services.
    pub(crate) fn new(metadata: ObjectMeta, main: Container, spec: PodSpec) -> Self {
        let spec = PodSpec {
            automount_service_account_token: Some(false),
            // A broker would read the variables of a Service named rivven as its own configuration.
            enable_service_links: Some(false),
            ..spec
        };
        Self {
            metadata,
            main: Box::new(main),
            spec: Box::new(spec),
        }
    }

    pub(crate) fn containers(&self) -> impl Iterator<Item = &Container> {
        std::iter::once(&*self.main).chain(&self.spec.containers)
    }

    pub(crate) fn hash(&self) -> String {
        metadata::hash(&[json!(self).to_string().as_bytes()])
    }

    pub(crate) fn label(&mut self, key: &str, value: &str) {
        metadata::set_label(&mut self.metadata, key, value);
    }

    pub(crate) fn annotate<E: Encoding>(&mut self, annotation: Annotation<E>, value: &E::Stored) {
        self.metadata.store(annotation, value);
    }

    /// Adds a variable to the first container.
    pub(crate) fn add_env(&mut self, name: &str, value: &str) {
        push(&mut self.main.env, container::env(name, value));
    }

    /// Adds a volume, and mounts it read-only in the first container.
    pub(crate) fn mount(&mut self, path: &str, volume: Volume) {
        push(
            &mut self.main.volume_mounts,
            volume::read_only(&volume.name, path),
        );
        push(&mut self.spec.volumes, volume);
    }

    /// Adds the volume of a claim, and mounts it for writing in the first container.
    pub(crate) fn mount_claim(&mut self, path: &str, name: &str, claim: &str) {
        push(&mut self.main.volume_mounts, volume::mount(name, path));
        push(&mut self.spec.volumes, volume::claim(name, claim));
    }

    /// Lets `rivven-backup` or `rivven-worker` in the first container log in.
    pub(crate) fn add_login(&mut self, username: &str, volume: Volume) {
        self.mount(LOGIN_DIR, volume);
        self.add_env("RIVVEN_USERNAME", username);
        self.add_env(
            "RIVVEN_PASSWORD_FILE",
            &format!("{LOGIN_DIR}/{}", names::PASSWORD_KEY),
        );
    }

    /// Adds what the owner's `podTemplate` has. That names nothing of ours except the first container.
    pub(crate) fn extend(&mut self, template: Option<&PodTemplate>) {
        let Some(added) = template.map(PodTemplate::additions) else {
            return;
        };
        adopt_runtime(&mut self.spec, &added);
        for volume in added.volumes.into_iter().flatten() {
            push(&mut self.spec.volumes, volume);
        }
        for init in added.init_containers.into_iter().flatten() {
            push(
                &mut self.spec.init_containers,
                container::unprivileged(init),
            );
        }
        for added in added.containers {
            if added.name == self.main.name {
                for mount in added.volume_mounts.into_iter().flatten() {
                    push(&mut self.main.volume_mounts, mount);
                }
            } else {
                self.spec.containers.push(container::unprivileged(added));
            }
        }
    }

    /// Prefers the node of the pods with these labels.
    pub(crate) fn prefer_node_of(&mut self, labels: BTreeMap<String, String>) {
        let terms = &mut self
            .pod_affinity()
            .preferred_during_scheduling_ignored_during_execution;
        push(terms, weighted_term(100, labels, HOSTNAME_LABEL));
    }

    /// Requires the node of the pods with these labels.
    pub(crate) fn require_node_of(&mut self, labels: BTreeMap<String, String>) {
        let terms = &mut self
            .pod_affinity()
            .required_during_scheduling_ignored_during_execution;
        push(terms, term(labels, HOSTNAME_LABEL));
    }

    fn pod_affinity(&mut self) -> &mut PodAffinity {
        let affinity = self.spec.affinity.get_or_insert_default();
        affinity.pod_affinity.get_or_insert_default()
    }
}

/// Adds the settings of `from` that say how containers are pulled and run, and how they resolve names.
pub(crate) fn adopt_runtime(pod: &mut PodSpec, from: &PodSpec) {
    fn fill<T: Clone>(field: &mut Option<T>, from: Option<&T>) {
        *field = field.take().or_else(|| from.cloned());
    }
    fill(
        &mut pod.runtime_class_name,
        from.runtime_class_name.as_ref(),
    );
    fill(&mut pod.host_users, from.host_users.as_ref());
    fill(&mut pod.dns_config, from.dns_config.as_ref());
    fill(&mut pod.host_aliases, from.host_aliases.as_ref());
    for secret in from.image_pull_secrets.iter().flatten() {
        if !pod
            .image_pull_secrets
            .iter()
            .flatten()
            .any(|it| it == secret)
        {
            push(&mut pod.image_pull_secrets, secret.clone());
        }
    }
}

/// Appends to a list, which need not exist yet.
pub(crate) fn push<T>(list: &mut Option<Vec<T>>, entry: T) {
    list.get_or_insert_default().push(entry);
}

pub(crate) fn non_empty<T: Clone + Default + PartialEq>(value: &T) -> Option<T> {
    (*value != T::default()).then(|| value.clone())
}

/// Returns a security context for Pod Security "restricted", with the user and group of the spec
/// unless the platform assigns them.
pub(crate) fn security_context(ids: &SecurityContextSpec) -> PodSecurityContext {
    let id = |id| (!ids.assigned_by_platform).then_some(id);
    PodSecurityContext {
        run_as_non_root: Some(true),
        run_as_user: id(ids.run_as_user),
        run_as_group: id(ids.fs_group),
        fs_group: id(ids.fs_group),
        seccomp_profile: Some(SeccompProfile {
            type_: "RuntimeDefault".into(),
            localhost_profile: None,
        }),
        ..Default::default()
    }
}

/// Like [`security_context`], but the kubelet does not visit every file of a volume at each start.
pub(crate) fn storage_security_context(ids: &SecurityContextSpec) -> PodSecurityContext {
    PodSecurityContext {
        fs_group_change_policy: Some("OnRootMismatch".into()),
        ..security_context(ids)
    }
}

/// Returns the constraints with `labels` as the default selector, because one without any matches no pod.
pub(crate) fn spread(
    constraints: &[TopologySpreadConstraint],
    labels: &BTreeMap<String, String>,
) -> Vec<TopologySpreadConstraint> {
    let mut constraints = constraints.to_vec();
    for constraint in &mut constraints {
        constraint
            .label_selector
            .get_or_insert_with(|| selector(labels.clone()));
    }
    constraints
}

pub(crate) fn weighted_term(
    weight: i32,
    labels: BTreeMap<String, String>,
    topology: &str,
) -> WeightedPodAffinityTerm {
    WeightedPodAffinityTerm {
        weight,
        pod_affinity_term: term(labels, topology),
    }
}

fn term(labels: BTreeMap<String, String>, topology: &str) -> PodAffinityTerm {
    PodAffinityTerm {
        label_selector: Some(selector(labels)),
        topology_key: topology.into(),
        ..Default::default()
    }
}

pub(crate) const fn selector(labels: BTreeMap<String, String>) -> LabelSelector {
    LabelSelector {
        match_labels: Some(labels),
        match_expressions: None,
    }
}
