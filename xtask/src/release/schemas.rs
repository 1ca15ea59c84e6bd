//! JSON schemas of the custom resources, for editors and linters.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::assets::Assets;
use crate::shell::program;
use crate::tools;

/// Returns a schema for each version of each CRD, named `KIND_VERSION.json`.
pub(super) fn of(crds: &[PathBuf], scratch: &Path) -> Result<Assets> {
    let mut assets = Assets::new();
    for file in crds {
        let spec = parse_yaml(file, scratch)?["spec"].take();
        let group = spec["group"].as_str().context("a CRD without a group")?;
        let kind = spec["names"]["kind"].as_str();
        let kind = kind.context("a CRD without a kind")?;
        for version in spec["versions"].as_array().into_iter().flatten() {
            let name = version["name"].as_str().context("an unnamed version")?;
            let mut schema = version["schema"]["openAPIV3Schema"].clone();
            convert(&mut schema);
            schema["$schema"] = json!("http://json-schema.org/draft-07/schema#");
            schema["properties"]["apiVersion"] = json!({ "const": format!("{group}/{name}") });
            schema["properties"]["kind"] = json!({ "const": kind });
            schema["properties"]["metadata"] = json!({ "type": "object" });
            assets.insert(
                format!("{}_{name}.json", kind.to_lowercase()),
                serde_json::to_vec_pretty(&schema)?,
            );
        }
    }
    Ok(assets)
}

/// Uses Helm, which a release needs anyway. Every task would wait for a YAML crate to compile.
fn parse_yaml(file: &Path, scratch: &Path) -> Result<Value> {
    let chart = scratch.join("to-json");
    fs::create_dir_all(chart.join("templates"))?;
    fs::write(chart.join("Chart.yaml"), "name: to-json\nversion: 0.0.0\n")?;
    fs::write(chart.join("templates/values"), "{{ toJson .Values }}")?;
    let helm = program(tools::helm()?).arg("template").arg(&chart);
    let printed = helm.arg("--values").arg(file).read()?;
    let json = printed.lines().find(|line| line.starts_with('{'));
    Ok(serde_json::from_str(json.context("Helm printed no JSON")?)?)
}

/// Turns Kubernetes' dialect into JSON Schema. Unknown fields are errors, as they are for `kubectl apply`.
fn convert(schema: &mut Value) {
    if schema["x-kubernetes-int-or-string"] == true {
        schema["type"] = json!(["integer", "string"]);
    }
    if schema["nullable"] == true {
        if schema["type"].is_string() {
            schema["type"] = json!([schema["type"]]);
        }
        for (key, null) in [("type", json!("null")), ("enum", Value::Null)] {
            if let Some(Value::Array(allowed)) = schema.get_mut(key)
                && !allowed.contains(&null)
            {
                allowed.push(null);
            }
        }
    }
    // An object with properties preserves unknown fields only so that the operator can refuse them.
    if schema["properties"].is_object() {
        schema["additionalProperties"] = json!(false);
    }
    let Some(keywords) = schema.as_object_mut() else {
        return;
    };
    keywords.retain(|key, value| match key.as_str() {
        "nullable" => false,
        // Strict validators refuse formats such as `uint32`.
        "format" => value == "date-time",
        other => !other.starts_with("x-kubernetes-"),
    });
    for (key, value) in keywords {
        match (key.as_str(), value) {
            ("properties", Value::Object(fields)) => fields.values_mut().for_each(convert),
            ("items" | "additionalProperties", child) => convert(child),
            _ => {}
        }
    }
}
