//! Renders the desired objects of the spec in force. Reads only caches.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use kube::ResourceExt;
use rivven_fsm::cluster::rebuild::{NO_VOLUME, Stage};
use rivven_fsm::cluster::rollback::UpgradeFrom;
use rivven_fsm::cluster::{self as fsm, Object};
use serde_json::{Value, json};

use super::access::{self, Access};
use super::acls::add_acls;
use super::admission::Chosen;
use super::brokers::Reported;
use super::history::{self, Revision};
use super::live::cached_object;
use super::proxy;
use super::resize::Resizable;
use super::stored::Stored;
use crate::api::quantity::bytes;
use crate::cluster::render;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::merge;
use crate::k8s::pod::RESTARTED;
use crate::k8s::pod_spec::Template;
use crate::names;
use crate::observer::Observer;
use crate::shared::brokers::broker_pod;

/// The desired objects. Empty if no spec is in force or the cluster is being deleted.
#[derive(Default)]
pub(super) struct Desired {
    pub(super) objects: BTreeMap<Object, Value>,
    /// The risks of running pods of an older generation, until the brokers restart.
    pub(super) outdated: Option<fsm::Outdated>,
    pub(super) resizable: Option<Resizable>,
    pub(super) access: Access,
}

impl Desired {
    /// Keeps a surplus `ServiceMonitor` recorded on the ConfigMap while it `may_exist`.
    pub(super) fn with_surplus_monitor(mut self, may_exist: bool) -> Self {
        if may_exist && let Some(map) = self.objects.get_mut(&Object::ConfigMap) {
            map["metadata"]["annotations"][names::UNWATCHED] = json!(Object::ServiceMonitor.kind());
        }
        self
    }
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
    // A rollback keeps its pod generation, and an accepted spec already has the right one.
    let kept = (chosen.halt.is_none() && chosen.admission != fsm::Admission::Accepted).then(|| {
        let mut kept = stored.history.with_generation(in_force, &input);
        // A refused spec gets no pod check, so the only new container is a trimmer that the broker needs.
        if let Some(image) = observer.settings.backup_image.as_deref() {
            if stored.history.needs_repair {
                kept.trimmer_image = Some(image.to_owned());
            }
            // An older image lacks what the newer template asks of it.
            if kept.generation > in_force.generation {
                for old in [&mut kept.proxy_image, &mut kept.check_image]
                    .into_iter()
                    .flatten()
                {
                    image.clone_into(old);
                }
            }
        }
        kept
    });
    let revision = kept.as_ref().unwrap_or(in_force);
    let input = revision.input(&input);

    let carry_over = carry_over(stored, chosen.storage_bytes);
    let mut pod = revision.pod(&input);
    if carry_over.is_none()
        && let Some(at) = restarted_by_kubectl(&observer.caches, stored, reported)
    {
        pod.annotate(RESTARTED, &at);
    }
    let access = access::observe(observer, stored, &reported.brokers, revision);
    let mut objects = with_access(&access, &pod, &input);
    objects.retain(|object, _| observer.settings.allowed.has(*object));
    if revision.trimmer_image.is_some() {
        render::trimmer::publish_unready_pod(&mut objects);
    }
    if let Some(set) = objects.get_mut(&Object::StatefulSet) {
        adjust(set, revision, stored, reported, chosen.storage_bytes);
    }
    let resizable = record_history(
        observer,
        &mut objects,
        stored,
        reported,
        chosen,
        revision,
        &input,
    );
    if let Some(policy) = objects.get_mut(&Object::NetworkPolicy)
        && let Some(namespace) = operator_namespace(observer, stored.key)
    {
        render::admit_operator_of(&namespace, policy);
    }
    if let Some(budget) = objects.get_mut(&Object::PodDisruptionBudget)
        && reported
            .brokers
            .iter()
            .any(|broker| fsm::claim_deleted_with_pod(broker).is_some())
    {
        // Stopping the broker would delete its volume, so block node drains too.
        budget["spec"]["maxUnavailable"] = json!(0);
        // A pod without its trimmer is not ready either.
        budget["spec"]["unhealthyPodEvictionPolicy"] = json!("IfHealthyBudget");
    }
    if let Some(map) = objects.get_mut(&Object::ConfigMap)
        && let Some(carry_over) = carry_over
    {
        map["metadata"]["annotations"][names::REPLACED] = carry_over;
    }
    if let Some(map) = objects.get_mut(&Object::ConfigMap)
        && input.capabilities.acls
        && input.spec.auth.enabled
    {
        add_acls(&observer.caches, &observer.memory, stored.cluster, map);
    }
    if let Some(map) = objects.get_mut(&Object::ConfigMap) {
        proxy::keep_served_certificate(&observer.caches, stored.key, &revision.spec.tls, map);
    }
    let risks = revision.risks(&input);
    let restart = restart_command(input.namespace, input.name);
    Desired {
        objects,
        resizable,
        access,
        outdated: (!risks.is_empty()).then_some(fsm::Outdated { risks, restart }),
    }
}

fn with_access(
    access: &Access,
    pod: &Template,
    input: &render::Input<'_>,
) -> BTreeMap<Object, Value> {
    let mut spec = Cow::Borrowed(input.spec);
    if let Some(held) = &access.held {
        held.apply_to(spec.to_mut(), input.closed);
    }
    let mut objects = render::cluster_with(
        pod,
        &render::Input {
            spec: &spec,
            ..*input
        },
    );
    for object in [Object::ConfigMap, Object::StatefulSet] {
        objects.entry(object).and_modify(|it| access.annotate(it));
    }
    objects
}

/// Adds the annotations of the spec history, and returns the revisions that can be resized.
fn record_history(
    observer: &Observer,
    objects: &mut BTreeMap<Object, Value>,
    stored: &Stored<'_>,
    reported: &Reported,
    chosen: &Chosen,
    revision: &Revision,
    input: &render::Input<'_>,
) -> Option<Resizable> {
    let resizable = Resizable::next(
        stored.history.resizable.as_ref(),
        stored.own_set(),
        objects.get(&Object::StatefulSet)?,
        &reported.brokers,
    );
    // A completed resize proves a spec, as a completed rollout does.
    let resized = stored
        .history
        .resizable
        .as_ref()
        .filter(|_| resizable.is_some())
        .zip(stored.own_set())
        .and_then(|(recorded, live)| {
            let current = live["status"]["updateRevision"].as_str()?;
            let brokers = reported.brokers.clone();
            let (brokers, pending) =
                recorded.observe(observer, stored.key, (live, current), brokers);
            pending.is_empty().then_some(brokers)
        });
    let proven = stored.history.next_proven(
        revision,
        input,
        stored.stateful_set.as_ref(),
        resized.as_ref().unwrap_or(&reported.brokers),
    );
    let versions = (stored.running().spec.release(), revision.spec.release());
    let upgrade_from = UpgradeFrom::next(
        stored.history.upgrade_from.as_ref(),
        versions,
        &reported.brokers,
    );
    // The history must survive a restart of the operator.
    for object in [Object::ConfigMap, Object::StatefulSet] {
        if let Some(object) = objects.get_mut(&object) {
            history::annotate(object, revision, proven, chosen.halt.as_ref());
            if let Some(resizable) = &resizable {
                object["metadata"]["annotations"][names::RESIZABLE] =
                    json!(json!(resizable).to_string());
            }
            if let Some(from) = &upgrade_from {
                object["metadata"]["annotations"][names::UPGRADE_FROM] =
                    json!(json!(from).to_string());
            }
        }
    }
    resizable
}

/// Returns the time of the last `kubectl rollout restart` from the pods, if they were orphaned. A
/// recreated StatefulSet without that annotation would restart them again.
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

/// Returns the operator's namespace. In plan-only mode, reads it from the live network policy.
fn operator_namespace(observer: &Observer, cluster: ObjectKey<'_>) -> Option<Arc<str>> {
    if !observer.reader.plan_only {
        return observer.settings.namespace.clone();
    }
    let policy = cached_object(&observer.caches, cluster, Object::NetworkPolicy)?;
    render::operator_of(&policy).map(Arc::from)
}

/// Returns the fields that a replacement StatefulSet inherits. They are recorded on the ConfigMap
/// before the old one is deleted, because the operator may restart in between.
fn carry_over(stored: &Stored<'_>, storage_bytes: u64) -> Option<Value> {
    match (stored.own_set(), &stored.stateful_set) {
        (Some(live), Some(set)) if !set.deleting => {
            let is_replaced = set.claim_bytes != storage_bytes
                || stored.creates_placeholders() != (stored.rebuild != Stage::Off);
            is_replaced.then(|| json!(merge::carry_over(live).to_string()))
        }
        _ => stored.carry_over.clone(),
    }
}

/// Adjusts the desired StatefulSet to the live pods, volume size and template.
fn adjust(
    set: &mut Value,
    revision: &Revision,
    stored: &Stored<'_>,
    reported: &Reported,
    storage_bytes: u64,
) {
    // A recreated StatefulSet must adopt all running brokers.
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
    if stored.rebuild != Stage::Off {
        set["spec"]["volumeClaimTemplates"][0]["spec"]["volumeName"] = json!(NO_VOLUME);
    }
    // The operator was downgraded and cannot render this generation of the template.
    if let Some(live) = stored
        .own_set()
        .filter(|_| revision.is_of_a_newer_operator())
    {
        set["spec"]["template"] = live["spec"]["template"].clone();
    }
}

pub(super) fn restart_command(namespace: &str, cluster: &str) -> String {
    let when = r#""$(date)""#;
    format!(
        "kubectl annotate rivvencluster {cluster} --namespace {namespace} --overwrite {}={when}",
        names::RESTARTED_AT
    )
}
