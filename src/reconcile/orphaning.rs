//! Recognizes a deletion with `--cascade=orphan`. Kubernetes removes the finalizer that shows it within moments,
//! often before a reconcile has begun.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::reconciler::Reconciler;
use crate::k8s::key::ObjectKey;
use crate::memory::Memory;
use crate::observer::Observer;

/// Must see every version of an object that its watch reports.
pub(crate) fn check_finalizers(memory: &Memory, meta: &ObjectMeta) {
    if meta.finalizers.iter().flatten().any(|it| it == "orphan") {
        remember(memory, meta);
    }
}

/// If the operator has missed the finalizer, a ConfigMap without an owner is the only sign. Pods are none,
/// because the operator orphans them itself during an expansion.
pub(super) fn check<K: Reconciler>(observer: &Observer, object: &K) {
    let meta = object.meta();
    if meta.deletion_timestamp.is_none() {
        return;
    }
    check_finalizers(&observer.memory, meta);
    let key = ObjectKey::of_meta(meta);
    let map =
        K::config_map(key.name).and_then(|it| observer.caches.config_maps.get(key.namespace, &it));
    if map.is_some_and(|it| {
        it.metadata
            .owner_references
            .as_ref()
            .is_none_or(Vec::is_empty)
    }) {
        remember(&observer.memory, meta);
    }
}

fn remember(memory: &Memory, meta: &ObjectMeta) {
    if meta.deletion_timestamp.is_some() {
        let uid = ObjectKey::of_meta(meta).uid;
        memory.update(uid, |state| state.is_orphaning = true);
    }
}

pub(super) fn is_orphaning(memory: &Memory, uid: &str) -> bool {
    memory.get(uid, |state| Some(state.is_orphaning)) == Some(true)
}

/// Returns whether the watch has yet to report that an object is being deleted. The deletion waits for that
/// event, because the `newer` version may have lost the finalizer already.
pub(super) fn is_unreported(cached: &ObjectMeta, newer: &ObjectMeta) -> bool {
    cached.deletion_timestamp.is_none() && newer.deletion_timestamp.is_some()
}
