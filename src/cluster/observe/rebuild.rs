//! Observes what the rebuild of a lost volume depends on.

use chrono::{DateTime, TimeDelta, Utc};
use kube::ResourceExt;
use rivven_contract::versions::NEWEST;
use rivven_fsm::Phase;
use rivven_fsm::cluster::rebuild::{Mode, Rebuild, Stage};
use rivven_fsm::facts::Pod;
use rivven_fsm::status::{ConditionType, Reason};

use super::basis::Basis;
use super::cluster::LiveCluster;
use super::node::failed_node;
use crate::annotations::{self, Annotations};
use crate::api::backup::{self as api, RestoreFrom, TopicChoice};
use crate::api::security::named_ca;
use crate::api::{PodTemplate, RivvenBackup, RivvenCluster};
use crate::broker::capabilities::without_restore;
use crate::cluster::revision::Revision;
use crate::k8s::caches::Caches;
use crate::k8s::pod;
use crate::k8s::redact::sanitize;
use crate::k8s::status::CommonStatus;
use crate::observer::Known;
use crate::shared::canary;
use crate::shared::last_backup::{LastBackup, follower_pods};
use crate::shared::rebuild::{recorded, recovery};
use crate::shared::volume_check::refuses_volume;

/// How long after its broker's return a backup may still report the outage.
const CAUGHT_UP_WITHIN: TimeDelta = TimeDelta::seconds(90);

/// What the Job of a rebuild takes from the backup.
pub(crate) struct Source {
    pub from: RestoreFrom,
    /// The owner from which a person has allowed the backup to take the archive over.
    pub take_over: Option<String>,
    /// The archive, at the requested time, has the records of another cluster.
    pub is_of_other_cluster: bool,
}

/// The backup from which a rebuild would restore.
#[derive(Default)]
pub(crate) struct Backup {
    /// Empty if the cluster has none, or a person must choose one.
    name: String,
    problem: Option<String>,
    is_awaited: bool,
    is_running: bool,
    shortfalls: Vec<String>,
}

pub(crate) async fn observe(
    basis: &Basis<'_>,
    in_force: &Revision,
    mut backup: Backup,
    refused_replacement: Option<String>,
) -> Rebuild {
    let (live, is_single) = (basis.live, !in_force.capabilities().clustering);
    let all = live.cluster.annotations();
    let settings = in_force.spec.storage.rebuild.as_ref().filter(|_| is_single);
    let automatic = settings.and_then(api::Rebuild::automatic_delay);
    let on_node_loss = settings.and_then(|it| it.node_loss_delay(live.has_new_defaults));
    if on_node_loss.is_some() && !basis.observer.settings.node_recovery {
        backup.shortfalls.push("storage.rebuild.onNodeLoss has no effect, because the operator may not read nodes; set nodeRecovery.enabled in its chart".to_owned());
    }
    // The spec lacks the size if the volume was expanded by hand or adopted. A static volume can be far larger than its
    // claim has asked for, and no other volume may be as large.
    let claim = basis.brokers.first().and_then(|it| it.claim.as_ref());
    let size = claim.and_then(|it| Some(it.capacity?.min(it.requested)));
    let recorded_bytes = recorded(live.cluster).volume_bytes.filter(|_| is_single);
    let node = Box::pin(failed_node(basis)).await;
    Rebuild {
        mode: is_single.then(|| automatic.map_or(Mode::OnRequest, Mode::Automatic)),
        stage: live.rebuild,
        requested: is_single && all.has(annotations::REBUILD),
        creates_placeholders: live.creates_placeholders(),
        backup_problem: backup.problem,
        awaits_backup: backup.is_awaited,
        shortfalls: backup.shortfalls,
        backup_running: backup.is_running,
        on_node_loss,
        // The node may have returned meanwhile, so the delay begins again.
        unreadable_node: node.as_ref().err().map(|it| sanitize(it, &[])),
        failed_node: node.unwrap_or_default(),
        backup: backup.name,
        recorded_bytes,
        unrecorded_bytes: size.filter(|_| is_single && size != recorded_bytes),
        is_blank: is_single && live.first_pod.as_deref().is_some_and(refuses_volume),
        is_first_pod: is_single && live.is_first_pod,
        is_restored: is_single && all.has(annotations::RESTORED),
        refused_replacement,
    }
}

/// Returns the state of the backup, and what to write from it if it can be used.
pub(crate) fn backup(
    known: Known<'_>,
    live: &LiveCluster<'_>,
    in_force: &Revision,
    now: DateTime<Utc>,
) -> (Backup, Option<Source>) {
    let mut state = Backup::default();
    if in_force.capabilities().clustering {
        return (state, None);
    }
    let settings = in_force.spec.storage.rebuild.as_ref();
    let is_requested = live.cluster.annotations().has(annotations::REBUILD);
    let chosen = choose_backup(known.caches, live, settings, is_requested);
    state.name = chosen.clone().unwrap_or_default();
    // Without `storage.rebuild`, nobody has asked to be warned of a backup before it is needed.
    if settings.is_none() && !live.rebuild.lacks_volume() {
        return (state, None);
    }
    let source = chosen.and_then(|name| {
        let (caches, key) = (known.caches, live.key);
        state.is_running = !follower_pods(caches, key.namespace, &name).is_empty();
        if without_restore(in_force.spec.release()).is_some() {
            return Err(format!("volumes can be written only for Rivven {NEWEST}"));
        }
        let found = caches.backups.get(key.namespace, &name);
        match found.as_ref().map(|found| &found.0) {
            None => {
                state.is_awaited = true;
                Err(format!("RivvenBackup {name} does not exist"))
            }
            Some(Err(_)) => Err(format!("RivvenBackup {name} is malformed")),
            Some(Ok(backup)) if backup.spec.cluster_ref.name != key.name => {
                Err(format!("RivvenBackup {name} saves another cluster"))
            }
            Some(Ok(backup)) => {
                state.shortfalls = shortfalls(backup, now);
                state.shortfalls.extend(fault(live, backup, now));
                // After a loss only the archive counts: its RivvenBackup may have been created again since.
                if !live.rebuild.lacks_volume() && LastBackup::of(backup, now).is_none() {
                    state.is_awaited = true;
                    return Err(format!("RivvenBackup {name} has not succeeded yet"));
                }
                source(known, live, backup, now)
            }
        }
    });
    state.problem = source.as_ref().err().cloned();
    (state, source.ok())
}

/// Returns the backup that a recovery names, or else that of `storage.rebuild`, or else the only one.
fn choose_backup(
    caches: &Caches,
    live: &LiveCluster<'_>,
    settings: Option<&api::Rebuild>,
    is_requested: bool,
) -> Result<String, String> {
    let recovery = recovery(live.cluster).filter(|_| is_requested);
    let named = recovery.and_then(|it| it.request.backup);
    if let Some(name) = named.or(settings.map(|it| it.backup_ref.name.clone())) {
        return Ok(name);
    }
    if matches!(live.rebuild, Stage::Rebuilding { .. }) && !is_requested {
        return Err("the rebuild is no longer requested".to_owned());
    }
    let is_of_cluster = |it: &RivvenBackup| it.spec.cluster_ref.name == live.key.name;
    let all = caches.backups.select(live.key.namespace, |backup| {
        backup.0.as_ref().is_ok_and(is_of_cluster)
    });
    match &all[..] {
        [] => Err("the cluster has no RivvenBackup".to_owned()),
        [only] => Ok(only.name_any()),
        _ => Err("the cluster has several backups, and none is chosen".to_owned()),
    }
}

/// Describes an unhealthy backup. That holds no rebuild, because every backup is unhealthy once its broker is lost.
fn fault(live: &LiveCluster<'_>, backup: &RivvenBackup, now: DateTime<Utc>) -> Option<String> {
    let name = backup.name_any();
    // A restart explains neither a fault that needs a person, nor one that was reported before it.
    let is_explained = is_restarting(live, now)
        && backup.condition(ConditionType::Stalled).is_none()
        && live
            .cluster
            .condition(ConditionType::RebuildComplete)
            .is_none();
    if let Some(degraded) = backup.condition_if(ConditionType::Degraded, true)
        && !is_explained
    {
        let reason = &degraded.reason;
        let report = format!(
            "a rebuild may fail or lose records, because RivvenBackup {name} reports {reason}"
        );
        return Some(if competes_with_recovery(live.cluster, reason) {
            report
        } else {
            format!("{report}: {:.1024}", degraded.message)
        });
    }
    LastBackup::of(backup, now)?.predates(live.cluster).then(|| {
        format!("RivvenBackup {name} has not succeeded since this cluster was created, so its archive may belong to an earlier one")
    })
}

/// Whether a backup's message for this `reason` advises a take-over or a confirmation, which does harm before a recovery.
/// A cluster that has adopted the volume of its predecessor has its records, and needs only the take-over.
fn competes_with_recovery(cluster: &RivvenCluster, reason: &str) -> bool {
    match Reason::from_code(reason) {
        Some(Reason::ArchiveOwnedByAnotherCluster) => {
            canary::recorded(cluster).accepted_at.is_none()
                && !cluster.annotations().has(annotations::ADOPT_VOLUMES)
        }
        Some(Reason::ArchiveTakenOver | Reason::RecordsGone) => true,
        _ => false,
    }
}

/// Returns true while the broker is down as planned, and until a backup can have noticed that it is back. The phase
/// alone would not do, because a change can wait for its maintenance window for days.
fn is_restarting(live: &LiveCluster<'_>, now: DateTime<Utc>) -> bool {
    let broker = live.first_pod.as_deref().map(pod::facts);
    match broker.filter(Pod::is_up) {
        Some(broker) => broker
            .ready_changed
            .is_some_and(|at| now < at + CAUGHT_UP_WITHIN),
        None => !matches!(live.cluster.phase(), Some(Phase::Ready | Phase::Degraded)),
    }
}

/// Describes what a rebuild from a backup would not bring back.
fn shortfalls(backup: &RivvenBackup, now: DateTime<Utc>) -> Vec<String> {
    let (name, spec) = (backup.name_any(), &backup.spec);
    let TopicChoice { include, exclude } = &spec.topics;
    let has_all = exclude.is_empty() && (include.is_empty() || include.iter().any(|it| it == "*"));
    let left_out = LastBackup::of(backup, now).and_then(|last| last.shortfalls.left_out);
    let topics = match left_out {
        // Users can write the annotation.
        Some(names) => Some(format!(
            "a rebuild loses the topics that RivvenBackup {name} does not save: {:.1024}",
            sanitize(&names, &[])
        )),
        None if has_all => None,
        None => Some(format!(
            "a rebuild loses any topic that spec.topics of RivvenBackup {name} leaves out"
        )),
    };
    let stopped = match &spec.schedule {
        None => Some("has no schedule"),
        Some(_) => spec.suspend.then_some("is suspended"),
    };
    let records = stopped.map(|why| {
        format!("RivvenBackup {name} {why}, so a rebuild loses all records since it last ran")
    });
    topics.into_iter().chain(records).collect()
}

fn source(
    known: Known<'_>,
    live: &LiveCluster<'_>,
    backup: &RivvenBackup,
    now: DateTime<Utc>,
) -> Result<Source, String> {
    let name = backup.name_any();
    let until = live
        .cluster
        .annotations()
        .load(annotations::REBUILD)
        .filter(|until| *until != "latest");
    if until.is_some_and(|until| DateTime::parse_from_rfc3339(until).is_err()) {
        return Err(format!(
            "the annotation {} must be \"latest\" or a time such as 2026-12-18T09:41:07Z",
            annotations::REBUILD
        ));
    }
    let template = backup.spec.pod_template.as_ref();
    let mut refused = known.settings.refused_of_template(
        template,
        live.key.namespace,
        backup.spec.service_account_name.as_deref(),
    );
    refused.extend(template.into_iter().flat_map(PodTemplate::problems));
    refused.extend(named_ca(&backup.spec));
    if !refused.is_empty() {
        return Err(format!("RivvenBackup {name}: {}", refused.join("; ")));
    }
    let from = RestoreFrom {
        pod_template: template.cloned(),
        source: backup.spec.destination.clone(),
        point: None,
        until: until.cloned(),
        topics: TopicChoice::default(),
        service_account_name: backup.spec.service_account_name.clone(),
        inherited_metadata: backup.spec.inherited_metadata.clone(),
    };
    let take_over = backup
        .annotations()
        .load(annotations::TAKE_OVER_ARCHIVE)
        .cloned();
    // The permission may be left from an earlier take-over, after which the archive was this cluster's own.
    let is_foreign = take_over.is_some() && !has_own_archive(live.cluster, backup, now);
    let created_at = live.cluster.creation_timestamp().as_ref().map(pod::time);
    let until: Option<DateTime<Utc>> = until.and_then(|it| it.parse().ok());
    Ok(Source {
        from,
        take_over,
        is_of_other_cluster: is_foreign || (until.is_some() && until < created_at),
    })
}

fn has_own_archive(cluster: &RivvenCluster, backup: &RivvenBackup, now: DateTime<Utc>) -> bool {
    let owner = backup
        .status
        .as_ref()
        .and_then(|it| it.archive_owner.as_ref());
    owner.is_none_or(|it| it.cluster.is_none())
        && LastBackup::of(backup, now).is_some_and(|it| !it.predates(cluster))
}
