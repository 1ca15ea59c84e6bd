//! Lists the copies of a cluster's records. What the person may not read is unknown, and not absent.

use std::cmp::Reverse;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use chrono::{DateTime, SubsecRound, Utc};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::ListParams;
use rivven_fsm::Reason;
use rivven_fsm::cluster::canary::State;
use rivven_fsm::recovery::{self, Request};
use rivven_operator::names;
use serde_json::Value;

use super::messages::{how_to_prepare, several_brokers};
use super::observe::{
    backups, has_several_brokers, is_continuous, is_deleting, is_of_claim, is_retained, losses,
    main_backup, text, time,
};
use crate::annotations::{self, REBUILD, annotation, canary, is_protected};
use crate::server::{Error, Server, name_of};
use crate::text::{UNKNOWN, age, plain, say};

/// How complete a copy is likely to be, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// The volume that last had the records.
    LastVolume,
    /// The archive up to a loss that no recovery has ended.
    BeforeLoss,
    Archive,
    /// An emptied or replaced volume, or the archive up to another loss.
    Other,
}

struct Candidate {
    rank: Rank,
    title: String,
    age: String,
    loses: String,
    command: String,
}

struct Copies<'a> {
    cluster: &'a Value,
    canary: State,
    /// The archive belongs to a cluster of this namespace and name, and this one did not begin with its records.
    has_started_empty: bool,
    now: DateTime<Utc>,
}

pub async fn list(server: &Server, name: &str) -> Result<ExitCode> {
    let cluster = &server.cluster(name).await?;
    ensure!(!has_several_brokers(cluster), several_brokers(name));
    let claim = server
        .get::<PersistentVolumeClaim>(&names::claim(name, 0))
        .await;
    let volumes = server
        .list::<PersistentVolume>(None, &ListParams::default())
        .await;
    let mut unknown = Vec::new();
    let claim = known("The present volume is", claim, &mut unknown)
        .flatten()
        .unwrap_or_default();
    let volumes = known("The released volumes are", volumes, &mut unknown);
    let backups = known(
        "The archives are",
        backups(server, cluster).await,
        &mut unknown,
    )
    .unwrap_or_default();

    let canary = canary(cluster);
    let own_name = format!("{}/{name}", server.namespace);
    // The cluster's own reason also tells a person who may not read its backups.
    let has_predecessor = cluster["status"]["reason"]
        == Reason::ArchiveOwnedByAnotherCluster.as_str()
        || backups
            .iter()
            .any(|it| it["status"]["archiveOwner"]["cluster"] == own_name);
    let copies = Copies {
        cluster,
        has_started_empty: has_predecessor
            && canary.accepted_at.is_none()
            && canary.found_instead.is_none()
            && cluster["spec"]["restoreFrom"].is_null()
            && created(&claim).is_none_or(|it| Some(it) >= created(cluster)),
        canary,
        now: Utc::now(),
    };
    let mut all = Vec::from_iter(copies.present(&claim));
    all.extend(copies.released(&claim, volumes));
    for backup in &backups {
        all.extend(copies.archive(backup, main_backup(cluster, &backups) == Some(backup)));
    }
    all.sort_by_key(|it| it.rank);

    let is_rebuild_requested = annotation(cluster, REBUILD).is_some();
    if let Some(record) = annotations::recovery(cluster)
        && !record.is_outdated(!claim.is_null(), is_rebuild_requested)
    {
        say(&format!(
            "A recovery has not finished. To continue it: {}\n\n",
            record.request.command(name)
        ))?;
    }
    say(&match all.len() {
        0 => format!("No copy of the records of {name} was found."),
        _ => format!(
            "These are the copies of the records of {name}. As far as is known, the most complete one comes first."
        ),
    })?;
    for copy in all {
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

fn known<T>(what: &str, read: Result<T, kube::Error>, unknown: &mut Vec<String>) -> Option<T> {
    read.map_err(|error| unknown.push(plain(&format!("{what} {UNKNOWN}: {}", Error::from(error)))))
        .ok()
}

fn created(object: &Value) -> Option<DateTime<Utc>> {
    time(&object["metadata"]["creationTimestamp"])
}

/// Kubernetes records this from version 1.29 on.
fn released_at(volume: &Value) -> Option<DateTime<Utc>> {
    time(&volume["status"]["lastPhaseTransitionTime"])
}

impl Copies<'_> {
    fn when(&self, at: Option<DateTime<Utc>>) -> String {
        match at {
            Some(time) => format!("{} ({} ago)", recovery::time(time), age(at, self.now)),
            None => "an unknown time".to_owned(),
        }
    }

    fn use_volume(&self, volume: &str) -> String {
        Request::of_volume(volume.to_owned()).command(name_of(self.cluster))
    }

    fn present(&self, claim: &Value) -> Option<Candidate> {
        let is_usable =
            claim["status"]["phase"] == "Bound" && annotation(claim, names::RESTORING).is_none();
        let volume = claim["spec"]["volumeName"].as_str().filter(|_| is_usable)?;
        let empty_at = self
            .canary
            .lost_at
            .or(created(self.cluster).filter(|_| self.has_started_empty));
        let (rank, loses) = match empty_at {
            _ if self.canary.found_instead.is_some() => (
                Rank::LastVolume,
                format!("{UNKNOWN}, because another cluster has written it"),
            ),
            Some(_) => (
                Rank::Other,
                format!(
                    "all records from before the broker started empty at {}",
                    self.when(empty_at)
                ),
            ),
            None => (
                Rank::LastVolume,
                "nothing that the broker has now".to_owned(),
            ),
        };
        let (state, command) = if is_deleting(claim) {
            (", whose claim is being deleted", self.use_volume(volume))
        } else {
            ("", "none, because the cluster uses it".to_owned())
        };
        Some(Candidate {
            rank,
            title: format!("The present volume {volume}{state}"),
            age: format!("the broker has had it since {}", self.when(created(claim))),
            loses,
            command,
        })
    }

    /// `volumes` is `None` if they cannot be listed.
    fn released(&self, claim: &Value, volumes: Option<Vec<Value>>) -> Vec<Candidate> {
        let is_present =
            |name: &str| claim["spec"]["volumeName"] == name && claim["status"]["phase"] == "Bound";
        let Some(mut volumes) = volumes else {
            let last = self.canary.volume.iter().filter(|it| !is_present(it));
            let unread = |name: &String| Candidate {
                rank: Rank::LastVolume,
                title: format!("Volume {name}, which last had the records, if it still exists"),
                age: UNKNOWN.to_owned(),
                loses: "the records that were published after the broker left it".to_owned(),
                command: self.use_volume(name),
            };
            return last.map(unread).collect();
        };
        volumes.retain(|it| is_of_claim(it, self.cluster) && !is_present(name_of(it)));
        volumes.sort_by_key(|it| Reverse(released_at(it).or(created(it))));
        volumes.iter().map(|it| self.volume(it, &volumes)).collect()
    }

    fn volume(&self, volume: &Value, all: &[Value]) -> Candidate {
        let name = name_of(volume);
        let of_predecessor = all.iter().find(|it| created(it) < created(self.cluster));
        let (rank, history) = if self.has_started_empty && of_predecessor == Some(volume) {
            // The cluster may have had a later volume, which left no trace.
            (
                Rank::LastVolume,
                "the newest of an earlier cluster; use it only if it was released when that cluster was deleted",
            )
        } else if !self.has_started_empty && self.canary.volume.as_deref() == Some(name) {
            (Rank::LastVolume, "which last had the records")
        } else {
            (Rank::Other, "which may have been emptied or replaced")
        };
        let risk = if is_retained(volume) {
            ""
        } else {
            "; Kubernetes is about to delete it"
        };
        Candidate {
            rank,
            title: format!("Released volume {name}, {history}{risk}"),
            age: format!(
                "it was created at {}, and released at {}",
                self.when(created(volume)),
                self.when(released_at(volume))
            ),
            loses: "the records that were published after its release".to_owned(),
            command: self.use_volume(name),
        }
    }

    /// Returns the state before each unconfirmed loss, and the newest one.
    fn archive(&self, backup: &Value, is_main: bool) -> Vec<Candidate> {
        let (status, name) = (&backup["status"], name_of(backup));
        let owner = &status["archiveOwner"];
        let (whose, take_over) = match owner["cluster"].as_str() {
            Some(other) => (
                format!(
                    ", which belongs to {other} (an earlier cluster, or one that runs elsewhere)"
                ),
                Some(text(&owner["uid"]).to_owned()),
            ),
            None => (String::new(), None),
        };
        let command = |until: Option<DateTime<Utc>>| {
            let request =
                Request::of_backup(until.map(recovery::time)).taking_over(take_over.clone());
            let command = request.command(name_of(self.cluster));
            if is_main && is_protected(self.cluster) {
                return command;
            }
            format!(
                "{}; then: {command}",
                how_to_prepare(self.cluster, Some(backup))
            )
        };
        let losses = losses(self.cluster, backup);
        let (open, losses) = (losses.before_open_loss(), losses.times());
        let before_loss = |until: &DateTime<Utc>| Candidate {
            rank: if Some(*until) == open {
                Rank::BeforeLoss
            } else {
                Rank::Other
            },
            title: format!("The archive of backup {name}{whose}, before a loss"),
            age: format!("it has what was saved until {}", self.when(Some(*until))),
            loses: "the records that were not saved by then, and all later ones".to_owned(),
            command: command(Some(*until)),
        };
        let saved = time(&status["recoverableUntil"]);
        let bound = if is_continuous(backup) && saved.is_some() {
            "at least "
        } else {
            ""
        };
        let lost = if losses.is_empty() {
            ""
        } else {
            ", and may lack those from before a loss"
        };
        let newest = Candidate {
            rank: Rank::Archive,
            title: format!("The archive of backup {name}{whose}, in its newest state"),
            age: format!("it has the records {bound}until {}", self.when(saved)),
            loses: format!("the records that were not saved yet{lost}"),
            command: command(losses.first().map(|_| self.now.trunc_subsecs(3))),
        };
        losses.iter().map(before_loss).chain([newest]).collect()
    }
}
