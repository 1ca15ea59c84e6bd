//! Derives a wrong edit of each field from the CRDs, so that a new field is covered by itself.

use std::sync::LazyLock;

use rivven_operator::api::crds;
use serde_json::{Value, json};

/// Nothing has this name, and no pod with it can start.
pub const TYPO: &str = "misspelled";

pub static CATALOG: LazyLock<Value> =
    LazyLock::new(|| serde_saphyr::from_str(include_str!("installation.yaml")).unwrap());

/// Returns each field of a kind that can be wrong, with the spec in which only it is.
pub fn of(kind: &str) -> Vec<(String, Value)> {
    let crd = json!(crds().iter().find(|it| it.spec.names.kind == kind).unwrap());
    let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    edits(kind, schema, &CATALOG["specs"][kind])
}

fn edits(path: &str, schema: &Value, right: &Value) -> Vec<(String, Value)> {
    if let Some(wrong) = CATALOG["wrong"].get(path.rsplit('.').next().unwrap()) {
        return vec![(path.to_owned(), wrong.clone())];
    }
    if let Some(item) = schema.get("items") {
        let items = edits(path, item, &right[0]).into_iter();
        return items.map(|(path, item)| (path, json!([item]))).collect();
    }
    let Some(fields) = schema["properties"].as_object() else {
        // Each value that the API server takes for these is a choice, and no mistake.
        let is_choice = schema["type"] == "boolean" || schema["enum"].is_array();
        return Vec::from_iter((!is_choice).then(|| (path.to_owned(), invented(schema))));
    };
    let rules = schema["x-kubernetes-validations"].to_string();
    let is_immutable = |name: &str| rules.contains(&format!("self.{name} == oldSelf.{name}"));
    let mut all = Vec::new();
    for (name, field) in fields.iter().filter(|(name, _)| !is_immutable(name)) {
        for (path, wrong) in edits(&format!("{path}.{name}"), field, &right[name]) {
            let mut object = if right.is_null() {
                invented(schema)
            } else {
                right.clone()
            };
            object[name] = wrong;
            all.push((path, object));
        }
    }
    all
}

/// Returns a value of the right type, which is wrong if any is.
fn invented(schema: &Value) -> Value {
    match schema["type"].as_str() {
        _ if schema["enum"].is_array() => schema["enum"][0].clone(),
        Some("boolean") => json!(true),
        Some("integer" | "number") => json!(0),
        Some("array") => json!([invented(&schema["items"])]),
        Some("object") if schema["properties"].is_object() => {
            let required = schema["required"].as_array().into_iter().flatten();
            let mut names: Vec<_> = required.filter_map(Value::as_str).collect();
            // A wrong setting of a feature that is off would show nothing.
            names.extend(schema["properties"].get("enabled").map(|_| "enabled"));
            names
                .into_iter()
                .map(|name| (name, invented(&schema["properties"][name])))
                .collect()
        }
        Some("object") => {
            json!({ format!("{TYPO} key"): invented(&schema["additionalProperties"]) })
        }
        _ => json!(TYPO),
    }
}
