//! Tables that are known to differ from their topic, and that their source does not copy by itself.

use crate::status::{Finding, Reason};

/// More would not fit into the message of a condition.
const MAX_LISTED: usize = 4;

/// The stale tables of one RivvenConnect.
#[derive(Clone, Debug, Default)]
pub struct StaleTables {
    findings: Vec<String>,
}

impl StaleTables {
    /// Whether a source's list of `count` tables replaces the one in the status. A source that does not
    /// run may not have read its checkpoint, so its empty list does not prove that they were copied.
    pub const fn is_conclusive(count: usize, is_running: bool) -> bool {
        is_running || count > 0
    }

    /// Adds a table. `command` copies it again.
    pub fn add(&mut self, source: &str, table: &str, cause: &str, command: &str) {
        self.add_finding(format!(
            "table {table} of source {source} differs from its topic ({cause}): unless that names another remedy, run `{command}`"
        ));
    }

    /// Adds what a sink or a scheduled comparison has found.
    pub fn add_finding(&mut self, finding: String) {
        match self.findings.len() {
            ..MAX_LISTED => self.findings.push(finding),
            MAX_LISTED => self.findings.push("status.connectors has more".to_owned()),
            _ => {}
        }
    }

    pub(crate) fn finding(&self) -> Option<Finding> {
        let finding = Finding::warning(Reason::TablesStale, &self.findings)?;
        Some(finding.with_summary("a table differs from its topic"))
    }
}
