//! Writing one desired object: created if absent, replaced if ours and different, never touched
//! otherwise.

use kube::api::{DeleteParams, DynamicObject, PostParams, Preconditions, PropagationPolicy};
use kube::core::GroupVersionKind;
use kube::{Api, Client, ResourceExt};
use serde_json::Value;

use super::error::{StepError, StepResult};
use super::executor::Executor;
use crate::k8s::merge::{merged, stamped};
use crate::k8s::{compare, written};

/// Field manager of every write.
pub const MANAGER: &str = "rivven-operator";

/// The API for a manifest's kind in its namespace.
pub(crate) fn api_of(client: &Client, manifest: &Value) -> Result<Api<DynamicObject>, StepError> {
    let text = |pointer: &str| {
        manifest
            .pointer(pointer)
            .and_then(Value::as_str)
            .unwrap_or_default()
    };
    let (group, version) = text("/apiVersion")
        .split_once('/')
        .unwrap_or(("", text("/apiVersion")));
    let kind = GroupVersionKind::gvk(group, version, text("/kind"));
    let resource = kube::core::ApiResource::from_gvk(&kind);
    match text("/metadata/namespace") {
        "" => Err(StepError::Internal(
            "a rendered object has no namespace".to_owned(),
        )),
        namespace => Ok(Api::namespaced_with(client.clone(), namespace, &resource)),
    }
}

impl Executor {
    /// Replaces the live object by the desired one, or creates it, and notes what the API server
    /// made of it. Says what was done. A `live` one without uid is what is left of an earlier
    /// object of the name.
    pub(crate) async fn write(
        &self,
        desired: Option<&Value>,
        live: Option<&Value>,
        secret: Option<Value>,
    ) -> StepResult {
        let Some(desired) = desired else {
            return Err(StepError::Internal(
                "the object was not rendered".to_owned(),
            ));
        };
        let is_there = live.is_some_and(|live| !live["metadata"]["uid"].is_null());
        let object = match live {
            Some(live) => merged(desired, live),
            None => stamped(desired),
        };
        let made = if is_there {
            replace(&self.client, object, secret).await?
        } else {
            create(&self.client, object, secret).await?
        };
        let made =
            serde_json::to_value(made).map_err(|error| StepError::Internal(error.to_string()))?;
        written::record(&self.memory, desired, &made);
        let text = |pointer| desired.pointer(pointer).and_then(Value::as_str);
        let [kind, name] = ["/kind", "/metadata/name"].map(|of| text(of).unwrap_or_default());
        let done = match live {
            Some(live) if is_there && compare::was_changed_by_others(desired, live) => {
                "brought back to what is wanted"
            }
            _ if is_there => "updated",
            _ => "created",
        };
        Ok(format!("{kind} {name} {done}"))
    }
}

/// Creates the object. Only if it is absent: `POST`, so that an object somebody else made in the
/// meantime is answered with 409 and stays as it is. `secret` is written with it and is no part of
/// the hash: a digest of a token is nobody's to read.
async fn create(
    client: &Client,
    mut object: Value,
    secret: Option<Value>,
) -> Result<DynamicObject, StepError> {
    if let Some(secret) = secret {
        object["stringData"] = secret;
    }
    let api = api_of(client, &object)?;
    let params = PostParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PostParams::default()
    };
    Ok(api.create(&params, &parse(object)?).await?)
}

/// Replaces the live object. The `resourceVersion` is the one it was compared at: a stale read is
/// answered with 409 and writes nothing. `secret` as in [`create()`].
async fn replace(
    client: &Client,
    mut object: Value,
    secret: Option<Value>,
) -> Result<DynamicObject, StepError> {
    if let Some(secret) = secret {
        object["stringData"] = secret;
    }
    let api = api_of(client, &object)?;
    let object = parse(object)?;
    let params = PostParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PostParams::default()
    };
    Ok(api.replace(&object.name_any(), &params, &object).await?)
}

/// Deletes this very object and no other of its name. A Job stays until its pods are gone: they hold
/// what it writes.
pub(crate) async fn delete(client: &Client, live: &Value, uid: &str) -> Result<(), StepError> {
    let name = live
        .pointer("/metadata/name")
        .and_then(Value::as_str)
        .unwrap_or_default();
    let preconditions = Some(Preconditions {
        uid: Some(uid.to_owned()),
        resource_version: None,
    });
    match api_of(client, live)?
        .delete(
            name,
            &DeleteParams {
                preconditions,
                propagation_policy: (live["kind"] == "Job")
                    .then_some(PropagationPolicy::Foreground),
                ..DeleteParams::default()
            },
        )
        .await
    {
        // Somebody was faster, or the cache does not show yet that it was us.
        Err(kube::Error::Api(status)) if status.code == 404 => {
            Err(StepError::Moved(status.message))
        }
        done => Ok(done.map(drop)?),
    }
}

fn parse(value: Value) -> Result<DynamicObject, StepError> {
    serde_json::from_value(value)
        .map_err(|error| StepError::Internal(format!("a rendered object is malformed: {error}")))
}

/// Bytes of randomness in an admin token.
const TOKEN_BYTES: usize = 32;

/// A new token for the admin API of the brokers, or whatever else nobody is to guess.
pub(crate) fn random_hex() -> Result<String, StepError> {
    use std::fmt::Write;
    let mut bytes = [0_u8; TOKEN_BYTES];
    getrandom::fill(&mut bytes)
        .map_err(|error| StepError::Internal(format!("no randomness: {error}")))?;
    Ok(bytes
        .iter()
        .fold(String::with_capacity(2 * TOKEN_BYTES), |mut hex, byte| {
            let _ = write!(hex, "{byte:02x}");
            hex
        }))
}
