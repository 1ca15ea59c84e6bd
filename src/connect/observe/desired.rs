//! Adds the desired topics, placement and objects to the view of a connect whose cluster is Ready.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use chrono::SubsecRound;
use rivven_fsm::connect::choice::{Facts, Selection, Settings, Starts};
use rivven_fsm::connect::{Assignment, Connector, Object, Placement};
use serde_json::{Value, json};
use tokio::task::yield_now;

use super::admission::Checked;
use super::connection::Connection;
use super::leftovers::find_leftovers;
use super::objects::{Monitor, compare_connect, read_monitor};
use super::restart::restarted_at;
use super::scope::Scope;
use super::secrets::{emptied_secrets, worker_secrets};
use super::topics::to_create;
use super::view::{ConnectView, sink_id};
use super::workers::may_run;
use super::{advice, issuer, worker_tls};
use crate::api::RivvenConnect;
use crate::api::connectors::StartOffset;
use crate::connect::render;
use crate::connect::render::login::{FORWARDER_ADDRESS, Login, PASSWORD_KEY};
use crate::connect::render::tls::WorkerTls;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::object;
use crate::k8s::ownership::is_controlled;
use crate::names;
use crate::observer::Observer;
use crate::shared::sinks::subscription;

/// The view already has the live ConfigMap, if there is one.
pub(super) async fn add_desired(
    scope: &Scope<'_>,
    connect: &RivvenConnect,
    (facts, selection): (&Facts<'_>, &Selection),
    connection: Connection,
    mut checked: Checked,
    view: &mut ConnectView,
) -> Result<(), ObserveError> {
    let (observer, key) = (scope.observer, ObjectKey::of(connect));
    let Connection {
        topics,
        access,
        tls,
        ca,
    } = connection;
    let starts = |id: &Connector| {
        checked.outcome.translated.contains_key(id) && selection.settings(id) == Settings::Requested
    };
    let cluster = &view.observation.cluster;
    view.observation.topics = to_create(
        observer,
        connect,
        cluster,
        &topics,
        starts,
        &selection.refusals,
    );
    view.reads = take(&mut checked.outcome.reads);
    view.slots = take(&mut checked.outcome.slots);
    view.kept_secrets = checked.kept.values().flatten().cloned().collect();

    let config_map = view.live.get(&Object::ConfigMap);
    let own = config_map.filter(|map| is_controlled(&object::metadata(map), key.uid));
    let noted = own.map(render::noted).unwrap_or_default();
    view.observation.placement = place(scope, selection, &checked, own);
    view.starts = Starts::new(
        &scope.accepted.pattern_times,
        facts,
        selection,
        &view.observation,
        view.findings.created.unwrap_or_default(),
        // The timestamps of records have milliseconds.
        scope.now.trunc_subsecs(3),
    );
    if scope.has_own_worker(&connect.spec) {
        add_start_times(&view.starts, &mut checked);
    }
    render_connect(
        observer,
        &checked,
        tls.as_ref(),
        access.login.as_ref(),
        &noted,
        view,
    )
    .await?;
    view.in_force = checked.connect;
    add_advice(scope, &topics, view).await;
    worker_tls::copy_ca(ca, view);
    compare_connect(observer, key, view).await?;
    issuer::require_secret(scope, key, view).await
}

/// The validation must not get these times: until they are stored, each reconcile would replace its Job.
fn add_start_times(starts: &Starts, checked: &mut Checked) {
    for sink in &checked.connect.spec.sinks {
        if sink.start_offset == Some(StartOffset::Latest)
            && let Some(since) = starts.of_worker(subscription(sink))
            && let Some(translated) = checked.outcome.translated.get_mut(&sink_id(sink))
        {
            translated.read_new_topics(since);
        }
    }
}

fn place(
    scope: &Scope<'_>,
    selection: &Selection,
    checked: &Checked,
    config_map: Option<&Value>,
) -> Placement {
    let assignment = Assignment {
        replicas: checked.connect.spec.replicas,
        current: scope.accepted.placement.clone(),
        is_edited: scope.accepted.differs_from(&checked.connect.spec),
        kept: checked.kept.keys().cloned().collect(),
    };
    let connectors = checked
        .outcome
        .translated
        .iter()
        .filter(|(id, _)| selection.runs(id))
        .map(|(id, connector)| (id, connector.ends));
    assignment.place(
        connectors,
        &may_run(scope.existing, config_map),
        scope.existing.is_unsettled(),
    )
}

async fn add_advice(scope: &Scope<'_>, topics: &BTreeSet<String>, view: &mut ConnectView) {
    view.findings.ignored_topic_configs = advice::ignored_topic_configs(scope.observer, view).await;
    let (caches, connect, findings) = (&scope.observer.caches, &view.in_force, &mut view.findings);
    findings.unreliable_sinks = render::risks::losses(&connect.spec);
    findings.unexpiring_topics = advice::unexpiring_topics(caches, connect, topics).await;
    let dead_letters = advice::dead_letters(caches, connect).await;
    findings.matched_dead_letters = dead_letters.matched;
    findings.connector_warnings = dead_letters.loops;
    findings
        .connector_warnings
        .extend(advice::future_starts(connect, scope.now));
}

/// Renders the desired objects. `noted` lists the unwatched objects that are recorded as created.
async fn render_connect(
    observer: &Observer,
    checked: &Checked,
    tls: Option<&WorkerTls>,
    login: Option<&Login>,
    noted: &BTreeSet<Object>,
    view: &mut ConnectView,
) -> Result<(), ObserveError> {
    let (connect, translated) = (&*checked.connect, &checked.outcome.translated);
    let (key, spec) = (ObjectKey::of(connect), &connect.spec);
    let (cluster_ns, cluster) = spec.cluster_ref.target(key.namespace);
    let broker = names::client_address(cluster, cluster_ns, &observer.settings.domain);
    let (address, own_tls) = match login {
        Some(login) if login.forwarder.is_some() => (FORWARDER_ADDRESS, None),
        _ => (&*broker, tls),
    };
    let mut files = BTreeMap::new();
    for run in view.observation.placement.runs.clone() {
        files.extend(render::config_files(
            spec,
            address,
            own_tls,
            &[run].into(),
            translated,
        ));
        yield_now().await;
    }
    for file in files.values_mut() {
        let password = login.map(|it| (PASSWORD_KEY.to_owned(), it.password.clone()));
        file.variables.extend(password);
    }
    let secrets = worker_secrets(&observer.reader, key, &files, view).await?;
    let mut remaining =
        find_leftovers(&observer.caches, &observer.reader, key, spec, noted, view).await?;
    let is_placed = |id| {
        view.observation
            .placement
            .runs
            .values()
            .any(|it| it.contains(id))
    };
    let mut kept = checked.kept.keys().filter(|id| translated.contains_key(id));
    let emptied = if kept.all(is_placed) {
        emptied_secrets(&observer.reader, key, &files, noted, view).await?
    } else {
        // Until a refused connector has a worker again, its accepted values are only in its previous Secret.
        remaining.extend(noted.iter().filter(|it| matches!(it, Object::Secret(_))));
        BTreeSet::new()
    };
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
        restarted_at: None,
        runs: &view.observation.placement.runs,
        files: &files,
        secrets: &secrets,
        monitors: matches!(monitor, Monitor::Missing | Monitor::Exists(_)),
        emptied: &emptied,
        noted: &remaining,
    };
    let mut workers = BTreeMap::new();
    for (index, file) in &files {
        let restarted_at = restarted_at(&observer.caches, connect, *index);
        let input = render::Input {
            restarted_at: restarted_at.as_deref(),
            ..input
        };
        workers.extend(render::worker_objects(&input, *index, file, tls, |pod| {
            if let Some(login) = login {
                login.add(pod, (key.name, *index), &broker, tls);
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
