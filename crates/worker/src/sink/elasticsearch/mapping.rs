//! Reads the mapping of an index.

use std::collections::BTreeMap;

use anyhow::Result;
use rivven_contract::pattern::matches;
use serde::Deserialize;
use serde_json::Value;

use super::cluster::{Cluster, Refusal, Request};

/// The mapping of an index, or of one of its fields.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Mapping {
    #[serde(rename = "type")]
    kind: Option<String>,
    pub(super) properties: BTreeMap<String, Mapping>,
    /// What the owner of the index has noted for its clients.
    #[serde(rename = "_meta")]
    pub(super) meta: Value,
    /// The same for a field.
    #[serde(rename = "meta")]
    field_meta: Value,
    /// Whether new fields are mapped, as a boolean or a text.
    dynamic: Value,
    /// Each has one entry, under its name.
    dynamic_templates: Vec<BTreeMap<String, Value>>,
    runtime: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
struct Index {
    mappings: Mapping,
}

impl Mapping {
    /// The mapping is empty if the index is missing or the login may not read it, because a sink that
    /// converts nothing works without that privilege.
    pub(super) async fn read(cluster: &Cluster, index: &str) -> Result<Self> {
        let path = [index, "_mapping"];
        let request = Request::get(&path);
        let response = match cluster.send_expecting(&request, &[404]).await {
            Err(error) if error.downcast_ref().is_some_and(Refusal::is_denial) => {
                return Ok(Self::default());
            }
            response => response?,
        };
        // If `index` is an alias, the response has another name.
        let indices: BTreeMap<String, Index> = response.unwrap_or_default();
        let index = indices.into_values().next();
        Ok(index.map(|it| it.mappings).unwrap_or_default())
    }

    /// The mapped type. The server leaves it out for an object that has fields.
    pub(super) fn kind(&self) -> &str {
        self.kind.as_deref().unwrap_or("object")
    }

    pub(super) fn has_meta(&self, key: &str) -> bool {
        self.field_meta.get(key).is_some()
    }

    /// Whether the owner of the index has said what a new field with this name and a string becomes.
    pub(super) fn has_rule_for(&self, field: &str) -> bool {
        let is_dynamic = self.dynamic.is_null() || self.dynamic == true || self.dynamic == "true";
        let mut templates = self.dynamic_templates.iter().flat_map(BTreeMap::values);
        !is_dynamic || self.runtime.contains_key(field) || templates.any(|it| may_match(it, field))
    }
}

/// Whether a dynamic template may apply to a string in this field. A regular expression counts as matching.
fn may_match(template: &Value, field: &str) -> bool {
    // Each condition is missing, one pattern, or a list of patterns.
    let test = |condition: &str, text: &str| {
        let patterns = template.get(condition)?;
        let list = patterns
            .as_array()
            .map_or(std::slice::from_ref(patterns), Vec::as_slice);
        Some(
            list.iter()
                .filter_map(Value::as_str)
                .any(|it| matches(it, text)),
        )
    };
    let allows = |wanted, unwanted, text| {
        test(wanted, text) != Some(false) && test(unwanted, text) != Some(true)
    };
    let has_name = allows("match", "unmatch", field) && allows("path_match", "path_unmatch", field);
    allows("match_mapping_type", "unmatch_mapping_type", "string")
        && (has_name || template["match_pattern"] == "regex")
}
