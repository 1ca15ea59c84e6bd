//! Prints results.

use std::fmt::{Display, Write as _};
use std::io::Write;
use std::path::PathBuf;

use anyhow::{Context, Result};
use rivven_contract::keys::{CONFIRM_GAPS, CONFIRM_LOSS};
use rivven_contract::shell;
use serde::Serialize;
use serde_json::Value;

use super::args::Format;
use crate::archive::Archive;
use crate::archive::missed::Summary;
use crate::maintain::prune::Pruned;
use crate::state::loss;

const LONGEST_RESULT: usize = 4000;

pub(super) struct Printer {
    pub format: Format,
    pub file: Option<PathBuf>,
}

impl Printer {
    pub fn result(&self, result: &impl Serialize, text: &str) -> Result<()> {
        let json = serde_json::to_string(result)?;
        let line = if self.format == Format::Json {
            &json
        } else {
            text
        };
        Ok(writeln!(std::io::stdout(), "{line}")?)
    }

    /// Writes the file of `--result`: in a pod, the termination message.
    pub fn brief(&self, line: &impl Display) -> Result<()> {
        let Some(file) = &self.file else {
            return Ok(());
        };
        std::fs::write(file, line.to_string())
            .with_context(|| format!("{} cannot be written", file.display()))
    }
}

/// Shortens the longest texts of a result until it fits into a termination message, which would otherwise
/// be cut and unreadable.
pub(super) fn fit(mut result: Value) -> Value {
    while result.to_string().len() > LONGEST_RESULT
        && let Some(text) = longest_text(&mut result)
        && text.len() > 100
    {
        text.truncate(text.floor_char_boundary(text.len() * 3 / 4));
        text.push('…');
    }
    result
}

fn longest_text(value: &mut Value) -> Option<&mut String> {
    match value {
        Value::String(text) => Some(text),
        Value::Object(fields) => fields
            .values_mut()
            .filter_map(longest_text)
            .max_by_key(|it| it.len()),
        _ => None,
    }
}

/// One line for each protected restore point.
pub(super) async fn losses(archive: &Archive, protected: &[String]) -> Result<String> {
    let mut text = String::new();
    for point in protected {
        let cause = loss::cause(archive, point).await?;
        let point = shell::word(point);
        write!(
            text,
            "\nPROTECTED: the broker has lost records of restore point {point} ({cause}). Restore what you need, then annotate the RivvenBackup {CONFIRM_LOSS}={point} (without the operator: `rivven-backup confirm-loss --source URL --point {point}`)"
        )?;
    }
    Ok(text)
}

/// A line on the missed records that nobody has confirmed.
pub(super) fn missed(missed: Option<&Summary>) -> String {
    let open = missed.filter(|missed| missed.records > 0);
    open.map_or_else(String::new, |missed| {
        let id = shell::word(&missed.id);
        format!(
            "\nMISSED: {}; {}, then annotate the RivvenBackup {CONFIRM_GAPS}={id} (without the operator: `rivven-backup confirm-loss --source URL --gap {id}`)",
            missed.describe_with_cause(),
            if missed.damaged.is_empty() {
                "back up more often or keep records longer"
            } else {
                "put intact copies back if you have any"
            }
        )
    })
}

pub(super) fn deleted(pruned: &Pruned) -> String {
    format!(
        "{} restore points kept, {} deleted, {} freed",
        pruned.kept.len(),
        pruned.deleted.len(),
        size(pruned.bytes)
    )
}

pub(super) fn size(bytes: u64) -> String {
    let unit = [("GiB", 30), ("MiB", 20), ("KiB", 10)]
        .into_iter()
        .find(|(_, bits)| bytes >> bits >= 10);
    unit.map_or_else(
        || format!("{bytes} B"),
        |(unit, bits)| format!("{} {unit}", bytes >> bits),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_result_with_many_long_warnings_fits_into_a_termination_message() {
        let long = "ä".repeat(900);
        let result = fit(json!({ "point": "p", "a": long, "b": long, "c": { "d": long } }));
        assert!(result.to_string().len() < 4096 && result["point"] == "p");
    }
}
