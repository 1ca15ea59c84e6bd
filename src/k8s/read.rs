//! Reads objects by name, from the API server.

use std::fmt::Debug;

use kube::core::{DeserializeGuard, NamespaceResourceScope};
use kube::{Api, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::caches::Cache;
use super::caches::shallow::Each;
use super::error::ObserveError;
use super::key::identity;
use crate::observer::Observer;

/// An object by name: from the cache or, as the watches show only objects with the operator's
/// labels and a foreign one need not have them, from the API server.
pub(crate) async fn cached_or_read<K>(
    observer: &Observer,
    cache: &Cache<K>,
    namespace: &str,
    name: &str,
) -> Result<Option<Value>, ObserveError>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + Debug
        + DeserializeOwned
        + Serialize,
{
    if let Some(found) = cache.get(namespace, name) {
        return value(found.as_ref()).map(Some);
    }
    let found = read_named::<K>(observer, namespace, name).await?;
    found.as_ref().map(value).transpose()
}

/// The object as the API server has it now, if it still exists.
pub(crate) async fn read_latest<K>(
    observer: &Observer,
    object: &K,
) -> Result<Option<K>, ObserveError>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + Debug
        + DeserializeOwned,
{
    let [namespace, name, _] = identity(object.meta());
    let found = read_named::<Each<DeserializeGuard<K>>>(observer, namespace, name).await?;
    // Of one that cannot be read any more, the watch tells.
    Ok(found.and_then(|Each(found)| found.0.ok()))
}

/// Where workers and their ledger are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// In the caches. Each of them may show a past of its own.
    Cached,
    /// At the API server.
    Newest,
}

pub(crate) fn value<K: Serialize + Resource>(object: &K) -> Result<Value, ObserveError> {
    serde_json::to_value(object).map_err(|error| ObserveError::Internal(error.to_string()))
}

/// One object by name, from the API server. `None`: there is none.
pub(crate) async fn read_named<K>(
    observer: &Observer,
    namespace: &str,
    name: &str,
) -> Result<Option<K>, ObserveError>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + Debug
        + DeserializeOwned,
{
    let api = Api::<K>::namespaced(observer.client.clone(), namespace);
    api.get_opt(name)
        .await
        .map_err(ObserveError::reading(&K::kind(&()), namespace, name))
}
