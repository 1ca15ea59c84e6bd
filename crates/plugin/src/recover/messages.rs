//! Describes the plan of a recovery, its steps, and what keeps it from going on.

use rivven_contract::shell;
use rivven_fsm::recovery::{Object, Obstacle, Presence, Record, Request, Source, Step, rank, time};
use rivven_operator::k8s::status::CommonStatus;
use rivven_operator::names;
use serde_json::json;

use super::evidence;
use super::observe::{View, is_of_claim};
use crate::facts::{self, archive_owner, shortfall};
use crate::text::plain;

pub const PAGE: &str = "docs/repair/recover.md";
/// The remedy for a backup whose archive belongs to a cluster that runs.
pub const OTHER_PATH: &str = "give this backup another destination.url, or delete the other backup first if this cluster replaces that one";
pub const NOT_PROTECTED: &str = "the cluster remembers no volume yet, so an empty broker could start; that changes when it has a volume, an accepted spec and no pause; without a volume, see docs/protect/restore.md#a-new-cluster-from-the-backup";

pub fn plan(view: &View<'_>, steps: &[Step]) -> String {
    let (name, request) = (view.name, view.request);
    let mut lines = vec![format!("To recover {name}, this command will:")];
    lines.extend(steps.iter().map(|it| format!("  - {}", step(view, it))));
    let is_known = view.target.iter().any(|it| is_of_claim(it, &view.cluster))
        || request.volume == view.seen.last_volume;
    if request.volume.is_some() && !is_known {
        lines.push("Warning: this volume did not belong to a claim of this name, so it may be empty or hold other data.".to_owned());
    }
    let takes_back = view.seen.backup.iter().any(|it| it.is_only_archive_lost);
    if request.take_over.is_some() && !takes_back {
        lines.push("Warning: the owner can then no longer save to the archive, whose newest state becomes that of this copy. Do not take it from a cluster that runs elsewhere.".to_owned());
    }
    if let Some(shortfall) = shortfall(&view.cluster)
        && request.volume.is_none()
    {
        lines.push(format!("Warning: {}", plain(shortfall)));
    }
    let leaves_out_topics = view.backup().is_some_and(|it| {
        let topics = &it.spec.topics;
        !topics.exclude.is_empty() || topics.include.first().is_some_and(|it| it != "*")
    });
    if request.volume.is_none() && leaves_out_topics {
        lines.push(
            "Warning: the new volume lacks the topics that spec.topics of the backup leaves out."
                .to_owned(),
        );
    }
    if request.volume.is_none() && view.seen.serves {
        lines.push("Warning: the broker stops before the backup has saved its last records, which stay only on the replaced volume. To keep them, stop the producers first.".to_owned());
    }
    for step in steps {
        if let Step::Start(record) = step {
            let keeps_claim =
                record.request.volume.is_some() && !steps.contains(&Step::CreateClaim);
            if !(keeps_claim && view.seen.pod == Presence::Present) {
                lines.push("The broker is down meanwhile. Suspend Argo CD or Flux for this cluster if they would undo the pause.".to_owned());
            }
            lines.push(way_back(name, Some(record)));
        }
    }
    lines.join("\n")
}

/// Empty if the broker had no other volume.
pub fn way_back(name: &str, record: Option<&Record>) -> String {
    let replaced = record.and_then(|it| it.replaced.as_ref());
    replaced.map_or_else(String::new, |volume| {
        format!(
            "The replaced volume {volume} is kept with its records. To return to it: {}",
            Request::of_volume(volume.clone()).command(name)
        )
    })
}

pub fn step(view: &View<'_>, step: &Step) -> String {
    let claim = object(view, Object::Claim);
    let target = view.target.as_ref().map_or("", facts::name);
    let backup = view.backup().map_or("", facts::name);
    let is_owners_pause =
        view.seen.is_paused && !view.seen.record.as_ref().is_some_and(|it| it.paused);
    match step {
        Step::Retain(volume) => format!("set the reclaim policy of volume {volume} to Retain"),
        Step::Record(record) if record.paused => {
            "record the request, and pause the cluster".to_owned()
        }
        Step::Record(_) => "record the request".to_owned(),
        Step::Delete(it) => format!("delete {}", object(view, *it)),
        Step::CreateClaim => format!("create {claim} for volume {target}"),
        Step::Bind => format!("bind volume {target} to {claim}"),
        Step::Start(record) => {
            let until = record
                .request
                .until
                .as_deref()
                .unwrap_or("the newest saved record");
            let first = match record.request.volume {
                Some(_) => "keep all records from expiring".to_owned(),
                None => format!("request a rebuild from backup {backup} up to {until}"),
            };
            if is_owners_pause {
                format!("{first}, and leave the cluster paused as it was")
            } else {
                format!("{first}, and resume the cluster")
            }
        }
        Step::TakeOver => format!("let backup {backup} take its archive over"),
        Step::EndTakeOver => format!("remove the take-over annotation from backup {backup}"),
    }
}

pub fn object(view: &View<'_>, object: Object) -> String {
    match object {
        Object::StatefulSet => format!("statefulset/{}", names::stateful_set(view.name)),
        Object::Job => format!("job/{}", names::restore(view.name)),
        Object::Pod => format!("pod/{}", names::pod(view.name, 0)),
        Object::Claim => format!("pvc/{}", names::claim(view.name, 0)),
    }
}

pub fn obstacle(view: &View<'_>, obstacle: &Obstacle) -> String {
    let (name, request) = (view.name, view.request);
    let volume = request.volume.as_deref().unwrap_or_default();
    let list = format!("to list the copies: kubectl rivven recover {name}");
    plain(&match obstacle {
        Obstacle::ClusterDeleted => {
            format!("{name} is being deleted; apply it again when it is gone")
        }
        Obstacle::SeveralBrokers => several_brokers(name),
        Obstacle::Stopped => format!(
            "{name} is stopped; to end that without starting a broker, run: kubectl rivven pause {name}; kubectl rivven start {name}"
        ),
        Obstacle::ForeignStatefulSet => format!(
            "{} does not belong to this cluster; see: kubectl rivven status {name}",
            object(view, Object::StatefulSet)
        ),
        Obstacle::NodeUnreachable(node) => format!(
            "node {node} is unreachable, and the broker may still run there; {}",
            taint(node)
        ),
        Obstacle::ClaimUsedBy(pod) => format!(
            "pod {pod} also uses the broker's claim, and would block its deletion; delete that pod first"
        ),
        Obstacle::NoSuchVolume => format!("there is no PersistentVolume {volume}; {list}"),
        Obstacle::VolumeHeldBy(claim) => format!("claim {claim} holds volume {volume}; {list}"),
        Obstacle::VolumeDeleting(volume) => format!(
            "PersistentVolume {volume} is being deleted, and disappears when it has no claim; see {PAGE}#limits"
        ),
        Obstacle::VolumeIncomplete => {
            format!("volume {volume} is still being written from a backup; {list}")
        }
        Obstacle::NotProtected => NOT_PROTECTED.to_owned(),
        Obstacle::NoBackup => format!(
            "the RivvenBackup of {name} does not exist; apply it with the destination of your archive"
        ),
        Obstacle::NeedsBackup => {
            format!("{name} has several backups, so choose one with --backup; {list}")
        }
        Obstacle::RebuildImpossible => format!(
            "the backup cannot be used: {}",
            view.why_rebuild_impossible().unwrap_or_default()
        ),
        Obstacle::NeedsUntil => format!(
            "the archive's newest state may lack the records of an unconfirmed loss, so --until is required; {}",
            most_complete_state(view).unwrap_or(list)
        ),
        Obstacle::NeedsTakeOver(owner) => format!(
            "the archive belongs to {owner}; unless that cluster still runs elsewhere: {}",
            request
                .clone()
                .taking_over(Some(owner.clone()))
                .command(name)
        ),
        Obstacle::Paused => format!(
            "{name} was paused by somebody else; to start its broker: kubectl rivven resume {name}"
        ),
        Obstacle::LastVolumeAvailable(volume) => last_volume_available(view, volume),
        Obstacle::OwnerRuns => {
            let owner = view
                .backup()
                .and_then(|it| archive_owner(it)?.cluster.as_deref());
            format!(
                "the archive belongs to {}, which exists in this Kubernetes and still has a backup to it; {OTHER_PATH}",
                owner.unwrap_or_default()
            )
        }
        Obstacle::Ended => "somebody else has finished or abandoned its recovery".to_owned(),
        Obstacle::Replaced(other) => {
            let copy = other.volume.as_ref().map_or_else(
                || {
                    format!(
                        "the backup, up to {}",
                        other.until.as_deref().unwrap_or("the newest saved record")
                    )
                },
                |volume| format!("volume {volume}"),
            );
            format!("somebody else has replaced its recovery by one from {copy}")
        }
        Obstacle::Changed => "the cluster has changed since its plan was made".to_owned(),
    })
}

/// Advises the command for the state before a loss, if the evidence shows that no other state is better.
fn most_complete_state(view: &View<'_>) -> Option<String> {
    let backups = std::slice::from_ref(view.backup()?);
    let ranking = rank(&evidence::of_cluster(
        &view.cluster,
        view.claim.as_ref(),
        backups,
    ));
    let Source::BeforeLoss(_, until) = ranking.copies.first().filter(|_| ranking.is_decided)?
    else {
        return None;
    };
    let mut best = view.request.clone();
    best.until = Some(time(*until));
    Some(format!(
        "for its most complete state: {}",
        best.command(view.name)
    ))
}

/// A claim reference with the uid of no claim makes a volume Released again.
fn last_volume_available(view: &View<'_>, volume: &str) -> String {
    let reference = json!({
        "namespace": view.cluster.metadata.namespace, "name": names::claim(view.name, 0), "uid": "released",
    });
    let patch =
        json!({ "spec": { "claimRef": reference, "persistentVolumeReclaimPolicy": "Retain" } });
    format!(
        "volume {volume} last had the records, and is Available, so the new claim could get it; choose it with --volume {volume} instead, or give it up, which keeps its records: kubectl patch pv {volume} -p '{patch}'"
    )
}

pub fn several_brokers(name: &str) -> String {
    format!(
        "{name} has several brokers, and only a single one can be recovered; see docs/run/several-brokers.md#limits"
    )
}

pub fn taint(node: &str) -> String {
    let node = shell::word(node);
    format!(
        "if its machine is off, declare it dead: kubectl taint node {node} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"
    )
}

/// The reason and the message of an object's status.
pub fn status(object: &impl CommonStatus) -> String {
    match object.reason() {
        Some(reason) => plain(&format!(
            "{reason}: {}",
            object.message().unwrap_or_default()
        )),
        None => "nothing yet".to_owned(),
    }
}
