//! Which watches have listed all objects, and which of them cannot. Before a watch has, "not in the
//! cache" means nothing.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use kube::Resource;
use kube::runtime::watcher;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::errors::cause;

/// How long a watch may be without an answer before it counts as blind. One that is refused does at
/// once.
const PATIENCE: Duration = Duration::from_mins(1);

/// A watch that goes on after an error says nothing until something changes. A watch that fails
/// again does so within this time: the watcher waits up to a minute before it tries again, and then
/// for an answer.
const QUIET: Duration = Duration::from_mins(3);

/// Kinds that an installation may lack whose definitions and rights are of an earlier release. Only
/// backups and restores need them.
const RECENT: [&str; 3] = ["RivvenBackup", "RivvenRestore", "CronJob"];

/// A namespace, or all of them.
pub type Scope = Option<String>;

/// The watches, and what is known of them. Cheap to clone.
#[derive(Clone)]
pub struct Progress(watch::Sender<Vec<Watch>>);

struct Watch {
    scope: Scope,
    kind: String,
    listed: bool,
    /// The last error, while it matters.
    failure: Option<Failure>,
}

struct Failure {
    since: Instant,
    last: Instant,
    refused: bool,
    why: String,
}

/// What cannot be read in one scope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable {
    /// A namespace, or all of them.
    pub scope: Scope,
    /// The kinds.
    pub kinds: Vec<String>,
    /// Whether there are no others.
    entirely: bool,
    /// Whether all of them were read before: what is known of them is of then.
    listed: bool,
    /// Whether the API server said no.
    refused: bool,
    /// Why the first of them cannot be read.
    why: String,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.entirely {
            write!(f, "{} of ", self.kinds.join(", "))?;
        }
        let so = if self.listed {
            "changes there are not seen"
        } else {
            "nothing there is reconciled"
        };
        write!(
            f,
            "{} cannot be read, and {so}: {}",
            describe_scope(&self.scope),
            self.why
        )?;
        match &self.scope {
            _ if !self.refused => Ok(()),
            Some(_) => f.write_str(
                "; if the namespace was deleted, take it out of watchNamespaces, else give the operator its Role there again",
            ),
            None => f.write_str("; give the operator its ClusterRole again"),
        }
    }
}

/// A scope, for a person.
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
    /// One more watch. What is returned is told of everything that it brings.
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
                .send_if_modified(|all| all.get_mut(index).is_some_and(|watch| watch.hears(event)));
        }
    }

    /// Waits until a reconcile in a namespace can tell what is absent: all there was listed, and
    /// all elsewhere too, or it cannot be. What cannot be read must not hold the other namespaces
    /// up; [`stale_scopes`](Self::stale_scopes) tells of it.
    pub(crate) async fn wait(&self, namespace: &str) {
        let is_needed = |watch: &Watch| watch.covers(namespace) && !watch.is_recent();
        let ready = |all: &Vec<Watch>| {
            all.iter()
                .all(|watch| watch.listed || (!is_needed(watch) && watch.is_blind()))
        };
        // The sender is ours, so it cannot be gone.
        let _ = self.0.subscribe().wait_for(ready).await;
    }

    /// Where the objects of a kind cannot be read: there "not in the cache" means nothing, and what
    /// is in it may be outdated.
    pub fn stale_scopes<K: Resource<DynamicType = ()>>(&self) -> Vec<Scope> {
        let kind = K::kind(&());
        let all = self.0.borrow();
        let unread = all
            .iter()
            .filter(|watch| watch.kind == kind && (!watch.listed || watch.is_blind()));
        unread.map(|watch| watch.scope.clone()).collect()
    }

    /// The same for one namespace.
    pub fn stale_in<K: Resource<DynamicType = ()>>(&self, namespace: &str) -> Option<Scope> {
        self.stale_scopes::<K>()
            .into_iter()
            .find(|scope| scope.as_deref().is_none_or(|only| only == namespace))
    }

    /// Tells when a watch has listed, failed or recovered.
    pub fn changes(&self) -> watch::Receiver<impl Sized + use<>> {
        self.0.subscribe()
    }

    /// Makes those who wait check again: time alone makes a watch blind, too.
    pub fn wake(&self) {
        self.0.send_modify(|_| {});
    }

    /// Whether there is a scope of which everything was listed, and no watch that may still list in
    /// time.
    pub fn is_ready(&self) -> bool {
        let all = self.0.borrow();
        let is_read =
            |one: &Watch| watches(&all, &one.scope).all(|watch| watch.listed || watch.is_recent());
        all.iter().all(|watch| watch.listed || watch.is_blind()) && all.iter().any(is_read)
    }

    /// What cannot be read, one for each scope.
    pub fn unreadable(&self) -> Vec<Unreadable> {
        let all = self.0.borrow();
        let scopes: BTreeSet<&Scope> = all.iter().map(|watch| &watch.scope).collect();
        let blind = |scope: &Scope| {
            let (blind, sees): (Vec<_>, Vec<_>) =
                watches(&all, scope).partition(|watch| watch.is_blind());
            let failure = blind.first()?.failure.as_ref()?;
            Some(Unreadable {
                scope: scope.clone(),
                kinds: blind.iter().map(|watch| watch.kind.clone()).collect(),
                entirely: sees.is_empty(),
                listed: blind.iter().all(|watch| watch.listed),
                refused: failure.refused,
                why: failure.why.clone(),
            })
        };
        scopes.into_iter().filter_map(blind).collect()
    }
}

fn watches<'a>(all: &'a [Watch], scope: &'a Scope) -> impl Iterator<Item = &'a Watch> {
    all.iter().filter(move |watch| watch.scope == *scope)
}

impl Watch {
    fn is_recent(&self) -> bool {
        RECENT.contains(&self.kind.as_str())
    }

    fn covers(&self, namespace: &str) -> bool {
        self.scope.as_deref().is_none_or(|only| only == namespace)
    }

    fn is_blind(&self) -> bool {
        let goes_on = |failure: &&Failure| self.listed && failure.last.elapsed() > QUIET;
        let failure = self.failure.as_ref().filter(|failure| !goes_on(failure));
        failure.is_some_and(|failure| failure.refused || failure.since.elapsed() >= PATIENCE)
    }

    /// Says whether that changes what others wait for.
    fn hears<K>(&mut self, event: &watcher::Result<watcher::Event<K>>) -> bool {
        let before = (self.listed, self.is_blind());
        match event {
            Ok(watcher::Event::InitDone) => (self.listed, self.failure) = (true, None),
            // The beginning of a listing is told before it is asked for.
            Ok(watcher::Event::Init) => {}
            // A long listing is an answer.
            Ok(watcher::Event::InitApply(_)) => {
                if let Some(failure) = &mut self.failure {
                    (failure.since, failure.refused) = (Instant::now(), false);
                }
            }
            Ok(watcher::Event::Apply(_) | watcher::Event::Delete(_)) => self.failure = None,
            Err(error) => {
                let now = Instant::now();
                // After an earlier error from which the watch has recovered, patience begins anew.
                let lasts = self
                    .failure
                    .as_ref()
                    .filter(|failure| !self.listed || failure.last.elapsed() <= QUIET);
                let since = lasts.map_or(now, |failure| failure.since);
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
        before != (self.listed, self.is_blind())
    }
}

/// The API server's words, if it refused: the rights are missing, or went with the namespace.
fn refusal(error: &watcher::Error) -> Option<&str> {
    use watcher::Error::{InitialListFailed, WatchFailed, WatchStartFailed};
    match error {
        InitialListFailed(kube::Error::Api(said))
        | WatchStartFailed(kube::Error::Api(said))
        | WatchFailed(kube::Error::Api(said)) => {
            matches!(said.code, 401 | 403 | 404).then_some(said.message.as_str())
        }
        _ => None,
    }
}
