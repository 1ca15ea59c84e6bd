//! Puts together what is known of a cluster, in this order:
//!
//! | Stage | Result | Waits for |
//! |---|---|---|
//! | `observe` | its objects and their history, what its specs refer to, and what the brokers report | the API server, the brokers |
//! | `rivven_fsm::change` | the revision in force | |
//! | `checks` | the answers that this choice asks for | the API server, a Job |
//! | `resolve`, `render` | the desired objects | |
//! | `observe` | how the live objects differ, and the state of the brokers and their volumes | the API server, the kubelets |
//! | this folder | each group of the observation, from its file | the API server, the brokers |

mod objects;
mod recovery;
mod retention;
mod rollout;
mod security;
mod sidecars;
mod spec;
mod storage;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use rivven_fsm::cluster::plan::storage::Mounts;
use rivven_fsm::cluster::{self as fsm, Object};
use rivven_fsm::facts;
use rivven_fsm::reconcile::Meta;
use serde_json::Value;

use super::losses::Loss;
use super::observe::basis::Basis;
use super::observe::brokers::{list_members, query_brokers};
use super::observe::monitor::compare_monitor;
use super::observe::objects::compare_objects;
use super::observe::own_ca::{self, CaView, LiveCa};
use super::observe::protection::Protection;
use super::observe::references::read_references;
use super::observe::restore::observe_restore_job;
use super::observe::{cluster as live_cluster, disk, node, proxy, rebuild, topics, volumes};
use super::resolve::served::Served;
use super::resolve::workload::BrokerPods;
use super::resolve::{self, latest, request};
use super::revision::Revision;
use super::{checks, claim_metadata, render};
use crate::api::RivvenCluster;
use crate::broker::{BrokerAddress, Login, Member, Token};
use crate::k8s::error::ObserveError;
use crate::k8s::explain::explain_brokers;
use crate::names;
use crate::observer::Observer;

/// The observed state of a cluster, and the data that its steps need.
pub(crate) struct ClusterView {
    /// The input of the decision.
    pub observation: fsm::Observation,
    /// The objects rendered from the spec in force.
    pub desired: BTreeMap<Object, Value>,
    /// The live objects that they were compared with, with their `resourceVersion`.
    pub live: BTreeMap<Object, Value>,
    /// The member and the address of each desired or existing broker, by ordinal.
    pub members: Vec<(Member, BrokerAddress)>,
    /// Where clients inside Kubernetes connect.
    pub address: String,
    /// The claim to create for a single broker, while no StatefulSet exists.
    pub volume: Option<Box<PersistentVolumeClaim>>,
    /// What a completed rebuild could not restore.
    pub lost: Option<String>,
    /// A rebuild would bring the records of another cluster.
    pub rebuilds_from_other_cluster: bool,
    /// The token of the brokers' admin API.
    pub token: Option<Token>,
    /// The operator's broker login, to be stored with the token.
    pub login: Option<Login>,
    /// The cluster has the defaults of a new one, or gets them with its finalizer.
    pub has_new_defaults: bool,
    /// The hash of the requested spec's pod template.
    pub template: String,
    /// The metadata that claims lack, by their names.
    pub claim_patches: BTreeMap<String, Value>,
    /// The losses that the proxy reports.
    pub losses: Vec<Loss>,
    pub own_ca: Option<Box<CaView>>,
}

#[allow(
    clippy::too_many_lines,
    reason = "the order of the stages is best read in one piece"
)]
pub(crate) async fn observe(
    observer: &Observer,
    cluster: &RivvenCluster,
    meta: Meta,
) -> Result<ClusterView, ObserveError> {
    let live = live_cluster::read(observer, cluster).await?;
    let key = live.key;
    let proxy_certificate = Box::pin(proxy::poll(observer, key, meta.now)).await;
    let own_ca = Box::pin(own_ca::read(&observer.reader, &live)).await;
    let references = read_references(&observer.reader, key, live.specs(), live.own_set()).await;
    let reports = query_brokers(observer, &live).await;

    let (known, now) = (observer.known(), meta.now);
    let mut request = request::request(known, &live);
    let facts = request::facts(known, &live, &reports.brokers, now);
    let mut pods = BrokerPods::new(known, &live, &reports, &references, own_ca.as_ref(), now);
    latest::resolve(&pods, &mut request.revision);
    let (choice, check_job) =
        Box::pin(checks::answer(observer, &pods, &request.revision, &facts)).await;
    if choice.holds_restart || latest::is_being_checked(&request.revision, &live, &choice) {
        pods.hold_restart();
    }
    let revision = choice.in_force.as_ref().unwrap_or(&live.requested);
    let spec = &*revision.spec;
    let storage_bytes = resolve::objects::storage_bytes(&live, spec, &reports.brokers);
    let own_ca = own_ca.map(|it| compare_ca(&it, &pods, revision));
    let served = Served::of(&pods, spec, proxy_certificate.as_ref());
    let desired = resolve::objects::render(&pods, &choice, &served, storage_bytes);

    let (monitor, is_surplus) = compare_monitor(observer, key, &desired.objects).await;
    let mut desired = desired.with_surplus_monitor(is_surplus);
    let mut compared = compare_objects(
        observer,
        &live,
        &references,
        &reports,
        spec,
        &desired.objects,
    )
    .await;
    let (mut rebuild, backup) = rebuild::observe(known, &live, revision, now);
    let input = pods.input(revision);
    let set = desired.objects.get(&Object::StatefulSet);
    rebuild.refused_replacement = Box::pin(checks::replacement::refused_replacement(
        &observer.reader,
        &live,
        &rebuild,
        set,
    ))
    .await;
    let (restoring, restore_job) =
        observe_restore_job(observer, &live, backup.as_ref(), &input, set, storage_bytes).await?;
    compared.add(Object::ServiceMonitor, monitor, &mut desired.objects);
    compared.add(Object::ImageCheckJob, check_job, &mut desired.objects);
    compared.add(Object::RestoreJob, restore_job, &mut desired.objects);

    let in_force = choice.in_force.as_ref().map(|it| &*it.spec);
    let mut brokers = volumes::with_volumes(
        observer,
        &live,
        in_force,
        rebuild.is_for_single_broker(),
        storage_bytes,
        reports.brokers.clone(),
        now,
    )
    .await?;
    let set = live.stateful_set.as_ref();
    explain_brokers(
        &observer.caches,
        &observer.reader,
        &observer.memory,
        key,
        set,
        &mut brokers,
    )
    .await;
    proxy::add_fault(&observer.caches, key, &mut brokers, now);
    let disk = disk::observe(observer, &live, &reports.credentials, &mut brokers);
    let (brokers, resizes) = rollout::resizes(known, &live, &desired, brokers);
    let members = list_members(&observer.settings, key, &reports.credentials, &brokers);

    let values = spec::observe(&pods, &choice, &brokers, storage_bytes);
    let basis = Basis {
        observer,
        live: &live,
        now,
        spec: &values,
        brokers: &brokers,
        partitions: &reports.partitions,
        restore: restoring.restore.as_ref(),
    };
    let live_set = compared.live.get(&Object::StatefulSet);
    let protection = Protection::of(&basis, live_set);
    let claim_patches = claim_metadata::patches(&observer.caches, key, &brokers);
    let unlabelled = claim_patches.keys().cloned().collect();
    let rollout = rollout::observe(&basis, &choice, &desired, live_set, resizes);
    let rebuild = node::with_node(&basis, rebuild::with_size(rebuild, &live, &brokers)).await;
    let storage = storage::observe(&basis, spec, &protection, disk, unlabelled).await;
    let recovery = Box::pin(recovery::observe(
        &basis,
        &meta,
        rebuild,
        restoring.missing_pod,
    ))
    .await;
    let ca = own_ca.as_ref().map(|it| it.facts.clone());
    let security = security::observe(observer, &pods, spec, served, &desired.access, ca);

    let is_serving = basis.first_broker().is_some_and(facts::Broker::serves);
    let address = members.first().map(|(_, it)| it).filter(|_| is_serving);
    let load = sidecars::load(&basis, address, compared.token.as_ref()).await;
    let health = address.and_then(|it| observer.brokers.proxy_health(it));
    let topics = topics::observe(&basis, is_serving, health.as_ref());

    let mounts = Mounts {
        spec: &values,
        brokers: &brokers,
        storage: &storage,
        tls: &security.tls,
        canary: &recovery.canary,
    };
    if mounts.close_budget() {
        compared.close_budget(&basis, &mut desired.objects);
    }
    let observation = fsm::Observation {
        meta,
        deletion: spec::deletion(&pods, &choice),
        finalizer: live.has_finalizer(),
        admission: spec::admission(&basis, &choice, request.kept_size),
        objects: objects::observe(&basis, &choice, &desired, compared.presences),
        membership: live.membership(&reports.partitions),
        sidecars: sidecars::observe(&basis, &protection, health.as_ref(), load, topics.compacted),
        retention: retention::observe(&basis, topics.partitions),
        brokers,
        spec: values,
        rollout,
        storage,
        security,
        recovery,
    };
    Ok(ClusterView {
        observation,
        desired: desired.objects,
        live: compared.live,
        members,
        address: names::client_address(key.name, key.namespace, &observer.settings.domain),
        volume: restoring.volume,
        lost: restoring.lost,
        rebuilds_from_other_cluster: backup.is_some_and(|it| it.is_of_other_cluster),
        token: compared.token,
        login: compared.login,
        has_new_defaults: live.has_new_defaults,
        template: choice.rollout_id,
        claim_patches,
        losses: Loss::of(health.as_ref()),
        own_ca,
    })
}

/// Only the first certificate is issued before its spec is in force.
fn compare_ca(own_ca: &LiveCa, pods: &BrokerPods<'_>, in_force: &Revision) -> Box<CaView> {
    let requested = &pods.live.requested;
    let mut spec = in_force.spec.clone();
    if !spec.tls.uses_own_ca() {
        spec.tls = Some(requested.spec.tls.clone())
            .filter(|it| it.uses_own_ca() && !own_ca.has_certificate())
            .unwrap_or_default();
    }
    let input = render::Input {
        spec: &spec,
        ..pods.input(in_force)
    };
    Box::new(own_ca.compare(pods.known.memory, pods.live, &input))
}
