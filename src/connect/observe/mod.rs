//! Observes a connect in stages that fill in one [`ConnectView`]: its workers, the Secrets and
//! topics of its connectors, their placement, and the desired objects.

mod bundled;
mod certificate;
mod connectors;
mod groups;
mod issuer;
mod leftovers;
mod login;
mod matching;
mod objects;
mod rollout;
mod secrets;
pub(super) mod slots;
pub(super) mod tables;
mod topics;
mod transport;
mod view;
mod webhooks;
mod workers;

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, Utc};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt;
use rivven_fsm::Phase;
use rivven_fsm::connect::{self as fsm, Connector, Object, Topics};
use rivven_fsm::topic::Cluster;
use serde_json::{Value, json};
use tokio::task::yield_now;

use self::connectors::translate_connectors;
use self::leftovers::find_leftovers;
use self::objects::{Monitor, compare_connect, connect_object, read_monitor};
use self::secrets::{
    Secrets, connector_secrets, emptied_secrets, expire_secrets, redact_output, secret_values,
    tls_secret_keys, worker_secrets,
};
use self::topics::list_topics;
use self::view::{enabled_connectors, sink_id};
use self::workers::{Existing, cached_workers, live_workers, may_run, observe_workers, running};
use super::render::login::{FORWARDER_ADDRESS, Login, PASSWORD_KEY};
use super::render::translate::{self, Translated};
use super::render::{self};
use crate::annotations::{self, Annotations};
use crate::api::{RivvenConnect, RivvenConnectSpec};
use crate::broker::{Brokers, connector_stats};
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::{has_finalizer, is_controlled};
use crate::k8s::read::Reading;
use crate::k8s::status::CommonStatus;
use crate::k8s::{object, pod};
use crate::names;
use crate::observer::{Observer, Settings};
use crate::shared::cluster_ref::{has_own_users, resolve_cluster};
use crate::shared::retention;
pub use view::ConnectView;
pub use view::WorkerSecret;

pub(crate) async fn observe_connect(
    observer: &Observer,
    connect: &RivvenConnect,
    reading: Reading,
    now: DateTime<Utc>,
) -> Result<ConnectView, ObserveError> {
    let key = ObjectKey::of(connect);
    let existing = match reading {
        Reading::Cached => cached_workers(&observer.caches, key),
        Reading::Newest => live_workers(&observer.reader, key).await?,
    };
    let bundled = bundled::resolve(observer, connect, &existing);
    let connect = bundled.as_deref().unwrap_or(connect);
    // The Job of a completed source is kept as a record, and no longer counts as a worker.
    let completed = existing.completed(&connect.spec);
    let is_active = |index: &u32| !completed.values().any(|job| job == index);
    let mut view = initial_view(&observer.caches, &observer.settings, connect, &completed);
    view.observation.placement.runs = running(&existing);
    view.observation
        .placement
        .runs
        .retain(|index, _| is_active(index));

    if connect.phase() == Some(Phase::Degraded) {
        expire_secrets(&observer.reader, connect);
    }
    // The Secrets are read even if nothing can run, to redact them from worker output.
    let problems = &mut view.observation.requested.problems;
    let mut permit = None;
    let read = connector_secrets(
        &observer.reader,
        &observer.limits,
        connect,
        problems,
        &mut permit,
    )
    .await;
    let secrets = match read {
        // An unreadable Secret must not block deletion.
        Err(_) if view.observation.deletion.is_some() => Secrets::new(),
        read => read?,
    };
    if is_accepted(&view.observation) {
        transport::remember(&observer.memory, connect);
    }
    let mut chosen = None;
    if can_run(&view.observation) {
        let (caches, reader) = (&observer.caches, &observer.reader);
        let config_map = connect_object(caches, reader, key, Object::ConfigMap, reading).await?;
        let own = config_map
            .as_ref()
            .filter(|map| is_controlled(&object::metadata(map), key.uid));
        let mut choice = Box::pin(rollout::choose(observer, connect, &existing, own, now)).await;
        choice.follow_broker(caches, connect);
        let in_force = choice.fallback.as_deref().unwrap_or(connect);
        add_desired(
            observer,
            in_force,
            (&existing, config_map),
            &secrets,
            reading,
            &mut view,
        )
        .await?;
        view.findings.rollout.certificate =
            Box::pin(certificate::observe(observer, in_force, now)).await?;
        // Without the desired objects, no pod is known to have the settings in force.
        chosen = view
            .desired
            .contains_key(&Object::ConfigMap)
            .then_some(choice);
    }
    let runs = &view.observation.placement.runs;
    let mut workers = observe_workers(
        observer,
        connect,
        &existing,
        runs,
        &templates(&view.desired),
    )
    .await;
    workers.retain(|worker| is_active(&worker.index));
    let values = secret_values(&secrets);
    for worker in &mut workers {
        redact_output(worker, &values).await;
    }
    for worker in &workers {
        if matches!(worker.answer, fsm::Answer::Reported(_)) {
            let name = names::worker(key.name, worker.index);
            // Only a pod with the desired template is known to have the values that were just read.
            let is_desired = view.desired.contains_key(&Object::Worker(worker.index));
            for (id, mut stats) in connector_stats(&observer.brokers, key.namespace, &name).await {
                tables::redact(&mut stats, is_desired.then_some(&values));
                view.stats.insert(id, stats);
                yield_now().await;
            }
        }
    }
    drop((secrets, values, permit));
    view.stale_tables = tables::stale(connect, &view.stats);
    view.observation.workers = workers;
    if let Some(chosen) = chosen {
        chosen.add(observer, connect, &mut view, now);
    }
    view.observation.lags = sink_lags(&observer.brokers, connect, &view).await;
    view.findings.risks = retention::risks(&observer.caches, &observer.memory, connect);
    view.findings.shared_groups = groups::shared(&observer.caches, connect, &view.reads);
    Ok(view)
}

/// Builds the view from the object itself and the cluster that it refers to.
fn initial_view(
    caches: &Caches,
    settings: &Settings,
    connect: &RivvenConnect,
    completed: &BTreeMap<Connector, u32>,
) -> ConnectView {
    let (key, spec) = (ObjectKey::of(connect), &connect.spec);
    let connector = |id| fsm::RequestedConnector {
        completed: completed.contains_key(&id),
        id,
        refusal: None,
    };
    let requested = fsm::RequestedSpec {
        replicas: spec.replicas,
        connectors: enabled_connectors(connect).map(connector).collect(),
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
        placement: fsm::Placement::default(),
        objects: Vec::new(),
        leftovers: Vec::new(),
        workers: Vec::new(),
        health: spec.settings.health.enabled,
        unmonitored: false,
        lags: BTreeMap::new(),
    };
    let mut findings = fsm::Findings::default();
    findings.unreliable_sinks = render::risks::losses(spec);
    ConnectView {
        observation,
        desired: BTreeMap::new(),
        live: BTreeMap::new(),
        secrets: BTreeMap::new(),
        broker: None,
        cluster: spec.cluster_ref.name.clone(),
        token: None,
        reads: BTreeMap::new(),
        unmatched: view::unmatched_sinks(connect),
        stats: BTreeMap::new(),
        slots: slots::current(connect, &BTreeMap::new()),
        addresses: webhooks::addresses(connect, &settings.domain),
        stale_tables: BTreeMap::new(),
        findings,
    }
}

/// Refuses a cluster for which the operator cannot generate a login.
fn login_unsupported(caches: &Caches, namespace: &str, spec: &RivvenConnectSpec) -> Vec<String> {
    let cluster_ns = spec.cluster_ref.namespace.as_deref().unwrap_or(namespace);
    let needs_login = caches.is_cluster(cluster_ns, &spec.cluster_ref.name, has_own_users);
    let why = "clusterRef: the brokers require a login (auth.mechanism: scram), which workers get only from Rivven 0.0.22; refer to a cluster without SCRAM";
    needs_login.then(|| why.to_owned()).into_iter().collect()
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

/// Adds the desired topics, placement and objects of a connect whose cluster is Ready.
async fn add_desired(
    observer: &Observer,
    connect: &RivvenConnect,
    (existing, config_map): (&Existing, Option<Value>),
    secrets: &Secrets,
    reading: Reading,
    view: &mut ConnectView,
) -> Result<(), ObserveError> {
    let key = ObjectKey::of(connect);
    let topics = list_topics(observer, connect, view).await;
    let certificates = tls_secret_keys(
        &observer.reader,
        &observer.limits,
        connect,
        &mut view.observation.prerequisites,
    )
    .await?;
    let (topics, access) = match (topics, Box::pin(login::observe(observer, connect)).await) {
        (Ok(topics), Ok(access)) => (topics, access),
        // Without the list, patterns cannot be expanded nor topics checked, so nothing changes.
        (Err(why), _) | (_, Err(why)) => {
            view.observation.topics = Topics::Unknown { why };
            return Ok(());
        }
    };
    let matched =
        match matching::matched(&observer.reader, &observer.limits, connect, &topics).await {
            Ok(matched) => matched,
            Err(problem) => {
                view.observation.requested.problems.push(problem);
                return Ok(());
            }
        };
    let translated = translate_connectors(
        &observer.caches,
        &observer.memory,
        connect,
        (&topics, &matched),
        &access.forbidden,
        secrets,
        view,
    )
    .await;

    view.slots = slots::current(connect, &translated);
    let own = config_map
        .as_ref()
        .filter(|map| is_controlled(&object::metadata(map), key.uid));
    let run = translated
        .iter()
        .map(|(id, connector)| (id, connector.ends));
    let may_run = may_run(existing, own);
    view.observation.placement = fsm::place(
        run,
        connect.spec.replicas,
        &may_run,
        existing.is_unsettled(),
    );

    let noted = own.map(render::noted).unwrap_or_default();
    view.live
        .extend(config_map.map(|config_map| (Object::ConfigMap, config_map)));
    render_connect(
        observer,
        connect,
        certificates.as_ref(),
        access.login.as_ref(),
        &translated,
        &noted,
        view,
    )
    .await?;
    issuer::add_broker_ca(&observer.caches, connect, view);
    compare_connect(observer, key, reading, view).await?;
    issuer::require_secret(observer, key, view).await
}

/// Renders the desired objects. `noted` lists the unwatched objects that are recorded as created.
async fn render_connect(
    observer: &Observer,
    connect: &RivvenConnect,
    certificates: Option<&BTreeSet<String>>,
    login: Option<&Login>,
    translated: &BTreeMap<Connector, Translated>,
    noted: &BTreeSet<Object>,
    view: &mut ConnectView,
) -> Result<(), ObserveError> {
    let (key, spec) = (ObjectKey::of(connect), &connect.spec);
    let (cluster_ns, cluster) = spec.cluster_ref.target(key.namespace);
    let broker = names::client_address(cluster, cluster_ns, &observer.settings.domain);
    let (address, tls) = match login {
        Some(login) if login.forwarder.is_some() => (FORWARDER_ADDRESS, None),
        _ => (&*broker, certificates),
    };
    let mut files = BTreeMap::new();
    for run in view.observation.placement.runs.clone() {
        files.extend(render::files(spec, address, tls, &[run].into(), translated));
        yield_now().await;
    }
    for file in files.values_mut() {
        let password = login.map(|it| (PASSWORD_KEY.to_owned(), it.password.clone()));
        file.variables.extend(password);
    }
    let secrets = worker_secrets(&observer.reader, key, &files, view).await?;
    let emptied = emptied_secrets(&observer.reader, key, &files, noted, view).await?;
    let noted = find_leftovers(&observer.caches, &observer.reader, key, spec, noted, view).await?;
    let metrics = &spec.settings.metrics;
    let monitor = if metrics.enabled && metrics.service_monitor {
        read_monitor(&observer.reader, key).await?
    } else {
        Monitor::Disabled
    };
    view.observation.unmonitored = matches!(monitor, Monitor::NoSuchKind);
    let input = render::Input {
        name: key.name,
        namespace: key.namespace,
        uid: key.uid,
        spec,
        restarted_at: connect
            .annotations()
            .load(annotations::RESTARTED_AT)
            .map(String::as_str),
        runs: &view.observation.placement.runs,
        files: &files,
        secrets: &secrets,
        monitors: matches!(monitor, Monitor::Missing | Monitor::Exists(_)),
        emptied: &emptied,
        noted: &noted,
    };
    let mut workers = BTreeMap::new();
    for (index, file) in &files {
        workers.extend(render::worker_objects(&input, *index, file, |pod| {
            if let Some(login) = login {
                login.add(pod, (key.name, *index), &broker, certificates);
            }
        }));
        yield_now().await;
    }
    view.desired = render::with_shared_objects(&input, workers);
    let policy = observer
        .caches
        .policies
        .get(key.namespace, &names::connect(key.name));
    if spec.network_policy.is_some()
        || policy.is_some_and(|live| is_controlled(&live.metadata, key.uid))
    {
        let policy = render::network_policy(&input, observer.settings.namespace.as_deref());
        view.desired.insert(Object::NetworkPolicy, json!(policy));
    }
    if let Monitor::Exists(Some(live)) = monitor {
        view.live.insert(Object::ServiceMonitor, live);
    }
    Ok(())
}

/// Returns true if the connect is not being deleted, its spec is accepted and its cluster is Ready.
fn can_run(observed: &fsm::Observation) -> bool {
    observed.deletion.is_none()
        && is_accepted(observed)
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
