//! Finds the rule for the changes that follow a `Relation` message.
//!
//! The message has only the names of the columns. The catalog says which column is generated or was renamed, but
//! it can be ahead of the stream.

use std::collections::BTreeSet;

use anyhow::Result;
use serde::Deserialize;

use super::description::INPUTS;
use super::login::LazyConnection;
use super::pgoutput::Relation;
use super::tables::Tables;
use crate::source::rule::{Inputs, Rule};
use crate::source::schema_history::{ColumnId, EffectiveRule, without_ids};

/// A column as the catalog has it now.
#[derive(Deserialize)]
struct CurrentColumn {
    name: String,
    number: i16,
    inputs: BTreeSet<String>,
}

pub(super) async fn effective_rule(
    session: &mut LazyConnection,
    mut rule: Rule,
    relation: &Relation,
    tables: &mut Tables<'_>,
) -> Result<EffectiveRule> {
    let name = rule.name();
    let history = &mut tables.registry.schema_history;
    let mut columns = without_ids(&relation.columns);
    if !rule.names_columns() && !history.has_hidden(&name) {
        return Ok(history.effective_rule(&rule, &columns));
    }
    // Unlike a whole description, this waits for no lock, so a long migration does not stop the stream.
    let table = relation.oid;
    let sql = format!(
        "SELECT attname AS name, attnum AS number, ARRAY({INPUTS}) AS inputs FROM pg_attribute a
        WHERE attrelid = {table} AND attnum > 0 AND NOT attisdropped ORDER BY attnum"
    );
    let connection = session.get(tables.config).await?;
    let current: Vec<CurrentColumn> = connection.select(&sql).await?;
    let mut inputs = Inputs::new();
    for column in &current {
        if let Some(id) = columns.get_mut(&column.name) {
            let number = column.number;
            *id = Some(ColumnId { table, number });
            inputs.insert(column.name.clone(), column.inputs.clone());
        }
    }
    let mut rest = current.iter();
    let is_current = (relation.columns.iter()).all(|name| rest.any(|it| it.name == *name));
    // A later migration may have undone a rename, or dropped a renamed column.
    let moved = if is_current {
        Vec::new()
    } else {
        history.moved(&name, &relation.columns)
    };
    history.exclude_computed(&mut rule, &columns, &inputs);
    let mut effective = history.effective_rule(&rule, &columns);
    for column in moved {
        history.withhold(&mut effective, column);
    }
    // Before PostgreSQL 18 too, because a column that has lost its expression is sent with its computed values.
    let gone = relation.columns.iter().filter(|it| columns[*it].is_none());
    history.withhold_unless_ordinary(&mut effective, Some(table), gone);
    Ok(effective)
}
