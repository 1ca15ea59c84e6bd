//! Lists the copies of a cluster's records. What the person may not read is unknown, and not absent.

use std::cmp::Reverse;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use chrono::{DateTime, SubsecRound, Utc};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use rivven_fsm::recovery::{self, Evidence, KnownVolume, Ownership, Request, Source, rank};
use rivven_fsm::status::Reason;
use rivven_operator::annotations::{Annotations, REBUILD};
use rivven_operator::api::{RivvenBackup, RivvenCluster};
use rivven_operator::k8s::status::CommonStatus;
use rivven_operator::{canary, names, rebuild};

use super::evidence::{self, is_only_archive_lost};
use super::messages::{NOT_PROTECTED, OTHER_PATH, several_brokers};
use super::observe::{is_ambiguous, is_of_claim, is_retained, main_backup};
use super::owner;
use crate::facts::{
    self, archive_owner, created, has_blank_volume, is_deleting, is_protected, phase,
    unswitched_recovery,
};
use crate::server::{Error, Server};
use crate::text::{UNKNOWN, age, plain, say};

struct Description {
    title: String,
    age: String,
    loses: String,
    command: String,
}

struct Copies<'a> {
    cluster: &'a RivvenCluster,
    claim: Option<&'a PersistentVolumeClaim>,
    /// Empty if they cannot be listed.
    volumes: &'a [PersistentVolume],
    /// In the order of the archives in `evidence`.
    backups: &'a [RivvenBackup],
    /// For each of them, whether the owner of its archive runs in this Kubernetes.
    running_owners: Vec<bool>,
    evidence: Evidence,
    now: DateTime<Utc>,
}

pub async fn list(server: &Server, name: &str) -> Result<ExitCode> {
    let cluster = &server.read_cluster(name).await?;
    ensure!(cluster.spec.replicas <= 1, several_brokers(name));
    let claim = server.read(&names::claim(name, 0)).await;
    let volumes = server.read_all(None).await;
    let backups = owner::backups_of(server, &server.namespace, name).await;
    let mut unknown = Vec::new();
    let claim = known("The present volume is", claim, &mut unknown).flatten();
    let claim = claim.as_ref();
    let volumes = known("The released volumes are", volumes, &mut unknown);
    let backups = &known("The archives are", backups, &mut unknown).unwrap_or_default();
    let mut running_owners = Vec::new();
    for backup in backups {
        let runs = owner::runs_here(server, backup).await;
        running_owners.push(known("The owner of an archive is", runs, &mut unknown) == Some(true));
    }
    let mut evidence = evidence::of_cluster(cluster, claim, backups);
    add_volumes(&mut evidence, cluster, volumes.as_deref());
    if has_blank_volume(cluster) {
        evidence.volumes.retain(|it| !it.is_present);
    }
    let copies = Copies {
        cluster,
        claim,
        volumes: volumes.as_deref().unwrap_or_default(),
        backups,
        running_owners,
        evidence,
        now: Utc::now(),
    };

    if let Some(notice) = copies.notice() {
        say(&format!("{}\n\n", plain(&notice)))?;
    }
    let ranking = rank(&copies.evidence);
    let these = format!("These are the copies of the records of {name}.");
    say(&if ranking.copies.is_empty() {
        format!("No copy of the records of {name} was found.")
    } else if ranking.is_decided && unknown.is_empty() {
        format!("{these} By their times, the most complete one comes first.")
    } else {
        format!(
            "{these} Each may have records that the others lack, so compare their times before you choose."
        )
    })?;
    for copy in ranking.copies.iter().map(|it| copies.describe(*it)) {
        let [title, age, loses, command] =
            [copy.title, copy.age, copy.loses, copy.command].map(|it| plain(&it));
        say(&format!(
            "\n{title}\n  Age: {age}\n  Loses: {loses}\n  Command: {command}"
        ))?;
    }
    for line in &unknown {
        say(&format!("\n{line}"))?;
    }
    Ok(ExitCode::from(if unknown.is_empty() { 0 } else { 2 }))
}

/// Adds the volumes that the broker has had. `objects` is `None` if they cannot be listed.
fn add_volumes(
    evidence: &mut Evidence,
    cluster: &RivvenCluster,
    objects: Option<&[PersistentVolume]>,
) {
    let present = evidence.volumes.first().map(|it| it.name.clone());
    let Some(objects) = objects else {
        let last = canary::recorded(cluster)
            .volume
            .filter(|it| Some(it) != present.as_ref());
        evidence
            .volumes
            .extend(last.map(|name| evidence::volume_named(cluster, &name)));
        return;
    };
    let mut others = Vec::new();
    for object in objects {
        let volume = evidence::other_volume(cluster, object);
        // A volume that is bound, and neither present nor the last, is being written from a backup.
        let is_free = phase(object) != "Bound";
        if present.as_ref() == Some(&volume.name) {
            evidence.volumes[0].created_at = volume.created_at;
        } else if volume.is_last
            || is_free && (volume.has_unsaved_records || is_of_claim(object, cluster))
        {
            others.push(volume);
        }
    }
    // Of two volumes without a time of release, the newer one comes first.
    others.sort_by_key(|it| Reverse(it.created_at));
    evidence.volumes.extend(others);
}

fn known<T>(what: &str, read: Result<T, kube::Error>, unknown: &mut Vec<String>) -> Option<T> {
    read.map_err(|error| unknown.push(plain(&format!("{what} {UNKNOWN}: {}", Error::from(error)))))
        .ok()
}

impl Copies<'_> {
    fn when(&self, at: Option<DateTime<Utc>>) -> String {
        match at {
            Some(time) => format!("{} ({} ago)", recovery::time(time), age(at, self.now)),
            None => "an unknown time".to_owned(),
        }
    }

    fn use_volume(&self, volume: &str) -> String {
        Request::of_volume(volume.to_owned()).command(facts::name(self.cluster))
    }

    /// What a person must know before they choose.
    fn notice(&self) -> Option<String> {
        let (cluster, name) = (self.cluster, facts::name(self.cluster));
        let is_rebuild_requested = cluster.metadata.has(REBUILD);
        if let Some(record) = rebuild::recovery(cluster)
            && !record.is_outdated(self.claim.is_some(), is_rebuild_requested)
        {
            return Some(if cluster.reports(Reason::RestoreFailed) {
                "The rebuild of a recovery has failed. Correct what the cluster's status names, or choose another copy.".to_owned()
            } else {
                format!(
                    "A recovery has not finished. To continue it: {}",
                    record.request.command(name)
                )
            });
        }
        if has_blank_volume(cluster) {
            return Some("The present volume is blank. If its disk has only failed to mount, mount it: that loses no record.".to_owned());
        }
        let backup =
            main_backup(cluster, self.backups).filter(|it| is_only_archive_lost(cluster, it))?;
        let present = self.evidence.volumes.iter().find(|it| it.is_present)?;
        let uid = archive_owner(backup)?.uid.clone();
        Some(format!(
            "{name} has all its records, and has lost only its archive, which another cluster has taken over. Stop that cluster's backup, and take the archive back: {}",
            Request::of_volume(present.name.clone())
                .taking_over(Some(uid))
                .command(name)
        ))
    }

    fn describe(&self, source: Source) -> Description {
        match source {
            Source::Volume(index) => match &self.evidence.volumes[index] {
                present if present.is_present => self.present(present),
                other => self.other_volume(other),
            },
            Source::Newest(index) => self.newest(index),
            Source::BeforeLoss(index, until) => self.before_loss(index, until),
        }
    }

    fn present(&self, volume: &KnownVolume) -> Description {
        let evidence = &self.evidence;
        let empty_at = evidence
            .lost_at
            .or(evidence.created_at.filter(|_| evidence.began_empty));
        let mut own = evidence
            .archives
            .iter()
            .filter(|it| it.ownership == Ownership::Own);
        let loses = match empty_at {
            _ if evidence.is_on_foreign_volume => {
                format!("{UNKNOWN}, because another cluster has written it")
            }
            Some(_) => format!(
                "all records from before the broker started empty at {}",
                self.when(empty_at)
            ),
            None if own.any(|it| !it.losses.is_empty() || it.refuses_old_volume) => {
                "nothing that the broker has now, but it may lack some records that were saved"
                    .to_owned()
            }
            None => "nothing that the broker has now".to_owned(),
        };
        let name = &volume.name;
        let (state, command) = if self.claim.is_some_and(is_deleting) {
            (", whose claim is being deleted", self.use_volume(name))
        } else if unswitched_recovery(self.cluster).is_some() {
            ("", self.use_volume(name))
        } else {
            ("", "none, because the cluster uses it".to_owned())
        };
        Description {
            title: format!("The present volume {name}{state}"),
            age: format!(
                "the broker has had it since {}",
                self.when(self.claim.and_then(created))
            ),
            loses,
            command,
        }
    }

    fn other_volume(&self, volume: &KnownVolume) -> Description {
        let (name, command) = (&volume.name, self.use_volume(&volume.name));
        let Some(object) = self.volumes.iter().find(|it| facts::name(*it) == name) else {
            return Description {
                title: format!("Volume {name}, which last had the records, if it still exists"),
                age: UNKNOWN.to_owned(),
                loses: "the records that were published after the broker left it".to_owned(),
                command,
            };
        };
        let history = if volume.is_last && !self.evidence.began_empty {
            ", which last had the records"
        } else if volume.has_unsaved_records {
            ", which a rebuild has replaced, and which may have records that were not saved"
        } else if volume.released_at.is_some() && volume.released_at < self.evidence.created_at {
            ", of an earlier cluster"
        } else {
            ", which the broker has had before"
        };
        let phase = phase(object);
        let risk = if phase == "Released" && !is_retained(object) {
            "; Kubernetes is about to delete it"
        } else {
            ""
        };
        let release = match phase {
            "Released" => format!("released at {}", self.when(volume.released_at)),
            _ => format!("the time at which the broker left it is {UNKNOWN}"),
        };
        Description {
            title: format!("{phase} volume {name}{history}{risk}"),
            age: format!(
                "it was created at {}, and {release}",
                self.when(volume.created_at)
            ),
            loses: "the records that were published after the broker left it".to_owned(),
            command,
        }
    }

    fn before_loss(&self, index: usize, until: DateTime<Utc>) -> Description {
        let mut losses = self.evidence.archives[index].losses.iter();
        let noticed_at = losses
            .find(|it| it.until == until)
            .and_then(|it| it.noticed_at);
        let noticed =
            noticed_at.map(|at| format!(", and the loss was noticed at {}", recovery::time(at)));
        Description {
            title: format!("{}, before a loss", self.archive_title(index)),
            age: format!(
                "it has what was saved until {}{}",
                self.when(Some(until)),
                noticed.unwrap_or_default()
            ),
            loses: "the records that were not saved by then, and all later ones".to_owned(),
            command: self.use_archive(index, Some(until)),
        }
    }

    fn newest(&self, index: usize) -> Description {
        let archive = &self.evidence.archives[index];
        let has_loss = !archive.all_losses(self.evidence.lost_at).is_empty();
        let is_growing = self.backups[index].spec.continuous.is_some() && archive.until.is_some();
        let bound = if is_growing { "at least " } else { "" };
        let loses = match archive.ownership {
            Ownership::Taken => {
                "all records that the other cluster lacks, because that cluster has saved this state"
            }
            _ if has_loss => {
                "the records that were not saved yet, and may lack those from before a loss"
            }
            _ => "the records that were not saved yet",
        };
        Description {
            title: format!("{}, in its newest state", self.archive_title(index)),
            age: format!(
                "it has the records {bound}until {}",
                self.when(archive.until)
            ),
            loses: loses.to_owned(),
            command: self.use_archive(index, has_loss.then(|| self.now.trunc_subsecs(3))),
        }
    }

    fn archive_title(&self, index: usize) -> String {
        let backup = &self.backups[index];
        let owner = archive_owner(backup).and_then(|it| it.cluster.as_deref());
        let owner = owner.unwrap_or_default();
        let whose = match self.evidence.archives[index].ownership {
            Ownership::Own => String::new(),
            Ownership::Taken => format!(", which another cluster, {owner}, has taken over"),
            _ if self.running_owners[index] => {
                format!(", which belongs to {owner} in this Kubernetes")
            }
            Ownership::Foreign => format!(
                ", which belongs to {owner} (an earlier cluster, or one that runs elsewhere)"
            ),
        };
        format!("The archive of backup {}{whose}", facts::name(backup))
    }

    fn use_archive(&self, index: usize, until: Option<DateTime<Utc>>) -> String {
        let (cluster, backup) = (self.cluster, &self.backups[index]);
        if self.running_owners[index] && !is_only_archive_lost(cluster, backup) {
            return format!("none, because that cluster still has a backup to it; {OTHER_PATH}");
        }
        let owner = archive_owner(backup).filter(|it| it.cluster.is_some());
        let take_over = owner.map(|it| it.uid.clone());
        let request = Request::of_backup(until.map(recovery::time)).taking_over(take_over);
        let is_default = main_backup(cluster, self.backups) == Some(backup)
            && !is_ambiguous(cluster, self.backups);
        let request = request.with_backup((!is_default).then(|| facts::name(backup).to_owned()));
        if is_protected(cluster) {
            request.command(facts::name(cluster))
        } else {
            format!("none, because {NOT_PROTECTED}")
        }
    }
}
