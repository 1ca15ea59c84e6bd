//! The watches of one scope. Each fills a cache, and a change of an owned object triggers its
//! owner.

use std::fmt::Debug;
use std::sync::Arc;

use futures::channel::mpsc::{UnboundedSender, unbounded};
use futures::stream::{BoxStream, SelectAll};
use futures::{Stream, StreamExt, TryStreamExt};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::runtime::reflector::{ObjectRef, Store, store};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, Resource};

use super::triggers::{Triggers, owner};
use crate::k8s::caches::lean::Lean;
use crate::k8s::caches::progress::Progress;
use crate::k8s::caches::shallow::Each;
use crate::k8s::caches::{Cache, Caches};
use crate::k8s::changes::{Name, Trigger};
use crate::k8s::key::Namespaced;
use crate::names;
use crate::reconcile::{Cached, Reconciler};

/// A namespace, or all of them.
#[derive(Clone, Debug)]
pub struct Scope(pub Option<String>);

/// The watch of a custom resource.
pub(super) struct Watch<C: Cached> {
    pub(super) store: Store<C>,
    pub(super) events: BoxStream<'static, watcher::Result<watcher::Event<C>>>,
    /// Yields the objects to reconcile although they have not changed themselves.
    pub(super) triggers: Vec<Trigger>,
}

/// The watches of one scope.
pub(super) struct Watches {
    client: Client,
    namespace: Option<String>,
    progress: Progress,
    /// Yields the metadata of owned objects that change.
    owned: SelectAll<BoxStream<'static, ObjectMeta>>,
    /// The owner label of each kind, and the channel to its controller.
    owners: Vec<(&'static str, UnboundedSender<Name>)>,
}

impl Watches {
    /// Watches the kinds of objects that the operator creates.
    pub(super) fn new(client: Client, scope: &Scope, caches: &mut Caches, on: &Triggers) -> Self {
        let mut all = Self {
            client,
            namespace: scope.0.clone(),
            progress: caches.progress.clone(),
            owned: SelectAll::new(),
            owners: Vec::new(),
        };
        let (maps, pods) = (on.clone(), on.clone());
        all.owned(&mut caches.stateful_sets, |_| {});
        all.owned(&mut caches.services, |_| {});
        all.owned(&mut caches.config_maps, move |map| maps.on_config_map(map));
        all.owned(&mut caches.deployments, |_| {});
        all.owned(&mut caches.jobs, |_| {});
        all.owned(&mut caches.cron_jobs, |_| {});
        all.owned(&mut caches.budgets, |_| {});
        all.owned(&mut caches.policies, |_| {});
        all.owned(&mut caches.ingresses, |_| {});
        all.owned(&mut caches.claims, |_| {});
        all.owned(&mut caches.pods, move |pod| pods.on_pod(pod));
        all
    }

    /// Watches a custom resource. Each object is parsed by itself, because any may be malformed.
    pub(super) fn custom<C: Cached>(&mut self, cache: &mut Cache<C>) -> Watch<C> {
        let events = watcher(self.api::<Each<C>>(), watcher::Config::default()).map_ok(Each::of);
        let (store, events) = self.fill(cache, events);
        let mut triggers = Vec::new();
        if let Some(label) = C::Kind::OWNER_LABEL {
            let (sender, owners) = unbounded();
            self.owners.push((label, sender));
            triggers.push(owners.boxed());
        }
        Watch {
            events: with_missed_deletes(store.clone(), events).boxed(),
            store,
            triggers,
        }
    }

    /// Polls the watches of owned objects, and triggers their owners. It never returns.
    pub(super) async fn run(mut self) {
        while let Some(meta) = self.owned.next().await {
            for (label, controller) in &self.owners {
                if let Some(owner) = owner(&meta, label) {
                    // It fails only after the controller has stopped.
                    let _ = controller.unbounded_send(owner);
                }
            }
        }
    }

    fn owned<K>(&mut self, cache: &mut Cache<K>, on_change: impl Fn(&K) + Send + 'static)
    where
        K: Namespaced + Lean + Send + Sync + 'static,
    {
        let (key, value) = names::MANAGED_BY;
        let config = watcher::Config::default().labels(&format!("{key}={value}"));
        let events = watcher(self.api(), config).modify(|object: &mut K| {
            object.lean();
            // A parsed list has spare capacity, and its items take kilobytes. A clone has none.
            *object = K::clone(object);
        });
        let (_, events) = self.fill(cache, events);
        let changes = events.touched_objects().filter_map(move |object| {
            let object = object.ok().inspect(&on_change);
            std::future::ready(object.map(|mut object| std::mem::take(object.meta_mut())))
        });
        self.owned.push(changes.boxed());
    }

    /// Adds a store to the cache. The returned stream yields each event once the store has it.
    fn fill<K: Namespaced + Send + Sync>(
        &self,
        cache: &mut Cache<K>,
        events: impl Stream<Item = watcher::Result<watcher::Event<K>>> + Send + 'static,
    ) -> (
        Store<K>,
        BoxStream<'static, watcher::Result<watcher::Event<K>>>,
    ) {
        let (reader, writer) = store();
        cache.add(self.namespace.clone(), reader.clone());
        let events = events.default_backoff().reflect(writer);
        let progress = self.progress.register(&self.namespace);
        (reader, events.inspect(progress).boxed())
    }

    fn api<K: Namespaced>(&self) -> Api<K> {
        match &self.namespace {
            Some(namespace) => Api::namespaced(self.client.clone(), namespace),
            None => Api::all(self.client.clone()),
        }
    }
}

/// Adds `Delete` events for objects deleted while the watch was down. A relist does not report
/// them.
fn with_missed_deletes<K>(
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
            // The store keeps its old content until the list is complete.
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
