//! Tracks which watches have synced and which are failing. A cache miss means nothing before sync.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use kube::Resource;
use kube::runtime::watcher;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::errors::cause;

/// A watch is failing after this long without a response, or at once if it is refused.
const TIMEOUT: Duration = Duration::from_mins(1);

/// A recovered watch is silent until something changes, so it counts as recovered this long after
/// its last error. The watcher backs off for up to a minute, and then waits for a response.
const RECOVERY: Duration = Duration::from_mins(3);

/// Kinds that the CRDs and RBAC of an earlier release lack. The other kinds work without them.
const OPTIONAL: [&str; 4] = ["RivvenBackup", "RivvenRestore", "RivvenUser", "CronJob"];

/// A namespace, or all of them.
pub type Scope = Option<String>;

/// The sync state of all watches. Cheap to clone.
#[derive(Clone)]
pub struct Progress(watch::Sender<Vec<Watch>>);

struct Watch {
    scope: Scope,
    kind: String,
    listed: bool,
    /// The last error, until an event shows that the watch has recovered.
    failure: Option<Failure>,
}

struct Failure {
    since: Instant,
    last: Instant,
    refused: bool,
    why: String,
}

/// The kinds that cannot be read in one scope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable {
    /// A namespace, or all of them.
    pub scope: Scope,
    /// The kinds.
    pub kinds: Vec<String>,
    /// True if no kind of the scope can be read.
    entirely: bool,
    /// True if all these kinds synced earlier, so that their caches are stale, not empty.
    listed: bool,
    /// True if the API server refused the request.
    refused: bool,
    /// The error of the first kind.
    why: String,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.entirely {
            write!(f, "{} of ", self.kinds.join(", "))?;
        }
        let consequence = if self.listed {
            "changes there are not seen"
        } else {
            "nothing there is reconciled"
        };
        write!(
            f,
            "{} cannot be read, and {consequence}: {}",
            describe_scope(&self.scope),
            self.why
        )?;
        match &self.scope {
            _ if !self.refused => Ok(()),
            Some(_) => f.write_str(
                "; if the namespace was deleted, remove it from watchNamespaces; otherwise restore the operator's Role there",
            ),
            None => f.write_str("; restore the operator's ClusterRole"),
        }
    }
}

/// Formats a scope for a message.
pub fn describe_scope(scope: &Scope) -> String {
    scope.as_ref().map_or_else(
        || "all namespaces".to_owned(),
        |namespace| format!("namespace {namespace}"),
    )
}

impl Default for Progress {
    fn default() -> Self {
        Self(watch::Sender::new(Vec::new()))
    }
}

impl Progress {
    /// Registers a watch. Returns the callback for its events.
    pub fn register<K: Resource<DynamicType = ()>>(
        &self,
        scope: &Scope,
    ) -> impl FnMut(&watcher::Result<watcher::Event<K>>) + Send + use<K> {
        let now = Instant::now();
        let why = "the API server has not answered".to_owned();
        let failure = Some(Failure {
            since: now,
            last: now,
            refused: false,
            why,
        });
        let watch = Watch {
            scope: scope.clone(),
            kind: K::kind(&()).into_owned(),
            listed: false,
            failure,
        };
        let mut index = 0;
        self.0.send_modify(|all| {
            index = all.len();
            all.push(watch);
        });
        let sender = self.0.clone();
        move |event| {
            sender
                .send_if_modified(|all| all.get_mut(index).is_some_and(|watch| watch.apply(event)));
        }
    }

    /// Waits until the watches that a namespace needs have synced, and all others have synced or
    /// are failing. Those must not block it; [`stale_scopes`](Self::stale_scopes) reports them.
    pub(crate) async fn wait(&self, namespace: &str) {
        let is_needed = |watch: &Watch| watch.covers(namespace) && !watch.is_optional();
        let ready = |all: &Vec<Watch>| {
            all.iter()
                .all(|watch| watch.listed || (!is_needed(watch) && watch.is_failing()))
        };
        // The sender is ours, so it cannot be gone.
        let _ = self.0.subscribe().wait_for(ready).await;
    }

    /// Returns the scopes in which the cache of a kind may be incomplete or stale.
    pub fn stale_scopes<K: Resource<DynamicType = ()>>(&self) -> Vec<Scope> {
        let kind = K::kind(&());
        let all = self.0.borrow();
        let unread = all
            .iter()
            .filter(|watch| watch.kind == kind && (!watch.listed || watch.is_failing()));
        unread.map(|watch| watch.scope.clone()).collect()
    }

    /// Returns the stale scope that covers a namespace, if any.
    pub fn stale_in<K: Resource<DynamicType = ()>>(&self, namespace: &str) -> Option<Scope> {
        self.stale_scopes::<K>()
            .into_iter()
            .find(|scope| scope.as_deref().is_none_or(|only| only == namespace))
    }

    /// Returns a receiver that is notified when a watch syncs, fails or recovers.
    pub fn changes(&self) -> watch::Receiver<impl Sized + use<>> {
        self.0.subscribe()
    }

    /// Wakes all waiters, because a watch that times out sends no notification.
    pub fn wake(&self) {
        self.0.send_modify(|_| {});
    }

    /// Returns whether at least one scope has synced, and every watch has synced or is failing.
    pub fn is_ready(&self) -> bool {
        let all = self.0.borrow();
        let is_read = |one: &Watch| {
            watches(&all, &one.scope).all(|watch| watch.listed || watch.is_optional())
        };
        all.iter().all(|watch| watch.listed || watch.is_failing()) && all.iter().any(is_read)
    }

    /// Returns the unreadable kinds of each scope that has any.
    pub fn unreadable(&self) -> Vec<Unreadable> {
        let all = self.0.borrow();
        let scopes: BTreeSet<&Scope> = all.iter().map(|watch| &watch.scope).collect();
        let failing = |scope: &Scope| {
            let (failing, healthy): (Vec<_>, Vec<_>) =
                watches(&all, scope).partition(|watch| watch.is_failing());
            let failure = failing.first()?.failure.as_ref()?;
            Some(Unreadable {
                scope: scope.clone(),
                kinds: failing.iter().map(|watch| watch.kind.clone()).collect(),
                entirely: healthy.is_empty(),
                listed: failing.iter().all(|watch| watch.listed),
                refused: failure.refused,
                why: failure.why.clone(),
            })
        };
        scopes.into_iter().filter_map(failing).collect()
    }
}

fn watches<'a>(all: &'a [Watch], scope: &'a Scope) -> impl Iterator<Item = &'a Watch> {
    all.iter().filter(move |watch| watch.scope == *scope)
}

impl Watch {
    fn is_optional(&self) -> bool {
        OPTIONAL.contains(&self.kind.as_str())
    }

    fn covers(&self, namespace: &str) -> bool {
        self.scope.as_deref().is_none_or(|only| only == namespace)
    }

    fn is_failing(&self) -> bool {
        let recovered = |failure: &&Failure| self.listed && failure.last.elapsed() > RECOVERY;
        let failure = self.failure.as_ref().filter(|failure| !recovered(failure));
        failure.is_some_and(|failure| failure.refused || failure.since.elapsed() >= TIMEOUT)
    }

    /// Records an event. Returns whether waiters must be notified.
    fn apply<K>(&mut self, event: &watcher::Result<watcher::Event<K>>) -> bool {
        let before = (self.listed, self.is_failing());
        match event {
            Ok(watcher::Event::InitDone) => (self.listed, self.failure) = (true, None),
            // `Init` precedes the list request, so it proves nothing.
            Ok(watcher::Event::Init) => {}
            // A long list that makes progress does not time out.
            Ok(watcher::Event::InitApply(_)) => {
                if let Some(failure) = &mut self.failure {
                    (failure.since, failure.refused) = (Instant::now(), false);
                }
            }
            Ok(watcher::Event::Apply(_) | watcher::Event::Delete(_)) => self.failure = None,
            Err(error) => {
                let now = Instant::now();
                // The timeout restarts if the watch has recovered from the previous error.
                let ongoing = self
                    .failure
                    .as_ref()
                    .filter(|failure| !self.listed || failure.last.elapsed() <= RECOVERY);
                let since = ongoing.map_or(now, |failure| failure.since);
                let refusal = refusal(error);
                let why = refusal.map_or_else(|| cause(error), str::to_owned);
                self.failure = Some(Failure {
                    since,
                    last: now,
                    refused: refusal.is_some(),
                    why,
                });
            }
        }
        before != (self.listed, self.is_failing())
    }
}

/// Returns the API server's message if it refused: permissions, namespace or kind are missing.
fn refusal(error: &watcher::Error) -> Option<&str> {
    use watcher::Error::{InitialListFailed, WatchFailed, WatchStartFailed};
    match error {
        InitialListFailed(kube::Error::Api(status))
        | WatchStartFailed(kube::Error::Api(status))
        | WatchFailed(kube::Error::Api(status)) => {
            matches!(status.code, 401 | 403 | 404).then_some(status.message.as_str())
        }
        _ => None,
    }
}
