//! Observes a backup: its Job, its CronJob and the results of their pods.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chrono::{DateTime, SecondsFormat, SubsecRound, Utc};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use kube::{Resource, ResourceExt};
use rivven_contract::backup::{Refusal, Saved, Shortfalls, point_time};
use rivven_fsm::backup::{self as fsm, Missed, Object, Success};
use rivven_fsm::cluster::Summary;
use rivven_fsm::facts::{Cluster, Presence};
use rivven_fsm::reconcile::Meta;
use rivven_fsm::schedule;
use serde_json::Value;

use super::archive;
use super::desired::{self, Store};
use super::schedule::{Schedule, has_schedule};
use super::{follower, render, voucher};
use crate::annotations::{self, Annotations};
use crate::api::backup::{ArchiveOwner, Loss};
use crate::api::{RivvenBackup, RivvenBackupSpec};
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::explain::explain_attempt;
use crate::k8s::jobs::{
    Attempt, compare_correctable, has_ended, is_waiting, outcome, pods_of_jobs, read_progress,
};
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::{compare_object, is_controlled, ownership, uid_of};
use crate::k8s::redact::sanitize;
use crate::k8s::{object, pod};
use crate::names;
use crate::observer::Observer;
use crate::reconcile::Context;
use crate::shared::archive::{archive_job, archive_unsupported, missing_pod};
use crate::shared::archive_job::archive_id;
use crate::shared::last_backup::{CLOCK_SKEW, LastBackup};
use crate::shared::rebuild;
use crate::shared::summary::resolve_cluster_despite;

/// The observed state of a backup, and the objects that its steps write.
pub(crate) struct BackupView {
    pub observation: fsm::Observation,
    /// The start time of the next backup.
    pub next: Option<DateTime<Utc>>,
    /// The progress of the current run, in percent.
    pub progress: Option<u8>,
    /// The desired objects.
    pub desired: BTreeMap<Object, Value>,
    /// The objects that exist.
    pub live: BTreeMap<Object, Value>,
    /// What `SuspendBackup` writes.
    pub suspension: Vec<Value>,
    /// The last success, with all that is recorded beside it.
    pub last: Option<LastBackup>,
    pub owner: Option<ArchiveOwner>,
    pub losses: Vec<Loss>,
}

impl BackupView {
    /// Adds the missed records to those that the broker has lost.
    pub(super) fn gaps(&self, lost: u64) -> u64 {
        let missed = self.observation.archive.missed.as_ref();
        lost.saturating_add(missed.map_or(0, |it| it.records))
            .min(i64::MAX.unsigned_abs())
    }
}

/// The pods of a backup, by outcome.
struct Pods {
    success: Option<LastBackup>,
    failed: Option<Arc<Pod>>,
    running: Option<Arc<Pod>>,
}

/// What the runs of a backup have reported.
struct History {
    runs: fsm::Runs,
    newest: Option<LastBackup>,
    /// A run has succeeded, if only with another archive.
    has_any_success: bool,
    /// Why the archive has refused a later run.
    refusal: Option<Refusal>,
    progress: Option<u8>,
}

pub(super) async fn observe(
    ctx: &Context,
    backup: &RivvenBackup,
    meta: Meta,
) -> Result<BackupView, ObserveError> {
    let (observer, caches) = (&ctx.observer, &ctx.observer.caches);
    // A failed read must not keep the operator from suspending the backup, or from vouching for its pods.
    let store = Store::read(observer, backup).await;
    let unreadable_store = store.as_ref().err().map(ToString::to_string);
    let store = store.unwrap_or_default();

    let (key, now) = (ObjectKey::of(backup), ctx.now());
    let spec = &desired::effective_spec(caches, backup);
    let schedule = Schedule::of(caches, key);
    let cron_job = schedule.cron_job.as_deref();
    let history = history(observer, backup, &schedule.jobs, now).await;
    let cluster = resolve_cluster_despite(
        caches,
        key.namespace,
        &spec.cluster_ref,
        Summary::needs_backups,
    );
    let image = observer.settings.backup_image.as_deref();
    let input = render::Input {
        key,
        spec,
        image: image.unwrap_or_default(),
        since: &since(cron_job, spec, now),
    };
    let desired = desired_objects(
        observer,
        backup,
        (&input, &store),
        &cluster,
        &history,
        &schedule,
    );
    let (objects, live) = compare(observer, backup, &desired).await?;

    let cron = spec.schedule.as_deref().filter(|_| !spec.suspend);
    let after = |time| schedule::next_of_cron_job(cron?, &spec.time_zone, time);
    let ran = history.newest.as_ref().map(LastBackup::point_time);
    let begun = cron_job.and_then(recorded_since);
    let due = begun.and_then(|since| after(ran.map_or(since, |ran| ran.max(since))));
    let follower = observe_follower(ctx, backup, desired.get(&Object::Follower)).await;
    let report = archive::observe(
        caches,
        backup,
        history.newest,
        history.refusal.as_ref(),
        follower.as_ref(),
    );

    // The Jobs are read again, because asking the pods may have taken seconds.
    let schedule = Schedule::of(caches, key);
    let deadline = schedule.deadline(observer, key, spec, &history.runs, history.progress);
    let missing_pod = match missing_pod(observer, backup, names::BACKUP, &schedule.jobs).await {
        None => schedule.missing_job(observer, due, ctx.now()).await,
        missing => missing,
    };
    // The plugin verifies a backup without a schedule with the pod of its first Job.
    let is_record = |job: &Job| is_controlled(&job.metadata, key.uid);
    let settings = (&spec.inherited_metadata, &spec.destination);
    let archive_job = archive_job(
        ctx,
        backup,
        settings,
        &schedule.jobs,
        is_record,
        missing_pod,
    )
    .await;
    let suspension = if desired::must_stop(caches, backup) {
        schedule.suspension(caches, key)
    } else {
        Vec::new()
    };
    let outdated = desired
        .get(&Object::CronJob)
        .map(|it| schedule.outdated(caches, it));
    let observation = fsm::Observation {
        meta,
        deletion: backup.metadata.deletion_timestamp.is_some(),
        requested: requested(observer, backup),
        cluster,
        prerequisites: store.prerequisites,
        unreadable_store,
        objects,
        runs: history.runs,
        schedule: fsm::Schedule {
            due,
            deadline,
            outdated: outdated.unwrap_or_default(),
            awaits_suspension: !suspension.is_empty(),
        },
        archive: report.archive,
        follower,
        archive_job,
        unauthorized_pods: voucher::unauthorized_pods(caches, key),
    };
    Ok(BackupView {
        observation,
        next: after(now),
        progress: history.progress,
        desired,
        live,
        suspension,
        last: report.last,
        owner: report.owner,
        losses: report.losses,
    })
}

fn requested(observer: &Observer, backup: &RivvenBackup) -> fsm::RequestedSpec {
    let (key, spec) = (ObjectKey::of(backup), &backup.spec);
    fsm::RequestedSpec {
        suspended: spec.suspend,
        problems: spec.problems(key.name),
        unsupported: archive_unsupported(
            observer,
            (key.namespace, &spec.cluster_ref.name),
            &spec.scheduling,
            spec.pod_template.as_ref(),
            spec.service_account_name.as_deref(),
        ),
    }
}

async fn history(
    observer: &Observer,
    backup: &RivvenBackup,
    jobs: &[Arc<Job>],
    now: DateTime<Utc>,
) -> History {
    let recorded = LastBackup::of(backup, now);
    let any_success = LastBackup::of_any_archive(backup, now);
    let pods = pods_since(&observer.caches, backup, jobs, any_success.as_ref(), now);
    let mut newest = pods.success.as_ref().or(recorded.as_ref()).cloned();
    if let Some(Shortfalls { missed, .. }) = newest.as_mut().map(|last| &mut last.shortfalls) {
        let before = recorded
            .as_ref()
            .and_then(|it| it.shortfalls.missed.clone());
        *missed = Missed::latest(missed.take(), before);
    }
    let [recorded, unrecorded] = [recorded, pods.success].map(|last| last.map(|it| it.success));
    let (failed, running) = (pods.failed.as_deref(), pods.running.as_deref());
    History {
        progress: read_progress(&observer.brokers, running).await,
        runs: fsm::Runs {
            failed: explain_attempt(&observer.reader, &observer.memory, failed).await,
            running: explain_attempt(&observer.reader, &observer.memory, running).await,
            follows_rebuild: was_rebuilt_between(
                &observer.caches,
                backup,
                [recorded.as_ref(), unrecorded.as_ref()],
            ),
            recorded,
            unrecorded,
        },
        newest,
        has_any_success: any_success.is_some(),
        refusal: failed.and_then(archive::refusal),
    }
}

fn was_rebuilt_between(
    caches: &Caches,
    backup: &RivvenBackup,
    successes: [Option<&Success>; 2],
) -> bool {
    let [Some(before), Some(after)] = successes else {
        return false;
    };
    let namespace = ObjectKey::of(backup).namespace;
    caches.is_cluster(namespace, &backup.spec.cluster_ref.name, |cluster| {
        let rebuilt_at = rebuild::recorded(cluster).rebuilt_at;
        // Kubernetes cuts the end of a run to whole seconds.
        rebuilt_at.is_some_and(|at| (before.at..=after.at).contains(&at.trunc_subsecs(0)))
    })
}

fn desired_objects(
    observer: &Observer,
    backup: &RivvenBackup,
    (input, store): (&render::Input<'_>, &Store),
    cluster: &Cluster,
    history: &History,
    Schedule { cron_job, jobs }: &Schedule,
) -> BTreeMap<Object, Value> {
    let (caches, name) = (&observer.caches, names::backup(input.key.name));
    let job = jobs
        .iter()
        .find(|it| it.name_any() == name && is_controlled(it.meta(), input.key.uid));
    let has_success = history.runs.last().is_some();
    // The first backup to an archive runs immediately, so that the user sees whether it works.
    let is_retried =
        history.has_any_success || backup.annotations().has(annotations::TAKE_OVER_ARCHIVE);
    let is_first = !has_success && (cron_job.is_none() || is_retried);
    let first_done = has_success || cron_job.is_some() || job.is_some_and(|it| has_ended(it));
    let has_follower = caches.deployments.get(input.key.namespace, &name).is_some();
    let new_cluster = new_cluster(caches, input, cluster, history.newest.as_ref());
    let needs_job = new_cluster.is_some() || is_first && (!input.spec.suspend || job.is_some());
    let needed = [
        (Object::Job, needs_job),
        (Object::CronJob, first_done),
        (Object::Follower, has_success || has_follower),
    ];
    let render = |(object, _)| {
        let rendered = desired::object(observer, backup, (input, store), new_cluster, object)?;
        Some((object, rendered))
    };
    needed
        .into_iter()
        .filter(|(_, is_needed)| *is_needed)
        .filter_map(render)
        .collect()
}

/// Returns `None` unless the `desired` Deployment has a pod.
async fn observe_follower(
    ctx: &Context,
    backup: &RivvenBackup,
    desired: Option<&Value>,
) -> Option<fsm::Follower> {
    if desired.and_then(|it| object::typed::<Deployment>(it).spec?.replicas) == Some(1) {
        return Some(follower::observe(&ctx.observer, backup, ctx.now()).await);
    }
    let uid = ObjectKey::of(backup).uid;
    ctx.observer.memory.get(uid, |state| state.follower.take());
    None
}

/// Returns the uid of a cluster that was recreated since the `last` run. A scheduled backup then runs at once,
/// because only a run shows whether the archive accepts that cluster.
///
/// It does so only once the cluster is ready. A Job that waits would hold back the other objects, and their pods
/// would save the new broker in the name of the earlier cluster.
fn new_cluster<'a>(
    caches: &Caches,
    input: &render::Input<'_>,
    cluster: &'a Cluster,
    last: Option<&LastBackup>,
) -> Option<&'a str> {
    let (Cluster::Ready { uid, .. }, Some(last)) = (cluster, last) else {
        return None;
    };
    let spec = input.spec;
    let is_new = caches.is_cluster(input.key.namespace, &spec.cluster_ref.name, |it| {
        last.predates(it)
    });
    (is_new && spec.schedule.is_some() && !spec.suspend).then_some(uid.as_str())
}

/// Compares the desired objects with the live ones, which it returns too. A finished Job stays for its log.
async fn compare(
    observer: &Observer,
    backup: &RivvenBackup,
    desired: &BTreeMap<Object, Value>,
) -> Result<(Vec<(Object, Presence)>, BTreeMap<Object, Value>), ObserveError> {
    let key = ObjectKey::of(backup);
    let (caches, name) = (&observer.caches, names::backup(key.name));
    let (mut compared, mut all) = (Vec::new(), BTreeMap::new());
    for object in [Object::Job, Object::CronJob, Object::Follower] {
        let Some(desired) = desired.get(&object) else {
            let surplus = caches
                .json(object.kind(), key.namespace, &name)
                .filter(|live| {
                    (object != Object::Job
                        || waits_for_other_archive(caches, backup, &object::typed(live)))
                        && ownership(&object::metadata(live), key.uid) == Presence::Current
                });
            compared.extend(surplus.map(|live| (object, Presence::Surplus { uid: uid_of(&live) })));
            continue;
        };
        let live = observer
            .reader
            .owned(caches, object.kind(), key.namespace, &name)
            .await?;
        let presence = match object {
            Object::Job => compare_correctable(caches, desired, live.as_ref(), key.uid),
            Object::CronJob | Object::Follower => {
                compare_object(&observer.memory, desired, live.as_ref(), key.uid)
            }
        };
        compared.push((object, presence));
        all.extend(live.map(|live| (object, live)));
    }
    Ok((compared, all))
}

/// Such a Job is left when a wrong destination is reverted to one that has its first backup.
fn waits_for_other_archive(caches: &Caches, backup: &RivvenBackup, job: &Job) -> bool {
    let pod = job
        .spec
        .as_ref()
        .and_then(|it| it.template.metadata.as_ref());
    let archive = pod.and_then(|it| it.load(annotations::ARCHIVE));
    archive.is_some_and(|it| *it != archive_id(&backup.spec.destination)) && is_waiting(caches, job)
}

/// Returns the outcomes of the pods of `jobs` since the `recorded` success.
fn pods_since(
    caches: &Caches,
    backup: &RivvenBackup,
    jobs: &[Arc<Job>],
    recorded: Option<&LastBackup>,
    now: DateTime<Utc>,
) -> Pods {
    let namespace = ObjectKey::of(backup).namespace;
    let archive = archive_id(&backup.spec.destination);
    let jobs: BTreeSet<&str> = jobs
        .iter()
        .filter_map(|job| job.meta().uid.as_deref())
        .collect();
    let (mut succeeded, mut failed, mut running) = (None, None, None);
    let is_new = |at| recorded.is_none_or(|recorded| at > recorded.success.at);
    for pod in pods_of_jobs(caches, namespace, &jobs) {
        if pod
            .annotations()
            .load(annotations::ARCHIVE)
            .is_some_and(|of| *of != archive)
        {
            continue;
        }
        match outcome(&pod) {
            Attempt::Succeeded(end) => {
                if let Some(success) = success(backup, end)
                    .checked(now)
                    .filter(|last| is_new(last.success.at))
                {
                    (succeeded, failed) = (Some(success), None);
                }
            }
            Attempt::Failed(end) => {
                let ended = end.and_then(|end| end.finished_at.as_ref()).map(pod::time);
                if ended.is_none_or(is_new) {
                    failed = Some(pod);
                }
            }
            Attempt::Disrupted => {}
            Attempt::Running => running = Some(pod),
        }
    }
    Pods {
        success: succeeded,
        failed,
        running,
    }
}

/// Parses the result of a successful pod. Without a termination message, only the times are known.
fn success(backup: &RivvenBackup, end: &ContainerStateTerminated) -> LastBackup {
    let time = |time: &Option<_>| time.as_ref().map(pod::time).unwrap_or_default();
    let result = end
        .message
        .as_deref()
        .and_then(|it| serde_json::from_str(it).ok());
    let result: Saved = result.unwrap_or_default();
    // Missed records are reported apart from other gaps, until they are confirmed.
    let missed = result.shortfalls.missed.as_ref().map_or(0, |it| it.records);
    let until = result.until.or(point_time(&result.point));
    let success = Success {
        until: until.unwrap_or_else(|| time(&end.started_at)),
        at: time(&end.finished_at),
        records: result.records,
        bytes: result.bytes,
        gaps: result.gaps.saturating_sub(missed),
        new_gaps: 0,
    };
    let shortfalls = result.shortfalls;
    let clean = |text: Option<String>| text.map(|text| sanitize(&text, &[]));
    LastBackup {
        point: result.until.map(|_| result.point),
        protected: result.protected,
        shortfalls: Shortfalls {
            incomplete: clean(shortfalls.incomplete),
            not_pruned: clean(shortfalls.not_pruned),
            superseded: clean(shortfalls.superseded),
            left_out: clean(shortfalls.left_out),
            read_back: shortfalls.read_back.map(|mut report| {
                report.repaired = clean(report.repaired);
                report.error = clean(report.error);
                report
            }),
            ..shortfalls
        },
        ..LastBackup::new(backup, success)
    }
}

fn recorded_since(cron_job: &CronJob) -> Option<DateTime<Utc>> {
    cron_job.annotations().load(annotations::SINCE)
}

/// Returns the time at which the CronJob got its schedule. No earlier run counts as overdue.
fn since(cron_job: Option<&CronJob>, spec: &RivvenBackupSpec, now: DateTime<Utc>) -> String {
    let recorded = cron_job
        .filter(|it| has_schedule(it, spec))
        .and_then(recorded_since);
    recorded
        .filter(|since| *since <= now + CLOCK_SKEW)
        .unwrap_or(now)
        .to_rfc3339_opts(SecondsFormat::Secs, true)
}
