//! The watches of one scope. Each fills a cache, and those of objects that the operator made wake
//! whom a change concerns.

use std::fmt::Debug;
use std::sync::Arc;

use futures::stream::{BoxStream, select_all};
use futures::{Stream, StreamExt, TryStreamExt};
use kube::core::NamespaceResourceScope;
use kube::runtime::reflector::{ObjectRef, Store, store};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;

use super::triggers::{
    AclChanges, Backup, Cluster, ClusterChanges, Connect, Owners, Restore, Topic, WokenOwners,
};
use crate::k8s::caches::lean::Lean;
use crate::k8s::caches::progress::Progress;
use crate::k8s::caches::shallow::{Each, Shallow};
use crate::k8s::caches::{Cache, Caches};
use crate::names;

/// A namespace, or all of them.
#[derive(Clone, Debug)]
pub struct Scope(pub Option<String>);

/// The watch of one of the custom resources.
pub(super) struct Watch<K: Resource<DynamicType = ()> + Clone + 'static> {
    pub(super) store: Store<K>,
    pub(super) events: BoxStream<'static, watcher::Result<watcher::Event<K>>>,
}

/// The watches of one scope.
pub(super) struct Watches {
    pub(super) clusters: Watch<Cluster>,
    pub(super) topics: Watch<Topic>,
    pub(super) connects: Watch<Connect>,
    pub(super) backups: Watch<Backup>,
    pub(super) restores: Watch<Restore>,
    /// The watches of objects that the operator made. They never end, and while they are polled,
    /// each change wakes the object's owner.
    pub(super) made: BoxStream<'static, ()>,
    /// The owners that are woken.
    pub(super) woken: WokenOwners,
}

impl Watches {
    /// Opens the watches of a scope, which fill `caches`.
    pub(super) fn open(
        client: &Client,
        scope: &Scope,
        caches: &mut Caches,
        (clusters, acls): (&ClusterChanges, &AclChanges),
    ) -> Self {
        let (owners, woken) = Owners::new();
        let (clusters, acls) = (clusters.clone(), acls.clone());
        let open = Opening {
            client,
            scope,
            progress: caches.progress.clone(),
            owners,
        };
        let made = [
            open.made(&mut caches.stateful_sets, |_| {}),
            open.made(&mut caches.services, |_| {}),
            open.made(&mut caches.config_maps, move |map| acls.written(map)),
            open.made(&mut caches.deployments, |_| {}),
            open.made(&mut caches.jobs, |_| {}),
            open.made(&mut caches.cron_jobs, |_| {}),
            open.made(&mut caches.budgets, |_| {}),
            open.made(&mut caches.policies, |_| {}),
            open.made(&mut caches.ingresses, |_| {}),
            open.made(&mut caches.claims, |_| {}),
            open.made(&mut caches.pods, move |pod| clusters.pod(pod)),
        ];
        Self {
            clusters: open.custom(&mut caches.clusters),
            topics: open.custom(&mut caches.topics),
            connects: open.custom(&mut caches.connects),
            backups: open.custom(&mut caches.backups),
            restores: open.custom(&mut caches.restores),
            made: select_all(made).boxed(),
            woken,
        }
    }
}

struct Opening<'a> {
    client: &'a Client,
    scope: &'a Scope,
    progress: Progress,
    owners: Owners,
}

impl Opening<'_> {
    fn api<K>(&self) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        match &self.scope.0 {
            Some(namespace) => Api::namespaced(self.client.clone(), namespace),
            None => Api::all(self.client.clone()),
        }
    }

    /// Watches one of the custom resources. What people write may be anything, so each object is
    /// read by itself.
    fn custom<K>(&self, cache: &mut Cache<K>) -> Watch<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + Debug
            + From<Shallow>
            + Send
            + Sync
            + 'static,
    {
        let events = watcher(self.api::<Each<K>>(), watcher::Config::default()).map_ok(Each::of);
        let (store, events) = fill(events, self.progress.one_more(&self.scope.0));
        cache.add(self.scope.0.clone(), store.clone());
        Watch {
            store: store.clone(),
            events: with_losses(store, events).boxed(),
        }
    }

    /// Watches objects that the operator made, by their label. A change wakes the owner; `also` is
    /// told of it as well.
    fn made<K>(
        &self,
        cache: &mut Cache<K>,
        also: impl Fn(&K) + Send + 'static,
    ) -> BoxStream<'static, ()>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + Debug
            + DeserializeOwned
            + Lean
            + Send
            + Sync
            + 'static,
    {
        let (key, value) = names::MANAGED_BY;
        let config = watcher::Config::default().labels(&format!("{key}={value}"));
        let events = watcher(self.api::<K>(), config).modify(K::lean);
        let (store, events) = fill(events, self.progress.one_more(&self.scope.0));
        cache.add(self.scope.0.clone(), store);
        let owners = self.owners.clone();
        let tell = move |change: Result<K, watcher::Error>| {
            if let Ok(object) = change {
                also(&object);
                owners.wake(&object);
            }
        };
        events.touched_objects().map(tell).boxed()
    }
}

/// Fills a cache. `told` hears of everything that the watch brings, when it stands in the cache.
fn fill<K>(
    events: impl Stream<Item = watcher::Result<watcher::Event<K>>> + Send,
    told: impl FnMut(&watcher::Result<watcher::Event<K>>) + Send,
) -> (
    Store<K>,
    impl Stream<Item = watcher::Result<watcher::Event<K>>> + Send,
)
where
    K: Resource<DynamicType = ()> + Clone + Debug + Send + Sync + 'static,
{
    let (reader, writer) = store();
    let events = events.default_backoff().reflect(writer);
    (reader, events.inspect(told))
}

/// Tells of what was deleted while the watch was down as of any other deletion: a new listing only
/// shows what is there.
fn with_losses<K>(
    reader: Store<K>,
    events: impl Stream<Item = Result<watcher::Event<K>, watcher::Error>> + Send,
) -> impl Stream<Item = Result<watcher::Event<K>, watcher::Error>> + Send
where
    K: Resource<DynamicType = ()> + Clone + Send + Sync + 'static,
{
    let mut before = Vec::new();
    events.flat_map(move |event| {
        let mut lost = Vec::new();
        match &event {
            // The cache is as it was until the listing is whole.
            Ok(watcher::Event::Init) => before = reader.state(),
            Ok(watcher::Event::InitDone) => {
                lost = std::mem::take(&mut before);
                lost.retain(|object| reader.get(&ObjectRef::from_obj(object.as_ref())).is_none());
            }
            _ => {}
        }
        let lost = lost
            .into_iter()
            .map(|object| Ok(watcher::Event::Delete(Arc::unwrap_or_clone(object))));
        futures::stream::iter(std::iter::once(event).chain(lost).collect::<Vec<_>>())
    })
}
