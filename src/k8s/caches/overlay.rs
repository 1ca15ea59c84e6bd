//! What a [live read](super::live) lays over the cache of one kind: the queries that it was asked, and the
//! objects that the API server has answered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::progress::Scope;
use crate::k8s::changes::Name;

/// Objects by name, and all objects of namespaces.
#[derive(Clone, Default)]
pub(super) struct Queries {
    pub names: BTreeSet<Name>,
    pub lists: BTreeSet<Scope>,
}

impl Queries {
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty() && self.lists.is_empty()
    }

    pub(super) fn lists_namespace(&self, namespace: Option<&str>) -> bool {
        let covers = |scope: &Scope| scope.is_none() || scope.as_deref() == namespace;
        self.lists.iter().any(covers)
    }
}

pub(super) struct Overlay<K> {
    /// What only the cache has answered so far.
    open: Queries,
    taken: Queries,
    /// These replace the cached objects. `None`: the object does not exist.
    pub objects: BTreeMap<Name, Option<Arc<K>>>,
}

impl<K> Default for Overlay<K> {
    fn default() -> Self {
        Self {
            open: Queries::default(),
            taken: Queries::default(),
            objects: BTreeMap::new(),
        }
    }
}

impl<K> Overlay<K> {
    pub(super) fn ask_for(&mut self, name: &Name) {
        if !self.taken.names.contains(name) && !self.taken.lists_namespace(Some(&name.0)) {
            self.open.names.insert(name.clone());
        }
    }

    pub(super) fn ask_for_all(&mut self, namespace: Option<&str>) {
        if !self.taken.lists_namespace(namespace) {
            self.open.lists.insert(namespace.map(str::to_owned));
        }
    }

    /// Returns the open queries, which the caller then puts to the API server.
    pub(super) fn take_open(&mut self) -> Queries {
        let open = std::mem::take(&mut self.open);
        self.taken.names.extend(open.names.iter().cloned());
        self.taken.lists.extend(open.lists.iter().cloned());
        open
    }
}
