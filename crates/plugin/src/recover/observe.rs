//! Reads what a recovery depends on. Every read is live.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::Resource;
use kube::api::ListParams;
use rivven_fsm::cluster::rebuild::NO_VOLUME;
use rivven_fsm::recovery::{Backup, Claim, Holder, Observation, Presence, Request, Volume};
use rivven_fsm::status::Reason;
use rivven_operator::api::RivvenBackup;
use rivven_operator::names;
use serde_json::Value;

use super::evidence::{self, is_only_archive_lost, time};
use super::owner;
use crate::annotations::{
    REBUILD, TAKE_OVER, annotation, canary, is_confirmed, is_protected, recovery, volume_lost_at,
};
use crate::server::{Error, Server, condition, name_of};

/// The observation, and the objects that it was made from. An absent object is null.
pub struct View<'a> {
    pub name: &'a str,
    pub request: &'a Request,
    pub seen: Observation,
    pub cluster: Value,
    pub stateful_set: Value,
    pub pod: Value,
    pub job: Value,
    pub claim: Value,
    pub target: Value,
    /// `None`: the person may not list them, and the request does not need them.
    pub backups: Option<Vec<Value>>,
}

impl<'a> View<'a> {
    pub async fn read(server: &Server, name: &'a str, request: &'a Request) -> Result<Self, Error> {
        // In this order, nothing that was absent can be created by what is read after it.
        let cluster = server.cluster(name).await?;
        let stateful_set = server
            .get::<StatefulSet>(&names::stateful_set(name))
            .await?;
        let job = server.get::<Job>(&names::restore(name)).await?;
        let pod = server.get::<Pod>(&names::pod(name, 0)).await?;
        let claim = server
            .get::<PersistentVolumeClaim>(&names::claim(name, 0))
            .await?;
        let takes_over = |it: &Request| it.take_over.is_some();
        let needs_backups = request.volume.is_none()
            || takes_over(request)
            || recovery(&cluster).is_some_and(|it| takes_over(&it.request));
        let backups = match backups(server, &cluster).await {
            Err(kube::Error::Api(status)) if status.code == 403 && !needs_backups => None,
            listed => Some(listed?),
        };
        let mut view = Self {
            name,
            request,
            seen: Observation::default(),
            cluster,
            stateful_set: stateful_set.unwrap_or_default(),
            pod: pod.unwrap_or_default(),
            job: job.unwrap_or_default(),
            claim: claim.unwrap_or_default(),
            target: read_volume(server, request.volume.as_deref()).await?,
            backups,
        };
        view.seen.record = recovery(&view.cluster);
        view.seen = view.observation();
        view.seen.claim = view.read_claim(server).await?;
        let last = read_volume(server, canary(&view.cluster).volume.as_deref()).await?;
        if evidence::is_last(&view.cluster, &last) {
            view.seen.last_volume = Some(name_of(&last).to_owned());
            view.seen.is_last_volume_available = last["status"]["phase"] == "Available";
        }
        if let Some(backup) = view.backup().filter(|_| needs_backups) {
            let runs = owner::runs_here(server, backup).await?;
            view.seen.backup.get_or_insert_default().does_owner_run = runs;
        }
        Ok(view)
    }

    /// The backup that a rebuild and a take-over use.
    pub fn backup(&self) -> Option<&Value> {
        let all = self.backups.as_ref()?;
        // A take-over of the recorded request is ended on the backup that has it.
        let recorded = self.seen.record.as_ref().map(|it| &it.request);
        let of_take_over = recorded.filter(|it| {
            let has_it = |backup| annotation(backup, TAKE_OVER) == it.take_over.as_deref();
            it.take_over.is_some() && named_backup(&self.cluster, all, it).is_some_and(has_it)
        });
        named_backup(&self.cluster, all, of_take_over.unwrap_or(self.request))
    }

    /// Whether a backup has reached the present broker. Its phase may still be that from before the recovery.
    pub fn saves(&self, backup: &Value) -> bool {
        let status = &backup["status"];
        let field = if is_continuous(backup) {
            "savingSince"
        } else {
            "lastSuccess"
        };
        let started = time(&self.pod["metadata"]["creationTimestamp"]);
        started.is_some() && time(&status[field]) >= started && status["archiveOwner"].is_null()
    }

    /// The cluster reports only on the backup that it would use by itself.
    pub fn why_rebuild_impossible(&self) -> Option<&str> {
        let (cluster, backup) = (&self.cluster, self.backup()?);
        if cluster["spec"]["storage"]["rebuild"]["backupRef"]["name"] == name_of(backup) {
            return condition(cluster, "RebuildPossible", "False").map(|it| text(&it["message"]));
        }
        // After a loss only the archive counts: its RivvenBackup may have been created again since.
        let is_useless =
            backup["status"]["lastSuccess"].is_null() && volume_lost_at(cluster).is_none();
        is_useless.then_some("it has not succeeded yet")
    }

    fn observation(&self) -> Observation {
        let (cluster, mut seen) = (&self.cluster, Observation::default());
        let (metadata, spec) = (&cluster["metadata"], &cluster["spec"]);
        seen.uid = text(&metadata["uid"]).into();
        seen.record = recovery(cluster);
        seen.is_deleted = is_deleting(cluster);
        seen.is_stopped = spec["stopped"] == true;
        seen.is_paused = spec["paused"] == true;
        seen.has_several_brokers =
            has_several_brokers(cluster) || has_several_brokers(&self.stateful_set);
        seen.is_status_current = cluster["status"]["observedGeneration"] == metadata["generation"];
        seen.serves = condition(cluster, "Serving", "True").is_some()
            && condition(&self.pod, "Ready", "True").is_some();
        seen.are_records_gone = condition(cluster, "RecordsPresent", "False").is_some();
        // A confirmation changes no generation that would show that the status is behind.
        seen.serves &= !seen.are_records_gone
            || (canary(cluster).lost_at.is_some() && !is_confirmed(cluster, Reason::RecordsGone));
        seen.stateful_set = presence(&self.stateful_set);
        seen.is_stateful_set_foreign =
            !self.stateful_set.is_null() && !is_owned(&self.stateful_set, cluster);
        seen.pod = presence(&self.pod);
        let is_silent = cluster["status"]["reason"] == Reason::NodeUnreachable.as_str();
        seen.silent_node = self.pod["spec"]["nodeName"]
            .as_str()
            .filter(|_| is_silent)
            .map(str::to_owned);
        seen.job = presence(&self.job);
        seen.target = self.volume(&self.target);
        seen.is_protected = is_protected(cluster);
        let job = &self.job["status"];
        seen.is_job_backing_off = seen.job == Presence::Present
            && job["failed"].as_u64() > Some(0)
            && job["active"].as_u64().unwrap_or(0) == 0
            && job["succeeded"].as_u64().unwrap_or(0) == 0;
        let backups = self.backups.as_deref().unwrap_or_default();
        seen.is_backup_ambiguous = self.request.backup.is_none() && is_ambiguous(cluster, backups);
        seen.is_rebuild_impossible = self.why_rebuild_impossible().is_some();
        seen.is_rebuild_requested = annotation(cluster, REBUILD).is_some();
        seen.backup = self.backup().map(|object| {
            let (status, mut backup) = (&object["status"], Backup::default());
            backup.owner = status["archiveOwner"]["uid"].as_str().map(str::to_owned);
            backup.is_foreign = status["archiveOwner"]["cluster"].is_string();
            backup.take_over = annotation(object, TAKE_OVER).map(str::to_owned);
            backup.is_only_archive_lost = is_only_archive_lost(cluster, object);
            let losses = evidence::archive(cluster, object).all_losses(canary(cluster).lost_at);
            backup.has_unconfirmed_loss = !losses.is_empty();
            backup.saves = self.saves(object);
            backup
        });
        seen
    }

    async fn read_claim(&self, server: &Server) -> Result<Option<Claim>, Error> {
        if self.claim.is_null() {
            return Ok(None);
        }
        let mut claim = Claim::default();
        let volume = self.claim["spec"]["volumeName"]
            .as_str()
            .filter(|it| *it != NO_VOLUME);
        claim.volume = self.volume(&read_volume(server, volume).await?);
        claim.is_bound = self.claim["status"]["phase"] == "Bound";
        claim.is_deleting = is_deleting(&self.claim);
        claim.is_restoring = annotation(&self.claim, names::RESTORING).is_some();
        // A namespace can have many pods, so they are listed only before the first change.
        if self.seen.record.is_none() {
            let pods = server
                .list::<Pod>(Some(&server.namespace), &ListParams::default())
                .await?;
            let user = pods.iter().find(|it| self.is_other_user(it));
            claim.other_user = user.map(|it| name_of(it).to_owned());
        }
        Ok(Some(claim))
    }

    fn is_other_user(&self, pod: &Value) -> bool {
        let is_claim =
            |it: &Value| it["persistentVolumeClaim"]["claimName"] == name_of(&self.claim);
        items(&pod["spec"]["volumes"]).iter().any(is_claim)
            && name_of(pod) != names::pod(self.name, 0)
            && !is_owned(pod, &self.job)
            && !is_deleting(pod)
    }

    fn volume(&self, object: &Value) -> Option<Volume> {
        let (reference, mut volume) = (&object["spec"]["claimRef"], Volume::default());
        volume.name = object["metadata"]["name"].as_str()?.into();
        volume.is_retained = is_retained(object);
        volume.is_deleting = is_deleting(object);
        let is_free = reference.is_null() || object["status"]["phase"] == "Released";
        volume.holder =
            if !self.claim.is_null() && reference["uid"] == self.claim["metadata"]["uid"] {
                Holder::Broker
            } else if is_free || is_of_claim(object, &self.cluster) {
                Holder::Nobody
            } else {
                Holder::Other(format!(
                    "{}/{}",
                    text(&reference["namespace"]),
                    text(&reference["name"])
                ))
            };
        Some(volume)
    }
}

async fn read_volume(server: &Server, name: Option<&str>) -> Result<Value, kube::Error> {
    // Users can write the annotation that names the last volume.
    let Some(name) = name.filter(|it| crate::name::is_valid(it)) else {
        return Ok(Value::Null);
    };
    match server
        .get_at(&PersistentVolume::url_path(&(), None), name)
        .await
    {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(Value::Null),
        read => read,
    }
}

/// The backups of a cluster.
pub async fn backups(server: &Server, cluster: &Value) -> Result<Vec<Value>, kube::Error> {
    let mut all = server
        .list::<RivvenBackup>(Some(&server.namespace), &ListParams::default())
        .await?;
    all.retain(|it| it["spec"]["clusterRef"]["name"] == name_of(cluster));
    Ok(all)
}

/// The backup that `storage.rebuild` names, or without that field the first one.
pub fn main_backup<'a>(cluster: &Value, backups: &'a [Value]) -> Option<&'a Value> {
    let named = cluster["spec"]["storage"]["rebuild"]["backupRef"]["name"].as_str();
    backups
        .iter()
        .find(|it| named.is_none_or(|name| name == name_of(it)))
}

fn named_backup<'a>(cluster: &Value, backups: &'a [Value], request: &Request) -> Option<&'a Value> {
    match &request.backup {
        Some(name) => backups.iter().find(|it| name_of(it) == name),
        None => main_backup(cluster, backups),
    }
}

/// Whether a request must name its backup.
pub fn is_ambiguous(cluster: &Value, backups: &[Value]) -> bool {
    backups.len() > 1 && !cluster["spec"]["storage"]["rebuild"].is_object()
}

/// Whether a volume has, or last had, a claim with the name of the broker's.
pub fn is_of_claim(volume: &Value, cluster: &Value) -> bool {
    let reference = &volume["spec"]["claimRef"];
    reference["namespace"] == cluster["metadata"]["namespace"]
        && reference["name"] == names::claim(name_of(cluster), 0)
}

pub fn is_retained(volume: &Value) -> bool {
    volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
}

pub fn is_continuous(backup: &Value) -> bool {
    backup["spec"]["continuous"].is_object()
}

pub fn has_several_brokers(object: &Value) -> bool {
    object["spec"]["replicas"].as_u64() > Some(1)
}

pub fn is_deleting(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
}

fn is_owned(object: &Value, owner: &Value) -> bool {
    let mut references = items(&object["metadata"]["ownerReferences"]).iter();
    references.any(|it| it["uid"] == owner["metadata"]["uid"])
}

fn presence(object: &Value) -> Presence {
    match object {
        Value::Null => Presence::Absent,
        _ if is_deleting(object) => Presence::Deleting,
        _ => Presence::Present,
    }
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
