//! The cache of one kind, whose objects are kept parsed or compressed.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Resource, ResourceExt};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::overlay::Overlay;
use super::packed::Packed;
use super::packed_store::PackedStore;
use super::recent::Recent;
use crate::k8s::changes::{Name, name_of};
use crate::k8s::key::Namespaced;

/// The cache of one kind over all watched namespaces.
#[derive(Clone)]
pub struct Cache<K>
where
    K: Resource<DynamicType = ()> + Clone + 'static,
{
    scopes: Vec<Scope<K>>,
    recent: Arc<Recent<K>>,
    /// Set during a live read.
    pub(super) overlay: Option<Arc<Mutex<Overlay<K>>>>,
}

#[derive(Clone)]
struct Scope<K: Resource<DynamicType = ()> + Clone + 'static> {
    /// `None`: every namespace.
    namespace: Option<String>,
    objects: Objects<K>,
}

#[derive(Clone)]
enum Objects<K: Resource<DynamicType = ()> + Clone + 'static> {
    Parsed(Store<K>),
    /// The function is [`Packed::parse`], whose bound the methods of [`Cache`] do not have.
    Packed(PackedStore<K>, fn(&Packed<K>) -> K),
}

impl<K> Default for Cache<K>
where
    K: Resource<DynamicType = ()> + Clone + 'static,
{
    fn default() -> Self {
        Self {
            scopes: Vec::new(),
            recent: Arc::new(Recent::new()),
            overlay: None,
        }
    }
}

impl<K> Cache<K>
where
    K: Resource<DynamicType = ()> + Clone + Debug + 'static,
    <K as Resource>::DynamicType: Eq + Hash + Clone,
{
    /// Adds the store of one watch.
    pub fn add(&mut self, namespace: Option<String>, store: Store<K>) {
        let objects = Objects::Parsed(store);
        self.scopes.push(Scope { namespace, objects });
    }

    /// Adds the store of a watch that compresses its objects.
    pub(crate) fn add_packed(&mut self, namespace: Option<String>, store: PackedStore<K>)
    where
        K: DeserializeOwned,
    {
        let objects = Objects::Packed(store, Packed::parse);
        self.scopes.push(Scope { namespace, objects });
    }

    /// Returns an object by name.
    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        if let Some(mut overlay) = self.overlay.as_deref().map(Mutex::lock) {
            let name = (namespace.to_owned(), name.to_owned());
            overlay.ask_for(&name);
            if let Some(live) = overlay.objects.get(&name) {
                return live.clone();
            }
        }
        self.last_seen(namespace, name)
    }

    /// Returns an object as its watch has last reported it. A live read does not confirm the answer.
    pub(crate) fn last_seen(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        self.in_namespace(namespace)
            .find_map(|objects| match objects {
                Objects::Parsed(store) => get(store, namespace, name),
                Objects::Packed(store, parse) => {
                    Some(self.recent.unpack(store.get(namespace, name)?, *parse))
                }
            })
    }

    /// Returns the objects of a namespace that match `filter`. It unpacks all that are compressed.
    pub fn select(&self, namespace: &str, filter: impl Fn(&K) -> bool) -> Vec<Arc<K>> {
        let mut found = self.select_by_metadata(namespace, |_| true);
        found.retain(|object| filter(object));
        found
    }

    /// Like [`Self::select`], but unpacks only the objects that match. Of a compressed object,
    /// `filter` sees the name, and of a pod or claim also the operator's labels and the owner.
    pub(crate) fn select_by_metadata(
        &self,
        namespace: &str,
        filter: impl Fn(&ObjectMeta) -> bool,
    ) -> Vec<Arc<K>> {
        self.ask_for_all(Some(namespace));
        let cached = self
            .in_namespace(namespace)
            .flat_map(|objects| self.select_in(objects, Some(namespace), &filter));
        self.corrected(cached.collect(), &|object| {
            object.meta().namespace.as_deref() == Some(namespace) && filter(object.meta())
        })
    }

    /// Returns the objects of all watched namespaces that match `filter`, by a full scan.
    pub fn select_all(&self, filter: impl Fn(&K) -> bool) -> Vec<Arc<K>> {
        self.ask_for_all(None);
        self.scan(&filter)
    }

    /// Like [`Self::select_all`], for a caller that has asked for the namespaces that `filter` accepts.
    pub(super) fn scan(&self, filter: &dyn Fn(&K) -> bool) -> Vec<Arc<K>> {
        let cached = self
            .scopes
            .iter()
            .flat_map(|scope| self.select_in(&scope.objects, None, &|_| true))
            .filter(|object| filter(object));
        self.corrected(cached.collect(), filter)
    }

    /// Makes a live read list one namespace, or all that are watched.
    pub(super) fn ask_for_all(&self, namespace: Option<&str>) {
        let Some(mut overlay) = self.overlay.as_deref().map(Mutex::lock) else {
            return;
        };
        if namespace.is_some() {
            return overlay.ask_for_all(namespace);
        }
        for scope in &self.scopes {
            overlay.ask_for_all(scope.namespace.as_deref());
        }
    }

    /// Replaces the cached objects by those that a live read has found.
    fn corrected(&self, mut found: Vec<Arc<K>>, filter: &dyn Fn(&K) -> bool) -> Vec<Arc<K>> {
        if let Some(overlay) = &self.overlay {
            // A copy, because `filter` may query this cache.
            let live = overlay.lock().objects.clone();
            found.retain(|object| !live.contains_key(&name_of(object.meta())));
            found.extend(live.into_values().flatten().filter(|it| filter(it)));
            found.sort_by_cached_key(|object| name_of(object.meta()));
        }
        found
    }

    /// Returns the `resourceVersion` of each cached object in one namespace, or in all.
    pub(super) fn versions(&self, namespace: Option<&str>) -> BTreeMap<Name, Option<String>> {
        let entry = |meta: &ObjectMeta| (name_of(meta), meta.resource_version.clone());
        let mut versions = BTreeMap::new();
        for Scope { objects, .. } in &self.scopes {
            if let Objects::Packed(store, _) = objects {
                let all = store.select(namespace, &|_| true);
                versions.extend(all.iter().map(|it| entry(it.meta())));
            } else {
                let all = self.select_in(objects, namespace, &|_| true);
                versions.extend(all.iter().map(|it| entry(it.meta())));
            }
        }
        versions
    }

    pub(super) fn without_overlay(&self) -> Self {
        Self {
            overlay: None,
            ..self.clone()
        }
    }

    /// Returns a view of this cache for one live read.
    pub(super) fn with_overlay(&self) -> Self {
        Self {
            overlay: Some(Arc::default()),
            ..self.clone()
        }
    }

    /// Counts the objects that were last seen. A live read does not confirm the number.
    pub(crate) fn count(&self) -> usize {
        let counts = self.scopes.iter().map(|scope| match &scope.objects {
            Objects::Parsed(store) => store.len(),
            Objects::Packed(store, _) => store.select(None, &|_| true).len(),
        });
        counts.sum()
    }

    pub(super) fn uids(&self) -> Vec<String> {
        let all = self.select_all(|_| true);
        all.iter().filter_map(|object| object.uid()).collect()
    }

    fn in_namespace<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Objects<K>> {
        let covers = move |scope: &&Scope<K>| {
            let only = scope.namespace.as_deref();
            only.is_none_or(|only| only == namespace)
        };
        let scopes = self.scopes.iter().filter(covers);
        scopes.map(|scope| &scope.objects)
    }

    fn select_in(
        &self,
        objects: &Objects<K>,
        namespace: Option<&str>,
        filter: &dyn Fn(&ObjectMeta) -> bool,
    ) -> Vec<Arc<K>> {
        match objects {
            Objects::Parsed(store) => store.state_filter(|object| {
                let meta = object.meta();
                (namespace.is_none() || meta.namespace.as_deref() == namespace) && filter(meta)
            }),
            Objects::Packed(store, parse) => {
                let found = store.select(namespace, filter).into_iter();
                found.map(|it| self.recent.unpack(it, *parse)).collect()
            }
        }
    }
}

fn get<K>(store: &Store<K>, namespace: &str, name: &str) -> Option<Arc<K>>
where
    K: Resource<DynamicType = ()> + Clone + 'static,
{
    store.get(&ObjectRef::new(name).within(namespace))
}

/// The cache of any kind that the operator creates.
pub(super) trait AnyCache {
    fn json(&self, namespace: &str, name: &str) -> Option<Value>;
    fn version(&self, namespace: &str, name: &str) -> Option<u64>;
}

impl<K: Namespaced + Serialize> AnyCache for Cache<K> {
    fn json(&self, namespace: &str, name: &str) -> Option<Value> {
        if self.overlay.is_some() {
            return Some(json!(*self.get(namespace, name)?));
        }
        self.in_namespace(namespace)
            .find_map(|objects| match objects {
                Objects::Parsed(store) => Some(json!(*get(store, namespace, name)?)),
                Objects::Packed(store, _) => Some(store.get(namespace, name)?.parse()),
            })
    }

    fn version(&self, namespace: &str, name: &str) -> Option<u64> {
        let version = self
            .in_namespace(namespace)
            .find_map(|objects| match objects {
                Objects::Parsed(store) => get(store, namespace, name)?.resource_version(),
                Objects::Packed(store, _) => store.get(namespace, name)?.resource_version(),
            });
        version?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use k8s_openapi::api::core::v1::Pod;
    use kube::runtime::reflector::store;
    use kube::runtime::watcher::Event;

    use super::*;
    use crate::k8s::caches::lean::outline;
    use crate::k8s::ownership::has_label;
    use crate::names;

    fn pod(namespace: &str, cluster: &str) -> Pod {
        serde_json::from_value(json!({
            "metadata": {
                "namespace": namespace, "name": cluster, "resourceVersion": "7",
                "creationTimestamp": "2026-01-02T03:04:05Z",
                "labels": { names::CLUSTER: cluster }, "annotations": { "rivven.io/users-hash": "hash" },
            },
            "status": { "podIP": "10.0.0.1" },
        }))
        .unwrap()
    }

    #[test]
    fn an_unpacked_object_is_shared_until_it_changes_or_a_list_lacks_it() {
        let (store, mut write) = PackedStore::with_writer(outline);
        let mut cache = Cache::default();
        cache.add_packed(None, store);
        write(&Event::Apply(pod("n", "x")));
        let first = cache.get("n", "x").unwrap();
        assert!(Arc::ptr_eq(&first, &cache.get("n", "x").unwrap()));

        write(&Event::Apply(Pod {
            status: None,
            ..pod("n", "x")
        }));
        assert_eq!(cache.get("n", "x").unwrap().status, None);

        write(&Event::Init);
        write(&Event::InitApply(pod("n", "y")));
        assert!(cache.get("n", "x").is_some() && cache.get("n", "y").is_none());
        write(&Event::InitDone);
        assert!(cache.get("n", "x").is_none() && cache.get("n", "y").is_some());
        write(&Event::Delete(pod("n", "y")));
        assert_eq!(cache.get("n", "y"), None);
    }

    #[test]
    fn a_compressed_cache_answers_like_a_parsed_one() {
        let (plain, mut plain_writer) = store();
        let (packed, mut write) = PackedStore::with_writer(outline);
        for pod in [pod("n", "x"), pod("n", "y"), pod("other", "x")] {
            write(&Event::Apply(pod.clone()));
            plain_writer.apply_watcher_event(&Event::Apply(pod));
        }
        let mut caches = [Cache::default(), Cache::default()];
        caches[0].add(None, plain);
        caches[1].add_packed(None, packed);

        let only = [Arc::new(pod("n", "x"))];
        for cache in caches {
            assert_eq!(cache.get("n", "x").as_slice(), only);
            assert_eq!(cache.get("n", "z"), None);
            assert_eq!(cache.json("n", "x"), Some(json!(pod("n", "x"))));
            assert_eq!(cache.version("n", "x"), Some(7));
            let is_x = |meta: &ObjectMeta| has_label(meta, names::CLUSTER, "x");
            assert_eq!(cache.select_by_metadata("n", is_x), only);
            assert_eq!(cache.select("n", |pod| pod.status.is_some()).len(), 2);
            assert_eq!(cache.select_all(|pod| is_x(&pod.metadata)).len(), 2);
        }
    }
}
