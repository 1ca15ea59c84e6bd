//! Fifth stage: the objects that the spec in force asks for. Nothing is read here but caches.

use std::collections::BTreeMap;
use std::sync::Arc;

use kube::ResourceExt;
use rivven_fsm::cluster::{self as fsm, Object};
use serde_json::{Value, json};

use super::acls::add_acls;
use super::admission::Chosen;
use super::brokers::Reported;
use super::history::{self, Revision};
use super::live::cached_object;
use super::stored::Stored;
use super::upgrade::UpgradeFrom;
use crate::api::quantity::bytes;
use crate::cluster::render;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::merge;
use crate::k8s::pod::RESTARTED;
use crate::names;
use crate::observer::Observer;
use crate::shared::brokers::broker_pod;

/// What the spec in force asks for. Empty while none is, and in a deletion.
#[derive(Default)]
pub(super) struct Desired {
    pub(super) objects: BTreeMap<Object, Value>,
    /// What the brokers lack until they restart, as their pods are of an earlier generation.
    pub(super) outdated: Option<fsm::Outdated>,
}

pub(super) fn render_desired(
    observer: &Observer,
    stored: &Stored<'_>,
    reported: &Reported,
    chosen: &Chosen,
    input: &render::Input<'_>,
) -> Desired {
    let (Some(in_force), None) = (&chosen.in_force, stored.deletion()) else {
        return Desired::default();
    };
    let input = render::Input {
        certificate: chosen.certificate.material.as_ref(),
        ..*input
    };
    // What a halted rollout goes back to is made as it was, and what is accepted is settled.
    let settled = (chosen.halt.is_none() && chosen.admission != fsm::Admission::Accepted)
        .then(|| stored.history.settled(in_force, &input));
    let revision = settled.as_ref().unwrap_or(in_force);
    let input = revision.input(&input);

    let mut objects = render::cluster_of(revision.generation, &input);
    objects.retain(|object, _| observer.settings.allowed.has(*object));
    let proven = stored.history.proven_then(
        revision,
        &input,
        stored.stateful_set.as_ref(),
        &reported.brokers,
    );
    let versions = (stored.running().spec.release(), revision.spec.release());
    let upgrade_from = UpgradeFrom::next(
        stored.history.upgrade_from.as_ref(),
        versions,
        &reported.brokers,
    );
    // It must outlive the operator.
    for object in [Object::ConfigMap, Object::StatefulSet] {
        if let Some(object) = objects.get_mut(&object) {
            history::carry(object, revision, proven, chosen.halt.as_ref());
            if let Some(from) = &upgrade_from {
                object["metadata"]["annotations"][names::UPGRADE_FROM] =
                    json!(json!(from).to_string());
            }
        }
    }
    let remains = remains(stored, chosen.storage_bytes);
    if let Some(set) = objects.get_mut(&Object::StatefulSet) {
        adjust(set, revision, stored, reported, chosen.storage_bytes);
        if remains.is_none()
            && let Some(at) = restarted_by_kubectl(&observer.caches, stored, reported)
        {
            set["spec"]["template"]["metadata"]["annotations"][RESTARTED] = json!(at);
        }
    }
    if let Some(policy) = objects.get_mut(&Object::NetworkPolicy)
        && let Some(home) = operator_namespace(observer, stored.key)
    {
        render::admit_operator_of(&home, policy);
    }
    if let Some(budget) = objects.get_mut(&Object::PodDisruptionBudget)
        && reported
            .brokers
            .iter()
            .any(|broker| fsm::claim_deleted_with_pod(broker).is_some())
    {
        // The volume goes with its broker, and a drain of the node would stop that as well as
        // the operator could.
        budget["spec"]["maxUnavailable"] = json!(0);
    }
    if let Some(map) = objects.get_mut(&Object::ConfigMap)
        && let Some(remains) = remains
    {
        map["metadata"]["annotations"][names::REPLACED] = remains;
    }
    if let Some(map) = objects.get_mut(&Object::ConfigMap)
        && input.capabilities.acls
        && input.spec.auth.enabled
    {
        add_acls(&observer.caches, &observer.memory, stored.cluster, map);
    }
    let risks = revision.risks(&input);
    let restart = restart_command(input.namespace, input.name);
    Desired {
        objects,
        outdated: (!risks.is_empty()).then_some(fsm::Outdated { risks, restart }),
    }
}

/// When `kubectl rollout restart` was last used, as the brokers' pods tell, where somebody took
/// the StatefulSet away from around them. The next one would restart them again if it did not
/// say the same.
fn restarted_by_kubectl(
    caches: &Caches,
    stored: &Stored<'_>,
    reported: &Reported,
) -> Option<String> {
    let brokers = reported
        .brokers
        .iter()
        .filter(|_| stored.live_set.is_none());
    let pods = brokers.filter_map(|broker| broker_pod(caches, stored.key, broker.ordinal));
    pods.filter_map(|pod| pod.annotations().get(RESTARTED).cloned())
        .max()
}

/// The namespace of the operator's pod. A program that only plans is no operator, and takes what
/// the operator wrote last.
fn operator_namespace(observer: &Observer, cluster: ObjectKey<'_>) -> Option<Arc<str>> {
    if !observer.reader.plan_only {
        return observer.settings.namespace.clone();
    }
    let policy = cached_object(&observer.caches, cluster, Object::NetworkPolicy)?;
    render::operator_of(&policy).map(Arc::from)
}

/// What of the StatefulSet the next one takes over, as long as it is to be replaced or is gone. It
/// is noted on the ConfigMap before the StatefulSet goes: the operator may end in between.
fn remains(stored: &Stored<'_>, storage_bytes: u64) -> Option<Value> {
    match (stored.own_set(), &stored.stateful_set) {
        (Some(live), Some(set)) if !set.deleting => {
            (set.claim_bytes != storage_bytes).then(|| json!(merge::carry_over(live).to_string()))
        }
        _ => stored.remains.clone(),
    }
}

/// What a StatefulSet takes over from those before it.
fn adjust(
    set: &mut Value,
    revision: &Revision,
    stored: &Stored<'_>,
    reported: &Reported,
    storage_bytes: u64,
) {
    // If it is made anew, it is made around all brokers that run.
    let running = reported
        .brokers
        .iter()
        .filter(|broker| broker.pod.is_some());
    let end = running.map(|broker| broker.ordinal + 1).max().unwrap_or(0);
    set["spec"]["replicas"] = json!(end.max(revision.spec.replicas));
    if storage_bytes != bytes(&revision.spec.storage.size).unwrap_or(0) {
        let claim = &mut set["spec"]["volumeClaimTemplates"][0]["spec"];
        claim["resources"]["requests"]["storage"] = json!(fsm::quantity(storage_bytes));
    }
    // This operator was downgraded, and does not know how to make such a template.
    if let Some(live) = stored
        .own_set()
        .filter(|_| revision.is_of_a_newer_operator())
    {
        set["spec"]["template"] = live["spec"]["template"].clone();
    }
}

/// What a person can type to restart the brokers of a cluster.
fn restart_command(namespace: &str, cluster: &str) -> String {
    let when = r#""$(date)""#;
    format!(
        "kubectl annotate rivvencluster {cluster} --namespace {namespace} --overwrite {}={when}",
        names::RESTARTED_AT
    )
}
