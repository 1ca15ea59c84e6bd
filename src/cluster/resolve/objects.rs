//! Renders the desired objects of the spec in force. Reads only caches.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;
use rivven_contract::versions::is_tested;
use rivven_fsm::change::{Choice, Revision as _, Workload};
use rivven_fsm::cluster::rebuild::{NO_VOLUME, Stage};
use rivven_fsm::cluster::{self as fsm, Object};
use rivven_fsm::facts;
use rivven_fsm::status::Reason;
use serde_json::{Value, json};

use super::access::{self, Access};
use super::acls::add_acls;
use super::resize::Resizable;
use super::served::Served;
use super::workload::BrokerPods;
use crate::annotations::{self, Annotations};
use crate::api::RivvenClusterSpec;
use crate::api::quantity::bytes;
use crate::cluster::observe::brokers::BrokerReports;
use crate::cluster::observe::cluster::LiveCluster;
use crate::cluster::observe::live::cached_object;
use crate::cluster::revision::Revision;
use crate::cluster::{history, lost_records, render};
use crate::k8s::key::ObjectKey;
use crate::k8s::pod::RESTARTED;
use crate::k8s::pod_spec::Template;
use crate::k8s::{merge, object, stateful_set, volume};
use crate::names;
use crate::observer::Known;
use crate::shared::brokers::broker_pod;
use crate::shared::canary;

/// The desired objects. Empty if no spec is in force or the cluster is being deleted.
#[derive(Default)]
pub(crate) struct DesiredObjects {
    pub(crate) objects: BTreeMap<Object, Value>,
    /// The risks of running pods of an older generation, until the brokers restart.
    pub(crate) outdated: Option<facts::Outdated>,
    pub(crate) outdated_image: Option<String>,
    pub(crate) resizable: Option<Resizable>,
    pub(crate) access: Access,
}

impl DesiredObjects {
    /// Keeps a surplus `ServiceMonitor` recorded on the ConfigMap while it `may_exist`.
    pub(crate) fn with_surplus_monitor(mut self, may_exist: bool) -> Self {
        if may_exist && let Some(map) = self.objects.get_mut(&Object::ConfigMap) {
            object::edit(map, |map: &mut ConfigMap| {
                map.metadata
                    .store(annotations::UNWATCHED, Object::ServiceMonitor.kind());
            });
        }
        self
    }
}

/// Returns the desired volume size: from the spec in force, from automatic expansion or from a rebuild.
pub(crate) fn storage_bytes(
    live: &LiveCluster<'_>,
    spec: &RivvenClusterSpec,
    brokers: &[facts::Broker],
) -> u64 {
    let requested = bytes(&spec.storage.size).unwrap_or(0);
    let size = fsm::plan::storage::size(
        requested,
        spec.auto_expand().as_ref(),
        spec.replicas,
        brokers,
    );
    match live.rebuild {
        Stage::Rebuilding { bytes, .. } => size.max(bytes),
        _ => size,
    }
}

pub(crate) fn render(
    pods: &BrokerPods<'_>,
    choice: &Choice<Revision>,
    served: &Served,
    storage_bytes: u64,
) -> DesiredObjects {
    let BrokerPods { known, live, .. } = *pods;
    let (Some(revision), None) = (&choice.in_force, live.deletion()) else {
        return DesiredObjects::default();
    };
    let input = pods.input(revision);
    let is_single = !input.capabilities.clustering;
    let carry_over = carry_over(live, is_single, storage_bytes);
    let mut pod = pods.template(revision);
    if carry_over.is_none()
        && let Some(at) = restarted_by_kubectl(pods)
    {
        pod.metadata
            .annotations
            .get_or_insert_default()
            .insert(RESTARTED.to_owned(), at);
    }
    let access = access::resolve(pods, revision);
    let mut objects = with_access(&access, pod, &input);
    if revision.options.trimmer_image.is_some() {
        render::trimmer::publish_unready_pod(&mut objects);
    }
    adjust(&mut objects.stateful_set, revision, pods, storage_bytes);
    let resizable = record_history(&mut objects, pods, choice);
    adjust_budget(&mut objects, &input, pods);
    let map = &mut objects.config_map;
    map.metadata
        .store_any(annotations::REPLACED, carry_over.as_ref());
    lost_records::copy(live, &mut map.metadata);
    // The files of an untested version may have another layout.
    if revision.needs().check {
        let is_expected =
            canary::recorded(live.cluster).created && is_tested(revision.spec.release());
        let data = map.data.get_or_insert_default();
        data.insert(names::EXPECTS_RECORDS_KEY.into(), is_expected.to_string());
    }
    if input.capabilities.acls && input.spec.auth.enabled {
        add_acls(known.caches, known.memory, live.cluster, map);
    }
    served.publish(&mut objects, &input);

    let mut objects = objects.into_json();
    objects.extend(corrected_certificate(pods, choice).map(|it| (Object::Certificate, it)));
    objects.retain(|object, _| known.settings.allowed.has(*object));
    if let Some(policy) = objects.get_mut(&Object::NetworkPolicy) {
        // A rehearsal has the live records, and the live cluster's mesh policy does not select it.
        if live.cluster.labels().contains_key(names::REHEARSAL_OF) {
            render::restrict_tunnel(policy);
        }
        if let Some(namespace) = operator_namespace(known, live.key) {
            render::admit_operator_of(&namespace, policy);
        }
    }
    let risks = revision.risks(&input);
    let own_image = known.settings.backup_image.as_deref();
    let outdated_image = own_image.and_then(|it| revision.options.outdated_image(it));
    let is_outdated = !risks.is_empty() || outdated_image.is_some();
    let restart = names::restart_command(input.namespace, input.name);
    DesiredObjects {
        objects,
        resizable,
        access,
        outdated_image: outdated_image.cloned(),
        outdated: is_outdated.then_some(facts::Outdated { risks, restart }),
    }
}

fn adjust_budget(objects: &mut render::Objects, input: &render::Input<'_>, pods: &BrokerPods<'_>) {
    let (spec, live, reports) = (input.spec, pods.live, pods.reports);
    let Some(budget) = objects.budget.as_mut().and_then(|it| it.spec.as_mut()) else {
        return;
    };
    let settings = spec.pod_disruption_budget.unwrap_or_default();
    // The spec is ahead while scaling. Its number would let a drain evict several brokers, or block the
    // rollout that a scale-out waits for.
    let brokers = match &live.stateful_set {
        // Further pods are unrelated brokers, which the operator stops.
        _ if !input.capabilities.clustering => spec.replicas,
        Some(set) if set.replicas > 0 => set.replicas,
        _ => initial_replicas(spec, reports),
    };
    let requested = settings.enabled.then_some(settings.max_unavailable);
    let Some(desired) = fsm::Budget::desired(requested, &reports.brokers, &reports.partitions)
    else {
        objects.budget = None;
        return;
    };
    render::allow_evictions(budget, desired.max_unavailable, brokers);
    if desired.protects_unready_pods {
        budget.unhealthy_pod_eviction_policy = Some("IfHealthyBudget".into());
    }
}

/// A recreated StatefulSet must adopt all running brokers.
fn initial_replicas(spec: &RivvenClusterSpec, reports: &BrokerReports) -> u32 {
    let running = reports.brokers.iter().filter(|broker| broker.pod.is_some());
    running
        .map(|broker| broker.ordinal + 1)
        .fold(spec.replicas, u32::max)
}

fn with_access(access: &Access, pod: Template, input: &render::Input<'_>) -> render::Objects {
    let mut spec = Cow::Borrowed(input.spec);
    if let Some(held) = &access.held {
        held.apply_to(spec.to_mut());
    }
    let mut objects = render::cluster_with(
        pod,
        &render::Input {
            spec: &spec,
            ..*input
        },
    );
    if access.held.as_ref().is_some_and(|it| it.is_blocked) {
        objects.block_external_access();
    }
    for record in objects.records() {
        access.annotate(record);
    }
    objects
}

/// Adds the annotations of the spec history, and returns the revisions that can be resized.
fn record_history(
    objects: &mut render::Objects,
    pods: &BrokerPods<'_>,
    choice: &Choice<Revision>,
) -> Option<Resizable> {
    let live = pods.live;
    let recorded = live.recorded(Resizable::ANNOTATION);
    let brokers = &pods.reports.brokers;
    let resizable = Resizable::next(
        recorded.as_ref(),
        live.own_set(),
        &objects.stateful_set,
        brokers,
        || pods.template(live.running()).into(),
    );
    // A completed resize proves a spec, as a completed rollout does.
    let resized = recorded
        .filter(|_| resizable.is_some())
        .zip(live.own_set())
        .and_then(|(recorded, set)| {
            let current = stateful_set::update_revision(set)?;
            let (brokers, pending) =
                recorded.compare(pods.known, live.key, set, current, brokers.clone());
            pending.is_empty().then_some(brokers)
        });
    let next = choice.next_history(
        pods,
        live.stateful_set.as_ref(),
        resized.as_ref().unwrap_or(brokers),
    );
    for record in objects.records() {
        history::write(record, &next);
        record.store_any(Resizable::ANNOTATION, resizable.as_ref());
    }
    resizable
}

/// Returns the Certificate of a spec that is refused only for what its Secret holds. Without it, a corrected
/// issuer or name would never replace that content.
fn corrected_certificate(pods: &BrokerPods<'_>, choice: &Choice<Revision>) -> Option<Value> {
    match choice.admission.refusals() {
        [only]
            if matches!(
                only.reason,
                Reason::CertificateInvalid | Reason::CertificateNotTrusted
            ) =>
        {
            render::tls::certificate(&pods.input(&pods.live.requested))
        }
        _ => None,
    }
}

/// Returns the time of the last `kubectl rollout restart` from the pods, if they were orphaned. A
/// recreated StatefulSet without that annotation would restart them again.
fn restarted_by_kubectl(pods: &BrokerPods<'_>) -> Option<String> {
    let BrokerPods { known, live, .. } = *pods;
    let brokers = pods
        .reports
        .brokers
        .iter()
        .filter(|_| live.live_set.is_none());
    let orphans = brokers.filter_map(|it| broker_pod(known.caches, live.key, it.ordinal));
    orphans
        .filter_map(|pod| pod.annotations().get(RESTARTED).cloned())
        .max()
}

/// Returns the operator's namespace. In plan-only mode, reads it from the live network policy.
fn operator_namespace(known: Known<'_>, cluster: ObjectKey<'_>) -> Option<Arc<str>> {
    if !known.plan_only {
        return known.settings.namespace.clone();
    }
    let policy = cached_object(known.caches, cluster, Object::NetworkPolicy)?;
    render::operator_of(&policy).map(Arc::from)
}

/// Returns the fields that a replacement StatefulSet inherits. They are recorded on the ConfigMap
/// before the old one is deleted, because the operator may restart in between.
fn carry_over(live: &LiveCluster<'_>, is_single: bool, storage_bytes: u64) -> Option<Value> {
    match (live.own_set(), &live.stateful_set) {
        (Some(own), Some(set)) if !set.deleting => {
            let is_outdated = set.claim_bytes != storage_bytes || live.creates_placeholders();
            let is_replaced = live.has_unprotected_volume(is_single) || (!is_single && is_outdated);
            is_replaced.then(|| merge::carry_over(&json!(own)))
        }
        _ => live.own_map()?.metadata.load(annotations::REPLACED),
    }
}

/// Adjusts the desired StatefulSet to the live pods, volume size and template.
fn adjust(set: &mut StatefulSet, revision: &Revision, pods: &BrokerPods<'_>, storage_bytes: u64) {
    let (live, reports) = (pods.live, pods.reports);
    let spec = set.spec.get_or_insert_default();
    spec.replicas = Some(initial_replicas(&revision.spec, reports).cast_signed());
    let claims = spec.volume_claim_templates.iter_mut().flatten();
    for claim in claims.flat_map(|it| &mut it.spec) {
        if storage_bytes != bytes(&revision.spec.storage.size).unwrap_or(0) {
            claim.resources = Some(volume::storage(facts::quantity(storage_bytes)));
        }
        if !revision.capabilities().clustering {
            claim.volume_name = Some(NO_VOLUME.to_owned());
        }
    }
    // The operator was downgraded and cannot render this generation of the template.
    if revision.options.is_of_a_newer_operator()
        && let Some(template) = live.own_set().and_then(stateful_set::template)
    {
        spec.template.clone_from(template);
    }
}
