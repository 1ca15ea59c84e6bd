//! Compares a table with what the readers of the lake get.

use super::database::Database;
use super::replay;
use super::settings::Rule;
use super::table::Table;
use crate::support::lake::Readers;

/// The types that DuckDB and the databases print alike.
const COMPARABLE: [&str; 8] = [
    "int",
    "mediumint",
    "bigint",
    "text",
    "varchar",
    "enum",
    "decimal",
    "date",
];

pub(crate) async fn differences(
    readers: &mut Readers,
    database: &Database,
    (table, rule): (&Table, &Rule),
) -> Vec<String> {
    let stream = format!("{}/{}.{}", rule.topic, database.schema(), table.name);
    let is_comparable = |kind: &str| COMPARABLE.contains(&kind.split('(').next().unwrap());
    let mut columns = vec!["id", "big"];
    columns.extend(
        table
            .columns
            .iter()
            .filter(|it| is_comparable(it.1.0))
            .map(|it| it.0),
    );
    let (mut wanted, mut all) = (
        rule.apply(&columns, database.rows(table, &columns).await),
        Vec::new(),
    );
    // `INSERT IGNORE` can store a zero date, which the lake has only in `_rivven_unfit`.
    for cell in wanted.iter_mut().flatten() {
        cell.take_if(|text| text == "0000-00-00");
    }
    for reader in ["view", "pyarrow", "polars"] {
        let found = match readers.read(reader, &stream).await {
            Ok(rows) => {
                let rows = rows
                    .into_iter()
                    .map(|mut row| columns.iter().map(|it| row.remove(*it).flatten()).collect());
                replay::differences(wanted.clone(), rows.collect())
            }
            Err(error) => vec![error],
        };
        all.extend(
            found
                .iter()
                .map(|it| format!("{reader} of {stream} {columns:?}: {it}")),
        );
    }
    all
}
