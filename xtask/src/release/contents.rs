//! The SBOM of a program, in `CycloneDX` format. Scanners read it for licences and known
//! vulnerabilities.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::linking::TARGET;
use crate::paths;
use crate::shell::program;

/// Returns cargo's description of all crates and their dependencies.
pub(super) fn metadata() -> Result<Value> {
    let metadata = program("cargo").args([
        "metadata",
        "--format-version=1",
        "--locked",
        "--filter-platform",
        TARGET,
    ]);
    Ok(serde_json::from_str(&metadata.dir(paths::root()).read()?)?)
}

/// Returns the SBOM of the crates that are linked into a program of this repository, and into the
/// `others` of its image.
pub(super) fn of(name: &str, others: &[&str], metadata: &Value) -> Result<Vec<u8>> {
    let packages: BTreeMap<&str, &Value> = by_id(&metadata["packages"]);
    let mut needs: BTreeMap<&str, Vec<&str>> = by_id(&metadata["resolve"]["nodes"])
        .into_iter()
        .map(|(id, node)| (id, needed(node)))
        .collect();
    let find = |name: &str| {
        let found = packages.iter().find(|(_, package)| package["name"] == name);
        found.map(|(id, _)| *id).context("no such program")
    };
    let root = find(name)?;
    for other in others {
        needs.entry(root).or_default().push(find(other)?);
    }
    let (mut parts, mut open) = (BTreeSet::new(), vec![root]);
    while let Some(id) = open.pop() {
        if parts.insert(id) {
            open.extend(&needs[id]);
        }
    }
    let dependencies = parts.iter().map(|id| {
        let on: Vec<String> = needs[id].iter().map(|id| purl(packages[id])).collect();
        json!({ "ref": purl(packages[id]), "dependsOn": on })
    });
    let components = parts
        .iter()
        .filter(|id| **id != root)
        .map(|id| component("library", packages[id]));
    Ok(serde_json::to_vec_pretty(&json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": { "component": component("application", packages[root]) },
        "components": components.collect::<Vec<_>>(),
        "dependencies": dependencies.collect::<Vec<_>>(),
    }))?)
}

fn by_id(list: &Value) -> BTreeMap<&str, &Value> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(|one| Some((one["id"].as_str()?, one)))
        .collect()
}

/// The normal dependencies of a crate, without dev and build dependencies.
fn needed(node: &Value) -> Vec<&str> {
    let dependencies = node["deps"].as_array().into_iter().flatten();
    let normal = |kinds: &Value| {
        kinds
            .as_array()
            .is_some_and(|kinds| kinds.iter().any(|one| one["kind"].is_null()))
    };
    dependencies
        .filter(|one| normal(&one["dep_kinds"]))
        .filter_map(|one| one["pkg"].as_str())
        .collect()
}

fn component(kind: &str, package: &Value) -> Value {
    // Older crates write `/` instead of `OR` in their licence expression.
    let licence = package["license"]
        .as_str()
        .unwrap_or("NOASSERTION")
        .replace(" / ", "/")
        .replace('/', " OR ");
    json!({
        "type": kind,
        "bom-ref": purl(package),
        "name": package["name"],
        "version": package["version"],
        "purl": purl(package),
        "licenses": [{ "expression": licence }],
    })
}

/// The package URL, by which scanners identify a crate.
fn purl(package: &Value) -> String {
    let text = |field: &str| package[field].as_str().unwrap_or_default();
    format!("pkg:cargo/{}@{}", text("name"), text("version"))
}
