//! What was written and no cache shows yet.

use std::collections::HashMap;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::caches::Caches;

/// How long a write may be missing in a cache. After that, somebody has deleted the object, or a
/// watch is down or behind, as when others write much. Then a change is not held up any longer: the
/// API server refuses what is written from an outdated version.
const SHOWN_WITHIN: Duration = Duration::from_secs(1);

/// The objects, by the uid of their owner.
#[derive(Default)]
pub(crate) struct Unseen(HashMap<String, Vec<Written>>);

/// A write of an object.
struct Written {
    kind: String,
    namespace: String,
    name: String,
    version: u64,
    at: Instant,
}

impl Unseen {
    /// Notes what a write has made. What was made may have other owners besides, who come first.
    pub(crate) fn note(&mut self, desired: &Value, made: &Value) {
        let [owner, kind, name] = whose(desired);
        let text = |field| made["metadata"][field].as_str().unwrap_or_default();
        self.0.entry(owner).or_default().push(Written {
            kind,
            namespace: text("namespace").to_owned(),
            name,
            version: text("resourceVersion").parse().unwrap_or(0),
            at: Instant::now(),
        });
    }

    /// Whether the caches show all that was written for an owner.
    pub(crate) fn is_none_of(&mut self, owner: &str, caches: &Caches) -> bool {
        let Some(written) = self.0.get_mut(owner) else {
            return true;
        };
        written.retain(|written| {
            let seen = caches.version(&written.kind, &written.namespace, &written.name);
            seen.is_some_and(|seen| seen < written.version) && written.at.elapsed() < SHOWN_WITHIN
        });
        let none = written.is_empty();
        if none {
            self.0.remove(owner);
        }
        none
    }

    /// The owner is gone.
    pub(crate) fn forget(&mut self, owner: &str) {
        self.0.remove(owner);
    }
}

/// The uid of its owner, its kind and its name, as the operator wants it: of a live one, others may
/// be the first owner.
pub(crate) fn whose(desired: &Value) -> [String; 3] {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    [
        &desired["metadata"]["ownerReferences"][0]["uid"],
        &desired["kind"],
        &desired["metadata"]["name"],
    ]
    .map(text)
}

/// Changes with everything that is written but a status, where the API server counts that.
pub(crate) fn state(object: &Value) -> Value {
    let metadata = &object["metadata"];
    let counted = if metadata["generation"].is_null() {
        &metadata["resourceVersion"]
    } else {
        &metadata["generation"]
    };
    json!([metadata["uid"], counted])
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
        let (mut unseen, mut caches) = (Unseen::default(), Caches::default());
        let (store, mut shows) = reflector::store::<ConfigMap>();
        caches.config_maps.add(None, store);
        let mut show = |version| {
            let object = serde_json::from_value(map("a", version)).unwrap();
            shows.apply_watcher_event(&watcher::Event::Apply(object));
        };
        show(9);
        assert!(unseen.is_none_of("owner", &caches));
        let mut made = map("a", 10);
        made["metadata"]["ownerReferences"][0]["uid"] = json!("of somebody else");
        unseen.note(&map("a", 9), &made);
        assert!(!unseen.is_none_of("owner", &caches));
        show(10);
        assert!(unseen.is_none_of("owner", &caches));

        // Somebody has deleted it before the watch told of it.
        unseen.note(&map("b", 0), &map("b", 11));
        assert!(!unseen.is_none_of("owner", &caches));
        advance(SHOWN_WITHIN).await;
        assert!(unseen.is_none_of("owner", &caches));

        let mut secret = map("c", 12);
        secret["kind"] = json!("Secret");
        unseen.note(&secret, &secret);
        assert!(
            unseen.is_none_of("owner", &caches),
            "Secrets are not watched"
        );
    }
}
