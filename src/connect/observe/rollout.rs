//! Chooses the settings of the workers' pods: the requested ones, or the last ones that ran.

use chrono::{DateTime, SubsecRound, Utc};
use kube::ResourceExt;
use rivven_fsm::cluster::Presence;
use rivven_fsm::cluster::pod_check::{DryRun, PodCheck};
use rivven_fsm::connect::Object;
use rivven_fsm::connect::rollout::{Progress, progress};
use rivven_fsm::{Cause, Reason};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::transport;
use super::view::ConnectView;
use super::workers::Existing;
use crate::api::{RivvenConnect, RivvenConnectSpec, TlsSpec};
use crate::connect::render::bare_template;
use crate::k8s::caches::Caches;
use crate::k8s::jobs::compare_job;
use crate::k8s::key::ObjectKey;
use crate::k8s::metadata::Owner;
use crate::k8s::{compare, dry_run};
use crate::names;
use crate::observer::Observer;
use crate::shared::pod_check::{self, Change};

/// Larger settings are not recorded, because all annotations of an object share 256 KiB.
const MAX_RECORD_BYTES: usize = 64 << 10;

/// The fields of a spec that can keep a pod from being created, scheduled or started.
type Settings = Map<String, Value>;

fn settings(spec: &RivvenConnectSpec) -> Settings {
    let settings = json!({
        "affinity": spec.affinity,
        "env": spec.env,
        "image": spec.image,
        "imagePullPolicy": spec.image_pull_policy,
        "imagePullSecrets": spec.image_pull_secrets,
        "nodeSelector": spec.node_selector,
        "podAnnotations": spec.pod_annotations,
        "podLabels": spec.pod_labels,
        "priorityClassName": spec.priority_class_name,
        "resources": spec.resources,
        "securityContext": spec.security_context,
        "serviceAccountName": spec.service_account_name,
        "tolerations": spec.tolerations,
        "topologySpreadConstraints": spec.topology_spread_constraints,
        "version": spec.version,
    });
    settings.as_object().cloned().unwrap_or_default()
}

fn with_settings(spec: &RivvenConnectSpec, settings: &Settings) -> Option<RivvenConnectSpec> {
    let mut spec = json!(spec);
    spec.as_object_mut()?.extend(settings.clone());
    serde_json::from_value(spec).ok()
}

/// The annotation [`names::ROLLOUT`].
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
}

/// Other settings that have passed their check.
#[derive(Serialize, Deserialize)]
struct Attempt {
    /// The hash of the settings and of the restart annotation, whose change retries them.
    hash: String,
    since: DateTime<Utc>,
    /// Why the workers returned to the proven settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    halted: Option<String>,
}

#[derive(Default)]
pub(super) struct Chosen {
    /// The connect with the proven settings, if the requested ones are not in force.
    pub(super) fallback: Option<Box<RivvenConnect>>,
    refusal: Option<Cause>,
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
) -> Chosen {
    let text = config_map.and_then(|map| map["metadata"]["annotations"][names::ROLLOUT].as_str());
    let record: Record = text
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default();
    let requested = settings(&connect.spec);
    let restarted = connect.annotations().get(names::RESTARTED_AT);
    let hash = compare::hash(&json!([requested, restarted]));
    let mut chosen = Chosen::default();
    chosen.record.proven = record.proven;
    chosen.record.tls = transport::remembered(&observer.memory, connect).or(record.tls);
    // Settings that this installation no longer allows are nothing to return to.
    let proven = (chosen.record.proven.as_ref())
        .filter(|proven| **proven != requested)
        .and_then(|proven| with_settings(&connect.spec, proven))
        .filter(|proven| {
            observer
                .settings
                .allowed
                .refused_of_connect(proven)
                .is_empty()
        });
    let Some(proven) = proven else {
        return chosen;
    };
    chosen.record.attempt = record.attempt.filter(|attempt| attempt.hash == hash);
    if let Some(attempt) = &chosen.record.attempt {
        let halted = attempt.halted.clone();
        chosen.refusal = halted.map(|why| Cause::new(Reason::RolloutHalted, why));
    } else {
        if let Some(running) = existing
            .any_pod()
            .filter(|_| !pod_check::is_skipped(connect))
        {
            let (check, job) = check(observer, connect, &proven, &running).await;
            (chosen.refusal, chosen.job) = (check.refusal(now), job);
        }
        chosen.record.attempt = chosen.refusal.is_none().then(|| Attempt {
            hash,
            since: now.trunc_subsecs(0),
            halted: None,
        });
    }
    chosen.fallback = chosen.refusal.as_ref().map(|_| {
        Box::new(RivvenConnect {
            spec: proven,
            ..connect.clone()
        })
    });
    chosen
}

/// Returns how far the check of the requested settings is, and the Job that it needs.
async fn check(
    observer: &Observer,
    connect: &RivvenConnect,
    proven: &RivvenConnectSpec,
    running: &str,
) -> (PodCheck, Option<Value>) {
    let (key, spec) = (ObjectKey::of(connect), &connect.spec);
    let (before, after) = (bare_template(key, proven), bare_template(key, spec));
    let name = names::worker(key.name, 0);
    let workload = observer.caches.json("Deployment", key.namespace, &name);
    let workload = workload.unwrap_or_else(|| json!({ "metadata": { "name": name } }));
    let pod = dry_run::pod_of(&workload, &json!(after));
    let mut check = PodCheck::default();
    check.fields = pod_check::changed_fields(&json!(settings(proven)), &json!(settings(spec)));
    check.dry_run = dry_run::admit(&observer.reader, key.namespace, &pod, Some(running)).await;
    let change = Change {
        before: &before,
        after: &after,
    };
    if check.dry_run != DryRun::Passed || !change.needs_job() {
        return (check, None);
    }
    let owner = Owner {
        kind: "RivvenConnect",
        name: key.name,
        namespace: key.namespace,
        uid: key.uid,
        inherited: &spec.inherited_metadata,
    };
    let mut job = Some(change.job(
        &owner,
        &names::connect_check(key.name),
        &names::connect_check_labels(key.name),
        &names::connect_selector(key.name),
    ));
    let live = live_job(observer, key);
    let progress = pod_check::progress(observer, key, &mut job, live.as_ref()).await;
    check.job = progress.map(|(progress, _)| progress);
    (check, job)
}

fn live_job(observer: &Observer, key: ObjectKey<'_>) -> Option<Value> {
    let name = names::connect_check(key.name);
    observer.caches.json("Job", key.namespace, &name)
}

impl Chosen {
    pub(super) fn follow_broker(&mut self, caches: &Caches, connect: &RivvenConnect) {
        if let Some((tls, why)) = transport::instead(caches, connect, self.record.tls.as_ref()) {
            self.fallback
                .get_or_insert_with(|| Box::new(connect.clone()))
                .spec
                .tls = tls;
            self.transport = Some(why);
        }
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
        if self.refusal.is_none() {
            self.record.update(settings(&connect.spec), view, now);
        }
        view.findings.rollout.refusal = self.refusal;
        view.findings.rollout.pending_tls = self.transport;

        let Some(desired) = view.desired.get_mut(&Object::ConfigMap) else {
            return;
        };
        let text = json!(self.record).to_string();
        if self.record.proven.is_some() && text.len() <= MAX_RECORD_BYTES {
            desired["metadata"]["annotations"][names::ROLLOUT] = json!(text);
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

impl Record {
    /// Records what became of the `requested` settings, which are in force.
    fn update(&mut self, requested: Settings, view: &ConnectView, now: DateTime<Utc>) {
        let proven = self.proven.as_ref();
        let fields = pod_check::changed_fields(&json!(proven), &json!(requested));
        let new_image = proven.is_some() && fields.iter().any(|f| f == "image" || f == "version");
        let since = self.attempt.as_ref().map_or(now, |attempt| attempt.since);
        match (
            progress(&view.observation, since, new_image, now),
            &mut self.attempt,
        ) {
            (Progress::Started, _) => (self.proven, self.attempt) = (Some(requested), None),
            (Progress::Failed(why), Some(attempt)) => {
                let fields = fields.join(", ");
                attempt.halted = Some(format!("{fields}: the rollout was halted: {why}"));
            }
            _ => {}
        }
    }
}
