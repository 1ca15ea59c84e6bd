//! Typed access to an object that is held as JSON.
//!
//! Objects of all kinds are compared, merged and written as JSON, which also keeps the fields that
//! our types lack. All other code uses the types, so that a mistyped field does not compile.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Parses what we have rendered or the API server has validated. Anything else counts as empty.
pub(crate) fn typed<K: DeserializeOwned + Default>(object: &Value) -> K {
    K::deserialize(object).unwrap_or_default()
}

/// Returns the metadata of an object of any kind.
pub(crate) fn metadata(object: &Value) -> ObjectMeta {
    typed(&object["metadata"])
}

pub(crate) fn kind(object: &Value) -> &str {
    object["kind"].as_str().unwrap_or_default()
}

/// Changes an object that we have rendered. A live one would lose the fields that our types lack.
pub(crate) fn edit<K: Serialize + DeserializeOwned + Default>(
    desired: &mut Value,
    change: impl FnOnce(&mut K),
) {
    let mut object = typed(desired);
    change(&mut object);
    *desired = json!(object);
}
