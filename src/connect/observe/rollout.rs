//! Answers the questions of `rivven_fsm::change` about the settings of the workers' pods, and records its choice.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rivven_fsm::certificate::Validity;
use rivven_fsm::change::pod_check::DryRun;
use rivven_fsm::change::{Checks, Inputs, JobProgress, Workload, check_and_choose};
use rivven_fsm::connect::choice::{self, Tls};
use rivven_fsm::connect::{Attempt, Chosen, Deployed, Object, Rollout, rollout_history};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::restart::restarted_at;
use super::scope::Scope;
use super::transport::{self, Transport};
use super::view::Rendered;
use super::workers::Existing;
use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::{RivvenConnect, TlsSpec};
use crate::connect::resolve::{Revision, Settings, WorkerPods, settings, with_settings};
use crate::k8s::jobs::compare_job;
use crate::k8s::key::ObjectKey;
use crate::k8s::metadata::Owner;
use crate::k8s::{dry_run, object};
use crate::names;
use crate::observer::Observer;
use crate::shared::pod_check::{self, Change};

/// Larger settings are not recorded, because all annotations of an object share 256 KiB.
const MAX_RECORD_BYTES: usize = 64 << 10;

/// The annotation `rivven.io/rollout`.
#[serde_with::skip_serializing_none]
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The last settings with which the container of every worker has started.
    #[serde(rename = "proven", default, skip_serializing_if = "Option::is_none")]
    last_good: Option<Settings>,
    attempt: Option<Attempt>,
    /// The last settings with TLS, for the time until the broker has turned it off too.
    tls: Option<TlsSpec>,
    /// The last choice was [`Tls::Insisted`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    insists: bool,
}

const RECORD: Annotation<Json<Record>> = annotations::ROLLOUT.holding();

pub(super) struct SettingsInForce {
    /// The connect with the last good settings, if the requested ones are not in force.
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
    let mut chosen = SettingsInForce {
        fallback: None,
        rollout: Chosen::default(),
        transport: None,
        record: Record {
            last_good: record.last_good,
            attempt: None,
            tls: transport::remembered(&observer.memory, connect).or(record.tls),
            insists: record.insists,
        },
        job: None,
    };
    // Settings that this installation no longer allows are nothing to return to.
    let last_good = (chosen.record.last_good.as_ref())
        .filter(|last_good| **last_good != settings(&connect.spec))
        .and_then(|last_good| with_settings(&connect.spec, last_good))
        .filter(|last_good| {
            observer
                .settings
                .refused_of_connect(ObjectKey::of(connect).namespace, last_good)
                .is_empty()
        });
    let (Some(last_good), Some(recorded)) = (last_good, &chosen.record.last_good) else {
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
    let history = rollout_history(&pods, Revision::of(last_good), &requested, attempt);
    let was_tried = history.halt.is_some() || history.accepted != history.last_good;
    let running = existing.any_pod();
    let facts = Inputs {
        now,
        lacks_pod: running.is_none() && was_tried && connect.spec.replicas > 0,
        checks_nothing: running.is_none() || pod_check::is_skipped(connect),
        ..Inputs::default()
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
            Arc::new(Deployment {
                metadata: ObjectMeta {
                    name: Some(name),
                    ..ObjectMeta::default()
                },
                ..Deployment::default()
            })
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
    let owner = Owner::of("RivvenConnect", key, &after.spec.inherited_metadata);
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
}

/// Judges the `pods` by what is `deployed`, and adds the Job and the next record to the `rendered` objects.
pub(super) fn observe(
    scope: &Scope<'_>,
    connect: &RivvenConnect,
    pods: Option<SettingsInForce>,
    deployed: Deployed<'_>,
    certificate: Option<Validity>,
    rendered: &mut Rendered,
) -> Rollout {
    let needs_offsets = rendered.starts.may_forget_time();
    let Some(pods) = pods else {
        return Rollout {
            refusal: None,
            outlook: None,
            job: None,
            certificate,
            pending_tls: None,
            needs_offsets,
        };
    };
    let (key, objects) = (ObjectKey::of(connect), &mut rendered.objects);
    let live = live_job(scope.observer, key);
    let job = compare_job(pods.job.as_ref(), live.as_ref(), key.uid);
    objects.live.extend(live.map(|it| (Object::CheckJob, it)));
    objects
        .desired
        .extend(pods.job.map(|it| (Object::CheckJob, it)));

    let requested = settings(&connect.spec);
    let has_new_image = pods.record.last_good.as_ref().is_some_and(|last_good| {
        ["image", "version"]
            .iter()
            .any(|it| last_good.get(*it) != requested.get(*it))
    });
    let outcome = pods.rollout.outcome(deployed, has_new_image, scope.now);
    let record = Record {
        last_good: outcome
            .is_verified
            .then_some(requested)
            .or(pods.record.last_good),
        attempt: outcome.attempt,
        ..pods.record
    };
    if let Some(desired) = objects.desired.get_mut(&Object::ConfigMap)
        && record.last_good.is_some()
        && json!(record).to_string().len() <= MAX_RECORD_BYTES
    {
        object::edit(desired, |map: &mut ConfigMap| {
            map.metadata.store(RECORD, &record);
        });
    }
    Rollout {
        refusal: outcome.refusal,
        outlook: outcome.outlook,
        job,
        certificate,
        pending_tls: pods.transport,
        needs_offsets,
    }
}
