//! Leader election on a `coordination.k8s.io/v1` Lease, so that only one replica writes.
//!
//! The rules and timings are client-go's: lease 15 s, renew deadline 10 s, retry 2 s.
//!
//! - A Lease expires by the *local monotonic* time since it was last observed to change. Clocks of
//!   different machines are never compared, so clock skew does not matter.
//! - A leader may start a write only within the renew deadline after the *start* of its last
//!   successful renewal. The API server applied that renewal later, and a candidate observed it
//!   later still and waits longer, so the leader stops before another one starts.
//! - Every update of the Lease carries the version that was read, so a race ends in a 409.
//!
//! Two rules are stricter, because client-go lets leaders overlap when the Lease is deleted:
//!
//! - A leader whose Lease is deleted loses leadership.
//! - A candidate that creates the Lease renews it for one renew deadline before it writes, because
//!   a leader that has not noticed the deletion may still be writing.
//!
//! A first start looks like a deletion, but need not wait. If no operator has ever written to a
//! custom resource ([`super::untouched`]), the new leader starts at once with [`Rights::Guarded`].
//! Two leaders then share only objects that are newer than the Lease, and those races are safe:
//!
//! - Kubernetes rejects the second write with 409, because the new leader only creates objects or
//!   updates them at the version that it read. Neither can undo a deletion by the other, because
//!   the previous leader had nothing to delete.
//! - Brokers detect no conflicts: the new leader would treat a topic that the previous one has just
//!   created as foreign. So all broker requests, and all steps that stop or delete something, wait
//!   for the deadline and are then decided again.
//!
//! The custom resources are listed after the Lease is created. Otherwise a previous leader could
//! renew it between the list and the creation, and outlast the wait.
//!
//! One race remains, because Kubernetes has no fencing. A write may arrive after the deadline, and
//! a suspended machine does not count the time that it slept. So every destructive write also
//! carries a uid or a resourceVersion.
//!
//! The published crates do not fit: `kube-leader-election` 0.44 requires kube 4, and
//! `kube-lease-manager` 0.13 compares wall clocks. Neither exposes a deadline, only a boolean that
//! may be stale.

use std::collections::hash_map::{DefaultHasher, RandomState};
use std::future::Future;
use std::hash::{BuildHasher, Hash, Hasher};
use std::time::Duration;

use futures::future::BoxFuture;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::health::Heartbeat;
use super::lease::{LeaseError, LeaseStore};
use super::metrics::Metrics;

/// The timings of the election.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// The time that candidates wait after they observed a change of the Lease.
    pub lease: Duration,
    /// The time after a renewal in which the leader may start writes. Must be below `lease`.
    pub renew_deadline: Duration,
    /// The pause between two attempts.
    pub retry: Duration,
}

impl Timing {
    /// Returns the request timeout, short enough that one hung connection does not cost leadership.
    fn request(&self) -> Duration {
        self.renew_deadline / 2
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            lease: Duration::from_secs(15),
            renew_deadline: Duration::from_secs(10),
            retry: Duration::from_secs(2),
        }
    }
}

/// The writes that this process may start now. They expire, so check right before each write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rights {
    /// No writes: the process is not the leader.
    Nothing,
    /// Only writes that fail on conflict: creates, and updates at the version that was read. A
    /// previous leader may still be writing until this instant.
    Guarded(Instant),
    /// All writes.
    Everything,
}

/// Returns true if no operator has ever written to a custom resource.
type Untouched = Box<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;

/// A read-only handle to the state of the election. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Leadership(watch::Receiver<Role>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// There is no election.
    Always,
    Standby,
    Leader {
        until: Instant,
        /// The time from which no previous leader can be writing.
        alone_from: Instant,
    },
    Lost,
    /// Stepped down for a shutdown.
    Resigned,
}

impl Leadership {
    /// For an operator that runs alone, with `--leader-election=false`.
    pub fn always() -> Self {
        Self(watch::channel(Role::Always).1)
    }

    /// Returns the writes that are allowed now.
    pub fn rights(&self) -> Rights {
        let now = Instant::now();
        match *self.0.borrow() {
            Role::Always => Rights::Everything,
            Role::Leader { until, alone_from } if now < until => {
                if now < alone_from {
                    Rights::Guarded(alone_from)
                } else {
                    Rights::Everything
                }
            }
            _ => Rights::Nothing,
        }
    }

    /// Returns true if all writes are allowed now.
    pub fn may_write(&self) -> bool {
        self.rights() == Rights::Everything
    }

    /// Waits until this process is the leader. Never returns once it has lost or resigned.
    pub async fn wait_until_leader(&self) {
        self.wait_for(|role| matches!(role, Role::Always | Role::Leader { .. }))
            .await;
    }

    /// Waits until leadership is lost. The process must then exit, because its caches and queues
    /// assume leadership. Never returns without an election, or after resigning.
    pub async fn lost(&self) {
        self.wait_for(|role| matches!(role, Role::Lost)).await;
    }

    /// Waits until the role of this process changes. Never returns if the role is final.
    pub async fn changed(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Exports the role as a metric for as long as the future is polled.
    pub async fn show(mut self, metrics: Metrics) {
        loop {
            let leads = matches!(
                *self.0.borrow_and_update(),
                Role::Always | Role::Leader { .. }
            );
            metrics.set_leader(leads);
            self.changed().await;
        }
    }

    async fn wait_for(&self, condition: impl Fn(&Role) -> bool) {
        if self.0.clone().wait_for(condition).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// The outcome of an election for this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The process is shutting down, and has tried to release the Lease if that was safe.
    Stopped,
    /// The process was the leader and is not any more.
    Lost,
}

/// One candidate.
pub struct Elector<S> {
    store: S,
    identity: String,
    timing: Timing,
    role: watch::Sender<Role>,
    heartbeat: Option<Heartbeat>,
    untouched: Option<Untouched>,
    observed: Option<Observed>,
    attempts: u64,
}

/// A term of leadership.
#[derive(Clone, Copy)]
struct Term {
    /// The start of the request that acquired the Lease.
    began: Instant,
    /// The time from which this process acts as leader.
    from: Instant,
    /// The time from which no previous leader can be writing.
    alone_from: Instant,
}

#[derive(Debug)]
struct Observed {
    lease: Lease,
    since: Instant,
}

/// The outcome of an attempt to acquire or renew the Lease.
#[derive(Debug)]
enum Attempt {
    /// The Lease is ours, by a request that began at this instant.
    Held(Instant),
    /// Like [`Attempt::Held`], but we created the Lease, or may have.
    Created(Instant),
    /// The Lease belongs to another candidate, or is gone.
    NotOurs,
    /// The request failed, so the holder is unknown.
    Failed,
}

impl<S: LeaseStore> Elector<S> {
    /// Creates a candidate and the handle that reports its role.
    pub fn new(store: S, identity: String, timing: Timing) -> (Self, Leadership) {
        let (role, receiver) = watch::channel(Role::Standby);
        (
            Self {
                store,
                identity,
                timing,
                role,
                heartbeat: None,
                untouched: None,
                observed: None,
                attempts: 0,
            },
            Leadership(receiver),
        )
    }

    /// Sends a heartbeat at every attempt. The process becomes ready once it has read the Lease, and does not
    /// renew it while another loop is stuck.
    #[must_use]
    pub fn with_heartbeat(mut self, heartbeat: Heartbeat) -> Self {
        self.heartbeat = Some(heartbeat);
        self
    }

    /// Leads immediately after creating the Lease, with [`Rights::Guarded`], if `untouched` reports
    /// that no operator has ever written to a custom resource.
    #[must_use]
    pub fn at_once_if(
        mut self,
        untouched: impl Fn() -> BoxFuture<'static, bool> + Send + Sync + 'static,
    ) -> Self {
        self.untouched = Some(Box::new(untouched));
        self
    }

    /// Runs until leadership is lost, or until `stop`, which releases the Lease.
    ///
    /// `stop` should resolve after the controllers have drained, so that they finish as leader.
    pub async fn run(mut self, stop: impl Future<Output = ()> + Send) -> End {
        let stopped = {
            let elect = self.elect();
            tokio::select! {
                () = stop => true,
                () = elect => false,
            }
        };
        if !stopped {
            self.role.send_replace(Role::Lost);
            return End::Lost;
        }
        // Stop our own writes before another candidate can take over.
        let before = self.role.send_replace(Role::Resigned);
        // A newly created Lease is left to expire. The holder of the deleted one may still be
        // writing, and an empty holder would let the next candidate start at once.
        if matches!(before, Role::Leader { alone_from, .. } if alone_from <= Instant::now()) {
            self.release().await;
        }
        End::Stopped
    }

    /// Returns when a leadership was lost.
    async fn elect(&mut self) {
        loop {
            let term = self.acquire().await;
            if self.lead(term).await {
                return;
            }
        }
    }

    async fn acquire(&mut self) -> Term {
        loop {
            self.beat();
            let limit = Instant::now() + self.timing.request();
            match timeout_at(limit, self.attempt()).await {
                Ok(Attempt::Held(began)) => {
                    return Term {
                        began,
                        from: began,
                        alone_from: began,
                    };
                }
                Ok(Attempt::Created(began)) => return self.first_term(began).await,
                Ok(Attempt::NotOurs | Attempt::Failed) => {}
                Err(_) => tracing::warn!("the request for the Lease timed out"),
            }
            sleep(self.jittered_retry()).await;
        }
    }

    /// Returns the term for a Lease that we created, or may have.
    async fn first_term(&self, began: Instant) -> Term {
        // Count from the response: the old Lease may have been renewed during the request.
        let alone_from = Instant::now() + self.timing.renew_deadline;
        // A timeout counts as false, because the next renewal must not be delayed.
        let at_once = match &self.untouched {
            Some(untouched) => timeout_at(began + self.timing.request(), untouched()).await,
            None => Ok(false),
        };
        let at_once = at_once.unwrap_or_default();
        let wait = self.timing.renew_deadline;
        if at_once {
            tracing::info!(
                identity = self.identity,
                "created the Lease on the first start"
            );
        } else {
            tracing::info!(
                identity = self.identity,
                ?wait,
                "recreated the Lease; waiting for the previous leader's term to expire"
            );
        }
        Term {
            began,
            from: if at_once { began } else { alone_from },
            alone_from,
        }
    }

    /// Renews the Lease until it is lost. Returns true if writes were allowed meanwhile.
    async fn lead(&mut self, term: Term) -> bool {
        let (mut tried, mut until) = (term.began, term.began + self.timing.renew_deadline);
        loop {
            let now = Instant::now();
            if now >= until {
                tracing::error!("the Lease could not be renewed in time");
                return self.was_leader();
            }
            if now >= term.from {
                self.publish(until, term.alone_from);
            }
            // Count from the start of the last attempt: a slow response uses up the deadline too.
            let mut wake = until.min(tried + self.timing.retry);
            if now < term.from {
                wake = wake.min(term.from);
            }
            sleep_until(wake).await;
            self.beat();
            tried = Instant::now();
            // A standby can then take over long before the kubelet kills this process.
            if let Some((name, _)) = self
                .heartbeat
                .as_ref()
                .and_then(|it| it.health().stuck().pop())
            {
                tracing::error!("the Lease is not renewed, because the {name} is stuck");
                continue;
            }
            let limit = until.min(tried + self.timing.request());
            match timeout_at(limit, self.renew()).await {
                Ok(Attempt::Held(began)) => until = began + self.timing.renew_deadline,
                Ok(Attempt::Created(_) | Attempt::NotOurs) => {
                    tracing::error!("the Lease has another holder, or was deleted");
                    return self.was_leader();
                }
                Ok(Attempt::Failed) => {}
                Err(_) => tracing::warn!("the request for the Lease timed out"),
            }
        }
    }

    fn was_leader(&self) -> bool {
        matches!(*self.role.borrow(), Role::Leader { .. })
    }

    /// Publishes the deadline. Receivers are notified only if the role changes.
    fn publish(&self, until: Instant, alone_from: Instant) {
        self.role.send_if_modified(|role| {
            let new = !matches!(role, Role::Leader { .. });
            *role = Role::Leader { until, alone_from };
            new
        });
        tracing::trace!(identity = self.identity, "leading");
    }

    /// Tries to become the holder.
    async fn attempt(&mut self) -> Attempt {
        let lease = match self.store.get().await {
            Ok(lease) => lease,
            Err(error) => return failed(&error),
        };
        // A replica that can never lead must not replace a working one in a rollout.
        if let Some(heartbeat) = &self.heartbeat {
            heartbeat.health().set_ready(true);
        }
        let Some(lease) = lease else {
            return self.create().await;
        };
        let since = self.observe(&lease);
        if self.is_held_by_other(&lease, since) {
            return Attempt::NotOurs;
        }
        let ours_already = holder(&lease) == self.identity;
        match self.write(lease).await {
            // We lost the response to the request that acquired it, which may have been a create.
            Attempt::Held(began) if ours_already => Attempt::Created(began),
            attempt => attempt,
        }
    }

    async fn create(&mut self) -> Attempt {
        let began = Instant::now();
        let lease = Lease {
            spec: Some(self.spec(None)),
            ..Lease::default()
        };
        match self.store.create(lease).await {
            Ok(lease) => {
                self.observe(&lease);
                Attempt::Created(began)
            }
            Err(error) => failed(&error),
        }
    }

    /// Renews without reading first. The version of the last write detects concurrent changes.
    async fn renew(&mut self) -> Attempt {
        let Some(known) = self
            .observed
            .as_ref()
            .map(|observed| observed.lease.clone())
        else {
            return Attempt::NotOurs;
        };
        match self.put(known).await {
            Ok(began) => return Attempt::Held(began),
            Err(LeaseError::Gone) => return Attempt::NotOurs,
            Err(LeaseError::Conflict) => {}
            Err(error @ LeaseError::Unknown(_)) => return failed(&error),
        }
        // The Lease was edited, has another holder, or the response to a renewal was lost.
        match self.store.get().await {
            Ok(Some(lease)) if holder(&lease) == self.identity => self.write(lease).await,
            Ok(_) => Attempt::NotOurs,
            Err(error) => failed(&error),
        }
    }

    async fn write(&mut self, lease: Lease) -> Attempt {
        match self.put(lease).await {
            Ok(began) => Attempt::Held(began),
            Err(error) => failed(&error),
        }
    }

    async fn put(&mut self, lease: Lease) -> Result<Instant, LeaseError> {
        let spec = self.spec(lease.spec.as_ref());
        // The start of the request is the only known lower bound for when it is applied.
        let began = Instant::now();
        let stored = self
            .store
            .replace(Lease {
                spec: Some(spec),
                ..lease
            })
            .await?;
        self.observe(&stored);
        Ok(began)
    }

    /// Records the Lease and returns the time at which its version was first observed. The spec is
    /// not compared, because a holder with a stopped clock renews without changing it.
    fn observe(&mut self, lease: &Lease) -> Instant {
        let version = |lease: &Lease| {
            (
                lease.metadata.uid.clone(),
                lease.metadata.resource_version.clone(),
            )
        };
        let known = self
            .observed
            .as_ref()
            .filter(|known| version(&known.lease) == version(lease));
        let since = known.map_or_else(Instant::now, |known| known.since);
        self.observed = Some(Observed {
            lease: lease.clone(),
            since,
        });
        since
    }

    fn is_held_by_other(&self, lease: &Lease, since: Instant) -> bool {
        let holder = holder(lease);
        if holder.is_empty() || holder == self.identity {
            return false;
        }
        // Use the holder's lease duration, which may differ from ours.
        let duration = lease
            .spec
            .as_ref()
            .and_then(|spec| spec.lease_duration_seconds);
        let duration = duration
            .and_then(|seconds| u64::try_from(seconds).ok())
            .map(Duration::from_secs);
        Instant::now() < since + duration.unwrap_or(self.timing.lease)
    }

    /// Returns the spec that names this process as the holder.
    fn spec(&self, before: Option<&LeaseSpec>) -> LeaseSpec {
        let now = Some(MicroTime(Timestamp::now()));
        let before = before.cloned().unwrap_or_default();
        let ours = before.holder_identity.as_deref() == Some(&self.identity);
        // The first holder is not a transition. The holder after a release is one.
        let transitions =
            before.lease_transitions.map_or(
                0,
                |count| if ours { count } else { count.saturating_add(1) },
            );
        LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: i32::try_from(self.timing.lease.as_secs()).ok(),
            acquire_time: if ours {
                before.acquire_time
            } else {
                now.clone()
            },
            renew_time: now,
            lease_transitions: Some(transitions),
            ..before
        }
    }

    /// Releases the Lease, so that other candidates need not wait for it to expire.
    async fn release(&mut self) {
        let limit = Instant::now() + self.timing.retry;
        if timeout_at(limit, self.clear_holder()).await.is_err() {
            tracing::warn!("the Lease could not be released in time; it will expire");
        }
    }

    async fn clear_holder(&mut self) {
        // A cancelled renewal may still arrive, so read the Lease and retry once on a conflict.
        for _ in 0..2 {
            let lease = match self.store.get().await {
                Ok(Some(lease)) if holder(&lease) == self.identity => lease,
                Ok(_) => return,
                Err(error) => return report(&error),
            };
            let now = Some(MicroTime(Timestamp::now()));
            let spec = LeaseSpec {
                holder_identity: Some(String::new()),
                lease_duration_seconds: Some(1),
                acquire_time: now.clone(),
                renew_time: now,
                ..lease.spec.clone().unwrap_or_default()
            };
            match self
                .store
                .replace(Lease {
                    spec: Some(spec),
                    ..lease
                })
                .await
            {
                Ok(_) => return tracing::info!(identity = self.identity, "released the Lease"),
                Err(LeaseError::Conflict) => {}
                Err(error) => return report(&error),
            }
        }
    }

    /// Returns the retry period times 1 to 2.2, like client-go, to spread out candidates. The
    /// jitter derives from the identity, so it is random in production and repeatable in tests.
    fn jittered_retry(&mut self) -> Duration {
        self.attempts = self.attempts.wrapping_add(1);
        let mut hasher = DefaultHasher::new();
        (&self.identity, self.attempts).hash(&mut hasher);
        let part = f64::from(u32::try_from(hasher.finish() >> 32).unwrap_or_default())
            / f64::from(u32::MAX);
        self.timing.retry.mul_f64(1.0 + 1.2 * part)
    }

    fn beat(&self) {
        if let Some(heartbeat) = &self.heartbeat {
            heartbeat.beat();
        }
    }
}

/// Returns a unique holder identity, which differs even between restarts of one container.
pub fn identity() -> String {
    let host = ["POD_NAME", "HOSTNAME"]
        .into_iter()
        .find_map(|name| std::env::var(name).ok());
    // The standard library seeds each hasher at random; that is all the randomness this needs.
    format!(
        "{}_{:016x}",
        host.as_deref().unwrap_or("rivven-operator"),
        RandomState::new().build_hasher().finish()
    )
}

fn holder(lease: &Lease) -> &str {
    lease
        .spec
        .as_ref()
        .and_then(|spec| spec.holder_identity.as_deref())
        .unwrap_or_default()
}

fn failed(error: &LeaseError) -> Attempt {
    report(error);
    Attempt::Failed
}

fn report(error: &LeaseError) {
    match error {
        LeaseError::Conflict | LeaseError::Gone => {
            tracing::debug!(%error, "the Lease was written by somebody else");
        }
        LeaseError::Unknown(_) => tracing::warn!(%error, "the Lease could not be read or written"),
    }
}
