//! Answers the questions of `rivven_fsm::change` about the settings of the workers' pods, and records its choice.

use chrono::{DateTime, SubsecRound, Utc};
use kube::ResourceExt;
use rivven_fsm::Cause;
use rivven_fsm::change::{self, Answers, Ask, Choice, Facts, Halt, History, Workload};
use rivven_fsm::cluster::{Admission, Presence};
use rivven_fsm::connect::Object;
use rivven_fsm::connect::rollout::{Progress, progress};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::transport;
use super::view::ConnectView;
use super::workers::Existing;
use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::{RivvenConnect, TlsSpec};
use crate::connect::resolve::{Revision, Settings, WorkerPods, settings, with_settings};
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
}

const RECORD: Annotation<Json<Record>> = annotations::ROLLOUT.holding();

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
pub(super) struct SettingsInForce {
    /// The connect with the proven settings, if the requested ones are not in force.
    pub(super) fallback: Option<Box<RivvenConnect>>,
    refusal: Option<Cause>,
    can_roll_back: bool,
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
    let record = config_map.and_then(|map| map["metadata"]["annotations"].load(RECORD));
    let record = record.unwrap_or_default();
    let mut chosen = SettingsInForce::default();
    chosen.record.tls = transport::remembered(&observer.memory, connect).or(record.tls);
    chosen.record.proven = record.proven;
    let requested = Revision::of(&connect.spec);
    // Settings that this installation no longer allows are nothing to return to.
    let proven = (chosen.record.proven.as_ref())
        .filter(|proven| **proven != requested.settings)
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
    let pods = WorkerPods {
        key: ObjectKey::of(connect),
        restarted_at: connect.annotations().load(annotations::RESTARTED_AT),
        recorded,
    };
    let attempt = record
        .attempt
        .filter(|it| it.hash == pods.rollout_id(&requested));
    let history = history(Revision::of(&proven), &requested, attempt.as_ref());
    let running = existing.any_pod();
    let mut facts = Facts::default();
    facts.now = now;
    facts.lacks_pod = running.is_none() && attempt.is_some() && connect.spec.replicas > 0;
    facts.checks_nothing = running.is_none() || pod_check::is_skipped(connect);
    let (choice, job) = answer(
        observer,
        &pods,
        &history,
        &requested,
        &facts,
        running.as_deref(),
    )
    .await;

    chosen.job = job;
    chosen.can_roll_back = choice.can_roll_back;
    chosen.refusal = choice.admission.refusals().first().cloned();
    if choice.admission == Admission::Accepted || choice.halt.is_some() {
        chosen.record.attempt = Some(Attempt {
            hash: choice.rollout_id,
            since: attempt.map_or(now.trunc_subsecs(0), |it| it.since),
            halted: choice.halt.map(|it| it.message),
        });
    }
    if let Some(in_force) = choice.in_force.filter(|it| *it != requested) {
        let spec = in_force.spec.clone();
        chosen.fallback = Some(Box::new(RivvenConnect {
            spec,
            ..connect.clone()
        }));
    }
    chosen
}

/// The record has no accepted settings: those of an `attempt` are, until it is halted.
fn history<'a>(
    proven: Revision<'a>,
    requested: &Revision<'a>,
    attempt: Option<&Attempt>,
) -> History<Revision<'a>> {
    let mut history = History::default();
    history.halt = attempt.and_then(|it| {
        Some(Halt {
            template: it.hash.clone(),
            revision: String::new(),
            broker: 0,
            message: it.halted.clone()?,
        })
    });
    let is_tried = attempt.is_some() && history.halt.is_none();
    history.accepted = Some(if is_tried { requested } else { &proven }.clone());
    history.proven = Some(proven);
    history
}

/// Answers until there is a choice. Also returns the Job of the checks.
async fn answer<'a>(
    observer: &Observer,
    pods: &WorkerPods<'a>,
    history: &History<Revision<'a>>,
    requested: &Revision<'a>,
    facts: &Facts<'_>,
    running: Option<&str>,
) -> (Choice<Revision<'a>>, Option<Value>) {
    let key = pods.key;
    let mut job = None;
    let mut answers = Answers::default();
    loop {
        match change::choose(pods, history, requested, facts, &answers) {
            Ok(choice) => return (choice, job),
            Err(Ask::DryRun(revision)) => {
                let name = names::worker(key.name, 0);
                let workload = observer.caches.json("Deployment", key.namespace, &name);
                let workload = workload.unwrap_or_else(|| json!({ "metadata": { "name": name } }));
                let pod = dry_run::pod_of(&workload, &json!(pods.template(&revision)));
                let answer = dry_run::admit(&observer.reader, key.namespace, &pod, running).await;
                answers.dry_runs.push((revision, answer));
            }
            Err(Ask::References(revision)) => {
                let lacks = pod_check::lacks_reference(
                    &observer.reader,
                    key.namespace,
                    &revision.spec.env,
                    revision.spec.pod_template.as_ref(),
                    Vec::new(),
                );
                answers.lacks_reference = Some(lacks.await);
            }
            Err(Ask::Job { before, after, .. }) => {
                job = check_job(pods, &before, &after);
                let live = live_job(observer, key);
                answers.job =
                    Some(pod_check::progress(observer, key, &mut job, live.as_ref()).await);
            }
            Err(_) => unreachable!("a check that a connect cannot make"),
        }
    }
}

fn check_job<'a>(
    pods: &WorkerPods<'a>,
    before: &Revision<'a>,
    after: &Revision<'a>,
) -> Option<Value> {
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
            self.record
                .update(settings(&connect.spec), view, self.can_roll_back, now);
        }
        view.findings.rollout.refusal = self.refusal;
        view.findings.rollout.pending_tls = self.transport;

        let Some(desired) = view.desired.get_mut(&Object::ConfigMap) else {
            return;
        };
        if self.record.proven.is_some() && json!(self.record).to_string().len() <= MAX_RECORD_BYTES
        {
            desired["metadata"]["annotations"].store(RECORD, &self.record);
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
    fn update(
        &mut self,
        requested: Settings,
        view: &ConnectView,
        can_roll_back: bool,
        now: DateTime<Utc>,
    ) {
        let proven = self.proven.as_ref();
        let fields = pod_check::changed_fields(&json!(proven), &json!(requested));
        let new_image = proven.is_some() && fields.iter().any(|f| f == "image" || f == "version");
        let since = self.attempt.as_ref().map_or(now, |attempt| attempt.since);
        match (
            progress(&view.observation, since, new_image, now),
            &mut self.attempt,
        ) {
            (Progress::Started, _) => (self.proven, self.attempt) = (Some(requested), None),
            (Progress::Failed(why), Some(attempt)) if can_roll_back => {
                let fields = fields.join(", ");
                attempt.halted = Some(format!("{fields}: the rollout was halted: {why}"));
            }
            _ => {}
        }
    }
}
