//! Advises how to get lost records back. The most complete copy comes first: the volume that had them, then the
//! archive up to the time of the loss, and a restore point only if no backup has a journal.

use crate::cluster::facts::rebuild::Stage;
use crate::cluster::plan::Facts;
use crate::cluster::plan::rebuild::is_blank;
use crate::recovery::{Request, time};
use crate::shell;
use crate::status::{Finding, Reason};

/// For a broker that has started without its records.
pub fn after_empty_start(facts: &Facts<'_>) -> String {
    let from_archive = match &facts.canary.saved_until {
        Some((backup, until)) if facts.operations.rebuild.stage != Stage::Off => {
            let other = Some(backup.clone()).filter(|it| *it != facts.operations.rebuild.backup);
            let request = Request::of_backup(Some(time(*until))).with_backup(other);
            format!(
                "to rebuild the volume with all that was saved before the loss: {}",
                command(facts, &request)
            )
        }
        _ => restore(facts),
    };
    volume_first(facts, from_archive)
}

/// For a cluster that has lost its claim or has a blank volume, and starts no broker.
pub fn after_lost_volume(facts: &Facts<'_>) -> String {
    if is_blank(facts) {
        let (namespace, name) = facts.key;
        return format!(
            "if the disk has only failed to mount, mount it, and run: kubectl delete pod rivven-{name}-0 -n {namespace}; otherwise, {}",
            from_backup(facts)
        );
    }
    if facts.canary.is_best_copy_unknown && facts.canary.state().lost_at.is_none() {
        return format!(
            "the archive may have records that the lost volume lacked, so compare the copies: {}",
            list(facts)
        );
    }
    volume_first(facts, from_backup(facts))
}

fn from_backup(facts: &Facts<'_>) -> String {
    if facts.operations.rebuild.backup.is_empty() {
        return format!("to list the other copies: {}", list(facts));
    }
    // The archive's newest state is empty if the broker had lost its records before it lost its claim.
    let until = facts
        .canary
        .saved_until
        .as_ref()
        .map(|(_, until)| time(*until));
    let rebuild = command(facts, &Request::of_backup(until));
    format!("to rebuild it from the backup: {rebuild}")
}

/// For a broker that still runs on its deleted claim.
pub fn after_deleted_claim(facts: &Facts<'_>) -> Option<String> {
    let keep = command(facts, &Request::of_volume(facts.canary.volume.clone()?));
    Some(format!(
        "to do that and give the volume a new claim: {keep}"
    ))
}

/// Advises a restore into the running brokers.
pub fn restore(facts: &Facts<'_>) -> String {
    let (what, backup, option) = match (&facts.canary.saved_until, &facts.canary.restore_point) {
        (Some((backup, until)), _) => {
            let option = format!("--until {}", time(*until));
            ("all that was saved", backup, option)
        }
        (None, Some((backup, point))) => {
            let option = format!("--point {}", shell::word(point));
            ("the newest restore point from", backup, option)
        }
        (None, None) => {
            return "no RivvenBackup reports a restore point from before the loss".to_owned();
        }
    };
    let (namespace, _) = facts.key;
    format!(
        "to restore {what} before the loss: kubectl rivven restore {backup} -n {namespace} {option} (with --rename OLD=NEW for topics that have new records)"
    )
}

fn volume_first(facts: &Facts<'_>, otherwise: String) -> String {
    let Some(volume) = facts.canary.state().volume else {
        return otherwise;
    };
    let bind = command(facts, &Request::of_volume(volume.clone()));
    let standing = if facts.canary.is_best_copy_unknown {
        "last had the records"
    } else {
        "is the most complete copy"
    };
    format!(
        "PersistentVolume {volume} {standing}, so if it still exists, run: {bind}; otherwise, {otherwise}"
    )
}

/// Reports a cluster that was applied again, as after the deletion of its namespace.
pub fn started_empty(facts: &Facts<'_>) -> Option<Finding> {
    let backup = facts.canary.predecessors_backup.as_ref()?;
    let state = facts.canary.state();
    if state.accepted_at.is_some() || state.found_instead.is_some() || facts.recovery.is_some() {
        return None;
    }
    let seen = format!(
        "this cluster has started empty, and the archive of RivvenBackup {backup} belongs to an earlier cluster, or one that runs elsewhere, with the same namespace and name"
    );
    let action = format!(
        "recover its records before any take-over, which would save the empty state as the newest; to list their copies: {}",
        list(facts)
    );
    let finding = Finding::new(Reason::ArchiveOwnedByAnotherCluster, seen);
    Some(finding.risk().with_action(action))
}

/// Reports a cluster that has lost only its archive, as to a drill with the same manifests.
pub fn archive_taken(facts: &Facts<'_>) -> Option<Finding> {
    let taken = facts
        .canary
        .taken_archive
        .as_ref()
        .filter(|_| facts.recovery.is_none())?;
    let seen = format!(
        "this cluster has all its records, but none is saved, because another cluster, {}, has taken over the archive of RivvenBackup {}",
        taken.owner, taken.backup
    );
    let request =
        Request::of_volume(facts.canary.volume.clone()?).taking_over(Some(taken.owner_uid.clone()));
    let action = format!(
        "unless that was intended, stop the other cluster's backup, and take the archive back: {}",
        command(facts, &request)
    );
    Some(
        Finding::new(Reason::ArchiveTakenOver, seen)
            .risk()
            .with_action(action),
    )
}

/// This replaces other advice, because resuming the cluster halfway through a recovery could start an empty broker.
pub fn continue_recovery(facts: &Facts<'_>) -> Option<String> {
    let cluster = facts.arguments();
    let again = facts.recovery?.command(&cluster);
    let again =
        format!("if the command that recovers this cluster has ended, run it again: {again}");
    Some(if facts.canary.can_abandon_recovery {
        format!(
            "{again}; to give it up and keep the present volume: kubectl rivven resume {cluster}"
        )
    } else {
        again
    })
}

/// `reason` is that of the planners. A rebuild that has failed has its own advice, and would only fail again.
pub fn unfinished_recovery(facts: &Facts<'_>, reason: Reason) -> Option<Finding> {
    let again = continue_recovery(facts)?;
    let note = Finding::note(Reason::Restoring, "a recovery has not finished");
    Some(match reason {
        Reason::RestoreFailed => note,
        _ => note.with_action(again),
    })
}

/// The command that lists the copies, each with the command that chooses it.
pub fn list(facts: &Facts<'_>) -> String {
    format!("kubectl rivven recover {}", facts.arguments())
}

fn command(facts: &Facts<'_>, request: &Request) -> String {
    request.command(&facts.arguments())
}
