//! Advises how to get lost records back. The most complete copy comes first: the volume that had them, then the
//! archive up to the time of the loss, and a restore point only if no backup has a journal.

use rivven_contract::shell;

use crate::cluster::observation::Observation;
use crate::cluster::observation::rebuild::Stage;
use crate::cluster::plan::protection::is_blank;
use crate::recovery::{Request, time};
use crate::status::{Finding, Reason};

/// For a broker that has started without its records.
pub(crate) fn after_empty_start(observed: &Observation) -> String {
    let from_archive = match &observed.recovery.copies.saved_until {
        Some((backup, until)) if observed.recovery.rebuild.stage != Stage::Off => {
            let other = Some(backup.clone()).filter(|it| *it != observed.recovery.rebuild.backup);
            let request = Request::of_backup(Some(time(*until))).with_backup(other);
            format!(
                "to rebuild the volume with all that was saved before the loss: {}",
                command(observed, &request)
            )
        }
        _ => restore(observed),
    };
    volume_first(observed, from_archive)
}

/// For a cluster that has lost its claim or has a blank volume, and starts no broker.
pub(crate) fn after_lost_volume(observed: &Observation) -> String {
    if is_blank(observed) {
        let (namespace, name) = observed.meta.key();
        return format!(
            "if the disk has only failed to mount, mount it, and run: kubectl delete pod rivven-{name}-0 -n {namespace}; otherwise, {}",
            from_backup(observed)
        );
    }
    if observed.recovery.copies.is_best_copy_unknown
        && observed.recovery.canary.state().lost_at.is_none()
    {
        return format!(
            "the archive may have records that the lost volume lacked, so compare the copies: {}",
            list(observed)
        );
    }
    volume_first(observed, from_backup(observed))
}

fn from_backup(observed: &Observation) -> String {
    if observed.recovery.rebuild.backup.is_empty() {
        return format!("to list the other copies: {}", list(observed));
    }
    // The archive's newest state is empty if the broker had lost its records before it lost its claim.
    let until = observed
        .recovery
        .copies
        .saved_until
        .as_ref()
        .map(|(_, until)| time(*until));
    let rebuild = command(observed, &Request::of_backup(until));
    format!("to rebuild it from the backup: {rebuild}")
}

/// For a broker that still runs on its deleted claim.
pub(crate) fn after_deleted_claim(observed: &Observation) -> Option<String> {
    let keep = command(
        observed,
        &Request::of_volume(observed.recovery.canary.volume.clone()?),
    );
    Some(format!(
        "to do that and give the volume a new claim: {keep}"
    ))
}

/// Advises a restore into the running brokers.
pub(crate) fn restore(observed: &Observation) -> String {
    let (what, backup, option) = match (
        &observed.recovery.copies.saved_until,
        &observed.recovery.copies.restore_point,
    ) {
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
    let (namespace, _) = observed.meta.key();
    format!(
        "to restore {what} before the loss: kubectl rivven restore {backup} -n {namespace} {option} (with --rename OLD=NEW for topics that have new records)"
    )
}

fn volume_first(observed: &Observation, otherwise: String) -> String {
    let Some(volume) = observed.recovery.canary.state().volume else {
        return otherwise;
    };
    let bind = command(observed, &Request::of_volume(volume.clone()));
    let standing = if observed.recovery.copies.is_best_copy_unknown {
        "last had the records"
    } else {
        "is the most complete copy"
    };
    format!(
        "PersistentVolume {volume} {standing}, so if it still exists, run: {bind}; otherwise, {otherwise}"
    )
}

/// Reports a cluster that was applied again, as after the deletion of its namespace.
pub(crate) fn started_empty(observed: &Observation) -> Option<Finding> {
    let backup = observed.recovery.copies.predecessors_backup.as_ref()?;
    let state = observed.recovery.canary.state();
    if state.accepted_at.is_some()
        || state.found_instead.is_some()
        || observed.recovery.request.is_some()
    {
        return None;
    }
    let seen = format!(
        "this cluster has started empty, and the archive of RivvenBackup {backup} belongs to an earlier cluster, or one that runs elsewhere, with the same namespace and name"
    );
    let action = format!(
        "recover its records before any take-over, which would save the empty state as the newest; to list their copies: {}",
        list(observed)
    );
    let finding = Finding::new(Reason::ArchiveOwnedByAnotherCluster, seen);
    Some(finding.risk().with_action(action))
}

/// Reports a cluster that has lost only its archive, as to a drill with the same manifests.
pub(crate) fn archive_taken(observed: &Observation) -> Option<Finding> {
    let taken = observed
        .recovery
        .copies
        .taken_archive
        .as_ref()
        .filter(|_| observed.recovery.request.is_none())?;
    let seen = format!(
        "this cluster has all its records, but none is saved, because another cluster, {}, has taken over the archive of RivvenBackup {}",
        taken.owner, taken.backup
    );
    let request = Request::of_volume(observed.recovery.canary.volume.clone()?)
        .taking_over(Some(taken.owner_uid.clone()));
    let action = format!(
        "unless that was intended, stop the other cluster's backup, and take the archive back: {}",
        command(observed, &request)
    );
    Some(
        Finding::new(Reason::ArchiveTakenOver, seen)
            .risk()
            .with_action(action),
    )
}

/// This replaces other advice, because resuming the cluster halfway through a recovery could start an empty broker.
pub(crate) fn continue_recovery(observed: &Observation) -> Option<String> {
    let cluster = observed.meta.arguments();
    let again = observed.recovery.request.as_ref()?.command(&cluster);
    let again =
        format!("if the command that recovers this cluster has ended, run it again: {again}");
    Some(if observed.recovery.can_abandon {
        format!(
            "{again}; to give it up and keep the present volume: kubectl rivven resume {cluster}"
        )
    } else {
        again
    })
}

/// `reason` is that of the planners. A rebuild that has failed has its own advice, and would only fail again.
pub(crate) fn unfinished_recovery(observed: &Observation, reason: Reason) -> Option<Finding> {
    let again = continue_recovery(observed)?;
    let note = Finding::note(Reason::Restoring, "a recovery has not finished");
    Some(match reason {
        Reason::RestoreFailed => note,
        _ => note.with_action(again),
    })
}

/// The command that lists the copies, each with the command that chooses it.
pub(crate) fn list(observed: &Observation) -> String {
    format!("kubectl rivven recover {}", observed.meta.arguments())
}

fn command(observed: &Observation, request: &Request) -> String {
    request.command(&observed.meta.arguments())
}
