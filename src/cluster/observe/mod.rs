//! Observes a cluster in stages. Each stage returns a value, which later ones read or consume.
//!
//! | Stage | Result | Waits for |
//! |---|---|---|
//! | `stored` | the StatefulSet and the spec history | the API server, on a cache miss |
//! | `rollback` | whether the last spec that ran could still start | the API server, if the broker is down |
//! | `proxy` | whether the certificate has changed | the TLS proxy |
//! | `references` | each referenced Secret and ConfigMap | the API server |
//! | `brokers` | health, membership and partitions | the brokers |
//! | `admission` | the spec in force | |
//! | `pod_check` | whether a changed pod can start; if not, the running spec stays | the API server |
//! | `version_check` | whether the image of a new cluster can form one | the broker of a Job |
//! | `desired` | the desired objects | |
//! | `monitor`, `objects`, `restore`, `volumes` | the live state | the API server, the kubelets |
//! | `node` | whether the node of a single broker has failed | the API server, if the broker is down |
//! | `k8s::explain` | why pods and volumes are missing | the API server, if any are |
//!
//! A failed read is passed on (`Presence::Unknown`, `Answer::Missing`) and treated as unsafe.

mod access;
pub(crate) mod acls;
mod admission;
mod brokers;
pub(crate) mod canary;
mod certificate;
pub(crate) mod conditions;
pub(super) mod default_image;
mod dependents;
mod desired;
mod external;
mod failed_start;
pub(crate) mod history;
pub(crate) mod live;
mod monitor;
mod node;
mod objects;
mod pod_check;
mod pod_check_job;
pub(crate) mod protection;
mod proxy;
mod rebuild;
mod references;
pub(super) mod resize;
mod restore;
mod revision;
mod rollback;
mod stored;
mod trimmer;
mod version_check;
pub(crate) mod volumes;

use std::collections::BTreeMap;
use std::time::Duration;

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::cluster::{self as fsm, Object};
use serde_json::Value;

use self::admission::{Chosen, Outcome, choose};
use self::brokers::{Reported, list_members, query_brokers};
use self::dependents::list_dependents;
use self::desired::{Desired, render_desired};
use self::monitor::compare_monitor;
use self::objects::{Compared, combine, compare_objects};
use self::references::read_references;
use self::restore::{Restoring, observe_restore_job};
use self::stored::{Stored, policy, read_stored};
use self::volumes::with_volumes;
use super::render;
use crate::api::RivvenCluster;
use crate::broker::{BrokerAddress, Login, Member, Token};
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::explain::explain_brokers;
use crate::k8s::merge;
use crate::k8s::status::CommonStatus;
use crate::names;
use crate::observer::{Observer, Settings};
use crate::shared::brokers::broker_pod;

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
    /// Clients in other namespaces are denied unless the spec lists them.
    pub closed: bool,
    /// The hash of the requested spec's pod template.
    pub template: String,
}

/// Observes a cluster.
pub async fn observe_cluster(
    observer: &Observer,
    cluster: &RivvenCluster,
    now: DateTime<Utc>,
) -> Result<ClusterView, ObserveError> {
    // On the heap, because the state of all stages would be part of every caller's future.
    Box::pin(observe_in_stages(observer, cluster, now)).await
}

async fn observe_in_stages(
    observer: &Observer,
    cluster: &RivvenCluster,
    now: DateTime<Utc>,
) -> Result<ClusterView, ObserveError> {
    let mut stored = read_stored(observer, cluster, now).await?;
    let no_hashes = BTreeMap::new();
    let input = render_input(&observer.settings, &stored, &no_hashes);
    if Box::pin(rollback::cannot_start(observer, &stored, &input, now)).await {
        (stored.history.is_proven_broken, stored.history.halt) = (true, None);
    }
    Box::pin(proxy::poll(observer, stored.key, now)).await;
    let references = read_references(&observer.reader, stored.key, stored.specs()).await;
    let reported = query_brokers(observer, &stored).await;

    let hashes = references.hashes(stored.own_set());
    let input = render_input(&observer.settings, &stored, &hashes);
    let allowed = &observer.settings.allowed;
    let choose = |checked: &Outcome| {
        choose(
            &stored,
            &references,
            &reported,
            allowed,
            checked,
            &input,
            now,
        )
    };
    let mut chosen = choose(&Outcome::default());
    let checked = Box::pin(pod_check::observe(observer, &stored, &chosen, &input, now)).await;
    if checked.outcome != Outcome::default() {
        chosen = choose(&checked.outcome);
    }
    let desired = render_desired(observer, &stored, &reported, &chosen, &input);

    let (monitor, is_surplus) = compare_monitor(observer, stored.key, &desired.objects).await;
    let desired = desired.with_surplus_monitor(is_surplus);
    let compared =
        compare_objects(observer, &stored, &references, &reported, &chosen, &desired).await;
    let (rebuild, rebuild_from) =
        rebuild::observe(&observer.caches, &stored, chosen.spec(&stored), now);
    let from = rebuild_from.as_ref();
    let (restoring, restore_job) =
        observe_restore_job(observer, &stored, &chosen, from, &input, &desired).await?;
    let separate = [
        (Object::ServiceMonitor, monitor),
        (Object::ImageCheckJob, checked.into_job(stored.key.uid)),
        (Object::RestoreJob, restore_job),
    ];
    let (desired, compared) = combine(desired, compared, separate);

    let brokers = with_volumes(observer, &stored, &chosen, reported.brokers, now).await?;
    let brokers = with_faults(observer, &stored, brokers, now).await;
    let (brokers, mut operations) = observe_operations(observer, &stored, &desired, brokers);
    operations.rebuild = rebuild;
    operations
        .missing_restore_pod
        .clone_from(&restoring.missing_pod);
    Box::pin(node::observe(
        observer,
        &stored,
        &brokers,
        &mut operations.rebuild,
    ))
    .await;
    operations
        .certificate
        .clone_from(&chosen.certificate.validity);
    Ok(build_view(
        observer,
        stored,
        Reported {
            brokers,
            ..reported
        },
        chosen,
        desired,
        (compared, restoring, operations),
        now,
    ))
}

/// Returns the base render input. Later stages set the spec in force and its certificate.
fn render_input<'a>(
    settings: &'a Settings,
    stored: &'a Stored<'_>,
    hashes: &'a BTreeMap<String, String>,
) -> render::Input<'a> {
    render::Input {
        name: stored.key.name,
        namespace: stored.key.namespace,
        uid: stored.key.uid,
        spec: &stored.cluster.spec,
        closed: stored.closed,
        capabilities: stored.running().capabilities(),
        domain: &settings.domain,
        restarted_at: stored
            .cluster
            .annotations()
            .get(names::RESTARTED_AT)
            .map(String::as_str),
        certificate: None,
        rules: hashes,
    }
}

/// Returns the brokers with the reasons why their pods, containers or volumes are missing.
async fn with_faults(
    observer: &Observer,
    stored: &Stored<'_>,
    mut brokers: Vec<fsm::Broker>,
    now: DateTime<Utc>,
) -> Vec<fsm::Broker> {
    let (key, set) = (stored.key, stored.stateful_set.as_ref());
    explain_brokers(&observer.reader, &observer.memory, key, set, &mut brokers).await;
    proxy::add_fault(&observer.caches, key, &mut brokers, now);
    brokers
}

/// Also returns the brokers, because a pod that is resized in place counts as up to date.
fn observe_operations(
    observer: &Observer,
    stored: &Stored<'_>,
    desired: &Desired,
    mut brokers: Vec<fsm::Broker>,
) -> (Vec<fsm::Broker>, fsm::Operations) {
    let mut operations = fsm::Operations::default();
    operations.stopped = stored.cluster.spec.stopped;
    operations.kept_size.clone_from(&stored.kept_size);
    operations.is_access_pending = desired.access.is_pending || desired.access.held.is_some();
    operations.logins_ended = desired.access.confirmation(stored);
    operations.trimmer = trimmer::observe(observer, stored);
    operations.without_resizer = volumes::without_resizer(&observer.caches, stored.key, &brokers);
    if let (Some(set), Some(live)) = (desired.objects.get(&Object::StatefulSet), stored.own_set()) {
        operations.same_template = merge::has_template(set, live);
        if let (Some(resizable), Some(current)) = (
            &desired.resizable,
            live["status"]["updateRevision"].as_str(),
        ) {
            let set = resize::as_admitted(set, live);
            (brokers, operations.resizes) =
                resizable.observe(observer, stored.key, (set, current), brokers);
        }
    }
    (brokers, operations)
}

/// Returns true if a pod awaits a restart that a user requested regardless of maintenance windows.
fn has_urgent_restart(caches: &Caches, stored: &Stored<'_>, reported: &Reported) -> bool {
    let annotations = stored.cluster.annotations();
    let requested = annotations.get(names::RESTARTED_AT);
    let is_urgent = requested.is_some() && annotations.get(names::RESTART_NOW) == requested;
    let mut pods = reported
        .brokers
        .iter()
        .filter_map(|broker| broker_pod(caches, stored.key, broker.ordinal));
    pods.any(|pod| {
        let is_set = |key| {
            pod.annotations()
                .get(key)
                .is_some_and(|value| value == "true")
        };
        (is_set(names::RESTART) && is_set(names::RESTART_NOW))
            || (is_urgent && pod.annotations().get(names::RESTARTED_AT) != requested)
    })
}

fn build_view(
    Observer {
        caches, settings, ..
    }: &Observer,
    stored: Stored<'_>,
    reported: Reported,
    chosen: Chosen,
    desired: Desired,
    (compared, restoring, operations): (Compared, Restoring, fsm::Operations),
    now: DateTime<Utc>,
) -> ClusterView {
    let (cluster, deletion, spec) = (stored.cluster, stored.deletion(), chosen.spec(&stored));
    let (certificate, closed) = (&chosen.certificate, stored.closed);
    let observation = fsm::Observation {
        seen_at: now,
        recorded: cluster.phase(),
        deletion,
        finalizer: stored.has_finalizer(),
        paused: cluster.spec.paused,
        adopt_volumes: cluster
            .annotations()
            .get(names::ADOPT_VOLUMES)
            .is_some_and(|value| value == "true"),
        windows: if has_urgent_restart(caches, &stored, &reported) {
            Vec::new()
        } else {
            spec.windows()
        },
        min_ready: Duration::from_secs(spec.min_ready_seconds.into()),
        replicas: spec.replicas,
        rebalance: spec.rebalance,
        exposure: spec.exposure(closed),
        scale_in: policy(spec.storage.scale_in_policy),
        storage_bytes: chosen.storage_bytes,
        auto_expand: spec.auto_expand(),
        certificate: spec.tls.enabled.then(|| fsm::Certificate {
            awaited: certificate.awaited.clone(),
            ends_soon: certificate.ends_soon,
        }),
        capabilities: match &chosen.in_force {
            Some(in_force) => in_force.as_reported(&reported.brokers),
            None => chosen.requested.capabilities(),
        },
        dependents: if deletion.is_some() {
            list_dependents(caches, stored.key)
        } else {
            Vec::new()
        },
        formed: stored.is_formed(),
        stateful_set: stored.stateful_set.map(|set| fsm::StatefulSet {
            proven: chosen.can_roll_back,
            outdated: desired.outdated,
            ..set
        }),
        restore: restoring.restore,
        moves: stored.moves,
        admission: chosen.admission,
        objects: compared.objects,
        partitions: reported.partitions,
        brokers: reported.brokers,
    };
    ClusterView {
        members: list_members(
            settings,
            stored.key,
            &reported.credentials,
            &observation.brokers,
        ),
        observation,
        operations,
        desired: desired.objects,
        live: compared.live,
        volume: restoring.volume,
        lost: restoring.lost,
        token: compared.token,
        login: compared.login,
        closed,
        template: chosen.template,
    }
}
