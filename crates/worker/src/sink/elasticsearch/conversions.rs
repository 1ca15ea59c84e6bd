//! Fits rows, whose values are all strings, to an index with typed mappings.
//!
//! An ingest pipeline cannot do that, because partial updates bypass it, and it never sees a column `_id`. An
//! index asks for conversions in `_meta.rivven` of its mapping, so the documents of all others keep their form.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};

use super::change::{Change, Effect};
use super::cluster::Cluster;
use super::mapping::Mapping;
use crate::config::parse;
use crate::sink::{envelope, json};

/// The content of `_meta.rivven`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Settings {
    convert_values: bool,
    rename: BTreeMap<String, String>,
}

pub(super) type ConversionsByIndex = HashMap<String, Conversions>;

/// What one index asks for.
#[derive(Default, PartialEq)]
pub(super) struct Conversions {
    /// The name of the field for each column that has another name.
    rename: BTreeMap<String, String>,
    booleans: BTreeSet<String>,
    objects: BTreeSet<String>,
}

impl Conversions {
    pub(super) async fn read(cluster: &Cluster, index: &str) -> Result<Self> {
        let mapping = Mapping::read(cluster, index).await?;
        let Some(settings) = mapping.meta.get("rivven") else {
            return Ok(Self::default());
        };
        let settings: Settings = parse(settings)
            .with_context(|| format!("correct _meta.rivven in the mapping of the index {index}"))?;
        let converted = |kinds: &[&str]| {
            let fields = mapping.properties.iter();
            fields
                .filter(|(_, field)| settings.convert_values && kinds.contains(&field.kind()))
                .map(|(name, _)| name.clone())
                .collect()
        };
        Ok(Self {
            booleans: converted(&["boolean"]),
            objects: converted(&["object", "nested", "flat_object", "flattened"]),
            rename: settings.rename,
        })
    }

    pub(super) fn field_of<'a>(&'a self, column: &'a str) -> &'a str {
        self.rename.get(column).map_or(column, String::as_str)
    }

    /// Leaves alone what it cannot convert, so that the index rejects the document and names the field.
    pub(super) fn apply(&self, change: &mut Change) {
        let Effect::Upsert(fields) = &mut change.effect else {
            return;
        };
        let missing = &mut change.stamp.missing;
        for (column, field) in &self.rename {
            // A renamed column must not overwrite another one.
            if fields.contains_key(field) || missing.contains(field) {
                continue;
            }
            if let Some(value) = fields.remove(column) {
                fields.insert(field.clone(), value);
            }
            if missing.remove(column) {
                missing.insert(field.clone());
            }
        }
        for (name, value) in fields {
            if let Some(converted) = self.convert(name, value) {
                *value = converted;
            }
        }
    }

    fn convert(&self, name: &str, value: &RawValue) -> Option<Box<RawValue>> {
        let text = || serde_json::from_str::<String>(value.get()).ok();
        if self.booleans.contains(name) {
            to_raw_value(&boolean(&text()?)?).ok()
        } else if self.objects.contains(name) {
            let object = envelope::as_json(text()?.as_bytes())?.into_owned();
            (json::depth(object.get()) <= envelope::MAX_DEPTH).then_some(object)
        } else {
            None
        }
    }
}

/// Reads the notations of PostgreSQL and MySQL.
fn boolean(text: &str) -> Option<bool> {
    match text {
        "t" | "1" => Some(true),
        "f" | "0" => Some(false),
        _ => None,
    }
}
