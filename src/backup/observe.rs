//! Observes a backup: its Job, its CronJob and the results of their pods.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chrono::{DateTime, SecondsFormat, SubsecRound, Utc};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use kube::{Resource, ResourceExt};
use rivven_fsm::backup::{self as fsm, Missed, Object, Success};
use rivven_fsm::cluster::{Presence, Summary};
use rivven_fsm::schedule;
use rivven_fsm::topic::Cluster;
use serde::Deserialize;
use serde_json::Value;

use super::archive::Refusal;
use super::schedule::{Schedule, has_schedule};
use super::{desired, render};
use crate::annotations::{self, Annotations};
use crate::api::{RivvenBackup, RivvenBackupSpec};
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::explain::explain_attempt;
use crate::k8s::jobs::{
    Attempt, compare_correctable, has_ended, is_waiting, outcome, pods_of_jobs, read_progress,
};
use crate::k8s::key::{ObjectKey, identity};
use crate::k8s::ownership::{compare_object, is_controlled, ownership, uid_of};
use crate::k8s::redact::sanitize;
use crate::k8s::status::CommonStatus;
use crate::k8s::{object, pod};
use crate::names;
use crate::observer::Observer;
use crate::shared::archive::archive_unsupported;
use crate::shared::archive_job::archive_id;
use crate::shared::last_backup::{CLOCK_SKEW, LastBackup, Shortfalls, point_time};
use crate::shared::rebuild;
use crate::shared::summary::resolve_cluster_despite;

/// The observed state of a backup, and the objects that its steps write.
pub struct BackupView {
    /// The input of the decision.
    pub observation: fsm::Observation,
    /// The start time of the next backup.
    pub next: Option<DateTime<Utc>>,
    /// The progress of the current run, in percent.
    pub progress: Option<u8>,
    /// The desired objects.
    pub desired: BTreeMap<Object, Value>,
    /// The objects that exist.
    pub live: BTreeMap<Object, Value>,
}

/// The termination message that `rivven-backup create --result` writes.
#[derive(Deserialize)]
struct RunResult {
    /// The restore point, named after the time up to which it has all records.
    point: String,
    /// The earlier time up to which it has them, if an open transaction held records back.
    until: Option<DateTime<Utc>>,
    records: u64,
    bytes: u64,
    gaps: u64,
    #[serde(default)]
    protected: Vec<String>,
    #[serde(flatten)]
    shortfalls: Shortfalls,
}

impl RunResult {
    /// The gaps without the missed records, which are reported until they are confirmed.
    fn lost(&self) -> u64 {
        let missed = self.shortfalls.missed.as_ref();
        self.gaps.saturating_sub(missed.map_or(0, |it| it.records))
    }
}

/// The pods of a backup, by outcome.
#[derive(Default)]
struct Runs {
    success: Option<LastBackup>,
    failed: Option<Arc<Pod>>,
    running: Option<Arc<Pod>>,
}

/// Returns the view of a backup, its last success, and why the archive has refused a later run.
pub(crate) async fn observe_backup(
    observer: &Observer,
    backup: &RivvenBackup,
    store: &desired::Store,
    now: DateTime<Utc>,
) -> Result<(BackupView, Option<LastBackup>, Option<Refusal>), ObserveError> {
    let ([namespace, name, uid], spec) = (
        identity(&backup.metadata),
        &desired::effective_spec(&observer.caches, backup),
    );
    let noted = LastBackup::of(backup, now);
    let object = names::backup(name);
    let Schedule { cron_job, jobs } = Schedule::of(&observer.caches, ObjectKey::of(backup));
    let job = observer.caches.jobs.get(namespace, &object);
    let job = job.filter(|live| is_controlled(live.meta(), uid));

    let any_success = LastBackup::of_any_archive(backup, now);
    let runs = runs_since(&observer.caches, backup, &jobs, any_success.as_ref(), now);
    let mut newest = runs.success.as_ref().or(noted.as_ref()).cloned();
    if let Some(Shortfalls { missed, .. }) = newest.as_mut().map(|last| &mut last.shortfalls) {
        let before = noted.as_ref().and_then(|it| it.shortfalls.missed.clone());
        *missed = Missed::latest(missed.take(), before);
    }
    let progress = read_progress(&observer.brokers, runs.running.as_deref()).await;
    let mut observation = fsm::Observation {
        recorded: backup.phase(),
        deletion: backup.metadata.deletion_timestamp.is_some(),
        requested: fsm::RequestedSpec {
            suspended: backup.spec.suspend,
            problems: backup.spec.problems(name),
            unsupported: [
                archive_unsupported(
                    &observer.caches,
                    &observer.settings,
                    namespace,
                    &spec.cluster_ref.name,
                    &spec.scheduling,
                ),
                observer.settings.refused_of_template(
                    spec.pod_template.as_ref(),
                    namespace,
                    spec.service_account_name.as_deref(),
                ),
            ]
            .concat(),
        },
        cluster: resolve_cluster_despite(
            &observer.caches,
            namespace,
            &spec.cluster_ref,
            Summary::needs_backups,
        ),
        prerequisites: store.prerequisites.clone(),
        objects: Vec::new(),
        noted: noted.map(|last| last.success),
        unnoted: runs.success.map(|last| last.success),
        failed: explain_attempt(&observer.reader, &observer.memory, runs.failed.as_deref()).await,
        running: explain_attempt(&observer.reader, &observer.memory, runs.running.as_deref()).await,
        due: None,
    };
    excuse_gaps_of_rebuild(&observer.caches, backup, &mut observation);
    let last = observation.last();

    // The first backup to an archive runs immediately, so that the user sees whether it works.
    let is_retried =
        any_success.is_some() || backup.annotations().has(annotations::TAKE_OVER_ARCHIVE);
    let is_first = last.is_none() && (cron_job.is_none() || is_retried);
    let first_done = last.is_some() || cron_job.is_some() || job.as_deref().is_some_and(has_ended);
    let input = render::Input {
        name,
        namespace,
        uid,
        spec,
        image: observer
            .settings
            .backup_image
            .as_deref()
            .unwrap_or_default(),
        since: &since(cron_job.as_deref(), spec, now),
    };
    let has_follower = observer
        .caches
        .deployments
        .get(namespace, &object)
        .is_some();
    let new_cluster = new_cluster(
        &observer.caches,
        &input,
        &observation.cluster,
        newest.as_ref(),
    );
    let needs_job = new_cluster.is_some() || is_first && (!spec.suspend || job.is_some());
    let needed = [
        (Object::Job, needs_job),
        (Object::CronJob, first_done),
        (Object::Follower, last.is_some() || has_follower),
    ];
    let render = |(object, _)| {
        Some((
            object,
            desired::object(observer, backup, (&input, store), new_cluster, object)?,
        ))
    };
    let desired = needed
        .into_iter()
        .filter(|(_, is_needed)| *is_needed)
        .filter_map(render)
        .collect();
    let live = compare(observer, backup, &desired, &mut observation.objects).await?;
    let schedule = spec.schedule.as_deref().filter(|_| !spec.suspend);
    let after = |time| schedule::next_of_cron_job(schedule?, &spec.time_zone, time);
    let begun = cron_job.as_deref().and_then(recorded_since);
    let ran = newest.as_ref().map(LastBackup::point_time);
    observation.due = begun.and_then(|since| after(ran.map_or(since, |ran| ran.max(since))));
    let view = BackupView {
        observation,
        next: after(now),
        progress,
        desired,
        live,
    };
    Ok((view, newest, runs.failed.as_deref().and_then(Refusal::of)))
}

/// Lets the first run after a rebuild only count its gaps, as a backup's very first run does. The rebuild has skipped
/// offsets, and has noted them only in the archive that it was written from.
fn excuse_gaps_of_rebuild(caches: &Caches, backup: &RivvenBackup, seen: &mut fsm::Observation) {
    let (Some(before), Some(new)) = (&mut seen.noted, &seen.unnoted) else {
        return;
    };
    let [namespace, ..] = identity(&backup.metadata);
    let was_rebuilt = caches.is_cluster(namespace, &backup.spec.cluster_ref.name, |cluster| {
        let rebuilt_at = rebuild::recorded(cluster).rebuilt_at;
        // Kubernetes cuts the end of a run to whole seconds.
        rebuilt_at.is_some_and(|at| (before.at..=new.at).contains(&at.trunc_subsecs(0)))
    });
    if was_rebuilt {
        before.gaps = new.gaps;
    }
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
    let is_new = caches.is_cluster(input.namespace, &spec.cluster_ref.name, |it| {
        last.predates(it)
    });
    (is_new && spec.schedule.is_some() && !spec.suspend).then_some(uid.as_str())
}

/// Compares the desired objects with the live ones, and returns those. A finished Job stays for its log.
async fn compare(
    observer: &Observer,
    backup: &RivvenBackup,
    desired: &BTreeMap<Object, Value>,
    compared: &mut Vec<(Object, Presence)>,
) -> Result<BTreeMap<Object, Value>, ObserveError> {
    let key = ObjectKey::of(backup);
    let (caches, name, mut all) = (&observer.caches, names::backup(key.name), BTreeMap::new());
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
    Ok(all)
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

/// Returns the outcomes of the pods of `jobs` since the `noted` success.
fn runs_since(
    caches: &Caches,
    backup: &RivvenBackup,
    jobs: &[Arc<Job>],
    noted: Option<&LastBackup>,
    now: DateTime<Utc>,
) -> Runs {
    let ([namespace, ..], archive) = (
        identity(&backup.metadata),
        archive_id(&backup.spec.destination),
    );
    let jobs: BTreeSet<&str> = jobs
        .iter()
        .filter_map(|job| job.meta().uid.as_deref())
        .collect();
    let mut runs = Runs::default();
    let is_new = |at| noted.is_none_or(|noted| at > noted.success.at);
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
                    (runs.success, runs.failed) = (Some(success), None);
                }
            }
            Attempt::Failed(end) => {
                let ended = end.and_then(|end| end.finished_at.as_ref()).map(pod::time);
                if ended.is_none_or(is_new) {
                    runs.failed = Some(pod);
                }
            }
            Attempt::Disrupted => {}
            Attempt::Running => runs.running = Some(pod),
        }
    }
    runs
}

/// Parses the result of a successful pod. Without a termination message, only the times are known.
fn success(backup: &RivvenBackup, end: &ContainerStateTerminated) -> LastBackup {
    let time = |time: &Option<_>| time.as_ref().map(pod::time).unwrap_or_default();
    let result: Option<RunResult> = end
        .message
        .as_deref()
        .and_then(|result| serde_json::from_str(result).ok());
    let until = result
        .as_ref()
        .and_then(|it| it.until.or(point_time(&it.point)));
    let success = Success {
        until: until.unwrap_or_else(|| time(&end.started_at)),
        at: time(&end.finished_at),
        records: result.as_ref().map_or(0, |result| result.records),
        bytes: result.as_ref().map_or(0, |result| result.bytes),
        gaps: result.as_ref().map_or(0, RunResult::lost),
        new_gaps: 0,
    };
    let mut last = LastBackup::new(backup, success);
    if let Some(RunResult {
        point,
        until,
        protected,
        shortfalls,
        ..
    }) = result
    {
        let clean = |text: Option<String>| text.map(|text| sanitize(&text, &[]));
        last.point = until.map(|_| point);
        last.protected = protected;
        last.shortfalls = Shortfalls {
            incomplete: clean(shortfalls.incomplete),
            not_pruned: clean(shortfalls.not_pruned),
            superseded: clean(shortfalls.superseded),
            left_out: clean(shortfalls.left_out),
            missed: shortfalls.missed,
            loss_times: shortfalls.loss_times,
            noticed_times: shortfalls.noticed_times,
            read_back: shortfalls.read_back.map(|mut report| {
                report.repaired = clean(report.repaired);
                report.error = clean(report.error);
                report
            }),
        };
    }
    last
}

fn recorded_since(cron_job: &CronJob) -> Option<DateTime<Utc>> {
    cron_job.annotations().load(annotations::SINCE)
}

/// Returns the time at which the CronJob got its schedule. No earlier run counts as overdue.
fn since(cron_job: Option<&CronJob>, spec: &RivvenBackupSpec, now: DateTime<Utc>) -> String {
    let noted = cron_job
        .filter(|it| has_schedule(it, spec))
        .and_then(recorded_since);
    noted
        .filter(|since| *since <= now + CLOCK_SKEW)
        .unwrap_or(now)
        .to_rfc3339_opts(SecondsFormat::Secs, true)
}
