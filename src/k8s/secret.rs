//! The Secrets that the operator writes.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

pub(crate) type Texts = BTreeMap<String, String>;

/// Renders a Secret without its data, which is added on write to keep it out of the hash.
pub(crate) fn opaque(metadata: ObjectMeta) -> Value {
    json!(Secret {
        metadata,
        type_: Some("Opaque".into()),
        ..Default::default()
    })
}

/// Returns the values that are UTF-8, by key.
pub(crate) fn texts(secret: &Secret) -> Texts {
    let data = secret.data.iter().flatten();
    data.filter_map(|(key, value)| Some((key.clone(), String::from_utf8(value.0.clone()).ok()?)))
        .collect()
}

/// Keeps what a comparison and the next write need.
pub(crate) fn without_data(mut secret: Secret) -> Value {
    secret.data = None;
    secret.metadata.managed_fields = None;
    json!(secret)
}
