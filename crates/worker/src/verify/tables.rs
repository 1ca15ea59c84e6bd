//! Compares the named tables, and begins again with those that were interrupted.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

use super::idle_timeout::with_idle_timeout;
use super::pass::Comparison;
use super::record::ComparedTable;
use crate::source::command;
use crate::status::Verdict;

/// How often the comparison of a table begins, if DDL or a `truncate` interrupts it.
const ATTEMPTS: usize = 3;

/// Calls `found` with the name, the verdict and the description of each table. No names mean all tables.
pub(super) async fn compare(
    comparison: &Comparison<'_>,
    mut names: Vec<String>,
    mut found: impl FnMut(&str, Verdict, &str),
) -> Result<()> {
    for attempts_left in (0..ATTEMPTS).rev() {
        let (mut tables, mut problems) =
            with_idle_timeout(comparison.database.tables(comparison.context), || 0).await?;
        let all = tables
            .iter()
            .map(|table| &table.name)
            .chain(problems.keys());
        let selected = select(all, &names)?;
        tables.retain(|table| selected.contains(&table.name));
        problems.retain(|name, _| selected.contains(name));
        for (name, problem) in problems {
            found(
                &name,
                Verdict::Unknown,
                &format!("not compared, because {problem}"),
            );
        }
        if tables.is_empty() {
            break;
        }
        let compared_tables: Vec<_> = (0..)
            .zip(tables)
            .map(|(table_index, table)| ComparedTable::new(table_index, table))
            .collect();
        // A topic that lags can equal a table by chance, and go wrong with its next record.
        let report = comparison.source.catch_up().await?;
        // The settings no longer ask for such a table, but its readers still have rows.
        for stale in &report.stale_tables {
            if names.is_empty() && !selected.contains(&stale.table) {
                let text = format!("not compared, because {}", stale.cause);
                found(&stale.table, Verdict::Unknown, &text);
            }
        }
        names.clear();
        for (compared, outcome) in compared_tables
            .iter()
            .zip(comparison.run(&compared_tables).await?)
        {
            let name = &compared.table.name;
            if attempts_left > 0
                && let Some(why) = outcome.interruption.as_ref()
            {
                tracing::info!("the comparison of {name} begins again, because {why}");
                names.push(name.clone());
                continue;
            }
            let stale = report.stale_tables.iter().find(|it| it.table == *name);
            let cause = stale.map(|stale| stale.cause.as_str());
            let (verdict, text) = outcome.describe(&command::copy(comparison.context, name), cause);
            found(name, verdict, &text);
        }
        if names.is_empty() {
            break;
        }
    }
    Ok(())
}

fn select<'a>(all: impl Iterator<Item = &'a String>, names: &[String]) -> Result<BTreeSet<String>> {
    let mut tables: BTreeSet<_> = all.cloned().collect();
    let is_named = |table: &String, name: &String| {
        let schema = table.strip_suffix(name);
        schema.is_some_and(|schema| schema.is_empty() || schema.ends_with('.'))
    };
    for name in names {
        ensure!(
            tables.iter().any(|table| is_named(table, name)),
            "the source captures no table {name}: check the name, or name no table to compare all"
        );
    }
    tables.retain(|table| names.is_empty() || names.iter().any(|name| is_named(table, name)));
    ensure!(
        !tables.is_empty(),
        "the source captures no table: check its settings"
    );
    Ok(tables)
}
