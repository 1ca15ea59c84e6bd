//! Puts together what is known of a cluster. After the `stages`, each group of the observation comes from its file.

mod objects;
mod recovery;
mod retention;
mod rollout;
mod security;
mod sidecars;
mod spec;
mod stages;
mod storage;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use rivven_fsm::cluster::plan::storage::Mounts;
use rivven_fsm::cluster::{self as fsm, Object};
use rivven_fsm::facts;
use rivven_fsm::reconcile::Meta;
use serde_json::Value;

use self::stages::{Brokers, Chosen, Found, Objects};
use super::claim_metadata;
use super::losses::Loss;
use super::observe::basis::Basis;
use super::observe::brokers::list_members;
use super::observe::own_ca::CaView;
use super::observe::protection::Protection;
use super::observe::{cluster as live_cluster, rebuild, topics};
use crate::api::RivvenCluster;
use crate::broker::{BrokerAddress, Login, Member, Token};
use crate::k8s::error::ObserveError;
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

pub(crate) async fn observe(
    observer: &Observer,
    cluster: &RivvenCluster,
    meta: Meta,
) -> Result<ClusterView, ObserveError> {
    let live = live_cluster::read(observer, cluster).await?;
    let found = stages::read(observer, &live, meta.now).await;
    let (chosen, check_job) = stages::choose(&found).await;
    let objects = stages::compare(&found, &chosen, check_job).await?;
    let brokers = stages::brokers(&found, &chosen, &objects).await?;
    Ok(Box::pin(assemble(meta, &found, &chosen, objects, brokers)).await)
}

async fn assemble(
    meta: Meta,
    found: &Found<'_>,
    chosen: &Chosen<'_>,
    objects: Objects,
    brokers: Brokers,
) -> ClusterView {
    let (observer, reports) = (found.observer, &found.reports);
    let (brokers, disk, resizes) = (brokers.all, brokers.disk, brokers.resizes);
    let (mut desired, mut compared) = (objects.desired, objects.compared);
    let (restoring, own_ca) = (objects.restoring, objects.own_ca);
    let Chosen { pods, choice, .. } = chosen;
    let (live, key, revision) = (pods.live, pods.live.key, chosen.revision());
    let (spec, now) = (&*revision.spec, meta.now);
    let members = list_members(&observer.settings, key, &reports.credentials, &brokers);

    let values = spec::observe(pods, choice, &brokers, chosen.storage_bytes);
    let basis = Basis {
        observer,
        live,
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
    let rollout = rollout::observe(&basis, choice, &desired, live_set, resizes);
    let rebuild = rebuild::observe(
        &basis,
        revision,
        objects.backup,
        objects.refused_replacement,
    )
    .await;
    let storage = storage::observe(&basis, spec, &protection, disk, unlabelled).await;
    let recovery = Box::pin(recovery::observe(
        &basis,
        &meta,
        rebuild,
        restoring.missing_pod,
    ))
    .await;
    let ca = own_ca.as_ref().map(|it| it.facts.clone());
    let security = security::observe(observer, pods, spec, objects.served, &desired.access, ca);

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
        deletion: spec::deletion(pods, choice),
        finalizer: live.has_finalizer(),
        admission: spec::admission(&basis, choice, chosen.kept_size.clone()),
        objects: objects::observe(&basis, choice, &desired, compared.presences),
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
    ClusterView {
        observation,
        desired: desired.objects,
        live: compared.live,
        members,
        address: names::client_address(key.name, key.namespace, &observer.settings.domain),
        volume: restoring.volume,
        lost: restoring.lost,
        rebuilds_from_other_cluster: objects.rebuilds_from_other_cluster,
        token: compared.token,
        login: compared.login,
        has_new_defaults: live.has_new_defaults,
        template: choice.rollout_id.clone(),
        claim_patches,
        losses: Loss::of(health.as_ref()),
        own_ca,
    }
}
