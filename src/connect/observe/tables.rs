//! The copies, stale tables and warnings that connectors report.

use std::collections::BTreeMap;

use rivven_contract::shell;
use rivven_contract::worker::{self, Verdict};
use rivven_fsm::connect::{Connector, Role, StaleTables};

use super::view::{Reports, enabled_connectors};
use crate::api::RivvenConnect;
use crate::api::connect::{ConnectorType, StaleTable};
use crate::broker::ConnectorStats;
use crate::k8s::key::ObjectKey;
use crate::k8s::redact::sanitize;

/// More would not fit into the message of a condition.
const MAX_WARNINGS: usize = 4;

/// Redacts the `values` of Secrets, or drops the texts if the pod's values are unknown. The names of
/// tables stay, because a Secret often holds the name of their database.
pub(super) fn redact(stats: &mut ConnectorStats, values: Option<&[String]>) {
    if let Some(copy) = &mut stats.copy {
        let text = copy.waiting_for.take();
        copy.waiting_for = text.zip(values).map(|(text, all)| sanitize(&text, all));
    }
    let compared = stats.comparison.iter_mut().map(|it| &mut it.message);
    for text in stats.warnings.iter_mut().chain(compared) {
        *text = values.map_or_else(
            || "see the worker's log".to_owned(),
            |all| sanitize(text, all),
        );
    }
    let Some(values) = values else {
        stats.stale_tables = None;
        return;
    };
    for stale in stats.stale_tables.iter_mut().flatten() {
        stale.cause = sanitize(&stale.cause, values);
    }
}

/// Returns the stale tables by connector. One that reports no list keeps that of the status, so that
/// a restart of its worker does not end the warning.
pub(super) fn stale(
    connect: &RivvenConnect,
    stats: &BTreeMap<Connector, ConnectorStats>,
) -> BTreeMap<Connector, Vec<StaleTable>> {
    let recorded = |id: &Connector| {
        let mut all = connect.status.iter().flat_map(|status| &status.connectors);
        let is_source = id.role == Role::Source;
        let found =
            all.find(|it| (it.type_ == ConnectorType::Source) == is_source && it.name == id.name)?;
        Some(&found.stale_tables)
    };
    let table = |stale: &worker::StaleTable| StaleTable {
        table: stale.table.clone(),
        cause: stale.cause.clone(),
    };
    let lists = enabled_connectors(&connect.spec).map(|id| {
        let tables = match stats.get(&id).and_then(|stats| stats.stale_tables.as_ref()) {
            Some(reported) => reported.iter().map(table).collect(),
            None => recorded(&id).cloned().unwrap_or_default(),
        };
        (id, tables)
    });
    lists.collect()
}

/// Returns the stale tables with the commands that copy them, and what comparisons have found.
pub(super) fn with_commands(connect: &RivvenConnect, reports: &Reports) -> StaleTables {
    let ObjectKey {
        namespace, name, ..
    } = ObjectKey::of_meta(&connect.metadata);
    let mut all = StaleTables::default();
    for (id, tables) in &reports.stale_tables {
        let connector = &id.name;
        for StaleTable { table, cause } in tables {
            if id.role == Role::Sink {
                all.add_finding(format!(
                    "table {table} of sink {connector} has wrong or missing rows ({cause}): unless that names another remedy, run `kubectl rivven copy` for its source"
                ));
                continue;
            }
            let command = format!(
                "kubectl rivven copy -n {namespace} {name} {} {}",
                shell::word(connector),
                shell::last_argument(table)
            );
            all.add(connector, table, cause, &command);
        }
    }
    comparisons(reports, Verdict::Differs).for_each(|it| all.add_finding(it));
    all
}

/// Returns the warnings of running connectors, and the comparisons that have no result.
pub(super) fn warnings(reports: &Reports) -> Vec<String> {
    let reported = reports.stats.iter().flat_map(|(id, stats)| {
        let named = move |text| format!("{} {}: {text}", id.role.as_str(), id.name);
        stats.warnings.iter().map(named)
    });
    reported
        .chain(comparisons(reports, Verdict::Unknown))
        .take(MAX_WARNINGS)
        .collect()
}

fn comparisons(reports: &Reports, verdict: Verdict) -> impl Iterator<Item = String> {
    reports.stats.iter().filter_map(move |(id, stats)| {
        let found = stats
            .comparison
            .as_ref()
            .filter(|it| it.verdict == verdict)?;
        Some(format!(
            "the last comparison of source {}: {}",
            id.name, found.message
        ))
    })
}
