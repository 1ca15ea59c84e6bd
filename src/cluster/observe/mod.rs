//! One look at a cluster, in stages. Each sees what the stages before it found, and nothing else.
//!
//! | Stage | Gives | Waits |
//! |---|---|---|
//! | [`stored`] | what Kubernetes stores of the cluster | for the API server, where a cache does not have it |
//! | [`references`] | what its specs refer to: the content of Secrets and of each `ConfigMap` | for the API server |
//! | [`brokers`] | what the brokers say | for them |
//! | [`image_check`] | whether a new image runs | for the API server, if its pod takes long |
//! | [`admission`] | the spec in force | |
//! | [`desired`] | the objects that it asks for | |
//! | [`objects`], [`volumes`], [`restore`] | how live objects and volumes stand to that | for the API server and the kubelets |
//! | [`super::explained`] | why pods and volumes are missing | for the API server, if any are |
//!
//! What could not be read is passed on as that (`Presence::Unknown`, `Answer::Missing`), and counts
//! as unsafe.

pub(crate) mod acls;
mod admission;
mod brokers;
pub(crate) mod canary;
mod certificate;
pub(crate) mod conditions;
mod dependents;
mod desired;
mod external;
pub(crate) mod history;
mod image_check;
pub(crate) mod live;
mod monitor;
mod objects;
mod references;
mod restore;
mod stored;
mod upgrade;
pub(crate) mod volumes;

use std::collections::BTreeMap;
use std::time::Duration;

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::cluster::{self as fsm, Object};
use serde_json::Value;

use self::admission::{Chosen, choose};
use self::brokers::{Reported, list_members, query_brokers};
use self::dependents::list_dependents;
use self::desired::{Desired, render_desired};
use self::monitor::compare_monitor;
use self::objects::{Compared, compare_objects};
use self::references::read_references;
use self::restore::{Restoring, observe_restore_job};
use self::stored::{Stored, policy, read_stored};
use self::volumes::add_volumes;
use super::render;
use crate::api::RivvenCluster;
use crate::broker::{BrokerAddress, Login, Member, Token};
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::explain::explain_brokers;
use crate::names;
use crate::observer::{Observer, Settings};
use crate::shared::brokers::broker_pod;

/// What was seen of a cluster, and what the steps that may follow need.
pub struct ClusterView {
    /// What decisions are made from.
    pub observation: fsm::Observation,
    /// The objects that the spec in force asks for.
    pub desired: BTreeMap<Object, Value>,
    /// The live objects that they were compared with, with their `resourceVersion`.
    pub live: BTreeMap<Object, Value>,
    /// The brokers by ordinal, those that should exist and those that do, as members of one
    /// cluster, and where they are reached.
    pub members: Vec<(Member, BrokerAddress)>,
    /// The claim of a volume that a backup is to be written to.
    pub volume: Option<Value>,
    /// The token of their admin API.
    pub token: Option<Token>,
    /// The operator's login at the brokers, as it is to be kept with the token.
    pub login: Option<Login>,
    /// Clients of other namespaces that the spec does not name are kept out.
    pub closed: bool,
    /// The hash of the pod template that the requested spec makes.
    pub template: String,
}

/// Looks at a cluster.
pub async fn observe_cluster(
    observer: &Observer,
    cluster: &RivvenCluster,
    now: DateTime<Utc>,
) -> Result<ClusterView, ObserveError> {
    let stored = read_stored(observer, cluster).await?;
    let references = read_references(&observer.reader, stored.key, stored.specs()).await;
    let mut reported = query_brokers(observer, &stored).await;

    let hashes = references.hashes(stored.own_set());
    let input = render_input(&observer.settings, &stored, &hashes);
    let checked = Box::pin(image_check::observe(observer, &stored, &input, now)).await;
    let chosen = choose(
        &stored,
        &references,
        &reported,
        &observer.settings.allowed,
        checked.refusal.as_ref(),
        &input,
        now,
    );
    let mut desired = render_desired(observer, &stored, &reported, &chosen, &input);

    let monitor = compare_monitor(observer, stored.key, &mut desired.objects).await;
    let mut compared =
        compare_objects(observer, &stored, &references, &reported, &chosen, &desired).await;
    compared.add(Object::ServiceMonitor, monitor);
    checked.add(
        chosen.admission.refusals(),
        stored.key.uid,
        &mut desired,
        &mut compared,
    );
    let restoring = observe_restore_job(
        observer,
        &stored,
        &chosen,
        &input,
        &mut desired,
        &mut compared,
    )
    .await?;
    add_volumes(observer, &stored, &chosen, &mut reported.brokers, now).await?;
    explain_brokers(
        &observer.reader,
        &observer.memory,
        stored.key,
        stored.stateful_set.as_ref(),
        &mut reported.brokers,
    )
    .await;
    Ok(build_view(
        &observer.caches,
        &observer.settings,
        stored,
        reported,
        chosen,
        desired,
        (compared, restoring),
        now,
    ))
}

/// What templates and objects are made of, but for the spec and its certificate.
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

/// Whether a pod is still there whose restart a person asked for regardless of windows.
fn has_urgent_restart(caches: &Caches, stored: &Stored<'_>, reported: &Reported) -> bool {
    let annotations = stored.cluster.annotations();
    let asked = annotations.get(names::RESTARTED_AT);
    let is_urgent = asked.is_some() && annotations.get(names::RESTART_NOW) == asked;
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
            || (is_urgent && pod.annotations().get(names::RESTARTED_AT) != asked)
    })
}

/// What all stages found.
fn build_view(
    caches: &Caches,
    settings: &Settings,
    stored: Stored<'_>,
    reported: Reported,
    chosen: Chosen,
    desired: Desired,
    (compared, restoring): (Compared, Restoring),
    now: DateTime<Utc>,
) -> ClusterView {
    let (cluster, deletion, spec) = (stored.cluster, stored.deletion(), chosen.spec(&stored));
    let (certificate, closed) = (&chosen.certificate, stored.closed);
    let observation = fsm::Observation {
        seen_at: now,
        recorded: cluster
            .status
            .as_ref()
            .and_then(|status| status.phase)
            .map(Into::into),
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
            proven: chosen.has_way_back,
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
        desired: desired.objects,
        live: compared.live,
        volume: restoring.volume,
        token: compared.token,
        login: compared.login,
        closed,
        template: chosen.template,
    }
}
