//! Queries for other custom resources. Each answer says in its type what is unknown, because a namespace that
//! cannot be read, or is no longer watched, must not count as empty.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use kube::core::DeserializeGuard;
use kube::{Resource, ResourceExt};

use super::all::Caches;
use super::cache::Cache;
use super::progress::{Scope, describe_scope};
use crate::annotations::{self, Annotations};
use crate::api::{RivvenCluster, RivvenTopic};
use crate::k8s::changes::Name;
use crate::names;

/// A namespace whose objects of a kind are not known, or all of them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum Unknown {
    #[error("the operator cannot read {}", describe_scope(.0))]
    Unreadable(Scope),
    #[error("the operator does not watch namespace {0}")]
    Unwatched(String),
}

impl Unknown {
    /// `None` stands for all namespaces.
    pub(crate) fn namespace(&self) -> Option<&str> {
        match self {
            Self::Unreadable(scope) => scope.as_deref(),
            Self::Unwatched(namespace) => Some(namespace),
        }
    }

    pub(crate) fn covers(&self, namespace: &str) -> bool {
        self.namespace().is_none_or(|only| only == namespace)
    }

    /// Names the namespace in a message.
    pub(crate) fn place(&self) -> String {
        describe_scope(&self.namespace().map(str::to_owned))
    }
}

/// The objects that were last seen, and where there may be others.
pub(crate) struct Partial<T> {
    pub seen: Vec<T>,
    pub unknown: Vec<Unknown>,
}

type Custom<K> = Arc<DeserializeGuard<K>>;

impl Caches {
    /// Returns a cluster, or `None` if it is known not to exist.
    pub(crate) fn cluster(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Custom<RivvenCluster>>, Unknown> {
        self.ensure_known::<RivvenCluster>(namespace)?;
        Ok(self.clusters.get(namespace, name))
    }

    /// Returns all objects of a kind in one namespace.
    pub(crate) fn all_in<K>(
        &self,
        cache: &Cache<K>,
        namespace: &str,
    ) -> Result<Vec<Arc<K>>, Unknown>
    where
        K: Resource<DynamicType = ()> + Clone + Debug,
    {
        self.ensure_known::<K>(namespace)?;
        Ok(cache.select(namespace, |_| true))
    }

    /// Returns the objects that match `filter`, in the namespaces that a cluster allows.
    pub(crate) fn allowed_on<K>(
        &self,
        cache: &Cache<DeserializeGuard<K>>,
        cluster: &RivvenCluster,
        filter: impl Fn(&K) -> bool,
    ) -> Partial<Custom<K>>
    where
        K: Resource<DynamicType = ()> + Clone + Debug,
    {
        for namespace in allowed_namespaces(cluster) {
            cache.ask_for_all(namespace);
        }
        let matches = |object: &K| {
            allows(
                cluster,
                object.meta().namespace.as_deref().unwrap_or_default(),
            ) && filter(object)
        };
        Partial {
            seen: cache.scan(&|found| found.0.as_ref().is_ok_and(matches)),
            unknown: self.unknown_on::<K>(cluster),
        }
    }

    /// Returns the namespace and name of each `RivvenTopic` that refers to a cluster, even if it may not.
    pub(crate) fn topics_of(&self, cluster: &RivvenCluster) -> Partial<Name> {
        let namespace = cluster.namespace().unwrap_or_default();
        Partial {
            seen: self.topic_names.of(Some((&namespace, &cluster.name_any()))),
            unknown: self.unknown_on::<RivvenTopic>(cluster),
        }
    }

    /// Yields the cached topics of a cluster, for a mere warning. A live read does not confirm them, so no step
    /// waits for them.
    pub(crate) fn last_seen_topics(
        &self,
        cluster: (&str, &str),
    ) -> impl Iterator<Item = RivvenTopic> {
        let topics = self.topics.without_overlay();
        let names = self.topic_names.unconfirmed().of(Some(cluster)).into_iter();
        names.filter_map(move |(namespace, name)| topics.get(&namespace, &name)?.unpack().ok())
    }

    /// Returns where objects of a kind may refer to a cluster without being seen.
    pub(crate) fn unknown_on<K: Resource<DynamicType = ()>>(
        &self,
        cluster: &RivvenCluster,
    ) -> Vec<Unknown> {
        let mut stale = self.progress.stale_scopes::<K>();
        stale.retain(|scope| scope.as_ref().is_none_or(|only| allows(cluster, only)));
        let unwatched = self
            .unwatched_users(cluster)
            .into_iter()
            .map(Unknown::Unwatched);
        stale
            .into_iter()
            .map(Unknown::Unreadable)
            .chain(unwatched)
            .collect()
    }

    /// Returns the namespaces that had objects on a cluster, may still have them, and are not watched. Other
    /// unwatched ones do not count, because `*` would then stop retention for ever.
    pub(crate) fn unwatched_users(&self, cluster: &RivvenCluster) -> BTreeSet<String> {
        let mut recorded = recorded_users(cluster);
        recorded.retain(|it| allows(cluster, it) && !self.progress.is_watched(it));
        recorded
    }

    fn ensure_known<K: Resource<DynamicType = ()>>(&self, namespace: &str) -> Result<(), Unknown> {
        if !self.progress.is_watched(namespace) {
            return Err(Unknown::Unwatched(namespace.to_owned()));
        }
        let stale = self.progress.stale_in::<K>(namespace);
        stale.map_or(Ok(()), |scope| Err(Unknown::Unreadable(scope)))
    }
}

/// Returns the other namespaces that have objects on a cluster, as it has recorded them.
pub(crate) fn recorded_users(cluster: &RivvenCluster) -> BTreeSet<String> {
    let text = cluster.annotations().load(annotations::USED_BY);
    let namespaces = text.into_iter().flat_map(|it| it.split(','));
    namespaces
        .map(str::trim)
        .filter(|it| !it.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Returns whether objects in `namespace` may refer to a cluster.
pub(crate) fn allows(cluster: &RivvenCluster, namespace: &str) -> bool {
    allowed_namespaces(cluster).any(|allowed| allowed.is_none_or(|only| only == namespace))
}

/// Yields the cluster's own namespace and those that it allows. `None` stands for all.
pub(super) fn allowed_namespaces(cluster: &RivvenCluster) -> impl Iterator<Item = Option<&str>> {
    let all = cluster
        .metadata
        .namespace
        .iter()
        .chain(&cluster.spec.allowed_namespaces);
    all.map(|it| (it != names::EVERY_NAMESPACE).then_some(it.as_str()))
}
