//! Finds the pods that need only a change of CPU and memory, which Kubernetes can make in place.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt;
use rivven_fsm::cluster::PodResize;
use rivven_fsm::facts::Broker;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::quantity::{bytes, nanos};
use crate::cluster::rejections;
use crate::k8s::admitted::Admitted;
use crate::k8s::key::ObjectKey;
use crate::k8s::pod_spec::non_empty;
use crate::k8s::{compare, merge, pod, stateful_set};
use crate::names;
use crate::observer::Known;
use crate::shared::brokers::broker_pod;

const RESOURCES: [&str; 2] = ["cpu", "memory"];

/// The annotation `rivven.io/resizable`. A pod's revision is a hash, so it cannot show what differs.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Resizable {
    /// The hash of the live template without its sizes. Any other change, also one by
    /// `kubectl rollout restart`, makes the annotation invalid.
    template: String,
    revisions: BTreeSet<String>,
}

impl Resizable {
    pub(crate) const ANNOTATION: Annotation<Json<Self>> = annotations::RESIZABLE.holding();

    /// Returns the annotation to write with the `desired` StatefulSet. `accepted` renders the template
    /// of the spec before it.
    pub(crate) fn next(
        recorded: Option<&Self>,
        live: Option<&StatefulSet>,
        desired: &StatefulSet,
        brokers: &[Broker],
        accepted: impl FnOnce() -> PodTemplateSpec,
    ) -> Option<Self> {
        // This is the usual case, and needs no hash of a template.
        if recorded.is_none() && has_sizes(&sizes(desired), &sizes(live?)) {
            return None;
        }
        // Drift of the template is about to be repaired, and the record then applies again.
        let has_drifted = |it| {
            recorded.is_some()
                && is_written(stateful_set::template(desired), it)
                && !merge::has_template(&json!(desired), &json!(it))
        };
        let Some(live) = live.filter(|it| !has_drifted(*it)) else {
            return recorded.cloned();
        };
        let template = without_sizes(stateful_set::template(live)?.clone());
        let wanted = without_sizes(stateful_set::template(desired)?.clone());
        let hash = compare::hash(&template);
        let mut revisions = recorded
            .filter(|recorded| recorded.template == hash)
            .map(|recorded| recorded.revisions.clone())
            .unwrap_or_default();
        // Until the controller has caught up, the revision is that of an earlier template.
        let is_observed =
            live.status.as_ref().and_then(|it| it.observed_generation) == live.metadata.generation;
        if is_observed && !has_sizes(&sizes(as_admitted(desired, live)), &sizes(live)) {
            revisions.extend(stateful_set::update_revision(live).map(str::to_owned));
        }
        revisions.retain(|revision| {
            brokers
                .iter()
                .flat_map(|broker| &broker.pod)
                .any(|pod| pod.revision == *revision)
        });
        let changes_only_sizes = || {
            let before = accepted();
            let is_source_of_live = is_written(Some(&before), live);
            let before = without_sizes(before);
            // In the live template, a field that is about to be removed looks like a default of the API server.
            let removes_field = is_source_of_live && !compare::contains(&before, &wanted);
            // If a policy has rewritten the live template, the one that it was written from counts.
            let is_rewritten =
                is_source_of_live && Admitted::of(live).is_some() && before == wanted;
            (compare::contains(&wanted, &template) && !removes_field) || is_rewritten
        };
        (!revisions.is_empty() && changes_only_sizes()).then_some(Self {
            template: hash,
            revisions,
        })
    }

    /// Returns the brokers, with the `current` revision on the pods that need no restart for the
    /// `desired` StatefulSet, and those of them that do not have their sizes yet.
    pub(crate) fn compare(
        &self,
        known: Known<'_>,
        key: ObjectKey<'_>,
        desired: &StatefulSet,
        current: &str,
        mut brokers: Vec<Broker>,
    ) -> (Vec<Broker>, BTreeMap<u32, PodResize>) {
        let wanted = sizes(desired);
        let mut resizes = BTreeMap::new();
        for broker in &mut brokers {
            let Some(seen) = broker
                .pod
                .as_mut()
                .filter(|pod| self.revisions.contains(&pod.revision))
            else {
                continue;
            };
            let Some(live) = broker_pod(known.caches, key, broker.ordinal) else {
                continue;
            };
            // Unless we have resized it, other sizes are the work of a policy or an autoscaler.
            let was_resized = live.annotations().has(annotations::RESIZED);
            if seen.revision == current && !was_resized {
                continue;
            }
            let may_resize =
                seen.is_up() && !rejections::is_resize_rejected(known.memory, &seen.uid, &wanted);
            seen.revision = match progress(&live, &wanted) {
                // Only the record is missing: for a raised memory limit, or after a restart of the operator.
                Progress::Done if may_resize && !was_requested(&live, &wanted) => {
                    resizes.insert(broker.ordinal, PodResize::Needed);
                    current.to_owned()
                }
                Progress::Done => current.to_owned(),
                Progress::Resizing(resize) if may_resize => {
                    resizes.insert(broker.ordinal, resize);
                    current.to_owned()
                }
                // After a revert, the pod has the current revision and the wrong sizes.
                _ if seen.revision == current => format!("{current}-resized"),
                _ => continue,
            };
        }
        (brokers, resizes)
    }

    /// Returns the resizes that follow once the `desired` StatefulSet is written, so that a plan does not take that
    /// write for a restart.
    pub(crate) fn upcoming(
        &self,
        known: Known<'_>,
        key: ObjectKey<'_>,
        desired: &StatefulSet,
        brokers: &[Broker],
    ) -> Vec<(u32, PodResize)> {
        let wanted = sizes(desired);
        let resize = |broker: &Broker| {
            let live = broker_pod(known.caches, key, broker.ordinal)?;
            let pod = pod::facts(&live);
            match progress(&live, &wanted) {
                Progress::Resizing(resize)
                    if pod.is_up() && self.revisions.contains(&pod.revision) =>
                {
                    Some((broker.ordinal, resize))
                }
                _ => None,
            }
        };
        brokers.iter().filter_map(resize).collect()
    }
}

enum Progress {
    Done,
    Resizing(PodResize),
    NeedsRestart,
}

/// Returns true if the API server has accepted our request for these sizes.
pub(crate) fn was_requested(live: &Pod, sizes: &ResourceRequirements) -> bool {
    live.annotations().load(annotations::RESIZED) == Some(&compare::hash(&json!(sizes)))
}

/// Returns the resources in the spec of a broker's container.
pub(crate) fn resources(live: &Pod) -> ResourceRequirements {
    let mut containers = live.spec.iter().flat_map(|spec| &spec.containers);
    let broker = containers.find(|container| container.name == names::CONTAINER);
    broker
        .and_then(|it| it.resources.clone())
        .unwrap_or_default()
}

/// Returns the memory limit that the broker runs with, in bytes, if the `wanted` one is higher.
pub(crate) fn lower_limit_in_force(live: &Pod, wanted: &ResourceRequirements) -> Option<u64> {
    let limit = |of: &ResourceRequirements| bytes(&of.limits.as_ref()?.get("memory")?.0);
    let actual = pod::container_status(live, names::CONTAINER).and_then(|it| it.resources.clone());
    limit(&actual.unwrap_or_else(|| resources(live))).filter(|it| Some(*it) < limit(wanted))
}

fn progress(live: &Pod, wanted: &ResourceRequirements) -> Progress {
    let requested = resources(live);
    let actual =
        pod::container_status(live, names::CONTAINER).and_then(|status| status.resources.as_ref());
    let actual = actual.unwrap_or(&requested);
    let limit = |of: &ResourceRequirements| nanos(&of.limits.as_ref()?.get("memory")?.0);
    if !has_sizes(wanted, &requested) {
        // A policy has rewritten our request, or an autoscaler has made its own since.
        if was_requested(live, wanted) {
            return Progress::Done;
        }
        // Below its current use, the kernel would kill the broker outside of any maintenance window.
        let shrinks = limit(wanted).is_some() && limit(wanted) < limit(actual);
        return if shrinks || changes_qos_class(live, wanted) {
            Progress::NeedsRestart
        } else {
            Progress::Resizing(PodResize::Needed)
        };
    }
    // A condition of an earlier generation is about an earlier request.
    let pending = pod::condition(live, "PodResizePending").filter(|condition| {
        condition.observed_generation.is_none()
            || condition.observed_generation >= live.metadata.generation
    });
    match pending {
        _ if has_sizes(wanted, actual) => Progress::Done,
        Some(pending) if pending.reason.as_deref() == Some("Infeasible") => Progress::NeedsRestart,
        Some(pending) => Progress::Resizing(PodResize::Deferred {
            why: pending.message.clone().unwrap_or_default(),
        }),
        // The kubelet rounds some sizes, so they may never be equal.
        None if has_kubelet_finished(live) => Progress::Done,
        None => Progress::Resizing(PodResize::InProgress),
    }
}

/// Kubernetes resizes no pod into or out of the class Guaranteed.
fn changes_qos_class(live: &Pod, wanted: &ResourceRequirements) -> bool {
    let is_guaranteed = |of: &ResourceRequirements| {
        RESOURCES.iter().all(|name| {
            let size =
                |all: &Option<BTreeMap<String, Quantity>>| nanos(&all.as_ref()?.get(*name)?.0);
            size(&of.limits).is_some()
                && size(&of.requests).or(size(&of.limits)) == size(&of.limits)
        })
    };
    let specs = live.spec.iter();
    let containers = specs.flat_map(|it| {
        it.containers
            .iter()
            .chain(it.init_containers.iter().flatten())
    });
    let mut others = containers.filter(|it| it.name != names::CONTAINER);
    others.all(|it| it.resources.as_ref().is_some_and(is_guaranteed))
        && is_guaranteed(&resources(live)) != is_guaranteed(wanted)
}

fn has_kubelet_finished(live: &Pod) -> bool {
    let observed = live
        .status
        .as_ref()
        .and_then(|status| status.observed_generation);
    observed.is_some()
        && observed >= live.metadata.generation
        && pod::condition(live, "PodResizeInProgress").is_none()
}

/// Returns the StatefulSet whose sizes the pods should have. That is the live one once it is written,
/// because an admission policy may change them, as GKE Autopilot does.
pub(crate) fn as_admitted<'a>(desired: &'a StatefulSet, live: &'a StatefulSet) -> &'a StatefulSet {
    if is_written(stateful_set::template(desired), live) {
        live
    } else {
        desired
    }
}

/// Returns whether the pod template of `live` was written from this one.
pub(crate) fn is_written(template: Option<&PodTemplateSpec>, live: &StatefulSet) -> bool {
    live.metadata.load(annotations::TEMPLATE) == Some(&compare::hash(&json!(template)))
}

/// Returns whether `actual` has each of the `wanted` quantities, in any notation.
pub(crate) fn has_sizes(wanted: &ResourceRequirements, actual: &ResourceRequirements) -> bool {
    compare::contains(&json!(wanted), &json!(actual))
}

/// Returns the CPU and memory of the brokers of a StatefulSet. As in a pod, a request defaults to its limit.
pub(crate) fn sizes(set: &StatefulSet) -> ResourceRequirements {
    let resources = stateful_set::pod_spec(set)
        .and_then(|it| it.containers.first()?.resources.clone())
        .unwrap_or_default();
    let mut limits = resources.limits.unwrap_or_default();
    let mut requests = limits.clone();
    requests.extend(resources.requests.unwrap_or_default());
    for sizes in [&mut limits, &mut requests] {
        sizes.retain(|name, _| RESOURCES.contains(&name.as_str()));
    }
    ResourceRequirements {
        limits: non_empty(&limits),
        requests: non_empty(&requests),
        claims: None,
    }
}

/// Blanks the values and keeps the keys, because adding or removing one needs a restart.
pub(crate) fn without_sizes(mut template: PodTemplateSpec) -> Value {
    let broker = template
        .spec
        .as_mut()
        .and_then(|it| it.containers.first_mut());
    if let Some(resources) = broker.and_then(|it| it.resources.as_mut()) {
        let all = resources.limits.iter_mut().chain(&mut resources.requests);
        for (name, size) in all.flatten() {
            if RESOURCES.contains(&name.as_str()) {
                *size = Quantity("0".into());
            }
        }
    }
    json!(template)
}
