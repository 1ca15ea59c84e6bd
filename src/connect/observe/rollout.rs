//! Answers the questions of `rivven_fsm::change` about the settings of the workers' pods, and records its choice.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::ConfigMap;
use rivven_fsm::change::pod_check::DryRun;
use rivven_fsm::change::{Checks, Facts, JobProgress, Workload, check_and_choose};
use rivven_fsm::cluster::Presence;
use rivven_fsm::connect::Object;
use rivven_fsm::connect::attempt::{self, Attempt, Chosen};
use rivven_fsm::connect::choice::{self, Tls};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::restart::restarted_at;
use super::scope::Scope;
use super::transport::{self, Transport};
use super::view::ConnectView;
use super::workers::Existing;
use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::{RivvenConnect, TlsSpec};
use crate::connect::resolve::{Revision, Settings, WorkerPods, settings, with_settings};
use crate::k8s::jobs::compare_job;
use crate::k8s::key::ObjectKey;
use crate::k8s::metadata::Owner;
use crate::k8s::{compare, dry_run, object};
use crate::names;
use crate::observer::Observer;
use crate::shared::pod_check::{self, Change};

/// Larger settings are not recorded, because all annotations of an object share 256 KiB.
const MAX_RECORD_BYTES: usize = 64 << 10;

/// The annotation `rivven.io/rollout`.
#[derive(Default, Serialize, Deserialize)]
struct Record {
    /// The last settings with which the container of every worker has started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    proven: Option<Settings>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    attempt: Option<Attempt>,
    /// The last settings with TLS, for the time until the broker has turned it off too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tls: Option<TlsSpec>,
    /// The last choice was [`Tls::Insisted`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    insists: bool,
}

const RECORD: Annotation<Json<Record>> = annotations::ROLLOUT.holding();

#[derive(Default)]
pub(super) struct SettingsInForce {
    /// The connect with the proven settings, if the requested ones are not in force.
    fallback: Option<Box<RivvenConnect>>,
    rollout: Chosen,
    /// Why the requested `tls` is not in force.
    transport: Option<String>,
    record: Record,
    job: Option<Value>,
}

/// `config_map` is the live ConfigMap, if it is the connect's.
pub(super) async fn choose(
    observer: &Observer,
    connect: &RivvenConnect,
    existing: &Existing,
    config_map: Option<&Value>,
    now: DateTime<Utc>,
) -> SettingsInForce {
    let record = config_map.and_then(|map| object::metadata(map).load(RECORD));
    let record = record.unwrap_or_default();
    let mut chosen = SettingsInForce::default();
    chosen.record.tls = transport::remembered(&observer.memory, connect).or(record.tls);
    chosen.record.proven = record.proven;
    chosen.record.insists = record.insists;
    // Settings that this installation no longer allows are nothing to return to.
    let proven = (chosen.record.proven.as_ref())
        .filter(|proven| **proven != settings(&connect.spec))
        .and_then(|proven| with_settings(&connect.spec, proven))
        .filter(|proven| {
            observer
                .settings
                .refused_of_connect(ObjectKey::of(connect).namespace, proven)
                .is_empty()
        });
    let (Some(proven), Some(recorded)) = (proven, &chosen.record.proven) else {
        return chosen;
    };
    let restarted_at = restarted_at(&observer.caches, connect, 0);
    let pods = WorkerPods {
        key: ObjectKey::of(connect),
        restarted_at: restarted_at.as_ref(),
        recorded,
    };
    let requested = Revision::of(connect.spec.clone());
    let attempt = record.attempt.as_ref();
    let history = attempt::history(&pods, Revision::of(proven), &requested, attempt);
    let was_tried = history.halt.is_some() || history.accepted != history.proven;
    let running = existing.any_pod();
    let facts = Facts {
        now,
        lacks_pod: running.is_none() && was_tried && connect.spec.replicas > 0,
        checks_nothing: running.is_none() || pod_check::is_skipped(connect),
        ..Facts::default()
    };
    let mut checks = WorkerChecks {
        observer,
        pods: &pods,
        running_pod: running.as_deref(),
        job: None,
    };
    let choice = check_and_choose(&pods, &history, &requested, &facts, &mut checks).await;

    chosen.job = checks.job;
    chosen.rollout = Chosen::new(&choice, attempt, now);
    if let Some(in_force) = choice.in_force.filter(|it| *it != requested) {
        let spec = Arc::unwrap_or_clone(in_force.spec);
        chosen.fallback = Some(Box::new(RivvenConnect {
            spec,
            ..connect.clone()
        }));
    }
    chosen
}

struct WorkerChecks<'a> {
    observer: &'a Observer,
    pods: &'a WorkerPods<'a>,
    running_pod: Option<&'a str>,
    job: Option<Value>,
}

impl Checks<Revision> for WorkerChecks<'_> {
    async fn dry_run(&mut self, revision: &Revision) -> DryRun {
        let key = self.pods.key;
        let name = names::worker(key.name, 0);
        let workload = self.observer.caches.deployments.get(key.namespace, &name);
        let workload = workload.unwrap_or_else(|| {
            let mut absent = Deployment::default();
            absent.metadata.name = Some(name);
            Arc::new(absent)
        });
        let pod = dry_run::pod_of(&*workload, self.pods.template(revision).into());
        dry_run::admit(&self.observer.reader, key.namespace, &pod, self.running_pod).await
    }

    async fn lacks_reference(&mut self, revision: &Revision) -> bool {
        pod_check::lacks_reference(
            &self.observer.reader,
            self.pods.key.namespace,
            &revision.spec.env,
            revision.spec.pod_template.as_ref(),
            Vec::new(),
        )
        .await
    }

    async fn job(&mut self, before: &Revision, after: &Revision, _: bool) -> JobProgress {
        self.job = check_job(self.pods, before, after);
        let live = live_job(self.observer, self.pods.key);
        pod_check::progress(self.observer, self.pods.key, &mut self.job, live.as_ref()).await
    }
}

fn check_job(pods: &WorkerPods<'_>, before: &Revision, after: &Revision) -> Option<Value> {
    let key = pods.key;
    let change = Change {
        before: &pods.template(before),
        after: &pods.template(after),
    };
    let owner = Owner {
        kind: "RivvenConnect",
        name: key.name,
        namespace: key.namespace,
        uid: key.uid,
        inherited: &after.spec.inherited_metadata,
    };
    let labels = names::connect_check_labels(key.name);
    let beside = names::connect_selector(key.name);
    change
        .needs_job()
        .then(|| change.job(&owner, &names::connect_check(key.name), &labels, &beside))
}

fn live_job(observer: &Observer, key: ObjectKey<'_>) -> Option<Value> {
    let name = names::connect_check(key.name);
    observer.caches.json("Job", key.namespace, &name)
}

impl SettingsInForce {
    /// Returns the connect with these settings.
    pub(super) fn applied_to<'a>(&'a self, connect: &'a RivvenConnect) -> &'a RivvenConnect {
        self.fallback.as_deref().unwrap_or(connect)
    }

    pub(super) fn transport(
        &self,
        scope: &Scope<'_>,
        connect: &RivvenConnect,
    ) -> choice::Transport {
        let cluster = Transport::of(scope.observer, self.applied_to(connect)).unwrap_or_default();
        choice::Transport {
            is_requested: connect.spec.tls.enabled,
            is_accepted: scope
                .accepted
                .spec
                .as_ref()
                .is_some_and(|it| it.tls.enabled),
            is_planned: cluster.is_planned,
            is_served: cluster.served.is_some(),
            needs_no_setting: cluster.needs_no_setting(),
            has_last_settings: self.record.tls.is_some(),
            has_insisted: self.record.insists,
        }
    }

    pub(super) fn set_tls(&mut self, connect: &RivvenConnect, tls: Tls) {
        self.record.insists = tls == Tls::Insisted;
        let (settings, state) = match (tls, &self.record.tls) {
            (Tls::StaysOn, Some(last)) => (last.clone(), "on"),
            (Tls::StaysOff, _) => (TlsSpec::default(), "off"),
            _ => return,
        };
        let in_force = self
            .fallback
            .get_or_insert_with(|| Box::new(connect.clone()));
        in_force.spec.tls = settings;
        let name = &connect.spec.cluster_ref.name;
        self.transport = Some(format!(
            "TLS stays {state} until the broker of RivvenCluster {name} has restarted with its own change, which may wait for a maintenance window"
        ));
    }

    /// Adds the Job and the next record to a view whose workers are observed.
    pub(super) fn add(
        mut self,
        observer: &Observer,
        connect: &RivvenConnect,
        view: &mut ConnectView,
        now: DateTime<Utc>,
    ) {
        let (key, live) = (
            ObjectKey::of(connect),
            live_job(observer, ObjectKey::of(connect)),
        );
        view.findings.rollout.job = compare_job(self.job.as_ref(), live.as_ref(), key.uid);
        view.live.extend(live.map(|live| (Object::CheckJob, live)));
        view.desired
            .extend(self.job.take().map(|job| (Object::CheckJob, job)));
        let requested = settings(&connect.spec);
        let has_new_image = self.record.proven.as_ref().is_some_and(|proven| {
            ["image", "version"]
                .iter()
                .any(|it| proven.get(*it) != requested.get(*it))
        });
        let outcome = self.rollout.outcome(&view.observation, has_new_image, now);
        if outcome.is_proven {
            self.record.proven = Some(requested);
        }
        self.record.attempt = outcome.attempt;
        view.findings.rollout.refusal = outcome.refusal;
        view.findings.rollout.outlook = outcome.outlook;
        view.findings.rollout.pending_tls = self.transport;

        let Some(desired) = view.desired.get_mut(&Object::ConfigMap) else {
            return;
        };
        if self.record.proven.is_some() && json!(self.record).to_string().len() <= MAX_RECORD_BYTES
        {
            object::edit(desired, |map: &mut ConfigMap| {
                map.metadata.store(RECORD, &self.record);
            });
        }
        // The comparison did not have the record yet.
        let live = view.live.get(&Object::ConfigMap);
        let is_stale = live.is_some_and(|live| compare::is_stale(desired, live));
        for (object, presence) in &mut view.observation.objects {
            if *object == Object::ConfigMap
                && matches!(presence, Presence::Current | Presence::Stale)
            {
                *presence = if is_stale {
                    Presence::Stale
                } else {
                    Presence::Current
                };
            }
        }
    }
}
