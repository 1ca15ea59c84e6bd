//! Reads what a recovery depends on. Every read is live.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::{Resource, ResourceExt};
use rivven_fsm::cluster::rebuild::NO_VOLUME;
use rivven_fsm::recovery::{Backup, Claim, Holder, Observation, Presence, Request, Volume};
use rivven_fsm::status::{ConditionType, Reason};
use rivven_operator::annotations::{
    Annotations, CONFIRM_LOSS, REBUILD, RESTORING, TAKE_OVER_ARCHIVE,
};
use rivven_operator::api::{RivvenBackup, RivvenCluster};
use rivven_operator::k8s::pod;
use rivven_operator::k8s::status::CommonStatus;
use rivven_operator::rebuild::recovery;
use rivven_operator::{canary, names};

use super::evidence::{self, is_only_archive_lost};
use super::owner::{self, backups_of};
use crate::facts::{
    archive_owner, claim_ref, created, is_bound, is_deleting, is_protected, name, phase,
    volume_lost_at, volume_name,
};
use crate::lenient;
use crate::server::{Error, Server};

/// The observation, and the objects that it was made from.
pub struct View<'a> {
    pub name: &'a str,
    pub request: &'a Request,
    pub seen: Observation,
    pub cluster: RivvenCluster,
    pub stateful_set: Option<StatefulSet>,
    pub pod: Option<Pod>,
    pub job: Option<Job>,
    pub claim: Option<PersistentVolumeClaim>,
    pub target: Option<PersistentVolume>,
    /// `None`: the person may not list them, and the request does not need them.
    pub backups: Option<Vec<RivvenBackup>>,
}

impl<'a> View<'a> {
    /// Typed objects are large, so they stay out of the callers' futures.
    pub async fn read(
        server: &Server,
        name: &'a str,
        request: &'a Request,
    ) -> Result<Box<Self>, Error> {
        Ok(Box::new(
            Box::pin(Self::read_objects(server, name, request)).await?,
        ))
    }

    async fn read_objects(
        server: &Server,
        name: &'a str,
        request: &'a Request,
    ) -> Result<Self, Error> {
        // In this order, nothing that was absent can be created by what is read after it.
        let cluster = server.read_cluster(name).await?;
        let stateful_set = server.read(&names::stateful_set(name)).await?;
        let job = server.read(&names::restore(name)).await?;
        let pod = server.read(&names::pod(name, 0)).await?;
        let claim = server.read(&names::claim(name, 0)).await?;
        let takes_over = |it: &Request| it.take_over.is_some();
        let needs_backups = request.volume.is_none()
            || takes_over(request)
            || recovery(&cluster).is_some_and(|it| takes_over(&it.request));
        let backups = match backups_of(server, &server.namespace, name).await {
            Err(kube::Error::Api(status)) if status.code == 403 && !needs_backups => None,
            listed => Some(listed?),
        };
        let mut view = Self {
            name,
            request,
            seen: Observation::default(),
            cluster,
            stateful_set,
            pod,
            job,
            claim,
            target: read_volume(server, request.volume.as_deref()).await?,
            backups,
        };
        view.seen = view.observe(server, needs_backups).await?;
        Ok(view)
    }

    /// The backup that a rebuild and a take-over use.
    pub fn backup(&self) -> Option<&RivvenBackup> {
        let all = self.backups.as_ref()?;
        // A take-over of the recorded request is ended on the backup that has it.
        let recorded = recovery(&self.cluster).map(|it| it.request);
        let of_take_over = recorded.as_ref().filter(|it| {
            let has_it = |backup: &RivvenBackup| {
                backup.metadata.load(TAKE_OVER_ARCHIVE) == it.take_over.as_ref()
            };
            it.take_over.is_some() && named_backup(&self.cluster, all, it).is_some_and(has_it)
        });
        named_backup(&self.cluster, all, of_take_over.unwrap_or(self.request))
    }

    /// The volume of the broker's claim.
    pub fn volume_name(&self) -> Option<&str> {
        volume_name(self.claim.as_ref()?)
    }

    pub fn node_name(&self) -> Option<&str> {
        self.pod.as_ref()?.spec.as_ref()?.node_name.as_deref()
    }

    /// Whether a backup has reached the present broker. Its phase may still be that from before the recovery.
    pub fn saves(&self, backup: &RivvenBackup) -> bool {
        let saved = backup
            .status
            .as_ref()
            .and_then(|it| match backup.spec.continuous {
                Some(_) => it.saving_since.as_ref(),
                None => it.last_success.as_ref(),
            });
        let started = self.pod.as_ref().and_then(created);
        started.is_some() && saved.map(pod::time) >= started && archive_owner(backup).is_none()
    }

    /// The cluster reports only on the backup that it would use by itself.
    pub fn why_rebuild_impossible(&self) -> Option<&str> {
        let (cluster, backup) = (&self.cluster, self.backup()?);
        if rebuild_backup(cluster) == Some(name(backup)) {
            return Some(
                &cluster
                    .condition_if(ConditionType::RebuildPossible, false)?
                    .message,
            );
        }
        // After a loss only the archive counts: its RivvenBackup may have been created again since.
        let has_succeeded = backup.status.iter().any(|it| it.last_success.is_some());
        (!has_succeeded && volume_lost_at(cluster).is_none()).then_some("it has not succeeded yet")
    }

    async fn observe(&self, server: &Server, needs_backups: bool) -> Result<Observation, Error> {
        let (cluster, set) = (&self.cluster, self.stateful_set.as_ref());
        let claim = self.read_claim(server).await?;
        let last = read_volume(server, canary::recorded(cluster).volume.as_deref()).await?;
        let last = last.filter(|it| evidence::is_last(cluster, it));
        let does_owner_run = match self.backup().filter(|_| needs_backups) {
            Some(backup) => owner::runs_here(server, backup).await?,
            None => false,
        };
        let are_records_gone = cluster
            .condition_if(ConditionType::RecordsPresent, false)
            .is_some();
        // A confirmation changes no generation that would show that the status is behind.
        let is_loss_current = canary::recorded(cluster).lost_at.is_some()
            && !is_confirmed(cluster, Reason::RecordsGone);
        let observed = cluster
            .status
            .as_ref()
            .and_then(|it| it.observed_generation);
        let silent_node = self
            .node_name()
            .filter(|_| cluster.reports(Reason::NodeUnreachable));
        let backups = self.backups.as_deref().unwrap_or_default();
        Ok(Observation {
            uid: cluster.uid().unwrap_or_default(),
            record: recovery(cluster),
            is_deleted: is_deleting(cluster),
            is_stopped: cluster.spec.stopped,
            is_paused: cluster.spec.paused,
            has_several_brokers: cluster.spec.replicas > 1
                || set.and_then(|it| it.spec.as_ref()?.replicas) > Some(1),
            is_status_current: observed == cluster.metadata.generation,
            serves: cluster.condition_if(ConditionType::Serving, true).is_some()
                && self.pod.as_ref().is_some_and(pod::is_ready)
                && (!are_records_gone || is_loss_current),
            are_records_gone,
            stateful_set: presence(set),
            is_stateful_set_foreign: set.is_some_and(|it| !is_owned(it, cluster)),
            pod: presence(self.pod.as_ref()),
            silent_node: silent_node.map(str::to_owned),
            job: presence(self.job.as_ref()),
            is_job_backing_off: self.job.as_ref().is_some_and(is_backing_off),
            claim,
            target: self.target.as_ref().map(|it| self.volume(it)),
            is_last_volume_available: last.as_ref().is_some_and(|it| phase(it) == "Available"),
            last_volume: last.and_then(|it| it.metadata.name),
            is_protected: is_protected(cluster),
            is_rebuild_impossible: self.why_rebuild_impossible().is_some(),
            is_rebuild_requested: cluster.metadata.has(REBUILD),
            backup: self.backup().map(|it| self.describe(it, does_owner_run)),
            is_backup_ambiguous: self.request.backup.is_none() && is_ambiguous(cluster, backups),
        })
    }

    fn describe(&self, backup: &RivvenBackup, does_owner_run: bool) -> Backup {
        let (cluster, owner) = (&self.cluster, archive_owner(backup));
        let losses =
            evidence::archive(cluster, backup).all_losses(canary::recorded(cluster).lost_at);
        Backup {
            owner: owner.map(|it| it.uid.clone()),
            is_foreign: owner.is_some_and(|it| it.cluster.is_some()),
            does_owner_run,
            is_only_archive_lost: is_only_archive_lost(cluster, backup),
            take_over: backup.metadata.load(TAKE_OVER_ARCHIVE).cloned(),
            has_unconfirmed_loss: !losses.is_empty(),
            saves: self.saves(backup),
        }
    }

    async fn read_claim(&self, server: &Server) -> Result<Option<Claim>, Error> {
        let Some(claim) = &self.claim else {
            return Ok(None);
        };
        let volume = read_volume(server, volume_name(claim).filter(|it| *it != NO_VOLUME)).await?;
        // A namespace can have many pods, so they are listed only before the first change.
        let pods = match recovery(&self.cluster) {
            None => server.read_all(Some(&server.namespace)).await?,
            Some(_) => Vec::new(),
        };
        let user = pods.into_iter().find(|it| self.is_other_user(it, claim));
        Ok(Some(Claim {
            volume: volume.map(|it| self.volume(&it)),
            is_bound: is_bound(claim),
            is_deleting: is_deleting(claim),
            is_restoring: claim.metadata.has(RESTORING),
            other_user: user.and_then(|it| it.metadata.name),
        }))
    }

    fn is_other_user(&self, pod: &Pod, claim: &PersistentVolumeClaim) -> bool {
        let volumes = pod.spec.iter().flat_map(|it| it.volumes.iter().flatten());
        let mut claims = volumes.filter_map(|it| it.persistent_volume_claim.as_ref());
        claims.any(|it| it.claim_name == name(claim))
            && name(pod) != names::pod(self.name, 0)
            && !self.job.as_ref().is_some_and(|job| is_owned(pod, job))
            && !is_deleting(pod)
    }

    fn volume(&self, volume: &PersistentVolume) -> Volume {
        let holder = match claim_ref(volume) {
            Some(it) if self.claim.iter().any(|claim| claim.metadata.uid == it.uid) => {
                Holder::Broker
            }
            Some(it) if phase(volume) != "Released" && !is_of_claim(volume, &self.cluster) => {
                let [namespace, name] =
                    [&it.namespace, &it.name].map(|it| it.as_deref().unwrap_or_default());
                Holder::Other(format!("{namespace}/{name}"))
            }
            _ => Holder::Nobody,
        };
        Volume {
            name: name(volume).to_owned(),
            is_retained: is_retained(volume),
            is_deleting: is_deleting(volume),
            holder,
        }
    }
}

async fn read_volume(
    server: &Server,
    name: Option<&str>,
) -> Result<Option<PersistentVolume>, kube::Error> {
    // Users can write the annotation that names the last volume.
    let Some(name) = name.filter(|it| names::is_valid(it)) else {
        return Ok(None);
    };
    match server
        .get_at(&PersistentVolume::url_path(&(), None), name)
        .await
    {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
        read => lenient::read(read?).map(Some),
    }
}

/// Whether a person has confirmed a loss that the status still reports.
fn is_confirmed(cluster: &RivvenCluster, reason: Reason) -> bool {
    let confirmed = cluster.metadata.load(CONFIRM_LOSS).map_or("", |it| it);
    let entries = cluster
        .status
        .iter()
        .flat_map(|it| it.confirmations.iter().flatten());
    let mut reported = entries.filter(|it| it.reason == reason.as_str());
    reported.any(|it| confirmed.split(',').any(|id| it.id == id.trim()))
}

/// The name of the backup in `storage.rebuild`.
fn rebuild_backup(cluster: &RivvenCluster) -> Option<&str> {
    Some(&cluster.spec.storage.rebuild.as_ref()?.backup_ref.name)
}

/// The backup that `storage.rebuild` names, or without that field the first one.
pub fn main_backup<'a>(
    cluster: &RivvenCluster,
    backups: &'a [RivvenBackup],
) -> Option<&'a RivvenBackup> {
    let named = rebuild_backup(cluster);
    backups
        .iter()
        .find(|it| named.is_none_or(|named| named == name(*it)))
}

fn named_backup<'a>(
    cluster: &RivvenCluster,
    backups: &'a [RivvenBackup],
    request: &Request,
) -> Option<&'a RivvenBackup> {
    match &request.backup {
        Some(named) => backups.iter().find(|it| name(*it) == named),
        None => main_backup(cluster, backups),
    }
}

/// Whether a request must name its backup.
pub fn is_ambiguous(cluster: &RivvenCluster, backups: &[RivvenBackup]) -> bool {
    backups.len() > 1 && cluster.spec.storage.rebuild.is_none()
}

/// Whether a volume has, or last had, a claim with the name of the broker's.
pub fn is_of_claim(volume: &PersistentVolume, cluster: &RivvenCluster) -> bool {
    claim_ref(volume).is_some_and(|it| {
        it.namespace == cluster.metadata.namespace
            && it.name == Some(names::claim(name(cluster), 0))
    })
}

pub fn is_retained(volume: &PersistentVolume) -> bool {
    let spec = volume.spec.as_ref();
    spec.and_then(|it| it.persistent_volume_reclaim_policy.as_deref()) == Some("Retain")
}

fn is_backing_off(job: &Job) -> bool {
    let status = job.status.as_ref().filter(|_| !is_deleting(job));
    status.is_some_and(|it| it.failed > Some(0) && it.active.max(it.succeeded) < Some(1))
}

fn is_owned(object: &impl Resource, owner: &impl Resource) -> bool {
    let mut references = object.owner_references().iter();
    references.any(|it| Some(&it.uid) == owner.meta().uid.as_ref())
}

fn presence(object: Option<&impl Resource>) -> Presence {
    match object {
        None => Presence::Absent,
        Some(object) if is_deleting(object) => Presence::Deleting,
        Some(_) => Presence::Present,
    }
}
