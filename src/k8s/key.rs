//! Namespace, name and uid of an object as one value, so that none of them is passed for another.

use std::fmt::Debug;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use kube::core::NamespaceResourceScope;
use serde::de::DeserializeOwned;

use super::read_cache::Key;
use crate::api::{RivvenCluster, RivvenConnect};

/// A cluster, by what tells it from all others.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterKey<'a> {
    /// `metadata.namespace`
    pub(crate) namespace: &'a str,
    /// `metadata.name`
    pub(crate) name: &'a str,
    /// `metadata.uid`
    pub(crate) uid: &'a str,
}

/// A connect, by what tells it from all others.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectKey<'a> {
    /// `metadata.namespace`
    pub(crate) namespace: &'a str,
    /// `metadata.name`
    pub(crate) name: &'a str,
    /// `metadata.uid`
    pub(crate) uid: &'a str,
}

impl<'a> ClusterKey<'a> {
    pub(crate) fn cache_key(self, what: impl Into<String>) -> Key {
        Key::owned(self.namespace, self.uid, what)
    }

    pub(crate) fn of(cluster: &'a RivvenCluster) -> Self {
        let [namespace, name, uid] = identity(&cluster.metadata);
        Self {
            namespace,
            name,
            uid,
        }
    }
}

impl<'a> ConnectKey<'a> {
    pub(crate) fn cache_key(self, what: impl Into<String>) -> Key {
        Key::owned(self.namespace, self.uid, what)
    }

    pub(crate) fn of(connect: &'a RivvenConnect) -> Self {
        let [namespace, name, uid] = identity(&connect.metadata);
        Self {
            namespace,
            name,
            uid,
        }
    }
}

/// Namespace, name and uid.
pub(crate) fn identity(meta: &ObjectMeta) -> [&str; 3] {
    [&meta.namespace, &meta.name, &meta.uid].map(|part| part.as_deref().unwrap_or_default())
}

/// A namespaced kind that can be read from the API server.
pub(crate) trait Namespaced:
    Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned
{
}

impl<K> Namespaced for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned
{
}
