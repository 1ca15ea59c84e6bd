//! Creates, replaces and deletes owned objects.

use kube::api::{DynamicObject, PostParams, PropagationPolicy};
use kube::core::{GroupVersionKind, TypeMeta};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};

use super::error::{StepError, StepResult};
use super::executor::{Executor, MANAGER};
use super::patch::{conflict_if_gone, only_uid};
use crate::k8s::merge::{merged, with_hashes};
use crate::k8s::secret::Texts;
use crate::k8s::{compare, object, written};

/// Returns the API for a manifest's kind and namespace.
fn api_of(client: &Client, manifest: &Value) -> Result<Api<DynamicObject>, StepError> {
    let kind = GroupVersionKind::try_from(object::typed::<TypeMeta>(manifest))
        .map_err(|error| StepError::Internal(error.to_string()))?;
    let resource = kube::core::ApiResource::from_gvk(&kind);
    match &object::metadata(manifest).namespace {
        None => Err(StepError::Internal(
            "a rendered object has no namespace".to_owned(),
        )),
        Some(namespace) => Ok(Api::namespaced_with(client.clone(), namespace, &resource)),
    }
}

impl Executor {
    /// Creates or replaces an object, records the response, and returns the Event message. A `live`
    /// object without a uid holds the fields carried over from a deleted one.
    pub(crate) async fn write(
        &self,
        desired: Option<&Value>,
        live: Option<&Value>,
        secret: Option<Texts>,
    ) -> StepResult {
        Ok(self.store(desired, live, secret).await?.1)
    }

    /// Like [`Self::write`], but also returns the object as the API server has stored it.
    pub(crate) async fn store(
        &self,
        desired: Option<&Value>,
        live: Option<&Value>,
        secret: Option<Texts>,
    ) -> Result<(Value, String), StepError> {
        let Some(desired) = desired else {
            return Err(StepError::Internal(
                "the object was not rendered".to_owned(),
            ));
        };
        let exists = live.is_some_and(|live| object::metadata(live).uid.is_some());
        let mut object = match live {
            Some(live) => merged(desired, live),
            None => with_hashes(desired),
        };
        // A Secret's data is not hashed, because a digest of a token must stay secret too.
        if let Some(secret) = secret {
            object["stringData"] = json!(secret);
        }
        let api = api_of(&self.client, &object)?;
        let object: DynamicObject = serde_json::from_value(object).map_err(|error| {
            StepError::Internal(format!("a rendered object is malformed: {error}"))
        })?;
        let params = PostParams {
            field_manager: Some(MANAGER.to_owned()),
            ..PostParams::default()
        };
        // Both fail with 409 if the object has changed or appeared since it was read.
        let stored = if exists {
            json!(api.replace(&object.name_any(), &params, &object).await?)
        } else {
            json!(api.create(&params, &object).await?)
        };
        written::record(&self.memory, desired, &stored);
        let kind = object::kind(desired);
        let name = object.name_any();
        let done = match live {
            Some(live) if exists && compare::was_changed_by_others(desired, live) => {
                "reverted to the desired state"
            }
            _ if exists => "updated",
            _ => "created",
        };
        Ok((stored, format!("{kind} {name} {done}")))
    }
}

/// Writes an edited copy of a live object. Fails with 409 if the object has changed since it was read.
pub(crate) async fn update(executor: &Executor, edited: &Value) -> Result<(), StepError> {
    let object: DynamicObject = serde_json::from_value(edited.clone())
        .map_err(|error| StepError::Internal(format!("an edited object is malformed: {error}")))?;
    let params = PostParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PostParams::default()
    };
    let api = api_of(&executor.client, edited)?;
    conflict_if_gone(api.replace(&object.name_any(), &params, &object).await)?;
    Ok(())
}

/// Deletes an owned object. A Job stays until its pods are gone, because they hold its volumes.
pub(crate) async fn delete_owned(
    executor: &Executor,
    live: Option<&Value>,
    uid: &str,
) -> StepResult {
    let live = live.unwrap_or(&Value::Null);
    let kind = object::kind(live);
    let name = object::metadata(live).name.unwrap_or_default();
    let policy = (kind == "Job").then_some(PropagationPolicy::Foreground);
    let api = api_of(&executor.client, live)?;
    conflict_if_gone(api.delete(&name, &only_uid(uid, policy)).await)?;
    Ok(format!("{kind} {name} deleted"))
}

/// Bytes of randomness in an admin token.
const TOKEN_BYTES: usize = 32;

/// Generates a random secret, such as a token for the brokers' admin API.
pub(crate) fn random_hex() -> Result<String, StepError> {
    let mut bytes = [0_u8; TOKEN_BYTES];
    getrandom::fill(&mut bytes)
        .map_err(|error| StepError::Internal(format!("no randomness: {error}")))?;
    Ok(hex::encode(bytes))
}
