//! Observes one spec of a connect in stages that fill in a [`ConnectView`]: its Secrets and pod settings, the
//! checks of its connectors, and then the desired objects and its workers.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::Job;
use rivven_fsm::Phase;
use rivven_fsm::connect::choice::{Facts, Refusals, Selection, Spec, Starts, Transport, Verdict};
use rivven_fsm::connect::{self as fsm, Connector, Object, Topics, Unvalidated};
use rivven_fsm::topic::Cluster;
use rivven_fsm::versions::NEWEST;
use serde_json::Value;
use tokio::task::yield_now;

use super::admission::{self, Checked};
use super::connection::Connection;
use super::desired::add_desired;
use super::objects::read_object;
use super::rollout::SettingsInForce;
use super::scope::Scope;
use super::secrets::{Secrets, connector_secrets, expire_secrets, redact_output, secret_values};
use super::view::{ConnectView, enabled_connectors, sink_id};
use super::workers::{observe_workers, running};
use super::{
    accepted, certificate, groups, rollout, slots, tables, transport, unreadable, validation,
    webhooks,
};
use crate::annotations::{self, Annotations};
use crate::api::{RivvenConnect, RivvenConnectSpec};
use crate::broker::{BrokerStart, Brokers, connector_stats};
use crate::connect::render::{self, translate};
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::{has_finalizer, is_controlled};
use crate::k8s::status::CommonStatus;
use crate::k8s::{object, pod};
use crate::names;
use crate::shared::accepted_connect::overlaid;
use crate::shared::brokers::newest_broker;
use crate::shared::cluster_ref::{has_own_users, resolve_cluster};
use crate::shared::retention;

/// The observation of one spec, while the choice asks about it.
pub(super) struct Draft<'a> {
    scope: Scope<'a>,
    connect: Cow<'a, RivvenConnect>,
    pub view: ConnectView,
    pub secrets: Secrets,
    /// `None`: nothing can be rendered.
    pods: Option<SettingsInForce>,
    connection: Option<Connection>,
    /// The last round of checks.
    checked: Option<Checked>,
}

impl<'a> Draft<'a> {
    /// Reads the Secrets, and chooses the settings of the pods.
    pub(super) async fn begin(
        scope: Scope<'a>,
        connect: Cow<'a, RivvenConnect>,
        spec: Spec,
    ) -> Box<Self> {
        let mut draft = Self::new(scope, connect);
        let read = draft.read(spec).await;
        draft.unless_failed(read);
        draft
    }

    fn new(scope: Scope<'a>, connect: Cow<'a, RivvenConnect>) -> Box<Self> {
        Box::new(Self {
            view: initial_view(&scope, &connect),
            scope,
            connect,
            secrets: Secrets::default(),
            pods: None,
            connection: None,
            checked: None,
        })
    }

    async fn read(&mut self, spec: Spec) -> Result<(), ObserveError> {
        let (scope, connect, view) = (&self.scope, &*self.connect, &mut self.view);
        let (observer, key) = (scope.observer, ObjectKey::of(connect));
        if connect.phase() == Some(Phase::Degraded) {
            expire_secrets(&observer.reader, connect);
        }
        // The Secrets are read even if nothing can run, to redact them from worker output.
        let problems = &mut view.observation.requested.problems;
        self.secrets =
            connector_secrets(&observer.reader, &observer.limits, connect, problems).await?;
        if is_accepted(&view.observation) && spec == Spec::Requested {
            transport::remember(&observer.memory, connect);
        }
        if !can_run(&view.observation) || scope.accepted.unreadable.is_some() {
            return Ok(());
        }
        let config_map = match scope.accepted.config_map.clone() {
            // The cache lacks a foreign object.
            None => read_object(&observer.reader, key, Object::ConfigMap).await?,
            found => found,
        };
        let own = config_map
            .as_ref()
            .filter(|map| is_controlled(&object::metadata(map), key.uid));
        let pods = Box::pin(rollout::choose(
            observer,
            connect,
            scope.existing,
            own,
            scope.now,
        ));
        self.pods = Some(pods.await);
        view.live
            .extend(config_map.map(|it| (Object::ConfigMap, it)));
        Ok(())
    }

    /// Discards all that was rendered if a read has failed. Only the workers are observed after it, so that they
    /// can still be stopped.
    fn unless_failed<T>(&mut self, result: Result<T, ObserveError>) -> Option<T> {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        self.view = initial_view(&self.scope, &self.connect);
        self.view.findings.edit.unreadable = Some(unreadable::describe(&error));
        self.pods = None;
        None
    }

    pub(super) fn has_own_worker(&self) -> bool {
        let in_force = self.pods.as_ref().map(|it| it.applied_to(&self.connect));
        in_force.is_some_and(|it| self.scope.has_own_worker(&it.spec))
    }

    pub(super) fn transport(&self) -> Transport {
        let pods = self.pods.as_ref();
        pods.map(|it| it.transport(&self.scope, &self.connect))
            .unwrap_or_default()
    }

    pub(super) async fn refusals(&mut self, selection: &Selection) -> Option<Refusals> {
        // The previous round has a copy of each Secret.
        self.checked = None;
        let checked = self.check(selection).await;
        self.checked = self.unless_failed(checked)?;
        Some(take(&mut self.checked.as_mut()?.outcome.refused))
    }

    async fn check(&mut self, selection: &Selection) -> Result<Option<Checked>, ObserveError> {
        let (scope, view) = (&self.scope, &mut self.view);
        let Some(pods) = &mut self.pods else {
            return Ok(None);
        };
        pods.set_tls(&self.connect, selection.tls);
        let connect = pods.applied_to(&self.connect);
        if self.connection.is_none() {
            self.connection = Connection::observe(scope, connect, view).await?;
        }
        let Some(connection) = &self.connection else {
            return Ok(None);
        };
        let observed = &mut view.observation;
        admission::check(
            scope,
            connect,
            selection,
            connection,
            &self.secrets,
            observed,
        )
        .await
    }

    pub(super) async fn validation(&mut self, changed: &BTreeSet<Connector>) -> Verdict {
        let checked = self.checked.as_ref().ok_or(Unvalidated::Wait)?;
        let verdict =
            validation::verdict(&self.scope, checked, changed, &self.secrets, &mut self.view).await;
        self.unless_failed(verdict).ok_or(Unvalidated::Wait)?
    }

    /// Completes the view, and frees the Secrets, whose permit the next spec may need.
    pub(super) async fn finish(&mut self, facts: &Facts<'_>, selection: &Selection) {
        let rendered = Box::pin(self.render(facts, selection)).await;
        self.unless_failed(rendered);
        let (scope, connect, view) = (&self.scope, &*self.connect, &mut self.view);
        let observer = scope.observer;
        let (secrets, kept) = (take(&mut self.secrets), take(&mut view.kept_secrets));
        let values = secret_values(connect, secrets.data.values().flatten().chain(&kept));
        add_workers(scope, connect, &values, view).await;
        drop((secrets, kept, values));

        let slots = slots::report(scope, connect, view);
        accepted::record(scope.accepted, view, &slots);
        // Without the desired objects, no pod is known to have the settings in force.
        if let Some(pods) = self.pods.take()
            && view.desired.contains_key(&Object::ConfigMap)
        {
            pods.add(observer, connect, view, scope.now);
        }
        view.findings.rollout.needs_offsets = view.starts.may_forget_time();
        let in_force = &view.in_force;
        view.stale_tables = tables::stale(connect, &view.stats);
        view.addresses = webhooks::addresses(in_force, &observer.settings.domain);
        view.observation.lags = sink_lags(&observer.brokers, in_force, view).await;
        view.findings.risks = retention::risks(&observer.caches, &observer.memory, in_force);
        view.findings.shared_groups = groups::shared(&observer.caches, in_force, &view.reads);
    }

    async fn render(
        &mut self,
        facts: &Facts<'_>,
        selection: &Selection,
    ) -> Result<(), ObserveError> {
        let (scope, view) = (&self.scope, &mut self.view);
        let checked = self.checked.take().filter(|_| selection.is_checked());
        let Some(pods) = &self.pods else {
            return Ok(());
        };
        let connect = pods.applied_to(&self.connect);
        selection.report(&mut view.observation, &mut view.findings.edit);
        if let Some((connection, checked)) = self.connection.take().zip(checked) {
            if view.findings.edit.job.is_none() {
                validation::add_surplus_job(scope, ObjectKey::of(connect), view);
            }
            add_desired(
                scope,
                connect,
                (facts, selection),
                connection,
                checked,
                view,
            )
            .await?;
        }
        view.findings.rollout.certificate =
            Box::pin(certificate::observe(scope.observer, connect, scope.now)).await?;
        Ok(())
    }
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
        &broker_start(scope, connect),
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

/// Returns the present start of the broker that the workers use. During a move, that is the accepted spec's.
fn broker_start(scope: &Scope<'_>, connect: &RivvenConnect) -> BrokerStart {
    let (caches, namespace) = (&scope.observer.caches, ObjectKey::of(connect).namespace);
    let spec = scope.accepted.spec.as_deref().unwrap_or(&connect.spec);
    let cluster = resolve_cluster(caches, namespace, &spec.cluster_ref);
    let broker = newest_broker(caches, spec.cluster_ref.target(namespace));
    BrokerStart::of(broker.filter(|_| matches!(cluster, Cluster::Ready { .. })))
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
    let mut findings = fsm::Findings {
        unreliable_sinks: render::risks::losses(spec),
        created: connect.metadata.creation_timestamp.as_ref().map(pod::time),
        ..fsm::Findings::default()
    };
    findings
        .edit
        .unreadable
        .clone_from(&scope.accepted.unreadable);
    let accepted = scope.accepted.spec.as_deref();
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
        starts: Starts::default(),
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
