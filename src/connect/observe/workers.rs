//! Observes the workers of a connect: their Deployments, Jobs, pods and health reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Resource, ResourceExt};
use rivven_fsm::connect::{self as fsm, Connector, Runs};
use serde_json::Value;

use super::secrets::clear_output;
use super::view::source_id;
use crate::annotations::{self, Annotations};
use crate::api::connectors::SourceConnector;
use crate::api::{RivvenConnect, RivvenConnectSpec};
use crate::broker::{BrokerStart, Brokers};
use crate::connect::render::{mounted_file, source_hash};
use crate::k8s::caches::Caches;
use crate::k8s::explain::{explain_start, why_no_pod_of_job};
use crate::k8s::jobs::{has_exited, is_complete, is_held_success};
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::{has_label, is_controlled};
use crate::k8s::{object, pod};
use crate::names;
use crate::observer::Observer;

/// The workers that exist.
pub(super) struct Existing {
    /// Deployments and Jobs.
    deployments: BTreeMap<u32, Deployed>,
    pods: BTreeMap<u32, Vec<Arc<Pod>>>,
}

/// A Deployment or a Job.
struct Deployed {
    facts: fsm::Deployment,
    /// The hash of its pod template.
    template: Option<String>,
    /// The key of its file in the ConfigMap.
    file: Option<String>,
    /// For a Job, the hash of the source that it runs.
    source: Option<String>,
    /// It runs the worker in the operator's image.
    is_bundled: bool,
    /// Only a Job can succeed.
    succeeded: bool,
}

fn index<K: Resource>(object: &K) -> Option<u32> {
    object.labels().get(names::WORKER)?.parse().ok()
}

impl Existing {
    /// Collects the cached pods of a connect, and the Deployments and Jobs that it controls.
    pub(super) fn cached(caches: &Caches, connect: ObjectKey<'_>) -> Self {
        let namespace = connect.namespace;
        let belongs = |meta: &ObjectMeta| has_label(meta, names::CONNECT, connect.name);
        let deployments = caches.deployments.select_by_metadata(namespace, belongs);
        let deployments = deployments
            .iter()
            .filter(|it| is_controlled(&it.metadata, connect.uid))
            .filter_map(|it| Some((index(&**it)?, deployment(it))));
        let jobs = caches.jobs.select_by_metadata(namespace, belongs);
        let jobs = jobs
            .iter()
            .filter(|it| is_controlled(&it.metadata, connect.uid))
            .filter_map(|it| Some((index(&**it)?, job(it))));
        let mut existing = Self {
            deployments: deployments.chain(jobs).collect(),
            pods: BTreeMap::new(),
        };
        for pod in caches.pods.select_by_metadata(namespace, belongs) {
            let Some(index) = index(pod.as_ref()) else {
                continue;
            };
            let phase = pod.status.as_ref().and_then(|it| it.phase.as_deref());
            // The status of the Job lags behind that of its pod.
            if fsm::is_job(index) && (phase == Some("Succeeded") || is_held_success(&pod)) {
                if let Some(job) = existing.deployments.get_mut(&index) {
                    job.succeeded |= is_controlled(pod.meta(), &job.facts.uid);
                }
            } else if !has_exited(&pod) {
                existing.pods.entry(index).or_default().push(pod);
            }
        }
        existing
    }

    /// Returns whether the workers run from the operator's image. `None`: there is no worker.
    pub(super) fn are_bundled(&self) -> Option<bool> {
        let first = self.deployments.values().next();
        first.map(|deployed| deployed.is_bundled)
    }

    /// Returns the connectors of the workers whose file is not among these.
    pub(super) fn without_file(&self, files: &BTreeMap<String, String>) -> BTreeSet<Connector> {
        let workers = self.deployments.values().filter(|it| !it.succeeded);
        workers
            .filter(|it| it.file.as_ref().is_some_and(|key| !files.contains_key(key)))
            .flat_map(|it| it.facts.runs.iter().cloned())
            .collect()
    }

    /// Returns the name of any worker's pod.
    pub(super) fn any_pod(&self) -> Option<String> {
        self.pods
            .values()
            .flatten()
            .next()
            .map(|pod| pod.name_any())
    }

    /// Returns true if the Deployment controller has not observed the latest generation of a
    /// Deployment, so that it may still create a pod from the previous template.
    pub(super) fn is_unsettled(&self) -> bool {
        self.deployments
            .values()
            .any(|deployed| !deployed.facts.observed)
    }

    /// Returns the sources that completed with their current spec, each with the index of its Job.
    pub(super) fn completed(&self, spec: &RivvenConnectSpec) -> BTreeMap<Connector, u32> {
        let completed_by = |source: &SourceConnector| {
            let id = source_id(source);
            let ran_it = |job: &Deployed| {
                job.succeeded && !job.facts.deleting && job.facts.runs.contains(&id)
            };
            let proves = |job: &Deployed| ran_it(job) && job.source == Some(source_hash(source));
            let (index, _) = self.deployments.iter().find(|(_, job)| proves(job))?;
            Some((id, *index))
        };
        spec.enabled_sources().filter_map(completed_by).collect()
    }
}

/// Returns the desired and the existing workers, each with its health report.
pub(super) async fn observe_workers(
    observer: &Observer,
    connect: &RivvenConnect,
    existing: &Existing,
    runs: &Runs,
    templates: &BTreeMap<u32, String>,
    broker: &BrokerStart,
) -> Vec<fsm::Worker> {
    let (key, health) = (ObjectKey::of(connect), &connect.spec.settings.health);
    let live = existing.deployments.keys().chain(existing.pods.keys());
    let indices: BTreeSet<u32> = live.chain(runs.keys()).copied().collect();
    let worker = |index: u32| async move {
        let pods = existing.pods.get(&index).map_or(&[][..], Vec::as_slice);
        let deployed = existing.deployments.get(&index);
        let desired = templates
            .get(&index)
            .or_else(|| deployed?.template.as_ref());
        let mut worker = fsm::Worker {
            index,
            deployment: deployed.map(|deployed| deployed.facts.clone()),
            pods: pods
                .iter()
                .map(|pod| worker_pod(pod, desired.map(String::as_str)))
                .collect(),
            answer: fsm::Answer::NotAsked,
        };
        for (live, seen) in pods.iter().zip(&mut worker.pods) {
            explain_start(&observer.reader, &observer.memory, live, &mut seen.pod).await;
        }
        if health.enabled
            && let Some(up) = worker.current().filter(|_| worker.is_up())
            && let Some(pod) = pods.iter().find(|pod| pod.name_any() == up.name)
        {
            worker.answer =
                query_worker(&observer.brokers, key, index, pod, health.port, broker).await;
        }
        let is_awaited =
            fsm::is_job(index) && pods.is_empty() && deployed.is_some_and(|job| !job.succeeded);
        if let Some(job) = worker
            .deployment
            .as_mut()
            .filter(|job| is_awaited && !job.deleting)
        {
            job.refused =
                why_no_pod_of_job(&observer.reader, &observer.memory, key.namespace, &job.uid)
                    .await;
        }
        if pods
            .iter()
            .any(|pod| !can_redact(pod, templates.get(&index)))
        {
            clear_output(&mut worker);
        }
        worker
    };
    join_all(indices.into_iter().map(worker)).await
}

async fn query_worker(
    brokers: &Brokers,
    connect: ObjectKey<'_>,
    index: u32,
    pod: &Pod,
    port: u16,
    broker: &BrokerStart,
) -> fsm::Answer {
    let address = pod::address(pod, port);
    let (Some(address), Some(container_id)) = (address, pod::container_id(pod)) else {
        return fsm::Answer::NotAsked;
    };
    brokers
        .worker_health(
            &address,
            &names::worker(connect.name, index),
            container_id,
            broker,
        )
        .await
}

/// Returns the connectors that each worker may be running, according to the placement annotation of
/// the ConfigMap, the worker's Deployment or Job, and each of its pods.
pub(super) fn may_run(existing: &Existing, config_map: Option<&Value>) -> Runs {
    let mut may = running(existing);
    for (index, pods) in &existing.pods {
        may.entry(*index)
            .or_default()
            .extend(pods.iter().flat_map(|pod| runs_of(pod.annotations())));
    }
    for (index, connectors) in config_map.map(recorded_runs).unwrap_or_default() {
        may.entry(index).or_default().extend(connectors);
    }
    may
}

/// Returns the placement that the ConfigMap has.
pub(super) fn recorded_runs(config_map: &Value) -> Runs {
    let recorded = object::metadata(config_map).load(annotations::PLACEMENT);
    let parse = |(index, connectors): (String, Vec<String>)| {
        let connectors = connectors.iter().filter_map(|text| Connector::parse(text));
        Some((index.parse().ok()?, connectors.collect()))
    };
    recorded.into_iter().flatten().filter_map(parse).collect()
}

/// The connectors that the Deployments and Jobs run.
pub(super) fn running(existing: &Existing) -> Runs {
    existing
        .deployments
        .iter()
        .map(|(index, deployed)| (*index, deployed.facts.runs.clone()))
        .collect()
}

pub(super) fn runs_of(annotations: &BTreeMap<String, String>) -> BTreeSet<Connector> {
    let text = annotations
        .load(annotations::CONNECTORS)
        .map_or("", String::as_str);
    text.split(',').filter_map(Connector::parse).collect()
}

fn deployed<K: Resource>(
    object: &K,
    template: Option<&PodTemplateSpec>,
    observed: bool,
) -> Deployed {
    let annotations =
        template.and_then(|template| template.metadata.as_ref()?.annotations.as_ref());
    Deployed {
        facts: fsm::Deployment {
            uid: object.uid().unwrap_or_default(),
            runs: annotations.map(runs_of).unwrap_or_default(),
            observed,
            deleting: object.meta().deletion_timestamp.is_some(),
            refused: None,
        },
        template: annotations
            .and_then(|annotations| annotations.load(annotations::TEMPLATE).cloned()),
        file: template.and_then(mounted_file).cloned(),
        source: object.annotations().load(annotations::SOURCE).cloned(),
        is_bundled: annotations.is_some_and(|all| all.has(annotations::BUNDLED_WORKER)),
        succeeded: false,
    }
}

fn deployment(found: &Deployment) -> Deployed {
    let status = found.status.as_ref();
    let observed =
        status.and_then(|status| status.observed_generation) >= found.metadata.generation;
    let mut deployed = deployed(
        found,
        found.spec.as_ref().map(|spec| &spec.template),
        observed,
    );
    let mut conditions = status
        .into_iter()
        .flat_map(|status| status.conditions.iter().flatten());
    let refused = conditions.find(|c| c.type_ == "ReplicaFailure" && c.status == "True");
    deployed.facts.refused = refused.map(|condition| condition.message.clone().unwrap_or_default());
    deployed
}

/// A Job always counts as observed, because its pod template is immutable.
fn job(found: &Job) -> Deployed {
    let succeeded = found.annotations().load(annotations::COMPLETED) || is_complete(found);
    Deployed {
        succeeded,
        ..deployed(found, found.spec.as_ref().map(|spec| &spec.template), true)
    }
}

/// Returns true if the secrets of a pod can be redacted from its output: it has none, or it has
/// those that were just read, which only a match with the `desired` template hash proves.
fn can_redact(pod: &Pod, desired: Option<&String>) -> bool {
    let of = |it| pod.annotations().load(it);
    of(annotations::SECRETS).is_none()
        || (desired.is_some() && of(annotations::TEMPLATE) == desired)
}

pub(super) fn worker_pod(pod: &Pod, desired: Option<&str>) -> fsm::WorkerPod {
    fsm::WorkerPod {
        name: pod.name_any(),
        runs: runs_of(pod.annotations()),
        current: desired.is_some()
            && pod
                .annotations()
                .load(annotations::TEMPLATE)
                .map(String::as_str)
                == desired,
        pod: pod::facts(pod),
    }
}
