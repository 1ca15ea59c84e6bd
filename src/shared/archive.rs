//! Checks that backups and restores can use their archive.

use std::sync::Arc;

use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt;
use rivven_contract::versions::NEWEST;
use rivven_fsm::facts::{ArchiveJob, MissingPod, Prerequisite};

use super::access::logins::{self, Client};
use super::brokers::newest_broker;
use super::cluster_ref::has_own_users;
use crate::api::InheritedMetadata;
use crate::api::PodTemplate;
use crate::api::backup::Destination;
use crate::api::pods::Scheduling;
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::explain::why_no_pod_of_job;
use crate::k8s::jobs::{has_ended, observe_jobs, pods_of_jobs};
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::has_label;
use crate::k8s::read::Reader;
use crate::k8s::read_cache::MAX_AGE;
use crate::k8s::redact::sanitize;
use crate::names;
use crate::observer::Observer;
use crate::reconcile::{Context, Reconciler};

/// Returns the reasons why the cluster can be neither backed up nor restored.
pub(crate) fn archive_unsupported(
    observer: &Observer,
    (namespace, cluster): (&str, &str),
    own: &Scheduling,
    template: Option<&PodTemplate>,
    account: Option<&str>,
) -> Vec<String> {
    let (caches, settings) = (&observer.caches, &observer.settings);
    let mut reasons = Vec::from_iter(
        settings
            .allowed
            .refused_priority(own.priority_class_name.as_deref()),
    );
    if settings.backup_image.is_none() {
        reasons.push("this operator does not know the image of its backups: start it with --backup-image, as its chart does".to_owned());
    }
    if caches.is_cluster(namespace, cluster, has_own_users) {
        reasons.push(format!("clusterRef: the brokers require a login (auth.mechanism: scram), which backups and restores get only from Rivven {NEWEST}; refer to a cluster without SCRAM"));
    }
    reasons.extend(settings.refused_of_template(template, namespace, account));
    reasons
}

/// Checks that the Secret with the archive's credentials exists. `field` is the archive's place in the spec.
pub(crate) async fn archive_prerequisites(
    reader: &Reader,
    namespace: &str,
    field: &str,
    archive: &Destination,
) -> Result<Vec<Prerequisite>, ObserveError> {
    let Some(name) = &archive.secret_name else {
        return Ok(Vec::new());
    };
    Ok(vec![Prerequisite {
        what: format!("{field}.secretName: Secret {name}"),
        present: Some(
            reader
                .secret_version(namespace, name, MAX_AGE)
                .await?
                .is_some(),
        ),
    }])
}

/// Observes what the `jobs` of a backup or restore have besides their results. A Job that `is_record` stays.
pub(crate) async fn archive_job<K: Client + Reconciler>(
    ctx: &Context,
    object: &K,
    (inherited, archive): (&InheritedMetadata, &Destination),
    jobs: &[Arc<Job>],
    is_record: impl Fn(&Job) -> bool,
    missing_pod: Option<MissingPod>,
) -> ArchiveJob {
    let (caches, settings) = (&ctx.observer.caches, &ctx.observer.settings);
    ArchiveJob {
        not_allowed: settings.allowed.refused_of_metadata(inherited),
        on_broker_volume: on_broker_volume(caches, ObjectKey::of(object).namespace, archive),
        missing_pod,
        jobs: observe_jobs(caches, jobs, is_record),
        newest_broker: object.cluster().and_then(|it| newest_broker(caches, it)),
        login: logins::confirmation(ctx, object, object.cluster()).await,
    }
}

/// Warns of an archive on a broker's volume. It is used anyway, because a stored spec that works today can have it.
fn on_broker_volume(caches: &Caches, namespace: &str, archive: &Destination) -> Option<String> {
    let name = archive.claim_name.as_ref()?;
    let claim = caches.claims.get(namespace, name)?;
    claim.labels().get(names::CLUSTER_UID)?;
    Some(format!("claimName: {name} is the volume of a broker"))
}

/// Explains why one of `jobs` has no pod, or the Deployment whose `label` names the backup.
pub(crate) async fn missing_pod(
    observer: &Observer,
    object: &impl ResourceExt,
    label: &str,
    jobs: &[Arc<Job>],
) -> Option<MissingPod> {
    let (caches, namespace, name) = (&observer.caches, object.namespace()?, object.name_any());
    let followers = caches
        .deployments
        .select(&namespace, |it| has_label(&it.metadata, label, &name));
    let failure = followers.first().and_then(|it| {
        let mut conditions = it.status.as_ref()?.conditions.iter().flatten();
        conditions
            .find(|it| it.type_ == "ReplicaFailure" && it.status == "True")?
            .message
            .as_ref()
    });
    if let Some(why) = failure {
        return Some(MissingPod::Refused {
            why: sanitize(why, &[]),
        });
    }
    let uid = jobs
        .iter()
        .filter(|it| !has_ended(it) && it.metadata.deletion_timestamp.is_none())
        .filter_map(|it| it.uid())
        .find(|uid| pods_of_jobs(caches, &namespace, &[uid.as_str()].into()).is_empty())?;
    let why = why_no_pod_of_job(&observer.reader, &observer.memory, &namespace, &uid).await;
    Some(why.map_or(MissingPod::Expected, |why| MissingPod::Refused { why }))
}
