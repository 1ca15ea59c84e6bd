//! Reports the topics and the backups of a recovered cluster, and what is left for a person to do.

use std::process::ExitCode;

use anyhow::{Result, bail};
use chrono::{DateTime, SecondsFormat};
use rivven_contract::shell;
use rivven_fsm::recovery::{Command, Obstacle, Request};
use rivven_fsm::status::{ConditionType, Reason};
use rivven_operator::annotations::{Annotations, TAKE_OVER_ARCHIVE, TOPIC_MADE_AT};
use rivven_operator::api::{RivvenBackup, RivvenTopic};
use rivven_operator::canary;
use rivven_operator::k8s::status::CommonStatus;
use rivven_operator::rebuild::recovery;
use tokio::time::Instant;

use super::execute::{ATTEMPTS, Writer};
use super::messages::{obstacle, status, way_back};
use super::observe::View;
use super::waiting::{PATIENCE, pause};
use crate::facts::{self, archive_owner, is_deleting};
use crate::server::{Error, Server};
use crate::text::{plain, say};

/// The record is deleted last, because the same command would begin a second rebuild without it.
pub async fn report(
    server: &Server,
    mut view: Box<View<'_>>,
    mut command: Command,
) -> Result<ExitCode> {
    let (name, began) = (view.name, Instant::now());
    say("Waiting for the topics and the backups.")?;
    let mut topics = topics_of(server, name).await;
    while !is_settled(&view, topics.as_deref().unwrap_or_default()) && began.elapsed() < PATIENCE {
        pause().await;
        view = View::read(server, name, view.request).await?;
        if let Some(interruption) = command.interruption(&view.seen) {
            return interrupted(&view, &interruption);
        }
        topics = topics_of(server, name).await;
    }
    let known = topics.as_deref().unwrap_or_default();
    let is_done = view.seen.serves && !view.seen.are_records_gone && known.iter().all(is_managed);
    if view.seen.are_records_gone {
        say(&records_gone(&view))?;
    } else if view.seen.serves {
        say(&describe_topics(&view, topics.as_deref()))?;
        if view.request.volume.is_some() {
            for warning in known.iter().filter_map(returned_records) {
                say(&warning)?;
            }
        }
        say(&describe_backups(&view))?;
        say(
            "No record expires until you confirm the recovery. Check the records and your pipelines, and then run: kubectl rivven confirm",
        )?;
    } else {
        say(&format!(
            "The broker has stopped again. {name} reports {}",
            status(&view.cluster)
        ))?;
    }
    say(&way_back(name, view.seen.record.as_ref()))?;
    delete_record(server, view).await?;
    Ok(if is_done {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Leaves a record that somebody else has written meanwhile.
async fn delete_record(server: &Server, mut view: Box<View<'_>>) -> Result<()> {
    let Some(record) = view.seen.record.clone().filter(|it| it.switched) else {
        return Ok(());
    };
    for _ in 0..ATTEMPTS {
        if Writer::new(server, &view)
            .finish()
            .await
            .map_err(Error::from)?
        {
            return Ok(());
        }
        view.cluster = server.read_cluster(view.name).await?;
        if recovery(&view.cluster).as_ref() != Some(&record) {
            return Ok(());
        }
    }
    bail!(
        "the cluster has changed during each of {ATTEMPTS} attempts to delete the record of this recovery"
    )
}

/// Ends a command whose request is no longer the cluster's. To run it again would undo what has happened since.
pub fn interrupted(view: &View<'_>, interruption: &Obstacle) -> Result<ExitCode> {
    let name = view.name;
    let state = match view.volume_name() {
        Some(volume) if view.seen.serves => {
            format!(" {name} serves from volume {}.", plain(volume))
        }
        _ => String::new(),
    };
    say(&format!(
        "This command ends without a further change, because {}.{state}\nTo see the cluster's state: kubectl rivven status {name}",
        obstacle(view, interruption)
    ))?;
    Ok(ExitCode::FAILURE)
}

/// Ends a command that cannot go on until a person has solved the `problem`.
pub fn unfinished(view: &View<'_>, problem: &str) -> Result<ExitCode> {
    let name = view.name;
    say(&format!("The recovery has not finished: {problem}"))?;
    // The status of a failed rebuild has its own advice, and the same command would only fail again.
    if !view.cluster.reports(Reason::RestoreFailed) {
        say(&format!(
            "To continue afterwards: {}",
            view.request.command(name)
        ))?;
        say(&way_back(name, view.seen.record.as_ref()))?;
    }
    Ok(ExitCode::FAILURE)
}

/// Whether waiting longer would show nothing new.
fn is_settled(view: &View<'_>, topics: &[RivvenTopic]) -> bool {
    if view.seen.are_records_gone {
        // The operator reports the loss before it records what it has found.
        let found = canary::recorded(&view.cluster);
        return found.lost_at.is_some()
            && (found.found_instead.is_some() || found.volume != view.request.volume);
    }
    let is_known = |backup: &RivvenBackup| {
        view.saves(backup)
            || archive_owner(backup).is_some()
            || backup.spec.continuous.is_none()
            || backup.spec.suspend
    };
    view.seen.serves
        && topics
            .iter()
            .all(|it| is_managed(it) || it.condition_if(ConditionType::Stalled, true).is_some())
        && view.backups.iter().flatten().all(is_known)
}

fn is_managed(topic: &RivvenTopic) -> bool {
    topic.condition_if(ConditionType::Ready, true).is_some()
}

/// The topics of the cluster, in all namespaces if the person may list those.
async fn topics_of(server: &Server, cluster: &str) -> Result<Vec<RivvenTopic>, Error> {
    let mut topics: Vec<RivvenTopic> = match server.read_all(None).await {
        Ok(topics) => topics,
        Err(_) => server.read_all(Some(&server.namespace)).await?,
    };
    topics.retain(|topic| {
        let reference = &topic.spec.cluster_ref;
        let namespace = reference
            .namespace
            .as_ref()
            .or(topic.metadata.namespace.as_ref());
        reference.name == cluster && namespace == Some(&server.namespace) && !is_deleting(topic)
    });
    Ok(topics)
}

fn records_gone(view: &View<'_>) -> String {
    let name = view.name;
    if canary::recorded(&view.cluster).found_instead.is_none() {
        return format!(
            "{name} reports RecordsGone, because this volume does not have its records. To choose another copy: kubectl rivven recover {name}"
        );
    }
    let owner = view.seen.backup.as_ref().and_then(|it| it.owner.clone());
    let then = match owner {
        Some(_) => "Then take the archive over, unless its owner still runs elsewhere",
        None => "Then finish",
    };
    format!(
        "{name} reports RecordsGone, because another cluster has written this volume. It may be the right one, or an old snapshot.
To see its topics: kubectl rivven topics --cluster {name}
To read the newest records of one: kubectl rivven consume TOPIC --cluster {name} --tail 10
If it is the right volume: kubectl rivven confirm cluster/{name} RecordsGone
{then}: {}",
        plain(&taking_over(view, owner))
    )
}

/// The command that leaves the cluster on its present volume.
fn taking_over(view: &View<'_>, owner: Option<String>) -> String {
    let volume = view.volume_name().unwrap_or_default().to_owned();
    Request::of_volume(volume)
        .taking_over(owner)
        .command(view.name)
}

fn describe_topics(view: &View<'_>, topics: Result<&[RivvenTopic], &Error>) -> String {
    let serves = format!(
        "{} serves from volume {}",
        view.name,
        view.volume_name().unwrap_or_default()
    );
    match topics.map(|all| all.iter().find(|it| !is_managed(it))) {
        Ok(None) => format!("{serves}, and its topics are managed."),
        Ok(Some(first)) => format!(
            "{serves}, but topic {} reports {}\nTo see all topics that need you: kubectl rivven status {}",
            facts::name(first),
            status(first),
            view.name
        ),
        Err(error) => format!(
            "{serves}. The state of its topics is unknown: {}",
            plain(&error.to_string())
        ),
    }
}

/// Under a new claim, the operator no longer deletes such records, because a person may have recovered them on purpose.
fn returned_records(topic: &RivvenTopic) -> Option<String> {
    let created = DateTime::from_timestamp_millis(topic.metadata.load(TOPIC_MADE_AT)?)?;
    Some(format!(
        "Topic {} has replaced a deleted topic at {}. Older records that this volume still has may be readable again.",
        facts::name(topic),
        created.to_rfc3339_opts(SecondsFormat::Secs, true)
    ))
}

fn describe_backups(view: &View<'_>) -> String {
    let describe = |backup: &RivvenBackup| {
        let name = facts::name(backup);
        let Some(owner) = archive_owner(backup).map(|it| plain(&it.uid)) else {
            if view.saves(backup) {
                return format!("Backup {name} saves again.");
            }
            return format!(
                "Backup {name} has not saved this volume yet, and reports {}\nTo run it now: kubectl rivven backup {name}",
                status(backup)
            );
        };
        let command = if view.backup() == Some(backup) {
            taking_over(view, Some(owner.clone()))
        } else {
            let owner = shell::word(&owner);
            format!("kubectl annotate rivvenbackup {name} --overwrite {TAKE_OVER_ARCHIVE}={owner}")
        };
        format!(
            "Backup {name} saves nothing, because its archive belongs to {owner}. Unless that owner still runs elsewhere, take the archive over: {command}"
        )
    };
    match view.backups.as_deref() {
        None => "Whether a backup saves is unknown, because you may not list backups.".to_owned(),
        Some([]) => "No backup saves this cluster: see docs/protect/backup.md".to_owned(),
        Some(all) => all.iter().map(describe).collect::<Vec<_>>().join("\n"),
    }
}
