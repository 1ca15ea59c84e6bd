//! Observes one spec of a connect in stages that fill in a [`ConnectView`]: the Secrets of its connectors,
//! the desired objects, and its workers.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::Job;
use rivven_fsm::Phase;
use rivven_fsm::cluster::Prerequisite;
use rivven_fsm::connect::{self as fsm, Connector, Object, Topics};
use rivven_fsm::topic::Cluster;
use rivven_fsm::versions::NEWEST;
use serde_json::Value;
use tokio::task::yield_now;

use super::desired::add_desired;
use super::objects::read_object;
use super::rollout::SettingsInForce;
use super::scope::{Mode, Scope};
use super::secrets::{Secrets, connector_secrets, expire_secrets, redact_output, secret_values};
use super::view::{ConnectView, enabled_connectors, sink_id, unmatched_sinks};
use super::workers::{observe_workers, running};
use super::{accepted, bundled, certificate, groups, rollout, slots, tables, transport, webhooks};
use crate::annotations::{self, Annotations};
use crate::api::{RivvenConnect, RivvenConnectSpec};
use crate::broker::{Brokers, connector_stats};
use crate::connect::render::{self, translate};
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::{has_finalizer, is_controlled};
use crate::k8s::status::CommonStatus;
use crate::k8s::{object, pod};
use crate::names;
use crate::shared::accepted_connect::overlaid;
use crate::shared::cluster_ref::{has_own_users, resolve_cluster};
use crate::shared::retention;

pub(super) async fn observe_spec(
    scope: &Scope<'_>,
    connect: &RivvenConnect,
) -> Result<ConnectView, ObserveError> {
    let observer = scope.observer;
    let bundled = bundled::resolve(observer, connect, scope.existing);
    let connect = bundled.as_deref().unwrap_or(connect);
    let mut view = initial_view(scope, connect);

    if connect.phase() == Some(Phase::Degraded) {
        expire_secrets(&observer.reader, connect);
    }
    // The Secrets are read even if nothing can run, to redact them from worker output.
    let problems = &mut view.observation.requested.problems;
    let mut permit = None;
    let secrets = match connector_secrets(
        &observer.reader,
        &observer.limits,
        connect,
        problems,
        &mut permit,
    )
    .await
    {
        // An unreadable Secret must block neither a deletion nor a stop.
        Err(_) if view.observation.deletion.is_some() || connect.spec.replicas == 0 => {
            let what = "a Secret of the connectors".to_owned();
            view.observation.prerequisites.push(Prerequisite {
                what,
                present: None,
            });
            Secrets::new()
        }
        read => read?,
    };
    if is_accepted(&view.observation) && scope.mode == Mode::Requested {
        transport::remember(&observer.memory, connect);
    }
    let mut chosen = None;
    if can_run(&view.observation) {
        chosen = Box::pin(choose_and_render(scope, connect, &secrets, &mut view)).await?;
    }
    let kept = std::mem::take(&mut view.kept_secrets);
    let values = secret_values(secrets.values().flatten().chain(&kept));
    add_workers(scope, connect, &values, &mut view).await;
    drop((secrets, kept, values, permit));

    let slots = slots::report(scope, connect, &mut view);
    accepted::record(&mut view, &slots);
    if let Some(chosen) = chosen {
        chosen.add(observer, connect, &mut view, scope.now);
    }
    let in_force = &view.in_force;
    view.stale_tables = tables::stale(connect, &view.stats);
    view.addresses = webhooks::addresses(in_force, &observer.settings.domain);
    view.observation.lags = sink_lags(&observer.brokers, in_force, &view).await;
    view.findings.risks = retention::risks(&observer.caches, &observer.memory, in_force);
    view.findings.shared_groups = groups::shared(&observer.caches, in_force, &view.reads);
    Ok(view)
}

/// Chooses the settings of the pods, and adds the desired objects.
async fn choose_and_render(
    scope: &Scope<'_>,
    connect: &RivvenConnect,
    secrets: &Secrets,
    view: &mut ConnectView,
) -> Result<Option<SettingsInForce>, ObserveError> {
    let (observer, key) = (scope.observer, ObjectKey::of(connect));
    let config_map = match scope.accepted.config_map.clone() {
        // The cache lacks a foreign object.
        None => read_object(&observer.reader, key, Object::ConfigMap).await?,
        found => found,
    };
    let own = config_map
        .as_ref()
        .filter(|map| is_controlled(&object::metadata(map), key.uid));
    let mut choice = Box::pin(rollout::choose(
        observer,
        connect,
        scope.existing,
        own,
        scope.now,
    ))
    .await;
    choice.follow_broker(scope, connect);
    let in_force = choice.fallback.as_deref().unwrap_or(connect);
    add_desired(scope, in_force, config_map, secrets, view).await?;
    view.findings.rollout.certificate =
        Box::pin(certificate::observe(observer, in_force, scope.now)).await?;
    // Without the desired objects, no pod is known to have the settings in force.
    Ok(view
        .desired
        .contains_key(&Object::ConfigMap)
        .then_some(choice))
}

/// Adds the workers and their reports, without the `values` of Secrets.
async fn add_workers(
    scope: &Scope<'_>,
    connect: &RivvenConnect,
    values: &[String],
    view: &mut ConnectView,
) {
    let (observer, key) = (scope.observer, ObjectKey::of(connect));
    // The Job of a completed source is kept as a record, and no longer counts as a worker.
    let completed = scope.existing.completed(&view.in_force.spec);
    let is_active = |index: &u32| !completed.values().any(|job| job == index);
    for connector in &mut view.observation.requested.connectors {
        connector.completed = completed.contains_key(&connector.id);
    }
    view.observation
        .placement
        .runs
        .retain(|index, _| is_active(index));
    let runs = &view.observation.placement.runs;
    let mut workers = observe_workers(
        observer,
        connect,
        scope.existing,
        runs,
        &templates(&view.desired),
    )
    .await;
    workers.retain(|worker| is_active(&worker.index));
    for worker in &mut workers {
        redact_output(worker, values).await;
    }
    for worker in &workers {
        if matches!(worker.answer, fsm::Answer::Reported(_)) {
            let name = names::worker(key.name, worker.index);
            // Only a pod with the desired template is known to have the values that were just read.
            let is_desired = view.desired.contains_key(&Object::Worker(worker.index));
            for (id, mut stats) in connector_stats(&observer.brokers, key.namespace, &name).await {
                tables::redact(&mut stats, is_desired.then_some(values));
                view.stats.insert(id, stats);
                yield_now().await;
            }
        }
    }
    view.observation.workers = workers;
}

/// Builds the view from the object itself and the cluster that it refers to.
fn initial_view(scope: &Scope<'_>, connect: &RivvenConnect) -> ConnectView {
    let (caches, settings) = (&scope.observer.caches, &scope.observer.settings);
    let (key, spec) = (ObjectKey::of(connect), &connect.spec);
    let connector = |id| fsm::RequestedConnector {
        completed: false,
        id,
        refusal: None,
    };
    let requested = fsm::RequestedSpec {
        replicas: spec.replicas,
        connectors: enabled_connectors(spec).map(connector).collect(),
        problems: spec.problems(key.name),
        unsupported: [
            spec.unsupported(),
            translate::unsupported(spec),
            login_unsupported(caches, key.namespace, spec),
        ]
        .concat(),
        not_allowed: settings.refused_of_connect(key.namespace, spec),
    };
    let observation = fsm::Observation {
        recorded: connect.phase(),
        deletion: connect.metadata.deletion_timestamp.as_ref().map(pod::time),
        finalizer: has_finalizer(connect),
        paused: spec.paused,
        requested,
        cluster: resolve_cluster(caches, key.namespace, &spec.cluster_ref),
        prerequisites: Vec::new(),
        topics: Topics::NotAsked,
        placement: fsm::Placement {
            runs: running(scope.existing),
            waiting: Vec::new(),
        },
        objects: Vec::new(),
        leftovers: Vec::new(),
        workers: Vec::new(),
        health: spec.settings.health.enabled,
        unmonitored: false,
        lags: BTreeMap::new(),
    };
    let mut findings = fsm::Findings::default();
    findings.unreliable_sinks = render::risks::losses(spec);
    findings.created = connect.metadata.creation_timestamp.as_ref().map(pod::time);
    findings.edit.must_stop.clone_from(scope.must_stop);
    let accepted = scope.accepted.spec.as_deref();
    let mut earlier_sinks = unmatched_sinks(connect);
    earlier_sinks.extend(accepted.iter().flat_map(|it| &it.sinks).map(sink_id));
    ConnectView {
        observation,
        in_force: Box::new(accepted.map_or_else(|| connect.clone(), |it| overlaid(connect, it))),
        observed_at: scope.now,
        validation_job: None,
        kept_secrets: Vec::new(),
        desired: BTreeMap::new(),
        live: BTreeMap::new(),
        secrets: BTreeMap::new(),
        broker: None,
        cluster: spec.cluster_ref.name.clone(),
        token: None,
        reads: BTreeMap::new(),
        earlier_sinks,
        stats: BTreeMap::new(),
        slots: Vec::new(),
        addresses: BTreeMap::new(),
        stale_tables: BTreeMap::new(),
        findings,
    }
}

/// Refuses a cluster for which the operator cannot generate a login.
fn login_unsupported(caches: &Caches, namespace: &str, spec: &RivvenConnectSpec) -> Vec<String> {
    let cluster_ns = spec.cluster_ref.namespace.as_deref().unwrap_or(namespace);
    let needs_login = caches.is_cluster(cluster_ns, &spec.cluster_ref.name, has_own_users);
    let why = format!(
        "clusterRef: the brokers require a login (auth.mechanism: scram), which workers get only from Rivven {NEWEST}; refer to a cluster without SCRAM"
    );
    needs_login.then_some(why).into_iter().collect()
}

/// Returns the consumer lag of each running sink.
async fn sink_lags(
    brokers: &Brokers,
    connect: &RivvenConnect,
    view: &ConnectView,
) -> BTreeMap<Connector, u64> {
    let Some((address, container_id)) = &view.broker else {
        return BTreeMap::new();
    };
    let running: BTreeSet<Connector> = fsm::states(&view.observation)
        .into_iter()
        .filter(|connector| connector.state == fsm::State::Running)
        .map(|connector| connector.id)
        .collect();
    let mut lags = BTreeMap::new();
    for sink in connect
        .spec
        .sinks
        .iter()
        .filter(|sink| running.contains(&sink_id(sink)))
    {
        let Some(topics) = view.reads.get(&sink_id(sink)) else {
            continue;
        };
        if let Some(lag) = brokers
            .lag(address, container_id, &sink.consumer_group, topics)
            .await
        {
            lags.insert(sink_id(sink), lag);
        }
    }
    lags
}

/// Returns true if the connect is not being deleted, its spec is accepted and its cluster is Ready.
fn can_run(observed: &fsm::Observation) -> bool {
    observed.deletion.is_none()
        && is_accepted(observed)
        && observed.prerequisites.is_empty()
        && matches!(observed.cluster, Cluster::Ready { .. })
}

fn is_accepted(observed: &fsm::Observation) -> bool {
    let refused = [
        &observed.requested.problems,
        &observed.requested.unsupported,
        &observed.requested.not_allowed,
    ];
    refused.into_iter().all(Vec::is_empty)
}

/// Returns the hash of each worker's desired pod template.
fn templates(desired: &BTreeMap<Object, Value>) -> BTreeMap<u32, String> {
    let hash = |index, worker: &Value| {
        let template = if fsm::is_job(index) {
            object::typed::<Job>(worker).spec?.template
        } else {
            object::typed::<Deployment>(worker).spec?.template
        };
        template.metadata?.load(annotations::TEMPLATE).cloned()
    };
    let of = |(object, value): (&Object, &Value)| match object {
        Object::Worker(index) => Some((*index, hash(*index, value)?)),
        _ => None,
    };
    desired.iter().filter_map(of).collect()
}
