//! Finds fields of a file that the CRD does not define. The API server would drop them silently, or
//! reject the object.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool,
};
use kube::CustomResourceExt;
use serde_json::Value;

/// The paths of the spec's fields that the CRD does not define.
pub fn unknown_fields<K: CustomResourceExt>(object: &Value) -> Vec<String> {
    let crd = K::crd();
    let schema = crd.spec.versions.last().and_then(|version| {
        let schema = version.schema.as_ref()?;
        let fields = schema.open_api_v3_schema.as_ref()?.properties.as_ref()?;
        fields.get("spec")
    });
    let mut unknown = Vec::new();
    if let Some(schema) = schema {
        compare(schema, &object["spec"], "spec", &mut unknown);
    }
    unknown
}

fn compare(schema: &JSONSchemaProps, value: &Value, path: &str, unknown: &mut Vec<String>) {
    if schema.x_kubernetes_preserve_unknown_fields == Some(true) {
        return;
    }
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                let path = format!("{path}.{name}");
                let known = schema
                    .properties
                    .as_ref()
                    .and_then(|properties| properties.get(name));
                match (known, &schema.additional_properties) {
                    (Some(known), _) => compare(known, value, &path, unknown),
                    (None, Some(JSONSchemaPropsOrBool::Schema(any))) => {
                        compare(any, value, &path, unknown);
                    }
                    (None, Some(JSONSchemaPropsOrBool::Bool(true))) => {}
                    // A schema without properties accepts any field.
                    (None, _) if schema.properties.is_none() => {}
                    (None, _) => unknown.push(path),
                }
            }
        }
        Value::Array(items) => {
            if let Some(JSONSchemaPropsOrArray::Schema(schema)) = &schema.items {
                for (index, item) in items.iter().enumerate() {
                    compare(schema, item, &format!("{path}[{index}]"), unknown);
                }
            }
        }
        _ => {}
    }
}
