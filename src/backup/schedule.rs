//! Observes the runs of a backup against its schedule.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use kube::ResourceExt;
use rivven_fsm::backup::{Deadline, Runs};
use rivven_fsm::facts::MissingPod;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::render::replacement_name;
use crate::annotations::{self, Annotations};
use crate::api::RivvenBackupSpec;
use crate::k8s::caches::Caches;
use crate::k8s::explain::why_no_pod_of_job;
use crate::k8s::jobs::{has_ended, jobs_of, misses_correction};
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::is_controlled;
use crate::k8s::pod;
use crate::memory::RunProgress;
use crate::names;
use crate::observer::Observer;

pub(super) struct Schedule {
    pub cron_job: Option<Arc<CronJob>>,
    /// The first Job, and those of the CronJob.
    pub jobs: Vec<Arc<Job>>,
}

impl Schedule {
    pub(super) fn of(caches: &Caches, key: ObjectKey<'_>) -> Self {
        let cron_job = caches
            .cron_jobs
            .get(key.namespace, &names::backup(key.name));
        let cron_job = cron_job.filter(|it| is_controlled(&it.metadata, key.uid));
        let mut jobs = jobs_of(caches, key.namespace, key.uid);
        if let Some(uid) = cron_job.as_ref().and_then(|it| it.uid()) {
            jobs.extend(jobs_of(caches, key.namespace, &uid));
        }
        Self { cron_job, jobs }
    }

    /// Returns the names and uids of the scheduled runs that wait with another template than the `desired`
    /// CronJob has.
    pub(super) fn outdated(&self, caches: &Caches, desired: &Value) -> Vec<(String, String)> {
        let Some(cron_job) = &self.cron_job else {
            return Vec::new();
        };
        let uid = ObjectKey::of_meta(&cron_job.metadata).uid;
        let is_outdated = |job: &&Arc<Job>| {
            is_controlled(&job.metadata, uid)
                && job.name_any() != replacement_name(cron_job)
                && misses_correction(caches, job, &desired["spec"]["jobTemplate"])
        };
        let jobs = self.jobs.iter().filter(is_outdated);
        jobs.filter_map(|job| Some((job.name_any(), job.uid()?)))
            .collect()
    }

    /// Returns the CronJob and the Deployment as they are when suspended, unless they are already.
    pub(super) fn suspension(&self, caches: &Caches, key: ObjectKey<'_>) -> Vec<Value> {
        let mut objects = Vec::new();
        if let Some(mut cron_job) = self.cron_job.as_deref().cloned()
            && cron_job.spec.get_or_insert_default().suspend.replace(true) != Some(true)
        {
            objects.push(json!(cron_job));
        }
        let follower = caches
            .deployments
            .get(key.namespace, &names::backup(key.name));
        if let Some(mut follower) = follower.as_deref().cloned()
            && is_controlled(&follower.metadata, key.uid)
            && follower.spec.get_or_insert_default().replicas.replace(0) != Some(0)
        {
            objects.push(json!(follower));
        }
        objects
    }

    /// `percent` is the progress of the current run.
    pub(super) fn deadline(
        &self,
        observer: &Observer,
        backup: ObjectKey<'_>,
        spec: &RivvenBackupSpec,
        runs: &Runs,
        percent: Option<u8>,
    ) -> Option<Deadline> {
        let schedule = spec.schedule.as_ref().filter(|_| !spec.suspend)?;
        let began = match &self.cron_job {
            // A schedule that is about to be changed or resumed begins anew.
            Some(live) if !has_schedule(live, spec) => return None,
            Some(live) => live.annotations().load(annotations::SINCE)?,
            // Only the first backup runs before the CronJob exists.
            None if runs.last().is_some() => return None,
            None => pod::time(&self.jobs.first()?.creation_timestamp()?),
        };
        let since = runs.last().map_or(began, |it| it.at.max(began));
        let mut deadline = Deadline::after(since, schedule, &spec.time_zone)?;
        deadline.since_progress = observer.memory.update(backup.uid, |state| {
            state.run.take_if(|it| it.since != since);
            // Only a new maximum counts, or attempts that keep starting again would seem to advance.
            if let Some(percent) = percent
                && state.run.as_ref().is_none_or(|it| percent > it.percent)
            {
                state.run = Some(Box::new(RunProgress {
                    since,
                    percent,
                    at: Instant::now(),
                }));
            }
            state.run.as_ref().map(|it| it.at.elapsed())
        });
        Some(deadline)
    }

    /// Explains why the CronJob has created no Job for the run that is `due`.
    pub(super) async fn missing_job(
        &self,
        observer: &Observer,
        due: Option<DateTime<Utc>>,
        now: DateTime<Utc>,
    ) -> Option<MissingPod> {
        let due = due.filter(|it| *it < now)?;
        let has_job = self.jobs.iter().any(|it| {
            !has_ended(it) || it.creation_timestamp().as_ref().map(pod::time) >= Some(due)
        });
        let key = ObjectKey::of_meta(&self.cron_job.as_ref().filter(|_| !has_job)?.metadata);
        let why =
            why_no_pod_of_job(&observer.reader, &observer.memory, key.namespace, key.uid).await;
        Some(why.map_or(MissingPod::Expected, |why| MissingPod::Refused { why }))
    }
}

pub(super) fn has_schedule(live: &CronJob, spec: &RivvenBackupSpec) -> bool {
    live.spec.as_ref().is_some_and(|live| {
        Some(&live.schedule) == spec.schedule.as_ref()
            && live.time_zone.as_ref() == Some(&spec.time_zone)
            && live.suspend.unwrap_or(false) == spec.suspend
    })
}
