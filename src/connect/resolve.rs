//! Renders and compares the pod settings of a connect for [`rivven_fsm::change`]. It has no client.

use std::sync::Arc;

use rivven_fsm::change::{self, PodOptions, Proposal, Workload};
use rivven_fsm::facts::Admission;
use rivven_fsm::status::{Cause, Reason};
use serde_json::{Map, Value, json};

use super::render::bare_template;
use crate::api::RivvenConnectSpec;
use crate::k8s::compare;
use crate::k8s::key::ObjectKey;
use crate::k8s::pod_spec::Template;
use crate::shared::pod_check::fields_that_change;

/// The fields of a spec that a rollback puts back.
pub(super) type Settings = Map<String, Value>;

/// It is recorded only if it is set, so that a stored record without this field stays as it is.
const POD_TEMPLATE: &str = "podTemplate";

pub(super) fn settings(spec: &RivvenConnectSpec) -> Settings {
    // Every field is named, so that a new one does not compile until it is put on one side.
    let RivvenConnectSpec {
        affinity,
        env,
        image,
        image_pull_policy,
        image_pull_secrets,
        inherited_metadata,
        node_selector,
        pod_annotations,
        pod_labels,
        pod_template,
        priority_class_name,
        resources,
        security_context,
        service_account_name,
        tolerations,
        topology_spread_constraints,
        version,
        // These belong to the connectors, or follow the broker.
        cluster_ref: _,
        network_policy: _,
        paused: _,
        replicas: _,
        settings: _,
        sinks: _,
        sources: _,
        tls: _,
    } = spec;
    let mut settings = json!({
        "affinity": affinity,
        "env": env,
        "image": image,
        "imagePullPolicy": image_pull_policy,
        "imagePullSecrets": image_pull_secrets,
        "inheritedMetadata": inherited_metadata,
        "nodeSelector": node_selector,
        "podAnnotations": pod_annotations,
        "podLabels": pod_labels,
        "priorityClassName": priority_class_name,
        "resources": resources,
        "securityContext": security_context,
        "serviceAccountName": service_account_name,
        "tolerations": tolerations,
        "topologySpreadConstraints": topology_spread_constraints,
        "version": version,
    });
    if let Some(template) = pod_template {
        settings[POD_TEMPLATE] = json!(template);
    }
    settings.as_object().cloned().unwrap_or_default()
}

pub(super) fn with_settings(
    spec: &RivvenConnectSpec,
    settings: &Settings,
) -> Option<RivvenConnectSpec> {
    let mut spec = json!(spec);
    spec[POD_TEMPLATE] = Value::Null;
    spec.as_object_mut()?.extend(settings.clone());
    serde_json::from_value(spec).ok()
}

#[derive(Clone)]
pub(super) struct Revision {
    pub spec: Arc<RivvenConnectSpec>,
    pub settings: Settings,
    /// A worker has no generations and no optional containers.
    options: PodOptions,
}

impl Revision {
    pub(super) fn of(spec: RivvenConnectSpec) -> Self {
        Self {
            settings: settings(&spec),
            spec: Arc::new(spec),
            options: PodOptions::newest(),
        }
    }
}

impl PartialEq for Revision {
    fn eq(&self, other: &Self) -> bool {
        self.settings == other.settings
    }
}

impl change::Revision for Revision {
    fn options(&self) -> &PodOptions {
        &self.options
    }

    fn options_mut(&mut self) -> &mut PodOptions {
        &mut self.options
    }

    fn has_same_spec(&self, other: &Self) -> bool {
        self == other
    }
}

pub(super) struct WorkerPods<'a> {
    pub key: ObjectKey<'a>,
    pub restarted_at: Option<&'a String>,
    /// The last good settings, as they are stored.
    pub recorded: &'a Settings,
}

impl Workload for WorkerPods<'_> {
    type Revision = Revision;
    type Template = Template;

    fn template(&self, revision: &Revision) -> Template {
        bare_template(self.key, &revision.spec)
    }

    fn hash(&self, revision: &Revision) -> String {
        // A stored record may have fewer fields, and its halted rollout must stay halted.
        let mut settings = revision.settings.clone();
        settings.retain(|field, _| self.recorded.contains_key(field) || field == POD_TEMPLATE);
        compare::hash(&json!([settings, self.restarted_at]))
    }

    fn restarts(&self, accepted: &Revision, next: &Revision) -> bool {
        self.template(accepted) != self.template(next)
    }

    fn changed_fields(&self, before: &Revision, after: &Revision) -> Vec<String> {
        fields_that_change(&*before.spec, &*after.spec, |spec| {
            bare_template(self.key, spec)
        })
    }

    /// The other guards of a connect hold back all of its steps.
    fn admit(&self, proposal: &Proposal<'_, Revision>) -> Admission {
        let halted = proposal
            .halted
            .map(|why| Cause::new(Reason::RolloutHalted, why));
        halted.map_or(Admission::Accepted, |cause| Admission::Kept(vec![cause]))
    }
}
