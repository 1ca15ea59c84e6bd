//! Reads objects by name, from the API server.

use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::api::{DynamicObject, GetParams};
use kube::core::{ApiResource, DeserializeGuard, GroupVersionKind, Request};
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::caches::Caches;
use super::caches::shallow::Each;
use super::error::ObserveError;
use super::key::{Namespaced, ObjectKey};
use super::read_cache::{Key, ReadCache, memory_of};
use super::{compare, failed_read, object, read_once};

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
        let (kind, path) = (K::kind(&()), K::url_path(&(), Some(namespace)));
        let read = async {
            match self.text(path, name).await {
                Err(kube::Error::Api(status)) if status.is_not_found() => Ok(None),
                found => found.map(Some),
            }
        };
        let found = read_once::answer([&kind, namespace, name], read).await;
        found
            .and_then(|text| text.as_deref().map(parse).transpose())
            .map_err(|error| failure(&kind, namespace, name, error))
    }

    async fn text(&self, path: String, name: &str) -> kube::Result<String> {
        let request = Request::new(path).get(name, &GetParams::default());
        let request = request.map_err(kube::Error::BuildRequest)?;
        self.client.request_text(request).await
    }

    /// Returns the `resourceVersion` of a Secret, at most `max_age` old. `None`: it does not exist.
    pub(crate) async fn secret_version(
        &self,
        namespace: &str,
        name: &str,
        max_age: Duration,
    ) -> Result<Option<String>, ObserveError> {
        let key = version_key(namespace, name);
        if let Some(version) = self.cache.newer_than(&key, max_age) {
            return Ok(Some(version));
        }
        let read = async {
            let found = self.api::<Secret>(namespace).get_metadata_opt(name).await?;
            Ok(found.map(|secret| secret.metadata.resource_version.unwrap_or_default()))
        };
        let found = read_once::answer(["version of a Secret", namespace, name], read).await;
        let version = found.map_err(|error| failure("Secret", namespace, name, error))?;
        self.record_secret_version(namespace, name, version.as_deref());
        Ok(version)
    }

    /// Records the `resourceVersion` of a Secret that was read just now.
    pub(crate) fn record_secret_version(&self, namespace: &str, name: &str, version: Option<&str>) {
        let key = version_key(namespace, name);
        match version {
            Some(version) => self.cache.insert(key, version.to_owned(), 0),
            None => self.cache.remove(&key),
        }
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
        let read = self.text_of_kind(kind, namespace, name);
        let found = read_once::answer([kind, namespace, name], read).await?;
        let object = found.as_deref().map(parse::<DynamicObject>).transpose();
        let object = object.map_err(|error| failure(kind, namespace, name, error))?;
        Ok(object.map(|it| json!(it)))
    }

    async fn text_of_kind(
        &self,
        kind: &'static str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<String>, ObserveError> {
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
        let path = DynamicObject::url_path(&resource, Some(namespace));
        match self.text(path, name).await {
            Ok(found) => Ok(Some(found)),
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

fn version_key(namespace: &str, secret: &str) -> Key {
    Key::shared(namespace, format!("metadata of {secret}"))
}

fn parse<K: DeserializeOwned>(text: &str) -> kube::Result<K> {
    serde_json::from_str(text).map_err(kube::Error::SerdeError)
}

fn failure(kind: &str, namespace: &str, name: &str, error: kube::Error) -> ObserveError {
    let error = ObserveError::reading(kind, namespace, name)(error);
    failed_read::record(&error);
    error
}
