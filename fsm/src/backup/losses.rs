//! Restore points that `rivven-backup` protects, because the broker has lost their records.

use crate::phase::Kind;
use crate::status::{Confirmation, Finding, Reason};

/// Reports the `protected` restore points of a `backup`.
pub(crate) fn protected_points(backup: (&str, &str), protected: &[String]) -> Option<Finding> {
    if protected.is_empty() {
        return None;
    }
    let points = protected.join(",");
    let confirmation = Confirmation::set(Confirmation::LOSS, &points);
    let command = confirmation.command(Kind::Backup, backup);
    let seen = format!(
        "the broker has lost records of restore point {points}, which is kept until you confirm the loss"
    );
    let finding = Finding::new(Reason::RecordsGone, seen)
        .with_action(format!("restore what you need, then run: {command}"))
        .confirmed_by(confirmation);
    Some(finding)
}
