//! Adds the desired topics, placement and objects to the view of a connect whose cluster is Ready.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt;
use rivven_fsm::connect::{Assignment, Object, Placement, Role, Topics};
use serde_json::{Value, json};
use tokio::task::yield_now;

use super::admission::{Admitted, admit};
use super::leftovers::find_leftovers;
use super::objects::{Monitor, compare_connect, read_monitor};
use super::scope::{Mode, Scope};
use super::secrets::{Secrets, emptied_secrets, worker_secrets};
use super::topics::list_topics;
use super::view::ConnectView;
use super::workers::may_run;
use super::{advice, issuer, login, worker_tls};
use crate::annotations::{self, Annotations};
use crate::api::RivvenConnect;
use crate::connect::render;
use crate::connect::render::login::{FORWARDER_ADDRESS, Login, PASSWORD_KEY};
use crate::connect::render::tls::WorkerTls;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::object;
use crate::k8s::ownership::is_controlled;
use crate::names;
use crate::observer::Observer;

pub(super) async fn add_desired(
    scope: &Scope<'_>,
    connect: &RivvenConnect,
    config_map: Option<Value>,
    secrets: &Secrets,
    view: &mut ConnectView,
) -> Result<(), ObserveError> {
    let (observer, key) = (scope.observer, ObjectKey::of(connect));
    let topics = list_topics(observer, connect, view).await;
    let prerequisites = &mut view.observation.prerequisites;
    let (tls, ca) = Box::pin(worker_tls::observe(scope, connect, prerequisites)).await?;
    let (topics, access) = match (topics, Box::pin(login::observe(observer, connect)).await) {
        (Ok(topics), Ok(access)) => (topics, access),
        // Without the list, patterns cannot be expanded nor topics checked, so nothing changes.
        (Err(why), _) | (_, Err(why)) => {
            view.observation.topics = Topics::Unknown { why };
            return Ok(());
        }
    };
    let Some(admitted) = Box::pin(admit(scope, connect, (&topics, &access), secrets, view)).await?
    else {
        return Ok(());
    };
    let own = config_map
        .as_ref()
        .filter(|map| is_controlled(&object::metadata(map), key.uid));
    view.observation.placement = place(scope, &admitted, own);
    let noted = own.map(render::noted).unwrap_or_default();
    view.live
        .extend(config_map.map(|config_map| (Object::ConfigMap, config_map)));
    render_connect(
        observer,
        &admitted,
        tls.as_ref(),
        access.login.as_ref(),
        &noted,
        view,
    )
    .await?;
    view.in_force = admitted.connect;
    add_advice(scope, &topics, view).await;
    worker_tls::copy_ca(ca, view);
    compare_connect(observer, key, view).await?;
    issuer::require_secret(scope, key, view).await
}

fn place(scope: &Scope<'_>, admitted: &Admitted, config_map: Option<&Value>) -> Placement {
    let mut assignment = Assignment::default();
    assignment.replicas = admitted.connect.spec.replicas;
    assignment.current.clone_from(&scope.accepted.placement);
    assignment.is_edited = scope.accepted.differs_from(&admitted.connect.spec);
    assignment.kept = admitted.kept.keys().cloned().collect();
    let connectors = admitted
        .translated
        .iter()
        .filter(|(id, _)| id.role == Role::Sink || scope.mode != Mode::Draining)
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
    findings.unexpiring_topics = advice::unexpiring_topics(caches, connect, topics).await;
    findings.connector_warnings = advice::dead_letter_loops(caches, connect).await;
    findings
        .connector_warnings
        .extend(advice::future_starts(connect, scope.now));
}

/// Renders the desired objects. `noted` lists the unwatched objects that are recorded as created.
async fn render_connect(
    observer: &Observer,
    admitted: &Admitted,
    tls: Option<&WorkerTls>,
    login: Option<&Login>,
    noted: &BTreeSet<Object>,
    view: &mut ConnectView,
) -> Result<(), ObserveError> {
    let (connect, translated) = (&*admitted.connect, &admitted.translated);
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
    let mut kept = admitted
        .kept
        .keys()
        .filter(|id| translated.contains_key(id));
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
        restarted_at: connect
            .annotations()
            .load(annotations::RESTARTED_AT)
            .map(String::as_str),
        runs: &view.observation.placement.runs,
        files: &files,
        secrets: &secrets,
        monitors: matches!(monitor, Monitor::Missing | Monitor::Exists(_)),
        emptied: &emptied,
        noted: &remaining,
    };
    let mut workers = BTreeMap::new();
    for (index, file) in &files {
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
