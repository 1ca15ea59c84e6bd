//! A live read: caches whose answers the API server has confirmed.
//!
//! The caller observes through [`LiveRead::caches`], which note each query. [`LiveRead::fetch`] puts the new
//! queries to the API server, and the caller observes again, until an observation has made no new query. So no
//! code has to list what a decision depends on, and none can forget a part of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use kube::core::ApiResource;
use kube::{Client, Resource};
use serde::de::DeserializeOwned;

use super::all::Caches;
use super::cache::Cache;
use super::known::allowed_namespaces;
use super::lean::Lean;
use super::lists::{Objects, Purpose, SharedLists, Source, Ticket, Unconfirmed, Versions};
use super::overlay::Queries;
use super::progress::{Progress, Scope};
use super::shallow::Shallow;
use crate::k8s::error::ObserveError;
use crate::k8s::key::{Namespaced, ObjectKey};
use crate::memory::IsStale;
use crate::names;

/// More objects than this of one kind and namespace are listed, and not read by name.
const MAX_BY_NAME: usize = 20;

pub(crate) struct LiveRead<'a> {
    pub caches: Caches,
    kinds: Vec<Box<dyn Kind>>,
    client: &'a Client,
    lists: &'a SharedLists,
    /// The object that is being reconciled.
    subject: ObjectKey<'a>,
    purpose: Purpose,
    ticket: Ticket,
}

impl<'a> LiveRead<'a> {
    pub(crate) fn new(
        watched: &Caches,
        client: &'a Client,
        lists: &'a SharedLists,
        subject: ObjectKey<'a>,
        purpose: Purpose,
    ) -> Self {
        let mut kinds = Kinds::default();
        // Every field is named, so that a new cache does not compile until it is confirmed too.
        let caches = Caches {
            progress: watched.progress.clone(),
            topic_names: watched.topic_names.noting_queries(),
            clusters: kinds.custom(&watched.clusters),
            topics: kinds.custom(&watched.topics),
            connects: kinds.custom(&watched.connects),
            backups: kinds.custom(&watched.backups),
            restores: kinds.custom(&watched.restores),
            users: kinds.custom(&watched.users),
            stateful_sets: kinds.owned(&watched.stateful_sets),
            deployments: kinds.owned(&watched.deployments),
            jobs: kinds.owned(&watched.jobs),
            cron_jobs: kinds.owned(&watched.cron_jobs),
            services: kinds.owned(&watched.services),
            config_maps: kinds.owned(&watched.config_maps),
            budgets: kinds.owned(&watched.budgets),
            policies: kinds.owned(&watched.policies),
            ingresses: kinds.owned(&watched.ingresses),
            pods: kinds.owned(&watched.pods),
            claims: kinds.owned(&watched.claims),
        };
        Self {
            caches,
            kinds: kinds.0,
            client,
            lists,
            subject,
            purpose,
            ticket: lists.ticket_of(subject.uid, purpose),
        }
    }

    /// Puts the new queries to the API server. Returns false if there were none, so that the last observation
    /// is confirmed.
    pub(crate) async fn fetch(&self) -> Result<bool, Unconfirmed> {
        self.ask_for_indexed_topics();
        let subject = (
            self.subject.namespace.to_owned(),
            self.subject.name.to_owned(),
        );
        let (mut reads, mut last_reads) = (Vec::new(), Vec::new());
        for kind in &self.kinds {
            let queries = self.requests(&**kind);
            // The object itself comes last, so that a pause is seen together with what was done after it.
            if queries.names.contains(&subject) {
                last_reads.push(self.fetch_kind(&**kind, queries));
            } else if !queries.is_empty() {
                reads.push(self.fetch_kind(&**kind, queries));
            }
        }
        let has_read = !reads.is_empty() || !last_reads.is_empty();
        // All reads finish, because others may wait for a shared list.
        let mut outcomes = join_all(reads).await;
        outcomes.extend(join_all(last_reads).await);
        let outcome: Result<(), _> = outcomes.into_iter().collect();
        if let Err(Unconfirmed::Deferred(_)) = outcome {
            self.lists
                .defer(self.subject.uid, self.purpose, self.ticket);
        }
        self.index_fetched_topics();
        outcome.map(|()| has_read)
    }

    /// Returns a check for each object in which a cache is behind this read.
    pub(crate) fn stale_objects(&self) -> Vec<IsStale> {
        self.kinds
            .iter()
            .flat_map(|it| it.stale_objects())
            .collect()
    }

    /// Returns the fewest requests that answer the open queries of a kind.
    fn requests(&self, kind: &dyn Kind) -> Queries {
        let Queries {
            mut names,
            mut lists,
        } = kind.take_open();
        // The decision knows that such a namespace is unknown, and one team must not block another.
        let progress = &self.caches.progress;
        let stale = kind.stale_scopes(progress);
        let is_asked = |namespace: &str| {
            let is_stale = stale.iter().any(|it| it.as_deref() == Some(namespace));
            namespace == self.subject.namespace || (progress.is_watched(namespace) && !is_stale)
        };
        names.retain(|(namespace, _)| is_asked(namespace));
        lists.retain(|scope| scope.as_deref().is_none_or(is_asked));

        let mut counts = BTreeMap::<&str, usize>::new();
        for (namespace, _) in &names {
            *counts.entry(namespace).or_default() += 1;
        }
        counts.retain(|_, count| *count > MAX_BY_NAME);
        lists.extend(counts.into_keys().map(|it| Some(it.to_owned())));
        if lists.contains(&None) {
            lists = [None].into();
        }
        let listed = Queries {
            lists,
            ..Queries::default()
        };
        names.retain(|(namespace, _)| !listed.lists_namespace(Some(namespace)));
        Queries { names, ..listed }
    }

    async fn fetch_kind(&self, kind: &dyn Kind, queries: Queries) -> Result<(), Unconfirmed> {
        let source = kind.source(self.client);
        let cached = |namespace: Option<&str>| kind.versions(namespace);
        for scope in queries.lists {
            let reader = (self.ticket, self.purpose);
            kind.store(
                self.lists
                    .differing(&source, scope, reader, &cached)
                    .await?,
            )?;
        }
        Ok(kind.store(source.get(queries.names).await?)?)
    }

    /// The index can lack a topic of any namespace that the cluster allows.
    fn ask_for_indexed_topics(&self) {
        let Caches {
            topic_names,
            topics,
            clusters,
            ..
        } = &self.caches;
        let queried = topic_names.queried.iter().flat_map(|it| it.lock().clone());
        for cluster in queried {
            let Some((namespace, name)) = cluster else {
                topics.ask_for_all(None);
                continue;
            };
            let found = clusters.get(&namespace, &name);
            for allowed in found
                .iter()
                .flat_map(|it| &it.0)
                .flat_map(allowed_namespaces)
            {
                topics.ask_for_all(allowed);
            }
        }
    }

    fn index_fetched_topics(&self) {
        if let Some(overlay) = &self.caches.topics.overlay {
            let overlay = overlay.lock();
            for topic in overlay
                .objects
                .values()
                .flatten()
                .filter_map(|it| it.outline())
            {
                self.caches.topic_names.insert(&topic);
            }
        }
    }
}

impl Caches {
    /// Returns true during a live read, in which nothing that was remembered may stand in for an object.
    pub(crate) const fn is_live(&self) -> bool {
        self.clusters.overlay.is_some()
    }
}

/// The cache of any kind during a live read.
trait Kind: Send + Sync {
    fn source<'a>(&self, client: &'a Client) -> Source<'a>;
    fn stale_scopes(&self, progress: &Progress) -> Vec<Scope>;
    fn take_open(&self) -> Queries;
    fn versions(&self, namespace: Option<&str>) -> Versions;
    fn store(&self, objects: Objects) -> Result<(), ObserveError>;
    fn stale_objects(&self) -> Vec<IsStale>;
}

/// Parses an object as its watch does. `None`: the watch does not select it.
type Parse<K> = fn(&str) -> serde_json::Result<Option<K>>;

struct Watched<K: Namespaced + 'static> {
    cache: Cache<K>,
    selector: Option<String>,
    parse: Parse<K>,
}

impl<K: Namespaced + Send + Sync> Kind for Watched<K> {
    fn source<'a>(&self, client: &'a Client) -> Source<'a> {
        Source {
            client,
            resource: ApiResource::erase::<K>(&()),
            selector: self.selector.clone(),
        }
    }

    fn stale_scopes(&self, progress: &Progress) -> Vec<Scope> {
        progress.stale_scopes::<K>()
    }

    fn take_open(&self) -> Queries {
        let overlay = self.cache.overlay.as_ref();
        overlay.map(|it| it.lock().take_open()).unwrap_or_default()
    }

    fn versions(&self, namespace: Option<&str>) -> Versions {
        self.cache.versions(namespace)
    }

    fn store(&self, objects: Objects) -> Result<(), ObserveError> {
        let Some(overlay) = &self.cache.overlay else {
            return Ok(());
        };
        for (name, text) in objects {
            let object = text.as_deref().map_or(Ok(None), self.parse);
            let failed = ObserveError::reading("object", &name.0, &name.1);
            let object = object.map_err(kube::Error::SerdeError).map_err(failed)?;
            overlay.lock().objects.insert(name, object.map(Arc::new));
        }
        Ok(())
    }

    fn stale_objects(&self) -> Vec<IsStale> {
        let version = |object: Option<Arc<K>>| {
            object?
                .meta()
                .resource_version
                .as_ref()?
                .parse::<u64>()
                .ok()
        };
        let objects = self
            .cache
            .overlay
            .iter()
            .flat_map(|it| it.lock().objects.clone());
        let cache = Arc::new(self.cache.without_overlay());
        let mut checks: Vec<IsStale> = Vec::new();
        for ((namespace, name), live) in objects {
            let cache = Arc::clone(&cache);
            let cached_version = move || version(cache.get(&namespace, &name));
            let known = cached_version();
            if version(live).map_or(known.is_some(), |live| known < Some(live)) {
                checks.push(Arc::new(move || cached_version() == known));
            }
        }
        checks
    }
}

#[derive(Default)]
struct Kinds(Vec<Box<dyn Kind>>);

impl Kinds {
    fn custom<K: Namespaced + From<Shallow> + Send + Sync>(
        &mut self,
        cache: &Cache<K>,
    ) -> Cache<K> {
        self.add(cache, None, |text| {
            Ok(Some(serde_json::from_str::<Shallow>(text)?.into()))
        })
    }

    fn owned<K: Namespaced + Lean + Send + Sync>(&mut self, cache: &Cache<K>) -> Cache<K> {
        let (key, value) = names::MANAGED_BY;
        self.add(cache, Some(format!("{key}={value}")), parse_owned)
    }

    fn add<K: Namespaced + Send + Sync>(
        &mut self,
        cache: &Cache<K>,
        selector: Option<String>,
        parse: Parse<K>,
    ) -> Cache<K> {
        let cache = cache.with_overlay();
        self.0.push(Box::new(Watched {
            cache: cache.clone(),
            selector,
            parse,
        }));
        cache
    }
}

fn parse_owned<K: Resource + DeserializeOwned + Lean>(text: &str) -> serde_json::Result<Option<K>> {
    let mut object: K = serde_json::from_str(text)?;
    let (key, value) = names::MANAGED_BY;
    let label = object.meta().labels.as_ref().and_then(|it| it.get(key));
    let is_selected = label.is_some_and(|it| it == value);
    object.lean();
    Ok(is_selected.then_some(object))
}
