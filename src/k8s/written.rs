//! Tracks our writes: whether they are cached yet, and were mutated on admission.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;
use tokio::time::Instant;

use super::caches::Caches;
use super::key::ObjectKey;
use super::{compare, object};
use crate::memory::{Memory, PendingWrite};

/// The time to wait for a write to reach the cache. After that, the object was deleted or the watch
/// is down or lagging. Proceeding is safe, because the API server rejects stale writes.
const CACHE_TIMEOUT: Duration = Duration::from_secs(1);

/// Records the newest version that we have written of a custom resource.
pub(crate) fn record_version(memory: &Memory, written: &ObjectMeta) {
    let uid = ObjectKey::of_meta(written).uid;
    memory.update_last_write(uid, |last| {
        last.version = last.version.max(version(written));
    });
}

pub(crate) fn version(meta: &ObjectMeta) -> Option<u64> {
    meta.resource_version.as_ref()?.parse().ok()
}

/// Records the API server's response to a write of an owned object.
pub(crate) fn record(memory: &Memory, desired: &Value, written: &Value) {
    let (owner, [kind, name]) = identify(desired);
    let stored = object::metadata(written);
    let is_mutated = !compare::is_current(desired, written);
    memory.update(&owner, |state| {
        state.pending_writes.push(PendingWrite {
            kind: kind.clone(),
            namespace: stored.namespace.clone().unwrap_or_default(),
            name: name.clone(),
            stale_versions: 0..version(&stored).unwrap_or(0),
            at: Instant::now(),
        });
        if is_mutated {
            state.mutated.insert([kind, name], revision(&stored));
        } else {
            state.mutated.remove(&[kind, name]);
        }
    });
}

/// An object that a step is about to change, and its cached version. The response to a deletion or an eviction has
/// no version to wait for.
pub(crate) struct Change(PendingWrite);

impl Change {
    /// Returns `None` if the kind is not watched.
    pub(crate) fn of(caches: &Caches, kind: &str, namespace: &str, name: String) -> Option<Self> {
        let version = caches.version(kind, namespace, &name)?;
        Some(Self(PendingWrite {
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name,
            stale_versions: version..version + 1,
            at: Instant::now(),
        }))
    }

    /// Records that the step has succeeded.
    pub(crate) fn record(mut self, memory: &Memory, owner: &str) {
        self.0.at = Instant::now();
        memory.update(owner, |state| state.pending_writes.push(self.0));
    }
}

/// Returns whether the caches have all our writes for an owner. Closes the race between a write and
/// its watch event: a decision from the old object would repeat the write until the event arrives.
pub(crate) fn are_cached(memory: &Memory, caches: &Caches, owner: &str) -> bool {
    let is_pending = |write: &PendingWrite| {
        let version = caches.version(&write.kind, &write.namespace, &write.name);
        version.is_some_and(|it| write.stale_versions.contains(&it))
            && write.at.elapsed() < CACHE_TIMEOUT
    };
    let pending = memory.get(owner, |state| {
        state.pending_writes.retain(is_pending);
        state.pending_writes.shrink_to_fit();
        state.pending_writes.first().map(|write| write.at)
    });
    pending.is_none()
}

/// Returns whether a live object differs only by a mutation that the next write would get again.
pub(crate) fn is_mutated(memory: &Memory, desired: &Value, live: &Value) -> bool {
    let (owner, object) = identify(desired);
    let mutated = memory.get(&owner, |state| state.mutated.get(&object).cloned());
    mutated == Some(revision(&object::metadata(live))) && compare::was_written(desired, live)
}

/// Returns the owner's uid, the kind and the name. A live object may list another owner first.
fn identify(desired: &Value) -> (String, [String; 2]) {
    let metadata = object::metadata(desired);
    let owner = metadata.owner_references.into_iter().flatten().next();
    let kind = object::kind(desired).to_owned();
    (
        owner.unwrap_or_default().uid,
        [kind, metadata.name.unwrap_or_default()],
    )
}

/// Returns the uid and the generation, which ignores status writes, or else the resource version.
fn revision(meta: &ObjectMeta) -> [Option<String>; 2] {
    let generation = meta.generation.map(|it| it.to_string());
    [
        meta.uid.clone(),
        generation.or_else(|| meta.resource_version.clone()),
    ]
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use k8s_openapi::api::core::v1::ConfigMap;
    use kube::runtime::{reflector, watcher};
    use serde_json::json;
    use tokio::time::advance;

    use super::*;

    fn map(name: &str, version: u64) -> Value {
        let owner = json!([{ "apiVersion": "v1", "kind": "K", "name": "o", "uid": "owner" }]);
        json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": { "namespace": "n", "name": name, "resourceVersion": version.to_string(), "ownerReferences": owner },
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_is_awaited_until_the_cache_shows_it_or_cannot() {
        let (memory, mut caches) = (Memory::default(), Caches::default());
        let (store, mut writer) = reflector::store::<ConfigMap>();
        caches.config_maps.add(None, store);
        let mut show = |version| {
            let object = serde_json::from_value(map("a", version)).unwrap();
            writer.apply_watcher_event(&watcher::Event::Apply(object));
        };
        show(9);
        assert!(are_cached(&memory, &caches, "owner"));
        let mut stored = map("a", 10);
        stored["metadata"]["ownerReferences"][0]["uid"] = json!("of somebody else");
        record(&memory, &map("a", 9), &stored);
        assert!(!are_cached(&memory, &caches, "owner"));
        show(10);
        assert!(are_cached(&memory, &caches, "owner"));

        // The object was deleted before the watch reported it.
        record(&memory, &map("b", 0), &map("b", 11));
        assert!(!are_cached(&memory, &caches, "owner"));
        advance(CACHE_TIMEOUT).await;
        assert!(are_cached(&memory, &caches, "owner"));

        let mut secret = map("c", 12);
        secret["kind"] = json!("Secret");
        record(&memory, &secret, &secret);
        assert!(
            are_cached(&memory, &caches, "owner"),
            "Secrets are not watched"
        );
    }
}
