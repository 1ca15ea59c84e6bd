//! Restore points that `rivven-backup` protects, because the broker has lost their records.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};

use crate::phase::Kind;
use crate::recovery::time;
use crate::status::{Confirmation, Finding, Reason};

/// For each protected restore point, the time up to which a restore has all that was saved before the loss.
pub type LossTimes = BTreeMap<String, DateTime<Utc>>;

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
    let confirmation = Confirmation::set(Confirmation::LOSS, &points);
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
