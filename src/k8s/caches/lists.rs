//! Reads what a cache has missed, for a [live read](super::live).
//!
//! A list has only metadata, and the few objects that differ from the cache are then read by name. A long list
//! serves everybody who had asked before it began. Otherwise deleting thousands of topics would take quadratic
//! time.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kube::api::{DynamicObject, GetParams, ListParams};
use kube::core::{ApiResource, Request};
use kube::{Api, Client, Resource};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::progress::Scope;
use crate::k8s::changes::{Name, name_of};
use crate::k8s::error::ObserveError;
use crate::k8s::read_once;

const PAGE_SIZE: u32 = 200;
/// A list of more objects than this is shared.
const LONG_LIST: usize = 100;
/// No pause between two lists is longer.
const LONGEST_PAUSE: Duration = Duration::from_mins(1);
/// What was read is used for this long. It counts from the end of the read, so that a slow one is of use too.
pub(crate) const MAX_AGE: Duration = Duration::from_secs(10);

/// Objects as JSON. `None`: the object does not exist.
pub(super) type Objects = BTreeMap<Name, Option<String>>;
/// The `resourceVersion` of each cached object.
pub(super) type Versions = BTreeMap<Name, Option<String>>;

/// Why a live read has no result.
#[derive(Debug)]
pub(crate) enum Unconfirmed {
    /// It needs a long list, and the next one is due after this time.
    Deferred(Duration),
    Failed(ObserveError),
}

impl From<ObserveError> for Unconfirmed {
    fn from(error: ObserveError) -> Self {
        Self::Failed(error)
    }
}

/// Who reads, which decides the pause between two long lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Purpose {
    /// A person waits for a step, so the pause is a millisecond for each object.
    Step,
    /// Records expire all the time, so the pause is a minute.
    Retention,
    /// Retention repeats its read while it deletes. There is no pause, because it would start over after
    /// one, and might never reach its last topics.
    Renewal,
}

impl Purpose {
    fn pause_after(self, list: &List) -> Duration {
        match self {
            Self::Step => Duration::from_millis(list.length as u64).min(LONGEST_PAUSE),
            Self::Retention => LONGEST_PAUSE,
            Self::Renewal => Duration::ZERO,
        }
    }

    /// How long a deferred reader can take to return. Retention first asks the broker about each partition.
    fn ticket_lifetime(self) -> Duration {
        match self {
            Self::Step => LONGEST_PAUSE * 2,
            Self::Retention | Self::Renewal => Duration::from_hours(1),
        }
    }
}

/// Orders readers and lists. A clock cannot, because two of them may have the same time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket(u64);

/// One kind on the API server.
pub(super) struct Source<'a> {
    pub client: &'a Client,
    pub resource: ApiResource,
    /// The label selector of its watch.
    pub selector: Option<String>,
}

impl Source<'_> {
    pub(super) async fn get(
        &self,
        names: impl IntoIterator<Item = Name>,
    ) -> Result<Objects, ObserveError> {
        let mut objects = Objects::new();
        for (namespace, name) in names {
            let key = [self.resource.kind.as_str(), &namespace, &name];
            let found = read_once::answer(key, self.text(&namespace, &name)).await;
            let found = found.map_err(ObserveError::reading(
                &self.resource.kind,
                &namespace,
                &name,
            ))?;
            objects.insert((namespace, name), found);
        }
        Ok(objects)
    }

    async fn text(&self, namespace: &str, name: &str) -> kube::Result<Option<String>> {
        let path = DynamicObject::url_path(&self.resource, Some(namespace));
        // No object has a name that cannot be a part of a path.
        let Ok(request) = Request::new(path).get(name, &GetParams::default()) else {
            return Ok(None);
        };
        unless_missing(self.client.request_text(request).await)
    }

    /// Returns the objects of a scope that differ from the `cached` ones.
    async fn differing(
        &self,
        scope: Option<&str>,
        mut cached: Versions,
    ) -> Result<Objects, ObserveError> {
        let api: Api<DynamicObject> = match scope {
            Some(namespace) => Api::namespaced_with(self.client.clone(), namespace, &self.resource),
            None => Api::all_with(self.client.clone(), &self.resource),
        };
        let mut params = ListParams::default().limit(PAGE_SIZE);
        params.label_selector.clone_from(&self.selector);
        let mut changed = Vec::new();
        loop {
            let page = unless_missing(api.list_metadata(&params).await);
            let failed = ObserveError::reading(&self.resource.kind, scope.unwrap_or("*"), "*");
            let Some(page) = page.map_err(failed)? else {
                break;
            };
            for object in page.items {
                let name = name_of(&object.metadata);
                if cached.remove(&name) != Some(object.metadata.resource_version) {
                    changed.push(name);
                }
            }
            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                break;
            }
        }
        let mut objects = self.get(changed).await?;
        objects.extend(cached.into_keys().map(|deleted| (deleted, None)));
        Ok(objects)
    }
}

/// The object is missing, or its kind is and so has no objects.
fn unless_missing<T>(response: kube::Result<T>) -> kube::Result<Option<T>> {
    match response {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
        response => response.map(Some),
    }
}

struct List {
    ticket: Ticket,
    began: Instant,
    length: usize,
    differing: Objects,
    ended: Instant,
}

/// The lock is held during a list, so that only one runs.
type LastList = Arc<tokio::sync::Mutex<Option<List>>>;

/// The last long list of each kind and scope, and who waits for the next.
#[derive(Default)]
pub(crate) struct SharedLists {
    tickets: AtomicU64,
    last: Mutex<HashMap<(String, Scope), LastList>>,
    /// By the uid of the reconciled object, with the time at which it was deferred.
    deferred: Mutex<HashMap<(String, Purpose), (Ticket, Instant)>>,
}

impl SharedLists {
    /// A reader that was deferred keeps its ticket, so that the next list serves it.
    pub(super) fn ticket_of(&self, uid: &str, purpose: Purpose) -> Ticket {
        let kept = self.deferred.lock().remove(&(uid.to_owned(), purpose));
        let kept = kept.filter(|(_, since)| since.elapsed() < purpose.ticket_lifetime());
        kept.map_or_else(|| self.next_ticket(), |(ticket, _)| ticket)
    }

    pub(super) fn defer(&self, uid: &str, purpose: Purpose, ticket: Ticket) {
        self.deferred
            .lock()
            .insert((uid.to_owned(), purpose), (ticket, Instant::now()));
    }

    /// Forgets the lists and tickets that are too old to be used.
    pub(crate) fn sweep(&self) {
        self.deferred
            .lock()
            .retain(|(_, purpose), (_, since)| since.elapsed() < purpose.ticket_lifetime());
        self.last.lock().retain(|_, last| match last.try_lock() {
            Ok(last) => last
                .as_ref()
                .is_some_and(|it| it.ended.elapsed() < LONGEST_PAUSE),
            Err(_in_use) => true,
        });
    }

    /// Returns the objects that differ from the cache, by a recent list that began after the reader took its ticket.
    pub(super) async fn differing(
        &self,
        source: &Source<'_>,
        scope: Scope,
        (ticket, purpose): (Ticket, Purpose),
        cached: &(dyn Fn(Option<&str>) -> Versions + Sync),
    ) -> Result<Objects, Unconfirmed> {
        let key = (source.resource.kind.clone(), scope.clone());
        let last = Arc::clone(self.last.lock().entry(key).or_default());
        let mut last = last.lock().await;
        match last.as_ref() {
            Some(shared) if shared.ticket < ticket => {
                let wait = purpose
                    .pause_after(shared)
                    .saturating_sub(shared.began.elapsed());
                if !wait.is_zero() {
                    return Err(Unconfirmed::Deferred(wait));
                }
            }
            Some(shared) if shared.ended.elapsed() < MAX_AGE => {
                return Ok(shared.differing.clone());
            }
            // A reader that has waited does not wait again, or the lists of others could starve it.
            _ => {}
        }
        let versions = cached(scope.as_deref());
        let length = versions.len();
        if length <= LONG_LIST {
            drop(last);
            return Ok(source.differing(scope.as_deref(), versions).await?);
        }
        let newest = last.insert(List {
            ticket: self.next_ticket(),
            began: Instant::now(),
            length,
            differing: source.differing(scope.as_deref(), versions).await?,
            ended: Instant::now(),
        });
        Ok(newest.differing.clone())
    }

    fn next_ticket(&self) -> Ticket {
        Ticket(self.tickets.fetch_add(1, Ordering::Relaxed))
    }
}
