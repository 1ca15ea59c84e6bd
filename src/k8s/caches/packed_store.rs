//! The compressed objects of one watch. kube's own store has no index, so each reconcile of a
//! cluster would scan the pods, claims and Services of all namespaces.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use kube::runtime::watcher::Event;
use parking_lot::RwLock;
use serde::Serialize;

use super::packed::Packed;
use crate::k8s::key::ObjectKey;

/// The objects by namespace and name.
type Index<K> = BTreeMap<String, BTreeMap<String, Arc<Packed<K>>>>;

/// Clones share their objects.
#[derive(Clone)]
pub(crate) struct PackedStore<K>(Arc<RwLock<Index<K>>>);

impl<K: Resource<DynamicType = ()>> PackedStore<K> {
    /// Returns a store, and the function that applies the events of a watch to it. `select_by` returns
    /// the metadata that [`Self::select`] sees.
    pub(crate) fn with_writer(
        select_by: fn(&ObjectMeta) -> ObjectMeta,
    ) -> (Self, impl FnMut(&Event<K>))
    where
        K: Serialize,
    {
        let current = Arc::new(RwLock::new(Index::new()));
        let store = Self(Arc::clone(&current));
        // Readers see the old objects until a new list is complete.
        let mut listed = Index::new();
        let pack = move |object: &K| Packed::of(object, select_by(object.meta()));
        let writer = move |event: &Event<K>| match event {
            Event::Apply(object) => insert(pack(object), &mut current.write()),
            Event::Delete(object) => remove(ObjectKey::of(object), &mut current.write()),
            Event::Init => listed.clear(),
            Event::InitApply(object) => insert(pack(object), &mut listed),
            Event::InitDone => *current.write() = std::mem::take(&mut listed),
        };
        (store, writer)
    }

    pub(super) fn get(&self, namespace: &str, name: &str) -> Option<Arc<Packed<K>>> {
        self.0.read().get(namespace)?.get(name).cloned()
    }

    /// Returns the matching objects of one namespace, or of all.
    pub(crate) fn select(
        &self,
        namespace: Option<&str>,
        filter: &dyn Fn(&ObjectMeta) -> bool,
    ) -> Vec<Arc<Packed<K>>> {
        let index = self.0.read();
        let namespaces = match namespace {
            Some(only) => Vec::from_iter(index.get(only)),
            None => index.values().collect(),
        };
        let objects = namespaces.into_iter().flat_map(BTreeMap::values);
        objects.filter(|it| filter(it.meta())).cloned().collect()
    }
}

fn insert<K: Resource<DynamicType = ()>>(object: Packed<K>, index: &mut Index<K>) {
    let key = ObjectKey::of(&object);
    let objects = index.entry(key.namespace.to_owned()).or_default();
    objects.insert(key.name.to_owned(), Arc::new(object));
}

fn remove<K>(key: ObjectKey<'_>, index: &mut Index<K>) {
    if let Some(objects) = index.get_mut(key.namespace) {
        objects.remove(key.name);
        if objects.is_empty() {
            index.remove(key.namespace);
        }
    }
}
