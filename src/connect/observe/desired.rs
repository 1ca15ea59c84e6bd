//! Finds the desired topics, placement and objects of a connect whose cluster is Ready.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chrono::SubsecRound;
use rivven_fsm::connect::choice::{Inputs, Selection, Settings, Starts};
use rivven_fsm::connect::{Assignment, Connector, Object, Placement, Runs, Slot, Topics};
use rivven_fsm::facts::{Cluster, Prerequisite, Presence};
use serde_json::{Value, json};
use tokio::task::yield_now;

use super::admission::Checked;
use super::advice::Advice;
use super::connection::Usable;
use super::issuer::{self, Issuance};
use super::leftovers::{Leftovers, find_leftovers};
use super::objects::{Monitor, compare_connect, read_monitor};
use super::restart::restarted_at;
use super::scope::Scope;
use super::secrets::{emptied_secrets, worker_secrets};
use super::table_sinks::request_copies;
use super::topics::to_create;
use super::view::{Objects, Rendered, sink_id};
use super::worker_tls;
use super::workers::{may_run, running};
use crate::api::RivvenConnect;
use crate::api::connectors::StartOffset;
use crate::connect::render;
use crate::connect::render::login::{FORWARDER_ADDRESS, PASSWORD_KEY};
use crate::connect::render::translate::SecretData;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::is_controlled;
use crate::k8s::{object, pod};
use crate::names;
use crate::observer::Observer;
use crate::shared::accepted_connect::overlaid;
use crate::shared::brokers::Admin;
use crate::shared::sinks::subscription;

/// What a spec asks for, compared with what exists.
pub(super) struct Desired {
    pub rendered: Rendered,
    pub topics: Topics,
    pub placement: Placement,
    pub compared: Vec<(Object, Presence)>,
    pub leftovers: Vec<(Object, String)>,
    pub unmonitored: bool,
    pub unsupported: Vec<String>,
    pub prerequisites: Vec<Prerequisite>,
    /// The replication slots that the sources want.
    pub slots: Vec<Slot>,
    /// The accepted values that refused connectors run with, until they are redacted from the workers' output.
    pub kept_secrets: Vec<Arc<SecretData>>,
    pub advice: Advice,
}

impl Desired {
    /// While a spec cannot be rendered, what is deployed stays in force.
    pub(super) fn nothing(scope: &Scope<'_>, connect: &RivvenConnect, topics: Topics) -> Self {
        let accepted = scope.accepted.spec.as_deref();
        Self {
            rendered: Rendered {
                in_force: Box::new(
                    accepted.map_or_else(|| connect.clone(), |it| overlaid(connect, it)),
                ),
                objects: Objects::default(),
                reads: BTreeMap::new(),
                starts: Starts::default(),
            },
            topics,
            placement: Placement {
                runs: running(scope.existing),
                waiting: Vec::new(),
            },
            compared: Vec::new(),
            leftovers: Vec::new(),
            unmonitored: false,
            unsupported: Vec::new(),
            prerequisites: Vec::new(),
            slots: Vec::new(),
            kept_secrets: Vec::new(),
            advice: Advice::of_spec(connect),
        }
    }

    /// `config_map` is the live one, which may be somebody else's.
    pub(super) async fn render(
        scope: &Scope<'_>,
        connect: &RivvenConnect,
        (inputs, selection): (&Inputs<'_>, &Selection),
        (cluster, admin, usable): (&Cluster, &Admin, &Usable),
        mut checked: Checked,
        config_map: Option<Value>,
    ) -> Result<Self, ObserveError> {
        let (observer, key) = (scope.observer, ObjectKey::of(connect));
        let is_starting = |id: &Connector| {
            checked.outcome.translated.contains_key(id)
                && selection.settings(id) == Settings::Requested
        };
        let topics = to_create(
            observer,
            connect,
            cluster,
            &usable.topics,
            is_starting,
            &selection.refusals,
        );
        let own = config_map
            .as_ref()
            .filter(|map| is_controlled(&object::metadata(map), key.uid));
        let recorded = own.map(render::recorded_objects).unwrap_or_default();
        let placement = place(scope, selection, &checked, own);
        let created = connect.metadata.creation_timestamp.as_ref();
        let starts = Starts::new(
            &scope.accepted.pattern_times,
            inputs,
            selection,
            cluster,
            &placement.runs,
            created.map(pod::time).unwrap_or_default(),
            // The timestamps of records have milliseconds.
            scope.now.trunc_subsecs(3),
        );
        if scope.has_own_worker(&connect.spec) {
            add_start_times(&starts, &mut checked);
            request_copies(&mut checked);
        }
        let Rendering {
            mut objects,
            leftovers,
            unmonitored,
        } = render_objects(observer, &checked, usable, &placement.runs, &recorded).await?;
        objects
            .live
            .extend(config_map.map(|it| (Object::ConfigMap, it)));
        let in_force = checked.connect;
        let advice = Advice::observe(
            observer,
            &in_force,
            (cluster, admin),
            &usable.topics,
            scope.now,
        )
        .await;
        worker_tls::copy_ca(usable.ca.clone(), &mut objects);
        let comparison = compare_connect(observer, key, &mut objects).await?;
        let (mut compared, mut prerequisites) = (comparison.objects, Vec::new());
        match issuer::observe(scope, key, &compared).await? {
            Issuance::Unchecked => {}
            Issuance::Required(secret) => prerequisites.push(secret),
            Issuance::Awaited => compared.retain(|(object, _)| *object == Object::Certificate),
        }
        Ok(Self {
            rendered: Rendered {
                in_force,
                objects,
                reads: checked.outcome.reads,
                starts,
            },
            topics,
            placement,
            compared,
            leftovers,
            unmonitored,
            unsupported: comparison.unsupported,
            prerequisites,
            slots: checked.outcome.slots,
            kept_secrets: checked.kept.into_values().flatten().collect(),
            advice,
        })
    }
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

struct Rendering {
    objects: Objects,
    leftovers: Vec<(Object, String)>,
    unmonitored: bool,
}

/// Renders the desired objects. `recorded` lists the unwatched objects that are recorded as created.
async fn render_objects(
    observer: &Observer,
    checked: &Checked,
    usable: &Usable,
    runs: &Runs,
    recorded: &BTreeSet<Object>,
) -> Result<Rendering, ObserveError> {
    let (tls, login) = (usable.tls.as_ref(), usable.access.login.as_ref());
    let (connect, translated) = (&*checked.connect, &checked.outcome.translated);
    let (key, spec) = (ObjectKey::of(connect), &connect.spec);
    let (cluster_ns, cluster) = spec.cluster_ref.target(key.namespace);
    let broker = names::client_address(cluster, cluster_ns, &observer.settings.domain);
    let (address, own_tls) = match login {
        Some(login) if login.forwarder.is_some() => (FORWARDER_ADDRESS, None),
        _ => (&*broker, tls),
    };
    let mut files = BTreeMap::new();
    for run in runs.clone() {
        files.extend(render::files(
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
    let mut objects = Objects::default();
    let secrets = worker_secrets(&observer.reader, key, &files, &mut objects).await?;
    let Leftovers {
        to_delete,
        mut remaining,
    } = find_leftovers(observer, key, spec, recorded, &mut objects).await?;
    let is_placed = |id| runs.values().any(|it| it.contains(id));
    let mut kept = checked.kept.keys().filter(|id| translated.contains_key(id));
    let emptied = if kept.all(is_placed) {
        emptied_secrets(&observer.reader, key, &files, recorded, &mut objects).await?
    } else {
        // Until a refused connector has a worker again, its accepted values are only in its previous Secret.
        remaining.extend(recorded.iter().filter(|it| matches!(it, Object::Secret(_))));
        BTreeSet::new()
    };
    let metrics = &spec.settings.metrics;
    let monitor = if metrics.enabled && metrics.service_monitor {
        read_monitor(&observer.reader, key).await?
    } else {
        Monitor::Disabled
    };
    let unmonitored = matches!(monitor, Monitor::NoSuchKind);
    let input = render::Input {
        name: key.name,
        namespace: key.namespace,
        uid: key.uid,
        spec,
        restarted_at: None,
        runs,
        files: &files,
        secrets: &secrets,
        monitors: matches!(monitor, Monitor::Missing | Monitor::Exists(_)),
        emptied: &emptied,
        recorded: &remaining,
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
    objects.desired = render::with_shared_objects(&input, workers);
    let policy = observer
        .caches
        .policies
        .get(key.namespace, &names::connect(key.name));
    if spec.network_policy.is_some()
        || policy.is_some_and(|live| is_controlled(&live.metadata, key.uid))
    {
        let policy = render::network_policy(&input, observer.settings.namespace.as_deref());
        objects.desired.insert(Object::NetworkPolicy, json!(policy));
    }
    if let Monitor::Exists(Some(live)) = monitor {
        objects.live.insert(Object::ServiceMonitor, live);
    }
    Ok(Rendering {
        objects,
        leftovers: to_delete,
        unmonitored,
    })
}
