//! The CRDs as YAML. The copies in `deploy/` and `charts/` are generated from these and checked.

use std::collections::BTreeMap;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSON, JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool,
};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{CustomResourceExt, ResourceExt};
use rivven_fsm::Kind;
use serde_json::json;

use super::backup::RivvenBackup;
use super::cluster::RivvenCluster;
use super::connect::RivvenConnect;
use super::restore::RivvenRestore;
use super::topic::RivvenTopic;
use super::user::RivvenUser;

/// Returns the group, version and plural under which the API server serves a kind.
pub fn resource(kind: Kind) -> ApiResource {
    let kind = GroupVersionKind::gvk("rivven.io", "v1alpha1", kind.as_str());
    ApiResource::from_gvk(&kind)
}

/// Every CRD.
pub fn crds() -> Vec<CustomResourceDefinition> {
    let mut crds = Kind::ALL.map(|kind| match kind {
        Kind::Backup => RivvenBackup::crd(),
        Kind::Cluster => RivvenCluster::crd(),
        Kind::Connect => RivvenConnect::crd(),
        Kind::Restore => RivvenRestore::crd(),
        Kind::Topic => RivvenTopic::crd(),
        Kind::User => RivvenUser::crd(),
    });
    for version in crds.iter_mut().flat_map(|crd| &mut crd.spec.versions) {
        if let Some(schema) = version
            .schema
            .as_mut()
            .and_then(|schema| schema.open_api_v3_schema.as_mut())
        {
            visit(schema, add_bounds);
            visit(schema, allow_null);
            visit(schema, join_lines);
            default_status(schema);
        }
    }
    crds.into()
}

/// Defaults `observedGeneration` to -1, because tools treat an object without a status as
/// reconciled. The API server drops the status on create, and applies this default on reads.
fn default_status(schema: &mut JSONSchemaProps) {
    if let Some(status) = schema
        .properties
        .as_mut()
        .and_then(|properties| properties.get_mut("status"))
    {
        status.default = Some(JSON(json!({ "observedGeneration": -1 })));
    }
}

/// Adds the bounds of each integer format. The API server accepts any number for an `int32`, and
/// the operator must be able to deserialize everything that it accepts.
fn add_bounds(schema: &mut JSONSchemaProps) {
    // The largest integer that every JSON parser represents exactly.
    let max = 9_007_199_254_740_991.0;
    let bounds = match schema.format.as_deref() {
        Some("int32") => Some((f64::from(i32::MIN), f64::from(i32::MAX))),
        Some("uint16") => Some((0.0, f64::from(u16::MAX))),
        Some("uint32") => Some((0.0, f64::from(u32::MAX))),
        Some("int64") => Some((-max, max)),
        Some("uint64") => Some((0.0, max)),
        _ => None,
    };
    if let Some((minimum, maximum)) = bounds {
        schema.minimum.get_or_insert(minimum);
        schema.maximum.get_or_insert(maximum);
    }
}

/// An empty value in a template gives `null`, which an optional enum accepts only if it lists it.
fn allow_null(schema: &mut JSONSchemaProps) {
    let null = JSON(serde_json::Value::Null);
    if let (Some(true), Some(values)) = (schema.nullable, &mut schema.enum_)
        && !values.contains(&null)
    {
        values.push(null);
    }
}

/// Removes the line breaks of doc comments, because `kubectl explain` wraps lines itself.
fn join_lines(schema: &mut JSONSchemaProps) {
    if let Some(text) = &mut schema.description {
        let paragraphs: Vec<_> = text
            .split("\n\n")
            .map(|lines| lines.replace('\n', " "))
            .collect();
        *text = paragraphs.join("\n\n");
    }
}

fn visit(schema: &mut JSONSchemaProps, change: fn(&mut JSONSchemaProps)) {
    change(schema);
    schema
        .properties
        .iter_mut()
        .flat_map(BTreeMap::values_mut)
        .for_each(|field| visit(field, change));
    if let Some(JSONSchemaPropsOrArray::Schema(items)) = &mut schema.items {
        visit(items, change);
    }
    if let Some(JSONSchemaPropsOrBool::Schema(values)) = &mut schema.additional_properties {
        visit(values, change);
    }
}

/// Name of the file that holds a CRD: `rivven.io_rivvenclusters.yaml`.
pub fn crd_file(crd: &CustomResourceDefinition) -> String {
    format!("{}_{}.yaml", crd.spec.group, crd.spec.names.plural)
}

/// One CRD as YAML. It has the marks with which `helm install rivven-operator` in the namespace `default`
/// adopts it. The chart replaces them with those of its release.
pub fn crd_yaml(crd: &CustomResourceDefinition) -> Result<String, String> {
    let mut crd = crd.clone();
    crd.labels_mut()
        .insert("app.kubernetes.io/managed-by".to_owned(), "Helm".to_owned());
    for (key, value) in [
        ("helm.sh/resource-policy", "keep"),
        ("meta.helm.sh/release-name", "rivven-operator"),
        ("meta.helm.sh/release-namespace", "default"),
    ] {
        crd.annotations_mut()
            .insert(key.to_owned(), value.to_owned());
    }
    let yaml = serde_saphyr::to_string(&crd).map_err(|error| error.to_string())?;
    Ok(format!(
        "# Generated by `rivven-operator crd`; do not edit.\n{yaml}"
    ))
}
