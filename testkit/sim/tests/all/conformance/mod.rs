//! Checks of the Kubernetes behaviour that the operator relies on, for the simulator and a real cluster.
//!
//! [`api`] needs only an API server with the CRD from [`crd`]. [`controllers`] also needs the control
//! plane's controllers, but no node. Both take an existing, empty namespace.

mod controllers;
mod kinds;
mod objects;

use std::fmt::Debug;

use anyhow::{Context, Result, bail};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, GroupVersionKind, Patch, PatchParams, PostParams,
};
use kube::{Client, Error, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub use controllers::controllers;
pub use kinds::{claims, evictions, stateful_set};

/// The custom resource the checks use.
pub fn crd() -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": "probes.conformance.rivven.io" },
        "spec": {
            "group": "conformance.rivven.io", "scope": "Namespaced",
            "names": { "plural": "probes", "singular": "probe", "kind": "Probe", "listKind": "ProbeList" },
            "versions": [{
                "name": "v1", "served": true, "storage": true, "subresources": { "status": {} },
                "schema": { "openAPIV3Schema": {
                    "type": "object", "x-kubernetes-preserve-unknown-fields": true,
                    "properties": { "status": {
                        "type": "object", "x-kubernetes-preserve-unknown-fields": true, "default": { "observedGeneration": -1 },
                    } },
                } },
            }],
        },
    })
}

fn probes(client: &Client, namespace: &str) -> Api<DynamicObject> {
    let kind = GroupVersionKind::gvk("conformance.rivven.io", "v1", "Probe");
    Api::namespaced_with(
        client.clone(),
        namespace,
        &ApiResource::from_gvk_with_plural(&kind, "probes"),
    )
}

fn object<K: DeserializeOwned>(value: Value) -> Result<K> {
    serde_json::from_value(value).context("the check itself is wrong")
}

fn probe(name: &str, size: i64) -> Result<DynamicObject> {
    object(json!({
        "apiVersion": "conformance.rivven.io/v1", "kind": "Probe", "metadata": { "name": name },
        "spec": { "size": size },
    }))
}

fn config(name: &str, app: &str) -> Result<ConfigMap> {
    object(json!({ "metadata": { "name": name, "labels": { "app": app } }, "data": { "k": "v" } }))
}

/// Expects an API error with this code and reason.
fn refused<T: Debug>(result: Result<T, Error>, code: u16, reason: &str) -> Result<()> {
    match result {
        Err(Error::Api(status)) if status.code == code && status.reason == reason => Ok(()),
        other => bail!("wanted {code} {reason}, got {other:?}"),
    }
}

fn invalid<T: Debug>(result: Result<T, Error>) -> Result<()> {
    refused(result, 422, "Invalid")
}

fn conflict<T: Debug>(result: Result<T, Error>) -> Result<()> {
    refused(result, 409, "Conflict")
}

fn not_found<T: Debug>(result: Result<T, Error>) -> Result<()> {
    refused(result, 404, "NotFound")
}

/// Writes with the default parameters.
trait Writes<K> {
    async fn post(&self, object: &K) -> Result<K, Error>;
    async fn put(&self, name: &str, object: &K) -> Result<K, Error>;
    async fn merge(&self, name: &str, patch: &Value) -> Result<K, Error>;
    async fn merge_status(&self, name: &str, patch: &Value) -> Result<K, Error>;
    /// Returns the object if it still exists.
    async fn remove(&self, name: &str) -> Result<Option<K>, Error>;
}

impl<K: Resource + Clone + Debug + Serialize + DeserializeOwned> Writes<K> for Api<K> {
    async fn post(&self, object: &K) -> Result<K, Error> {
        self.create(&PostParams::default(), object).await
    }

    async fn put(&self, name: &str, object: &K) -> Result<K, Error> {
        self.replace(name, &PostParams::default(), object).await
    }

    async fn merge(&self, name: &str, patch: &Value) -> Result<K, Error> {
        self.patch(name, &PatchParams::default(), &Patch::Merge(patch))
            .await
    }

    async fn merge_status(&self, name: &str, patch: &Value) -> Result<K, Error> {
        self.patch_status(name, &PatchParams::default(), &Patch::Merge(patch))
            .await
    }

    async fn remove(&self, name: &str) -> Result<Option<K>, Error> {
        Ok(self.delete(name, &DeleteParams::default()).await?.left())
    }
}

/// All checks of the API server itself.
pub async fn api(client: &Client, namespace: &str) -> Result<()> {
    use kinds::{jobs, others, services, stateful_sets};
    use objects::{creation, deletion, dry_runs, lists, patches, statuses, updates, watches};

    creation(client, namespace).await.context("creation")?;
    dry_runs(client, namespace).await.context("dry runs")?;
    updates(client, namespace).await.context("updates")?;
    statuses(client, namespace).await.context("statuses")?;
    patches(client, namespace).await.context("patches")?;
    deletion(client, namespace).await.context("deletion")?;
    lists(client, namespace).await.context("lists")?;
    watches(client, namespace).await.context("watches")?;
    services(client, namespace).await.context("services")?;
    stateful_sets(client, namespace)
        .await
        .context("stateful sets")?;
    jobs(client, namespace).await.context("jobs")?;
    others(client, namespace).await.context("other kinds")
}
