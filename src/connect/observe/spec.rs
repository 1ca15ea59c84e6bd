//! Observes one spec of a connect in stages: its Secrets and pod settings, the checks of its connectors, and then
//! the desired objects and its workers.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::Job;
use rivven_contract::versions::NEWEST;
use rivven_fsm::Phase;
use rivven_fsm::certificate::Validity;
use rivven_fsm::connect::choice::{Inputs, Refusals, Selection, Spec, Transport, Verdict};
use rivven_fsm::connect::{
    self as fsm, AbandonedSlots, Connector, Object, SpecObservation, Topics, Unvalidated,
};
use rivven_fsm::facts::Cluster;
use serde_json::Value;
use tokio::task::yield_now;

use super::admission::{self, Checked};
use super::advice::Advice;
use super::connection::Connection;
use super::desired::Desired;
use super::objects::{read_object, with_staleness};
use super::rollout::SettingsInForce;
use super::scope::Scope;
use super::secrets::{Secrets, connector_secrets, expire_secrets, redact_output, secret_values};
use super::validation::{self, Validation};
use super::view::{Rendered, Reports, enabled_connectors};
use super::workers::observe_workers;
use super::{accepted, certificate, rollout, slots, tables, transport, unreadable};
use crate::annotations::{self, Annotations};
use crate::api::RivvenConnect;
use crate::broker::{BrokerStart, ConnectorStats, connector_stats};
use crate::connect::render::checks;
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::object;
use crate::k8s::ownership::is_controlled;
use crate::k8s::status::CommonStatus;
use crate::names;
use crate::shared::brokers::Admin;
use crate::shared::brokers::newest_broker;
use crate::shared::cluster_ref::{has_own_users, resolve_cluster};

/// One spec, as it was observed and rendered.
pub(super) struct SpecView {
    pub observed: SpecObservation,
    pub rendered: Rendered,
    pub admin: Admin,
    pub reports: Reports,
    pub validation: Validation,
    pub advice: Advice,
    pub abandoned_slots: AbandonedSlots,
    /// Why the ConfigMap cannot record the spec.
    pub unrecorded_spec: Option<String>,
}

/// The reads for one spec, while the choice asks about it.
pub(super) struct Draft<'a> {
    scope: Scope<'a>,
    connect: Cow<'a, RivvenConnect>,
    pub secrets: Secrets,
    reads: Reads,
}

/// What a failed read discards.
struct Reads {
    cluster: Cluster,
    problems: Vec<String>,
    unsupported: Vec<String>,
    not_allowed: Vec<String>,
    /// The read that has failed.
    unreadable: Option<String>,
    /// `None`: nothing can be rendered.
    pods: Option<SettingsInForce>,
    config_map: Option<Value>,
    connection: Option<Connection>,
    /// The last round of checks.
    checked: Option<Checked>,
    validation: Validation,
}

impl Reads {
    /// Begins with the spec itself and the cluster that it refers to.
    fn new(scope: &Scope<'_>, connect: &RivvenConnect, unreadable: Option<String>) -> Self {
        let (caches, settings) = (&scope.observer.caches, &scope.observer.settings);
        let (key, spec) = (ObjectKey::of(connect), &connect.spec);
        Self {
            cluster: resolve_cluster(caches, key.namespace, &spec.cluster_ref),
            problems: spec.problems(key.name),
            unsupported: [
                spec.unsupported(),
                checks::unsupported(spec),
                login_unsupported(caches, connect.target()),
            ]
            .concat(),
            not_allowed: settings.refused_of_connect(key.namespace, spec),
            unreadable,
            pods: None,
            config_map: None,
            connection: None,
            checked: None,
            validation: Validation::default(),
        }
    }

    const fn is_accepted(&self) -> bool {
        self.problems.is_empty() && self.unsupported.is_empty() && self.not_allowed.is_empty()
    }
}

impl<'a> Draft<'a> {
    /// Reads the Secrets, and chooses the settings of the pods.
    pub(super) async fn begin(
        scope: Scope<'a>,
        connect: Cow<'a, RivvenConnect>,
        spec: Spec,
    ) -> Box<Self> {
        let mut draft = Box::new(Self {
            reads: Reads::new(&scope, &connect, scope.accepted.unreadable.clone()),
            scope,
            connect,
            secrets: Secrets::default(),
        });
        let read = draft.read(spec).await;
        draft.unless_failed(read);
        draft
    }

    async fn read(&mut self, spec: Spec) -> Result<(), ObserveError> {
        let (scope, connect, reads) = (&self.scope, &*self.connect, &mut self.reads);
        let (observer, key) = (scope.observer, ObjectKey::of(connect));
        if connect.phase() == Some(Phase::Degraded) {
            expire_secrets(&observer.reader, connect);
        }
        // The Secrets are read even if nothing can run, to redact them from worker output.
        self.secrets = connector_secrets(observer, connect).await?;
        reads.problems.extend(self.secrets.problem.clone());
        if reads.is_accepted() && spec == Spec::Requested {
            transport::remember(&observer.memory, connect);
        }
        let can_run = connect.metadata.deletion_timestamp.is_none()
            && reads.is_accepted()
            && matches!(reads.cluster, Cluster::Ready { .. });
        if !can_run || reads.unreadable.is_some() {
            return Ok(());
        }
        reads.config_map = match scope.accepted.config_map.clone() {
            // The cache lacks a foreign object.
            None => read_object(&observer.reader, key, Object::ConfigMap).await?,
            found => found,
        };
        let own = reads.config_map.as_ref();
        let own = own.filter(|map| is_controlled(&object::metadata(map), key.uid));
        let pods = rollout::choose(observer, connect, scope.existing, own, scope.now);
        reads.pods = Some(Box::pin(pods).await);
        Ok(())
    }

    /// Discards all that was read if a read has failed. Only the workers are observed after it, so that they can
    /// still be stopped.
    fn unless_failed<T>(&mut self, result: Result<T, ObserveError>) -> Option<T> {
        if let Err(error) = &result {
            self.reads = Reads::new(
                &self.scope,
                &self.connect,
                Some(unreadable::describe(error)),
            );
        }
        result.ok()
    }

    pub(super) fn has_own_worker(&self) -> bool {
        let in_force = self
            .reads
            .pods
            .as_ref()
            .map(|it| it.applied_to(&self.connect));
        in_force.is_some_and(|it| self.scope.has_own_worker(&it.spec))
    }

    pub(super) fn transport(&self) -> Transport {
        let pods = self.reads.pods.as_ref();
        pods.map(|it| it.transport(&self.scope, &self.connect))
            .unwrap_or_default()
    }

    pub(super) async fn refusals(&mut self, selection: &Selection) -> Option<Refusals> {
        // The previous round has a copy of each Secret.
        self.reads.checked = None;
        let checked = self.check(selection).await;
        self.unless_failed(checked)?;
        Some(take(&mut self.reads.checked.as_mut()?.outcome.refused))
    }

    async fn check(&mut self, selection: &Selection) -> Result<(), ObserveError> {
        let (scope, reads) = (&self.scope, &mut self.reads);
        let Some(pods) = &mut reads.pods else {
            return Ok(());
        };
        pods.set_tls(&self.connect, selection.tls);
        let (connect, cluster) = (pods.applied_to(&self.connect), &reads.cluster);
        let connection = match &mut reads.connection {
            Some(connection) => connection,
            none => none.insert(Connection::observe(scope, connect, cluster).await?),
        };
        if let Ok(usable) = &connection.usable {
            match admission::check(scope, connect, selection, usable, &self.secrets, cluster)
                .await?
            {
                Ok(checked) => reads.checked = Some(checked),
                Err(problem) => reads.problems.push(problem),
            }
        }
        Ok(())
    }

    pub(super) async fn validation(&mut self, changed: &BTreeSet<Connector>) -> Verdict {
        let checked = self.reads.checked.as_ref().ok_or(Unvalidated::Wait)?;
        let validated = validation::verdict(&self.scope, checked, changed, &self.secrets).await;
        let (verdict, validation) = self.unless_failed(validated).ok_or(Unvalidated::Wait)?;
        self.reads.validation = validation;
        verdict
    }

    /// Returns the desired objects if the connectors have passed their checks, and the state of the certificate.
    async fn render(
        &mut self,
        inputs: &Inputs<'_>,
        selection: &Selection,
    ) -> Result<(Option<Box<Desired>>, Option<Validity>), ObserveError> {
        let (scope, reads) = (&self.scope, &mut self.reads);
        let checked = reads.checked.take().filter(|_| selection.is_checked());
        let Some(pods) = &reads.pods else {
            return Ok((None, None));
        };
        let connect = pods.applied_to(&self.connect);
        let mut desired = None;
        if let Some((connection, checked)) = reads.connection.as_ref().zip(checked)
            && let Ok(usable) = &connection.usable
        {
            if reads.validation.job.is_none() {
                reads.validation.job = validation::surplus_job(scope, ObjectKey::of(connect));
            }
            let cluster = (&reads.cluster, &connection.admin, usable);
            let config_map = reads.config_map.take();
            let rendering = Desired::render(
                scope,
                connect,
                (inputs, selection),
                cluster,
                checked,
                config_map,
            );
            desired = Some(Box::new(rendering.await?));
        }
        let certificate =
            Box::pin(certificate::observe(scope.observer, connect, scope.now)).await?;
        Ok((desired, certificate))
    }

    /// Returns the view, and frees the Secrets, whose permit the next spec may need.
    pub(super) async fn finish(
        &mut self,
        inputs: &Inputs<'_>,
        selection: &Selection,
    ) -> Box<SpecView> {
        let rendered = Box::pin(self.render(inputs, selection)).await;
        let (desired, certificate) = self.unless_failed(rendered).unwrap_or_default();
        let (scope, connect, reads) = (&self.scope, &*self.connect, &mut self.reads);
        let connection = reads.connection.take();
        let topics = connection
            .as_ref()
            .map_or(Topics::NotAsked, Connection::unlisted_topics);
        let is_rendered = desired.is_some();
        let mut desired =
            desired.unwrap_or_else(|| Box::new(Desired::nothing(scope, connect, topics)));

        // The Job of a completed source is kept as a record, and no longer counts as a worker.
        let completed = scope.existing.completed(&desired.rendered.in_force.spec);
        let jobs: BTreeSet<u32> = completed.values().copied().collect();
        desired
            .placement
            .runs
            .retain(|index, _| !jobs.contains(index));
        let (secrets, kept) = (take(&mut self.secrets), take(&mut desired.kept_secrets));
        let values = secret_values(connect, secrets.data.values().flatten().chain(&kept));
        let (workers, stats) = active_workers(scope, connect, &desired, &jobs, &values).await;
        drop((secrets, kept, values));

        let slots = slots::report(scope, connect, is_rendered.then_some(desired.slots));
        let mut rendered = desired.rendered;
        let unrecorded_spec = accepted::record(scope.accepted, &mut rendered, &slots.record);
        // After a failed read, the results of earlier checks do not count.
        let selection = reads.pods.as_ref().map(|_| selection);
        let deployed = fsm::Deployed {
            runs: &desired.placement.runs,
            workers: &workers,
            objects: &desired.compared,
        };
        // Without the desired objects, no pod is known to have the settings in force.
        let pods = reads.pods.take().filter(|_| is_rendered);
        let rollout = rollout::observe(scope, connect, pods, deployed, certificate, &mut rendered);
        let connector = |id| fsm::RequestedConnector {
            refusal: selection.and_then(|it| it.refusal(&id)),
            completed: completed.contains_key(&id),
            id,
        };
        let (admin, prerequisites) = connection
            .map(|it| (it.admin, it.prerequisites))
            .unwrap_or_default();
        let observed = SpecObservation {
            requested: fsm::RequestedSpec {
                replicas: connect.spec.replicas,
                connectors: enabled_connectors(&connect.spec).map(connector).collect(),
                problems: take(&mut reads.problems),
                unsupported: [take(&mut reads.unsupported), desired.unsupported].concat(),
                not_allowed: take(&mut reads.not_allowed),
            },
            is_validating: selection.is_some_and(Selection::is_validating),
            unreadable: selection
                .and_then(Selection::unreadable)
                .or(reads.unreadable.take()),
            cluster: reads.cluster.clone(),
            prerequisites: [prerequisites, desired.prerequisites].concat(),
            topics: desired.topics,
            placement: desired.placement,
            objects: with_staleness(desired.compared, &rendered.objects),
            leftovers: desired.leftovers,
            workers,
            health: connect.spec.settings.health.enabled,
            unmonitored: desired.unmonitored,
            rollout,
        };
        Box::new(SpecView {
            observed,
            rendered,
            admin,
            reports: Reports {
                stale_tables: tables::stale(connect, &stats),
                stats,
                slots: slots.in_use,
            },
            validation: take(&mut reads.validation),
            advice: desired.advice,
            abandoned_slots: slots.abandoned,
            unrecorded_spec,
        })
    }
}

/// Returns the workers except the `completed` Jobs, and their reports, without the `values` of Secrets.
async fn active_workers(
    scope: &Scope<'_>,
    connect: &RivvenConnect,
    desired: &Desired,
    completed: &BTreeSet<u32>,
    values: &[String],
) -> (Vec<fsm::Worker>, BTreeMap<Connector, ConnectorStats>) {
    let (observer, key) = (scope.observer, ObjectKey::of(connect));
    let objects = &desired.rendered.objects.desired;
    let mut workers = observe_workers(
        observer,
        connect,
        scope.existing,
        &desired.placement.runs,
        &templates(objects),
        &broker_start(scope, connect),
    )
    .await;
    workers.retain(|worker| !completed.contains(&worker.index));
    for worker in &mut workers {
        redact_output(worker, values).await;
    }
    let mut all_stats = BTreeMap::new();
    for worker in &workers {
        if matches!(worker.answer, fsm::Answer::Reported(_)) {
            let name = names::worker(key.name, worker.index);
            // Only a pod with the desired template is known to have the values that were just read.
            let is_desired = objects.contains_key(&Object::Worker(worker.index));
            for (id, mut stats) in connector_stats(&observer.brokers, key.namespace, &name).await {
                tables::redact(&mut stats, is_desired.then_some(values));
                all_stats.insert(id, stats);
                yield_now().await;
            }
        }
    }
    (workers, all_stats)
}

/// Returns the present start of the broker that the workers use. During a move, that is the accepted spec's.
fn broker_start(scope: &Scope<'_>, connect: &RivvenConnect) -> BrokerStart {
    let (caches, namespace) = (&scope.observer.caches, ObjectKey::of(connect).namespace);
    let spec = scope.accepted.spec.as_deref().unwrap_or(&connect.spec);
    let cluster = resolve_cluster(caches, namespace, &spec.cluster_ref);
    let broker = newest_broker(caches, spec.cluster_ref.target(namespace));
    BrokerStart::of(broker.filter(|_| matches!(cluster, Cluster::Ready { .. })))
}

/// Refuses a cluster for which the operator cannot generate a login.
fn login_unsupported(caches: &Caches, (namespace, cluster): (&str, &str)) -> Vec<String> {
    let needs_login = caches.is_cluster(namespace, cluster, has_own_users);
    let why = format!(
        "clusterRef: the brokers require a login (auth.mechanism: scram), which workers get only from Rivven {NEWEST}; refer to a cluster without SCRAM"
    );
    needs_login.then_some(why).into_iter().collect()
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
