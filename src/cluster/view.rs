//! Puts together what is known of a cluster, in this order:
//!
//! | Stage | Result | Waits for |
//! |---|---|---|
//! | `observe` | its objects and their history, what its specs refer to, and what the brokers report | the API server, the brokers |
//! | `rivven_fsm::change` | the revision in force | |
//! | `checks` | the answers that this choice asks for | the API server, a Job |
//! | `resolve`, `render` | the desired objects | |
//! | `observe` | how the live objects differ, and the state of volumes, restore and node | the API server, the kubelets |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use rivven_fsm::change::{Choice, Workload};
use rivven_fsm::cluster::canary::Canary;
use rivven_fsm::cluster::{self as fsm, Object};
use serde_json::Value;

use super::observe::brokers::{list_members, query_brokers};
use super::observe::cluster::{LiveCluster, policy};
use super::observe::dependents::list_dependents;
use super::observe::monitor::compare_monitor;
use super::observe::objects::{compare_budget, compare_objects};
use super::observe::own_ca::{self, CaView, LiveCa};
use super::observe::references::read_references;
use super::observe::restore::observe_restore_job;
use super::observe::{
    cluster as live_cluster, disk, expansions, node, proxy, rebuild, trimmer, volumes,
};
use super::optional::Optional;
use super::resolve::objects::{self, DesiredObjects};
use super::resolve::served::Served;
use super::resolve::workload::BrokerPods;
use super::resolve::{latest, request, resize};
use super::revision::Revision;
use super::{checks, render};
use crate::annotations::{self, Annotations};
use crate::api::common::release;
use crate::api::{RivvenCluster, RivvenClusterSpec};
use crate::broker::{BrokerAddress, Login, Member, Token};
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::explain::explain_brokers;
use crate::k8s::status::CommonStatus;
use crate::k8s::{merge, object, stateful_set};
use crate::names;
use crate::observer::Observer;
use crate::shared::brokers::broker_pod;
use crate::shared::canary;

/// The observed state of a cluster, and the data that its steps need.
pub struct ClusterView {
    /// The input of the decision.
    pub observation: fsm::Observation,
    /// The other input of the decision.
    pub operations: fsm::Operations,
    /// The objects rendered from the spec in force.
    pub desired: BTreeMap<Object, Value>,
    /// The live objects that they were compared with, with their `resourceVersion`.
    pub live: BTreeMap<Object, Value>,
    /// The member and the address of each desired or existing broker, by ordinal.
    pub members: Vec<(Member, BrokerAddress)>,
    /// The desired volume claim to restore a backup to.
    pub volume: Option<Value>,
    /// What a completed rebuild could not restore.
    pub lost: Option<String>,
    /// The token of the brokers' admin API.
    pub token: Option<Token>,
    /// The operator's broker login, to be stored with the token.
    pub login: Option<Login>,
    /// The cluster has the defaults of a new one, or gets them with its finalizer.
    pub has_new_defaults: bool,
    /// The hash of the requested spec's pod template.
    pub template: String,
}

/// Observes a cluster.
pub async fn observe_cluster(
    observer: &Observer,
    cluster: &RivvenCluster,
    now: DateTime<Utc>,
) -> Result<ClusterView, ObserveError> {
    let (view, _) = observe_with_ca(observer, cluster, now).await?;
    Ok(view)
}

/// Also returns what the steps of the operator's CA need.
pub(super) async fn observe_with_ca(
    observer: &Observer,
    cluster: &RivvenCluster,
    now: DateTime<Utc>,
) -> Result<(ClusterView, Option<Box<CaView>>), ObserveError> {
    // On the heap, because the state of all stages would be part of every caller's future.
    Box::pin(observe_in_stages(observer, cluster, now)).await
}

async fn observe_in_stages(
    observer: &Observer,
    cluster: &RivvenCluster,
    now: DateTime<Utc>,
) -> Result<(ClusterView, Option<Box<CaView>>), ObserveError> {
    let live = live_cluster::read(observer, cluster).await?;
    let key = live.key;
    let proxy_certificate = Box::pin(proxy::poll(observer, key, now)).await;
    let own_ca = Box::pin(own_ca::read(&observer.reader, &live)).await;
    let references = read_references(&observer.reader, key, live.specs(), live.own_set()).await;
    let reports = query_brokers(observer, &live).await;

    let known = observer.known();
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
    let storage_bytes = objects::storage_bytes(&live, spec, &reports.brokers);
    let own_ca = own_ca.map(|it| compare_ca(&it, &pods, revision));
    let served = Served::of(&pods, spec, proxy_certificate.as_ref(), now);
    let desired = objects::render(&pods, &choice, &served, storage_bytes);

    let (monitor, is_surplus) = compare_monitor(observer, key, &desired.objects).await;
    let mut desired = desired.with_surplus_monitor(is_surplus);
    let mut objects = compare_objects(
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
        set,
    ))
    .await;
    let (restoring, restore_job) =
        observe_restore_job(observer, &live, backup.as_ref(), &input, set, storage_bytes).await?;
    objects.add(Object::ServiceMonitor, monitor, &mut desired.objects);
    objects.add(Object::ImageCheckJob, check_job, &mut desired.objects);
    objects.add(Object::RestoreJob, restore_job, &mut desired.objects);

    let in_force = choice.in_force.as_ref().map(|it| &*it.spec);
    let mut brokers = volumes::with_volumes(
        observer,
        &live,
        in_force,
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
    let live_set = objects.live.get(&Object::StatefulSet);
    let (brokers, mut operations) =
        observe_operations(observer, &pods, spec, &desired, live_set, brokers);
    operations.refusals.clone_from(&choice.refusals);
    operations.spec_notes.clone_from(&choice.notes);
    operations.unproven.clone_from(&choice.unproven);
    operations.rebuild = rebuild::with_size(rebuild, &live, &brokers);
    operations.outdated_image = desired.outdated_image;
    operations.kept_size = request.kept_size;
    operations.missing_restore_pod = restoring.missing_pod;
    operations.certificate = served.validity;
    operations.tls = served.facts;
    operations.tls.own_ca = own_ca.as_ref().map(|it| it.facts.clone());
    Box::pin(node::observe(
        observer,
        &live,
        &brokers,
        &mut operations.rebuild,
    ))
    .await;

    let mut observation = fsm::Observation {
        restore: restoring.restore,
        objects: objects.presences,
        storage_bytes,
        ..observation(&pods, &choice, brokers, now)
    };
    if let Some(set) = &mut observation.stateful_set {
        set.outdated = desired.outdated;
    }
    operations.provisioning.overdue =
        volumes::overdue_claims(observer, key.namespace, &observation).await;
    operations.expansions = Box::pin(expansions::observe(observer, key, &observation)).await;
    let mut view = ClusterView {
        members: list_members(
            &observer.settings,
            key,
            &reports.credentials,
            &observation.brokers,
        ),
        observation,
        operations,
        desired: desired.objects,
        live: objects.live,
        volume: restoring.volume,
        lost: restoring.lost,
        token: objects.token,
        login: objects.login,
        has_new_defaults: live.has_new_defaults,
        template: choice.rollout_id,
    };
    protect_mounts(observer, &live, &mut view);
    Optional {
        memory: &observer.memory,
        cluster,
        desired: &view.desired,
    }
    .omit_refused(&mut view.observation.objects);
    Ok((view, own_ca))
}

/// Closes the disruption budget while no new pod could mount a volume. That is known only after the objects were
/// rendered and compared.
fn protect_mounts(observer: &Observer, live: &LiveCluster<'_>, view: &mut ClusterView) {
    const BUDGET: Object = Object::PodDisruptionBudget;
    let mut recorded = Canary::default();
    recorded.recorded = canary::recorded(live.cluster);
    let must_close = fsm::Budget::protects_mount(&view.observation, &view.operations, &recorded);
    let Some(desired) = view.desired.get_mut(&BUDGET).filter(|_| must_close) else {
        return;
    };
    object::edit(desired, |it: &mut PodDisruptionBudget| {
        render::allow_evictions(
            it.spec.get_or_insert_default(),
            0,
            view.observation.replicas,
        );
    });
    let compared = view
        .observation
        .objects
        .iter_mut()
        .find(|it| it.0 == BUDGET);
    if let Some(((_, presence), found)) = compared.zip(view.live.get(&BUDGET)) {
        *presence = compare_budget(&observer.memory, desired, found, live.key.uid);
    }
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

/// Also returns the brokers, because a pod that is resized in place counts as up to date.
fn observe_operations(
    observer: &Observer,
    pods: &BrokerPods<'_>,
    spec: &RivvenClusterSpec,
    desired: &DesiredObjects,
    live_set: Option<&Value>,
    mut brokers: Vec<fsm::Broker>,
) -> (Vec<fsm::Broker>, fsm::Operations) {
    let live = pods.live;
    let mut operations = fsm::Operations {
        disk: disk::observe(observer, live, &pods.reports.credentials, &mut brokers),
        provisioning: volumes::provisioning(&observer.caches, live, spec),
        urgent_restarts: urgent_restarts(&observer.caches, live, &brokers),
        changes_version: changes_version(live),
        stopped: live.cluster.spec.stopped,
        ..fsm::Operations::default()
    };
    if let Some(before) = &live.history.accepted
        && !before.capabilities().clustering
    {
        operations.lost_safeguards =
            fsm::admission::lost_safeguards(before.spec.release(), spec.release());
    }
    operations.is_access_pending = desired.access.is_pending || desired.access.held.is_some();
    operations.logins_ended = desired.access.confirmation(live);
    operations.logins_ended_id = desired.access.logins_ended.map(|it| it.to_string());
    operations.trimmer = trimmer::observe(observer, live);
    operations.without_resizer = volumes::without_resizer(&observer.caches, live.key, &brokers);
    if let Some(set) = desired.objects.get(&Object::StatefulSet)
        && let Some(own) = live.own_set()
    {
        operations.same_template = live_set.is_some_and(|it| merge::has_template(set, it));
        if let Some(resizable) = &desired.resizable
            && let Some(current) = stateful_set::update_revision(own)
        {
            let desired = object::typed(set);
            let set = resize::as_admitted(&desired, own);
            (brokers, operations.resizes) =
                resizable.compare(observer.known(), live.key, set, current, brokers);
            if !resize::is_written(stateful_set::template(&desired), own) {
                let upcoming = resizable.upcoming(observer.known(), live.key, set, &brokers);
                operations.resizes.extend(upcoming);
            }
        }
    }
    (brokers, operations)
}

/// Compares the images, because a broker that does not answer reports no version.
fn changes_version(live: &LiveCluster<'_>) -> bool {
    fn version(pod: &PodSpec) -> Option<&str> {
        let broker = pod
            .containers
            .iter()
            .find(|it| it.name == names::CONTAINER)?;
        broker.image.as_deref().map(|it| release(it, it))
    }
    let running = live.first_pod.as_ref().and_then(|it| it.spec.as_ref());
    let next = live.own_set().and_then(stateful_set::pod_spec);
    running
        .zip(next)
        .is_some_and(|(running, next)| version(running) != version(next))
}

/// Returns the brokers that await a restart that a user requested regardless of maintenance windows.
fn urgent_restarts(
    caches: &Caches,
    live: &LiveCluster<'_>,
    brokers: &[fsm::Broker],
) -> BTreeSet<u32> {
    let annotations = live.cluster.annotations();
    let requested = annotations.load(annotations::RESTARTED_AT);
    let is_urgent = requested.is_some_and(|it| !it.is_empty())
        && annotations.load(annotations::RESTART_NOW) == requested;
    let awaits_restart = |ordinal: &u32| {
        let Some(pod) = broker_pod(caches, live.key, *ordinal) else {
            return false;
        };
        let own = pod.annotations();
        (own.load(annotations::RESTART)
            && own
                .load(annotations::RESTART_NOW)
                .is_some_and(|it| it == "true"))
            || (is_urgent && pod.annotations().load(annotations::RESTARTED_AT) != requested)
    };
    brokers
        .iter()
        .map(|it| it.ordinal)
        .filter(awaits_restart)
        .collect()
}

/// `reclaimPolicy: Delete` waits with the edit that brought it. No pod is checked during a deletion, so a
/// changed one counts as refused.
fn deletion(pods: &BrokerPods<'_>, choice: &Choice<Revision>) -> Option<fsm::Deletion> {
    let mut deletion = pods.live.deletion()?;
    if let (Some(accepted), Some(in_force)) = (&pods.live.history.accepted, &choice.in_force)
        && deletion.reclaim == fsm::ReclaimPolicy::Delete
    {
        let has_same_pod = pods.changed_fields(accepted, in_force).is_empty();
        let applied = if has_same_pod { in_force } else { accepted };
        deletion.reclaim = policy(applied.spec.storage.reclaim_policy);
    }
    Some(deletion)
}

/// Returns the observation without what depends on the desired objects.
fn observation(
    pods: &BrokerPods<'_>,
    choice: &Choice<Revision>,
    brokers: Vec<fsm::Broker>,
    now: DateTime<Utc>,
) -> fsm::Observation {
    let live = pods.live;
    let cluster = live.cluster;
    let caches = pods.known.caches;
    let deletion = deletion(pods, choice);
    let spec = &choice.in_force.as_ref().unwrap_or(&live.requested).spec;
    let certificate = pods.certificate(spec);
    let serves_tls = live
        .first_pod
        .as_ref()
        .is_some_and(|it| it.annotations().has(annotations::TLS_PROXY));
    fsm::Observation {
        seen_at: now,
        recorded: cluster.phase(),
        deletion,
        finalizer: live.has_finalizer(),
        paused: cluster.spec.paused,
        adopt_volumes: cluster.annotations().load(annotations::ADOPT_VOLUMES),
        windows: spec.windows(),
        min_ready: Duration::from_secs(spec.min_ready_seconds.into()),
        replicas: spec.replicas,
        rebalance: spec.rebalance,
        exposure: spec.exposure(),
        scale_in: policy(spec.storage.scale_in_policy),
        storage_bytes: 0,
        auto_expand: spec.auto_expand(),
        certificate: (spec.tls.enabled || serves_tls).then(|| fsm::Certificate {
            awaited: certificate.awaited(),
            ends_soon: certificate.ends_soon,
        }),
        capabilities: match &choice.in_force {
            Some(in_force) => in_force.as_reported(&brokers),
            None => live.requested.capabilities(),
        },
        dependents: if deletion.is_some() {
            list_dependents(caches, live.cluster)
        } else {
            Vec::new()
        },
        formed: live.is_formed(),
        stateful_set: live.stateful_set.clone().map(|set| fsm::StatefulSet {
            proven: choice.can_roll_back,
            ..set
        }),
        restore: None,
        moves: live.moves.clone(),
        admission: choice.admission.clone(),
        objects: Vec::new(),
        partitions: pods.reports.partitions.clone(),
        brokers,
    }
}
