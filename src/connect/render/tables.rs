//! Translates the tables of a CDC source. A rule is refused unless the worker is known to apply it,
//! because an ignored mask exposes data.

use serde_json::{Map, Value, json};

use super::image::{USE_SHIPPED, is_released, is_shipped};
use crate::api::connectors::{SourceConnector, Table};

pub(super) fn hide_columns(source: &SourceConnector) -> bool {
    let hides = |table: &Table| !table.columns.is_empty() || !table.column_masks.is_empty();
    source.captured_tables().iter().any(hides)
}

/// Returns the entries of the source's `config`.
pub(super) fn config(source: &SourceConnector, image: &str) -> Result<Map<String, Value>, String> {
    let (tables, mut config) = (source.captured_tables(), Map::new());
    let key = match source.connector.as_str() {
        _ if tables.is_empty() => return Ok(config),
        "postgres-cdc" => "tables",
        "mysql-cdc" => "include_tables",
        _ => return Err("tables: apply to postgres-cdc and mysql-cdc only; remove them".into()),
    };
    if is_shipped(image) {
        config.insert(key.to_owned(), tables.iter().map(with_rules).collect());
        return Ok(config);
    }
    let is_released_mysql = is_released(image) && source.connector == "mysql-cdc";
    let (mut names, mut filters) = (Vec::new(), Map::new());
    for table in tables {
        let name = match &table.schema {
            Some(schema) => format!("{schema}.{}", table.table),
            None => table.table.clone(),
        };
        let unsupported = [
            (!table.column_masks.is_empty(), "columnMasks"),
            (!table.columns.is_empty() && !is_released_mysql, "columns"),
            (table.topic.is_some(), "topic"),
        ];
        if let Some((_, field)) = unsupported.into_iter().find(|(is_set, _)| *is_set) {
            return Err(format!(
                "tables: this worker is not known to apply {field} of a table ({name}); {USE_SHIPPED}, or remove the field"
            ));
        }
        if !table.columns.is_empty()
            && filters
                .insert(name.clone(), json!({ "include": table.columns }))
                .is_some()
        {
            return Err(format!("tables: {name} is listed twice; remove one entry"));
        }
        names.push(name.clone());
        if is_released_mysql && table.schema.is_some() {
            // The worker filters twice, the second time by what follows the first dot of each entry.
            names.push(format!("x.{name}"));
        }
    }
    config.insert(key.to_owned(), json!(names));
    if !filters.is_empty() {
        config.insert("column_filters".to_owned(), filters.into());
    }
    Ok(config)
}

fn with_rules(table: &Table) -> Value {
    let mut entry = json!(table);
    if let Some(masks) = entry.as_object_mut().and_then(|e| e.remove("columnMasks")) {
        entry["column_masks"] = masks;
    }
    entry
}
