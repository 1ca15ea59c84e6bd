//! The watches of one scope. Each fills a cache, and a change of an owned object triggers its
//! owner.

use std::sync::Arc;

use futures::channel::mpsc::{UnboundedSender, unbounded};
use futures::stream::{BoxStream, SelectAll};
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::runtime::reflector::{Store, store};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Client, Resource};
use serde::Serialize;

use super::events::{Events, stored, watch};
use super::triggers::{Triggers, owner};
use crate::k8s::caches::lean::{Lean, name_and_version, outline};
use crate::k8s::caches::packed::Packed;
use crate::k8s::caches::packed_store::PackedStore;
use crate::k8s::caches::progress::Progress;
use crate::k8s::caches::shallow::Each;
use crate::k8s::caches::{Cache, Caches};
use crate::k8s::changes::{Name, Trigger};
use crate::k8s::key::Namespaced;
use crate::names;
use crate::reconcile::{Cached, Reconciler};

/// A page is parsed whole before its objects are stripped and packed, and all kinds are listed at once.
const OWNED_PAGE_SIZE: u32 = 50;

/// A namespace, or all of them.
#[derive(Clone, Debug)]
pub struct Scope(pub Option<String>);

/// The watch of a custom resource.
pub(super) struct Watch<C: Cached> {
    pub(super) store: Store<C>,
    pub(super) events: Events<C>,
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
        // The kinds that every cluster has are compressed, except its ConfigMap: each topic with
        // ACLs reads that, and it grows with their number.
        all.packed(&mut caches.stateful_sets, name_and_version, |_| {});
        all.packed(&mut caches.services, name_and_version, |_| {});
        all.parsed(&mut caches.config_maps, move |map| maps.on_config_map(map));
        all.parsed(&mut caches.deployments, |_| {});
        all.parsed(&mut caches.jobs, |_| {});
        all.parsed(&mut caches.cron_jobs, |_| {});
        all.packed(&mut caches.budgets, name_and_version, |_| {});
        all.packed(&mut caches.policies, name_and_version, |_| {});
        all.parsed(&mut caches.ingresses, |_| {});
        all.packed(&mut caches.claims, outline, |_| {});
        all.packed(&mut caches.pods, outline, move |pod| pods.on_pod(pod));
        all
    }

    /// Watches a custom resource. Each object is parsed by itself, because any may be malformed.
    pub(super) fn custom<C: Cached>(&mut self, cache: &mut Cache<C>) -> Watch<C> {
        let reporter = self.progress.reporter::<C>(&self.namespace);
        let config = watcher::Config::default();
        let events = watch(
            &self.client,
            self.namespace.as_deref(),
            config,
            reporter.clone(),
        );
        let (store, mut writer) = store();
        cache.add(self.namespace.clone(), store.clone());
        let contents = store.clone();
        let events = stored(
            events.map_ok(Each::of),
            move |event| writer.apply_watcher_event(event),
            move || contents.state(),
            C::clone,
        );
        let mut triggers = Vec::new();
        if let Some(label) = C::Kind::OWNER_LABEL {
            let (sender, owners) = unbounded();
            self.owners.push((label, sender));
            triggers.push(owners.boxed());
        }
        Watch {
            events: events.inspect(move |event| reporter.event(event)).boxed(),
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

    /// Watches an owned kind, and caches its objects parsed.
    fn parsed<K>(&mut self, cache: &mut Cache<K>, on_change: impl Fn(&K) + Send + 'static)
    where
        K: Namespaced + Lean + Send + Sync + 'static,
    {
        let (reader, mut writer) = store();
        cache.add(self.namespace.clone(), reader.clone());
        // The writer stores a clone, whose lists have no spare capacity.
        self.owned(
            move |event| writer.apply_watcher_event(event),
            move || reader.state(),
            K::clone,
            on_change,
        );
    }

    /// Watches an owned kind, and caches its objects compressed. `select_by` returns the metadata
    /// that [`Cache::select_by_metadata`] sees.
    fn packed<K>(
        &mut self,
        cache: &mut Cache<K>,
        select_by: fn(&ObjectMeta) -> ObjectMeta,
        on_change: impl Fn(&K) + Send + 'static,
    ) where
        K: Namespaced + Lean + Serialize + Send + Sync + 'static,
    {
        let (reader, writer) = PackedStore::with_writer(select_by);
        cache.add_packed(self.namespace.clone(), reader.clone());
        let contents = move || reader.select(None, &|_| true);
        self.owned(writer, contents, Packed::parse, on_change);
    }

    /// Stores each event before it counts as progress or triggers an owner.
    fn owned<K, Stored: Resource + Send + Sync + 'static>(
        &mut self,
        write: impl FnMut(&watcher::Event<K>) + Send + 'static,
        contents: impl Fn() -> Vec<Arc<Stored>> + Send + 'static,
        unpack: fn(&Stored) -> K,
        on_change: impl Fn(&K) + Send + 'static,
    ) where
        K: Namespaced + Lean + Send + Sync + 'static,
    {
        let (key, value) = names::MANAGED_BY;
        let config = watcher::Config::default()
            .labels(&format!("{key}={value}"))
            .page_size(OWNED_PAGE_SIZE);
        let reporter = self.progress.reporter::<K>(&self.namespace);
        let events = watch(
            &self.client,
            self.namespace.as_deref(),
            config,
            reporter.clone(),
        );
        let events = stored(events.modify(K::lean), write, contents, unpack);
        let changes = events.filter_map(move |event| {
            reporter.event(&event);
            std::future::ready(match event {
                Ok(watcher::Event::Apply(mut object) | watcher::Event::Delete(mut object)) => {
                    on_change(&object);
                    Some(std::mem::take(object.meta_mut()))
                }
                _ => None,
            })
        });
        self.owned.push(changes.boxed());
    }
}
