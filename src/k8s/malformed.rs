//! Reads the status of an object that cannot be parsed.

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

/// The parts of a status that can be parsed.
pub struct RecordedStatus {
    /// The object's metadata.
    pub metadata: ObjectMeta,
    /// The unparsed status.
    pub raw: Value,
    /// Its phase.
    pub phase: Option<Phase>,
    /// Its conditions.
    pub conditions: Vec<Condition>,
}

impl RecordedStatus {
    /// Returns a placeholder for a malformed object that is being deleted, so that its finalizer
    /// can be removed. Its spec is unknown, so the defaults apply: volumes and topics are retained.
    pub fn stand_in<K>(&self) -> Result<K, ObserveError>
    where
        K: Resource<DynamicType = ()> + DeserializeOwned,
    {
        let object = json!({
            "apiVersion": K::api_version(&()),
            "kind": K::kind(&()),
            "metadata": self.metadata,
            // All kinds but clusters need a `clusterRef`. The empty name matches no cluster.
            "spec": { "clusterRef": { "name": "" }, "destination": { "url": "" }, "source": { "url": "" } },
            "status": { "phase": self.phase.map(Phase::as_str) },
        });
        serde_json::from_value(object).map_err(|error| ObserveError::Internal(error.to_string()))
    }
}

/// Reads a status from the API server, because the cache cannot provide that of a malformed object.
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
    let result = match request.map_err(kube::Error::BuildRequest) {
        Ok(request) => reader.client.request(request).await,
        Err(error) => Err(error),
    };
    let object: Shallow = result.map_err(ObserveError::reading(&K::kind(&()), namespace, name))?;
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

    use rivven_fsm::Kind;

    use super::*;
    use crate::api::{
        RivvenBackup, RivvenCluster, RivvenConnect, RivvenRestore, RivvenTopic, RivvenUser,
    };

    #[test]
    fn there_is_a_stand_in_for_each_kind() {
        for phase in [None, Some(Phase::Degraded)] {
            let recorded = RecordedStatus {
                metadata: ObjectMeta::default(),
                raw: json!({}),
                phase,
                conditions: Vec::new(),
            };
            for kind in Kind::ALL {
                match kind {
                    Kind::Backup => drop(recorded.stand_in::<RivvenBackup>().unwrap()),
                    Kind::Cluster => drop(recorded.stand_in::<RivvenCluster>().unwrap()),
                    Kind::Connect => drop(recorded.stand_in::<RivvenConnect>().unwrap()),
                    Kind::Restore => drop(recorded.stand_in::<RivvenRestore>().unwrap()),
                    Kind::Topic => drop(recorded.stand_in::<RivvenTopic>().unwrap()),
                    Kind::User => drop(recorded.stand_in::<RivvenUser>().unwrap()),
                }
            }
        }
    }
}
