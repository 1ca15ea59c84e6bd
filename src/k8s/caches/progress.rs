//! Tracks which watches have synced and which are failing. A cache miss means nothing before sync.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use kube::Resource;
use kube::runtime::watcher;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::errors::cause;

/// The API server ends each watch after this time, so that even an idle one is heard from when it is renewed.
/// It is below the minute after which many load balancers close an idle connection.
pub(crate) const RENEWAL_SECONDS: u32 = 50;

/// The first list is failing after this long without a response, or at once if it is refused.
const LIST_TIMEOUT: Duration = Duration::from_mins(1);

/// A cache is stale if its watch was not heard from for this long.
const WATCH_TIMEOUT: Duration = Duration::from_secs(90);

/// Kinds that the installed CRDs and RBAC may lack. The other kinds work without them.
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
    /// The last event or renewal.
    heard_at: Instant,
    /// The last error, until the watch is heard from again.
    failure: Option<Failure>,
    /// False if nobody reports its renewals, so that silence says nothing.
    reports_renewals: bool,
}

struct Failure {
    at: Instant,
    refusal: Option<Refusal>,
    why: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Refusal {
    Forbidden,
    /// The CRD is not installed, so the kind has no objects.
    NoSuchKind,
}

/// Reports what one watch hears. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Reporter {
    progress: Progress,
    index: usize,
}

impl Reporter {
    pub(crate) fn event<K>(&self, event: &watcher::Result<watcher::Event<K>>) {
        self.update(|watch| watch.apply(event));
    }

    /// The API server has accepted a watch from the version that the cache has.
    pub(crate) fn renewed(&self) {
        self.update(Watch::hear);
    }

    fn update(&self, change: impl FnOnce(&mut Watch)) {
        self.progress.0.send_if_modified(|all| {
            all.get_mut(self.index).is_some_and(|watch| {
                let before = (watch.is_synced(), watch.is_failing());
                change(watch);
                before != (watch.is_synced(), watch.is_failing())
            })
        });
    }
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
    refusal: Option<Refusal>,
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
        match (self.refusal, &self.scope) {
            (None, _) => Ok(()),
            (Some(Refusal::NoSuchKind), _) => f.write_str(
                "; install the CRDs: rivven-operator crd | kubectl apply --server-side -f -",
            ),
            (Some(Refusal::Forbidden), Some(_)) => f.write_str(
                "; if the namespace was deleted, remove it from watchNamespaces; otherwise restore the operator's Role there",
            ),
            (Some(Refusal::Forbidden), None) => f.write_str("; restore the operator's ClusterRole"),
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
        let reporter = self.reporter::<K>(scope);
        reporter.update(|watch| watch.reports_renewals = false);
        move |event| reporter.event(event)
    }

    /// Registers a watch that is renewed every [`RENEWAL_SECONDS`].
    pub(crate) fn reporter<K: Resource<DynamicType = ()>>(&self, scope: &Scope) -> Reporter {
        let watch = Watch {
            scope: scope.clone(),
            kind: K::kind(&()).into_owned(),
            listed: false,
            heard_at: Instant::now(),
            failure: None,
            reports_renewals: true,
        };
        let mut index = 0;
        self.0.send_modify(|all| {
            index = all.len();
            all.push(watch);
        });
        let progress = self.clone();
        Reporter { progress, index }
    }

    /// Returns false if the operator is confined to other namespaces. A program that fills the caches itself
    /// has no watches.
    pub(crate) fn is_watched(&self, namespace: &str) -> bool {
        let all = self.0.borrow();
        all.is_empty() || all.iter().any(|watch| watch.covers(namespace))
    }

    /// Waits until the watches that a namespace needs have synced, and all others have synced or
    /// are failing. Those must not block it; [`stale_scopes`](Self::stale_scopes) reports them.
    pub(crate) async fn wait(&self, namespace: &str) {
        let is_needed = |watch: &Watch| watch.covers(namespace) && !watch.is_optional();
        let ready = |all: &Vec<Watch>| {
            all.iter()
                .all(|watch| watch.is_synced() || (!is_needed(watch) && watch.is_failing()))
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
            .filter(|watch| watch.kind == kind && watch.is_stale());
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
            watches(&all, &one.scope).all(|watch| watch.is_synced() || watch.is_optional())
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
            let failure = failing.first()?.failure.as_ref();
            let why = failure.map_or("the API server has not answered", |it| &it.why);
            Some(Unreadable {
                scope: scope.clone(),
                kinds: failing.iter().map(|watch| watch.kind.clone()).collect(),
                entirely: healthy.is_empty(),
                listed: failing.iter().all(|watch| watch.is_synced()),
                refusal: failure.and_then(|it| it.refusal),
                why: why.to_owned(),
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

    fn refusal(&self) -> Option<Refusal> {
        self.failure.as_ref()?.refusal
    }

    fn is_synced(&self) -> bool {
        self.listed || self.refusal() == Some(Refusal::NoSuchKind)
    }

    fn is_stale(&self) -> bool {
        (!self.listed || self.is_failing()) && self.refusal() != Some(Refusal::NoSuchKind)
    }

    fn is_failing(&self) -> bool {
        if !self.listed {
            return self.refusal().is_some() || self.heard_at.elapsed() >= LIST_TIMEOUT;
        }
        let is_recent = |failure: &Failure| failure.at.elapsed() < WATCH_TIMEOUT;
        (self.reports_renewals || self.failure.as_ref().is_some_and(is_recent))
            && (self.refusal().is_some() || self.heard_at.elapsed() >= WATCH_TIMEOUT)
    }

    fn hear(&mut self) {
        self.heard_at = Instant::now();
        self.failure = None;
    }

    fn apply<K>(&mut self, event: &watcher::Result<watcher::Event<K>>) {
        match event {
            Ok(watcher::Event::InitDone) => {
                self.listed = true;
                self.hear();
            }
            // `Init` precedes the list request, so it proves nothing.
            Ok(watcher::Event::Init) => {}
            // The cache keeps its old objects until the list is complete.
            Ok(watcher::Event::InitApply(_)) if self.listed => {}
            Ok(_) => self.hear(),
            Err(error) => {
                let (refusal, message) = refusal(error).unzip();
                self.failure = Some(Failure {
                    at: Instant::now(),
                    refusal,
                    why: message.map_or_else(|| cause(error), str::to_owned),
                });
            }
        }
    }
}

/// Whether a retry of the watch would fail too.
pub(crate) fn is_refused(error: &watcher::Error) -> bool {
    refusal(error).is_some()
}

/// Returns how the API server has refused, with its message.
fn refusal(error: &watcher::Error) -> Option<(Refusal, &str)> {
    use watcher::Error::{InitialListFailed, WatchError, WatchFailed, WatchStartFailed};
    let (InitialListFailed(kube::Error::Api(status))
    | WatchStartFailed(kube::Error::Api(status))
    | WatchFailed(kube::Error::Api(status))
    | WatchError(status)) = error
    else {
        return None;
    };
    match status.code {
        401 | 403 => Some((Refusal::Forbidden, &status.message)),
        404 => Some((Refusal::NoSuchKind, status.message.trim_end())),
        _ => None,
    }
}
