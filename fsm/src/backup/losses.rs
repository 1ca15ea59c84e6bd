//! Reports what the broker or the archive has lost.

use rivven_contract::backup::{LossTimes, Missed, Owner};
use rivven_contract::keys;
use rivven_contract::shell;

use crate::phase::Kind;
use crate::recovery::time;
use crate::status::{Confirmation, Finding, Reason};

/// Reports the `protected` restore points of a `backup`. Only a backup with a journal has `times`.
pub(super) fn protected_points(
    backup: (&str, &str),
    protected: &[String],
    times: &LossTimes,
) -> Option<Finding> {
    if protected.is_empty() {
        return None;
    }
    let points = protected.join(",");
    let confirmation = Confirmation::set(keys::CONFIRM_LOSS, &points);
    let command = confirmation.command(Kind::Backup, backup);
    // The journal continues a restore point, so a restore of the point alone would drop saved records.
    let state = |point: &String| match times.get(point) {
        Some(until) => format!("the archive's state until {}", time(*until)),
        None => format!("restore point {point}"),
    };
    let states: Vec<_> = protected.iter().rev().map(state).collect();
    let seen = format!(
        "the broker has lost records of {}, which is kept until you confirm the loss",
        states.join(", and earlier of ")
    );
    let finding = Finding::new(Reason::RecordsGone, seen)
        .with_action(format!(
            "recover what you need (docs/repair/recover.md), then run: {command}"
        ))
        .confirmed_by(confirmation);
    Some(finding)
}

pub(super) fn missed_records(missed: &Missed, backup: (&str, &str)) -> Option<Finding> {
    let confirmation = Confirmation::set(keys::CONFIRM_GAPS, &missed.id);
    let command = confirmation.command(Kind::Backup, backup);
    let seen = format!("the archive lacks {}", missed.describe_with_cause());
    let finding = Finding::warning(Reason::RecordsNotSaved, [seen])?
        .with_action(format!("to confirm the loss, run `{command}`"))
        .confirmed_by(confirmation);
    Some(finding)
}

/// Reports that the `owner` has taken the archive of a backup whose cluster still has its records.
pub(super) fn taken_archive(owner: &Owner, (namespace, backup): (&str, &str)) -> Finding {
    let (uid, cluster) = (
        shell::word(&owner.uid),
        owner.cluster.as_deref().unwrap_or_default(),
    );
    let seen = format!(
        "nothing is saved, because another cluster, {cluster}, has taken the archive over; this backup's own cluster has all its records"
    );
    Finding::new(Reason::ArchiveTakenOver, seen).with_action(format!(
            "unless that was intended, stop the other cluster's backup, and take the archive back: kubectl annotate rivvenbackup {backup} -n {namespace} --overwrite rivven.io/take-over-archive={uid}"
        ))
}
