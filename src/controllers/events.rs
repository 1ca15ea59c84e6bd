//! The events of one watch. It reports each renewal, lists again after an outage, and turns each list into the
//! changes that the cache had missed.

use std::collections::HashMap;
use std::sync::Arc;

use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, Resource};

use crate::k8s::backoff::WatchBackoff;
use crate::k8s::caches::progress::{RENEWAL_SECONDS, Reporter};
use crate::k8s::key::{Namespaced, ObjectKey};
use crate::k8s::written::version;

pub(super) type Events<K> = BoxStream<'static, watcher::Result<Event<K>>>;

/// Lists and watches a kind in one namespace, or in all.
pub(super) fn watch<K: Namespaced + Send + 'static>(
    client: &Client,
    namespace: Option<&str>,
    config: watcher::Config,
    reporter: Reporter,
) -> Events<K> {
    let backoff = WatchBackoff::default();
    let client = backoff.client(client.clone(), move || reporter.renewed());
    let api = match namespace {
        Some(namespace) => Api::namespaced(client, namespace),
        None => Api::all(client),
    };
    let config = config.timeout(RENEWAL_SECONDS);
    let start = move || watcher(api.clone(), config.clone()).boxed();
    let events = stream::unfold((start(), start), |(mut events, start)| async move {
        let event = events.next().await?;
        if event.as_ref().is_err_and(is_outage) {
            events = start();
        }
        Some((event, (events, start)))
    });
    backoff.delay(events.boxed())
}

/// During an outage etcd may be restored, and a watch from a version that it no longer has would stay silent.
/// A broken connection is no outage, and an API server that limits our rate must not get lists as well.
fn is_outage(error: &watcher::Error) -> bool {
    use watcher::Error::{WatchError, WatchFailed, WatchStartFailed};
    match error {
        WatchStartFailed(kube::Error::Api(status))
        | WatchFailed(kube::Error::Api(status))
        | WatchError(status) => status.code != 429,
        WatchStartFailed(_) => true,
        _ => false,
    }
}

/// Writes each event to a store, and then passes it on.
///
/// A store keeps its old objects until a list is complete, so `InitApply` must trigger nothing. Instead,
/// `InitDone` is preceded by a `Delete` or an `Apply` for each object that the list has changed.
pub(super) fn stored<K, Stored>(
    events: impl Stream<Item = watcher::Result<Event<K>>> + Send + 'static,
    mut write: impl FnMut(&Event<K>) + Send + 'static,
    contents: impl Fn() -> Vec<Arc<Stored>> + Send + 'static,
    unpack: fn(&Stored) -> K,
) -> Events<K>
where
    K: Send + 'static,
    Stored: Resource + Send + Sync + 'static,
{
    let events = events.flat_map(move |event| {
        let before = matches!(event, Ok(Event::InitDone)).then(&contents);
        if let Ok(event) = &event {
            write(event);
        }
        let Difference { deleted, applied } = match before {
            Some(before) => Difference::between(&before, contents()),
            None => Difference::between(&[], Vec::new()),
        };
        let deleted = deleted
            .into_iter()
            .map(move |it| Event::Delete(unpack(&it)));
        let applied = applied.into_iter().map(move |it| Event::Apply(unpack(&it)));
        stream::iter(deleted.chain(applied).map(Ok).chain([event]))
    });
    events.boxed()
}

struct Difference<K> {
    deleted: Vec<Arc<K>>,
    applied: Vec<Arc<K>>,
}

impl<K: Resource> Difference<K> {
    /// An object that has gone back in time counts as replaced, so that our later writes to it are forgotten.
    fn between(before: &[Arc<K>], after: Vec<Arc<K>>) -> Self {
        let mut deleted: HashMap<&str, &Arc<K>> =
            before.iter().map(|it| (uid(&**it), it)).collect();
        let mut applied = after;
        applied.retain(|new| {
            let Some(old) = deleted.get(uid(&**new)).copied() else {
                return true;
            };
            if version(old.meta()) <= version(new.meta()) {
                deleted.remove(uid(&**new));
            }
            old.meta().resource_version != new.meta().resource_version
        });
        // A store has the order of a hash, and objects are reconciled in the order of the list.
        applied.sort_by(|one, other| ObjectKey::of(&**one).cmp(&ObjectKey::of(&**other)));
        let deleted = deleted.into_values().cloned().collect();
        Self { deleted, applied }
    }
}

fn uid(object: &impl Resource) -> &str {
    object.meta().uid.as_deref().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use kube::ResourceExt;
    use kube::runtime::reflector::store;
    use serde_json::json;

    use super::*;

    fn list(pods: &[(&str, &str, u32)]) -> Vec<Event<Pod>> {
        let listed = pods.iter().map(|(name, uid, version)| {
            let metadata =
                json!({ "name": name, "uid": uid, "resourceVersion": version.to_string() });
            Event::InitApply(serde_json::from_value(json!({ "metadata": metadata })).unwrap())
        });
        [Event::Init]
            .into_iter()
            .chain(listed)
            .chain([Event::InitDone])
            .collect()
    }

    #[tokio::test]
    async fn a_new_list_yields_what_differs_once_the_store_has_it() {
        let (reader, mut writer) = store();
        let before = [
            ("same", "a", 5),
            ("edited", "b", 5),
            ("gone", "c", 5),
            ("replaced", "d", 5),
            ("restored", "e", 5),
        ];
        let after = [
            ("same", "a", 5),
            ("edited", "b", 6),
            ("new", "f", 7),
            ("replaced", "g", 8),
            ("restored", "e", 4),
        ];
        for event in list(&before) {
            writer.apply_watcher_event(&event);
        }
        let contents = reader.clone();
        let mut events = stored(
            stream::iter(list(&after)).map(Ok),
            move |event| writer.apply_watcher_event(event),
            move || contents.state(),
            Pod::clone,
        );
        let (mut deleted, mut applied) = (Vec::new(), Vec::new());
        while let Some(event) = events.next().await {
            match event.unwrap() {
                Event::Delete(pod) => deleted.push(pod.name_any()),
                Event::Apply(pod) => {
                    assert!(reader.find(|it| *it == pod).is_some());
                    applied.push(pod.name_any());
                }
                _ => {}
            }
        }
        deleted.sort();
        assert_eq!(deleted, ["gone", "replaced", "restored"]);
        assert_eq!(applied, ["edited", "new", "replaced", "restored"]);
    }
}
