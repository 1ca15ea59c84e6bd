//! Adapts the objects of a backup to the state of its cluster and to its annotations.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use rivven_fsm::backup::Object;
use rivven_fsm::facts::Prerequisite;
use rivven_fsm::schedule;
use serde_json::{Value, json};

use super::render::{self, Input};
use super::voucher;
use crate::annotations::{self, Annotations};
use crate::api::backup::Retention;
use crate::api::{RivvenBackup, RivvenBackupSpec, RivvenCluster};
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::jobs;
use crate::k8s::key::ObjectKey;
use crate::observer::Observer;
use crate::shared::archive::archive_prerequisites;
use crate::shared::archive_job::{record_spec, require_follower_node, set_env, set_take_over};
use crate::shared::certificate::SECRET_MAX_AGE;
use crate::shared::cluster_client;
use crate::shared::last_backup::{confirmed_gap, confirmed_losses};
use crate::shared::summary::{may_lack_records, summary};

/// Returns the spec to render. Nothing is pruned while records are gone, and nothing runs while the
/// cluster is stopped or rebuilt.
pub(super) fn effective_spec(caches: &Caches, backup: &RivvenBackup) -> RivvenBackupSpec {
    let (mut spec, namespace) = (backup.spec.clone(), backup.namespace().unwrap_or_default());
    let cluster = |holds: fn(&RivvenCluster) -> bool| {
        caches.is_cluster(&namespace, &backup.spec.cluster_ref.name, holds)
    };
    if cluster(|it| !summary(it).allows_pruning()) {
        spec.retention = Retention::default();
    }
    spec.suspend |= cluster(|it| summary(it).suspends_backups());
    spec.schedule = spec
        .schedule
        .map(|given| schedule::for_cron_job(&given).unwrap_or(given));
    spec
}

/// Returns true if the backup must stop even while its objects cannot be applied. A rebuild waits for that. A
/// stopped cluster does not count, because such a backup could not be resumed when the cluster starts.
pub(super) fn must_stop(caches: &Caches, backup: &RivvenBackup) -> bool {
    let (namespace, cluster) = (
        ObjectKey::of(backup).namespace,
        &backup.spec.cluster_ref.name,
    );
    backup.spec.suspend
        || caches.is_cluster(namespace, cluster, |it| {
            summary(it).rebuild.suspends_backups()
        })
}

/// What the objects of a backup depend on besides its spec.
#[derive(Default)]
pub(super) struct Store {
    pub(super) prerequisites: Vec<Prerequisite>,
    /// The version of the Secret with its credentials.
    secret_version: Option<String>,
    /// Its volume attaches to one node at a time.
    is_on_one_node: bool,
}

impl Store {
    pub(super) async fn read(
        observer: &Observer,
        backup: &RivvenBackup,
    ) -> Result<Self, ObserveError> {
        let (key, archive) = (ObjectKey::of(backup), &backup.spec.destination);
        let mut store = Self {
            prerequisites: archive_prerequisites(
                &observer.reader,
                key.namespace,
                "destination",
                archive,
            )
            .await?,
            ..Self::default()
        };
        if backup.spec.continuous.is_none() {
            return Ok(store);
        }
        if let Some(name) = &archive.secret_name {
            let version = observer
                .reader
                .secret_version(key.namespace, name, SECRET_MAX_AGE);
            store.secret_version = version.await?;
        }
        if let Some(name) = archive
            .claim_name
            .as_ref()
            .filter(|_| backup.spec.schedule.is_some())
        {
            store.is_on_one_node = !is_shared(observer, key, name).await?;
        }
        Ok(store)
    }
}

/// Returns true if several nodes can mount a claim, or if it does not exist yet.
async fn is_shared(
    observer: &Observer,
    key: ObjectKey<'_>,
    claim: &str,
) -> Result<bool, ObserveError> {
    let known = observer
        .memory
        .get(key.uid, |state| state.archive_claim.clone());
    if let Some(known) = known.filter(|known| known.0 == claim) {
        return Ok(known.1);
    }
    let found = observer
        .reader
        .get::<PersistentVolumeClaim>(key.namespace, claim);
    let Some(modes) = found.await?.and_then(|found| found.spec?.access_modes) else {
        return Ok(true);
    };
    let is_shared = modes.iter().any(|mode| mode == "ReadWriteMany");
    let known = Some(Box::new((claim.to_owned(), is_shared)));
    observer
        .memory
        .update(key.uid, |state| state.archive_claim = known);
    Ok(is_shared)
}

/// Renders an object, unless the spec has no use for it. The first Job is repeated for the uid of a `new_cluster`.
pub(super) fn object(
    observer: &Observer,
    backup: &RivvenBackup,
    (input, store): (&Input<'_>, &Store),
    new_cluster: Option<&str>,
    object: Object,
) -> Option<Value> {
    let (spec, take_over) = (
        input.spec,
        backup.annotations().load(annotations::TAKE_OVER_ARCHIVE),
    );
    let pod = &mut match object {
        Object::CronJob if spec.schedule.is_none() => return None,
        Object::Job | Object::CronJob => render::job_pod(input),
        Object::Follower => render::follower_pod(input, spec.continuous.as_ref()?),
    };
    let mut confirmed = confirmed_losses(backup);
    confirmed.extend(confirmed_gap(backup));
    if !confirmed.is_empty() {
        set_env(pod, "RIVVEN_BACKUP_CONFIRM_LOSS", &confirmed.join(","));
    }
    if let Some(owner) = take_over {
        set_take_over(pod, owner);
    }
    if object != Object::Follower
        && observer.caches.is_cluster(
            input.key.namespace,
            &spec.cluster_ref.name,
            may_lack_records,
        )
    {
        set_env(pod, "RIVVEN_BACKUP_BROKER_DAMAGED", "true");
    }
    set_env(pod, "RIVVEN_BACKUP_NAME", input.key.name);
    cluster_client::add_to_pod(observer, backup, &spec.scheduling, &spec.destination, pod);
    voucher::ask(pod, input.key.uid);
    Some(match object {
        Object::Job => {
            if store.is_on_one_node && new_cluster.is_some() {
                require_follower_node(pod, &spec.destination);
            }
            let mut job = render::job(pod, input);
            if let Some(uid) = new_cluster {
                jobs::add_to_source(&mut job, uid);
            }
            if let Some(owner) = take_over {
                // A first backup that was refused starts again.
                jobs::add_to_source(&mut job, owner);
            }
            cluster_client::replace_with_login(&mut job, pod);
            record_spec(&mut job.metadata, spec);
            json!(job)
        }
        Object::CronJob => {
            if store.is_on_one_node {
                require_follower_node(pod, &spec.destination);
            }
            let mut cron_job = render::cron_job(pod, input);
            record_spec(&mut cron_job.metadata, spec);
            let mut cron_job = json!(cron_job);
            jobs::record_template(&mut cron_job["spec"]["jobTemplate"]);
            cron_job
        }
        Object::Follower => {
            if let Some(version) = &store.secret_version {
                // A pod reads its variables only when it starts, so new keys need a new pod.
                pod.annotate(annotations::STORE_SECRET, version);
            }
            json!(render::follower(pod, input))
        }
    })
}
