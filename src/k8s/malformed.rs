//! The status of an object that cannot be read as its type.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use kube::Resource;
use kube::api::GetParams;
use kube::core::Request;
use rivven_fsm::Phase;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::caches::shallow::Shallow;
use super::error::ObserveError;
use super::read::Reader;

/// As much of a status as can be read.
pub struct RecordedStatus {
    /// The object's metadata.
    pub metadata: ObjectMeta,
    /// The status as it stands.
    pub raw: Value,
    /// Its phase.
    pub phase: Option<Phase>,
    /// Its conditions.
    pub conditions: Vec<Condition>,
}

impl RecordedStatus {
    /// A stand-in for an object that cannot be read and is being deleted, as its finalizer has to
    /// be taken off. Nothing is known of its spec, so the defaults count: volumes and topics stay.
    pub fn stand_in<K>(&self) -> Result<K, ObserveError>
    where
        K: Resource<DynamicType = ()> + DeserializeOwned,
    {
        let object = json!({
            "apiVersion": K::api_version(&()),
            "kind": K::kind(&()),
            "metadata": self.metadata,
            // All but clusters must refer to one: to one that cannot be.
            "spec": { "clusterRef": { "name": "" }, "destination": { "url": "" }, "source": { "url": "" } },
            "status": { "phase": self.phase.map(Phase::as_str) },
        });
        serde_json::from_value(object).map_err(|error| ObserveError::Internal(error.to_string()))
    }
}

/// Reads the status of an object that the cache holds as malformed: the API server is asked,
/// since the cache keeps its metadata only.
pub(crate) async fn recorded_status<K>(
    reader: &Reader,
    meta: &ObjectMeta,
) -> Result<RecordedStatus, ObserveError>
where
    K: Resource<DynamicType = ()>,
{
    let namespace = meta.namespace.as_deref().unwrap_or_default();
    let name = meta.name.as_deref().unwrap_or_default();
    let request = Request::new(K::url_path(&(), Some(namespace))).get(name, &GetParams::default());
    let answer = match request.map_err(kube::Error::BuildRequest) {
        Ok(request) => reader.client.request(request).await,
        Err(error) => Err(error),
    };
    let object: Shallow = answer.map_err(ObserveError::reading(&K::kind(&()), namespace, name))?;
    let raw = object
        .0
        .get("status")
        .cloned()
        .filter(Value::is_object)
        .unwrap_or_else(|| json!({}));
    let phase = raw["phase"]
        .as_str()
        .and_then(|text| Phase::ALL.into_iter().find(|phase| phase.as_str() == text));
    let conditions = serde_json::from_value(raw["conditions"].clone()).unwrap_or_default();
    Ok(RecordedStatus {
        metadata: object.metadata(),
        raw,
        phase,
        conditions,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;
    use crate::api::{RivvenBackup, RivvenCluster, RivvenConnect, RivvenRestore, RivvenTopic};

    #[test]
    fn there_is_a_stand_in_for_each_kind() {
        for phase in [None, Some(Phase::Degraded)] {
            let recorded = RecordedStatus {
                metadata: ObjectMeta::default(),
                raw: json!({}),
                phase,
                conditions: Vec::new(),
            };
            recorded.stand_in::<RivvenCluster>().unwrap();
            recorded.stand_in::<RivvenConnect>().unwrap();
            recorded.stand_in::<RivvenBackup>().unwrap();
            recorded.stand_in::<RivvenRestore>().unwrap();
            recorded.stand_in::<RivvenTopic>().unwrap();
        }
    }
}
