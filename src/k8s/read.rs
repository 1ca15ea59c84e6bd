//! Reads objects by name, from the API server.

use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::api::DynamicObject;
use kube::core::{ApiResource, DeserializeGuard, GroupVersionKind};
use kube::{Api, Client};
use serde_json::{Value, json};

use super::caches::Caches;
use super::caches::shallow::Each;
use super::error::ObserveError;
use super::key::{Namespaced, ObjectKey};
use super::read_cache::{Key, ReadCache, memory_of};
use super::{compare, failed_read, object};

/// Reads objects that the caches lack. The watches select by the operator's label, which a foreign
/// object with a conflicting name need not have.
#[derive(Clone)]
pub(crate) struct Reader {
    pub client: Client,
    pub cache: ReadCache,
    /// The program only plans, and reads neither Secrets nor Events.
    pub plan_only: bool,
}

impl Reader {
    pub(crate) fn api<K: Namespaced>(&self, namespace: &str) -> Api<K> {
        Api::namespaced(self.client.clone(), namespace)
    }

    pub(crate) async fn get<K: Namespaced>(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<K>, ObserveError> {
        let found = self.api(namespace).get_opt(name).await;
        found.map_err(|error| failure(&K::kind(&()), namespace, name, error))
    }

    /// Returns the `resourceVersion` of a Secret, at most `max_age` old. `None`: it does not exist.
    pub(crate) async fn secret_version(
        &self,
        namespace: &str,
        name: &str,
        max_age: Duration,
    ) -> Result<Option<String>, ObserveError> {
        let key = Key::shared(namespace, format!("metadata of {name}"));
        if let Some(version) = self.cache.newer_than(&key, max_age) {
            return Ok(Some(version));
        }
        let found = self.api::<Secret>(namespace).get_metadata_opt(name).await;
        let found = found.map_err(|error| failure("Secret", namespace, name, error))?;
        let version = found.map(|secret| secret.metadata.resource_version.unwrap_or_default());
        match &version {
            Some(version) => self.cache.insert(key, version.clone(), 0),
            None => self.cache.remove(&key),
        }
        Ok(version)
    }

    /// Returns the current version of a custom resource, unless it is gone or malformed.
    pub(crate) async fn latest<K: Namespaced>(&self, of: &K) -> Result<Option<K>, ObserveError> {
        let key = ObjectKey::of(of);
        let found: Option<Each<DeserializeGuard<K>>> = self.get(key.namespace, key.name).await?;
        Ok(found.and_then(|Each(found)| found.0.ok()))
    }

    /// Returns an owned object from its cache, or else from the API server.
    pub(crate) async fn owned(
        &self,
        caches: &Caches,
        kind: &'static str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Value>, ObserveError> {
        match caches.json(kind, namespace, name) {
            None => self.json(kind, namespace, name).await,
            found => Ok(found),
        }
    }

    /// Returns a cert-manager Certificate. The kind is not watched, so one that is as `desired` is cached.
    pub(crate) async fn certificate(
        &self,
        owner: ObjectKey<'_>,
        desired: &Value,
    ) -> Result<Option<Value>, ObserveError> {
        let (key, is_current) = (owner.cache_key("Certificate"), |live: &Value| {
            compare::is_current(desired, live)
        });
        if let Some(live) = self.cache.get::<Value>(&key).filter(is_current) {
            return Ok(Some(live));
        }
        self.cache.remove(&key);
        let name = object::metadata(desired).name.unwrap_or_default();
        let live = self.json("Certificate", owner.namespace, &name).await?;
        if let Some(live) = live.as_ref().filter(|live| is_current(live)) {
            self.cache.insert(key, live.clone(), memory_of(live));
        }
        Ok(live)
    }

    /// Returns an owned object from the API server.
    pub(crate) async fn json(
        &self,
        kind: &'static str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Value>, ObserveError> {
        let group = match kind {
            "StatefulSet" | "Deployment" => "apps",
            "Job" | "CronJob" => "batch",
            "PodDisruptionBudget" => "policy",
            "NetworkPolicy" | "Ingress" => "networking.k8s.io",
            "Certificate" => "cert-manager.io",
            "ServiceMonitor" => "monitoring.coreos.com",
            _ => "",
        };
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind));
        let api = Api::<DynamicObject>::namespaced_with(self.client.clone(), namespace, &resource);
        match api.get(name).await {
            Ok(found) => Ok(Some(json!(found))),
            Err(kube::Error::Api(status)) if status.code == 404 => {
                // The response names the missing object only if its kind is installed.
                if status.details.is_some_and(|of| !of.name.is_empty()) {
                    return Ok(None);
                }
                let group = group.to_owned();
                Err(ObserveError::NoSuchKind { group, kind })
            }
            Err(error) => Err(failure(kind, namespace, name, error)),
        }
    }
}

fn failure(kind: &str, namespace: &str, name: &str, error: kube::Error) -> ObserveError {
    let error = ObserveError::reading(kind, namespace, name)(error);
    failed_read::record(&error);
    error
}
