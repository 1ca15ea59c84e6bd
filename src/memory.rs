//! What the API server or a broker refused, held back or altered, and what it made of writes. No object
//! tells of it, and the next request learns it again, so it need not outlive the process.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rivven_fsm::cluster::RejectedRequest;
use rivven_fsm::connect::NewTopic;
use serde_json::Value;
use tokio::time::Instant;

use crate::k8s::caches::Caches;
use crate::k8s::compare;
use crate::k8s::written::{Unseen, state, whose};

/// How soon the same is asked for again: a quota is raised, or a class mended, without any watch
/// telling.
const RETRY: Duration = Duration::from_mins(2);

/// How long an eviction is held back before that is told: in every rollout the kubelet notices a
/// broker that is back a moment later than the operator, and the budget with it.
const HELD_AFTER: Duration = Duration::from_secs(10);

/// How long a refusal counts without another try. Longer than any back-off.
const HELD_UNTIL: Duration = Duration::from_mins(10);

/// A claim's uid and a size in bytes: another size is another question.
type Question = (String, u64);

/// The eviction of a pod that is held back.
struct Held {
    since: Instant,
    tried: Instant,
    message: String,
}

#[derive(Default)]
struct All {
    growth: HashMap<Question, (Instant, String)>,
    evictions: HashMap<String, Held>,
    /// By the cluster's uid.
    topics: HashMap<(String, NewTopic), (Instant, String)>,
    /// Objects of which the API server made something else than was written, by the uid of their
    /// owner, kind and name.
    altered: HashMap<[String; 3], Value>,
    unseen: Unseen,
}

/// What was refused, when, and in what words.
#[derive(Clone, Default)]
pub struct Refusals(Arc<Mutex<All>>);

impl Refusals {
    /// Notes that a claim, by its uid, may not have this size.
    pub fn note(&self, uid: &str, bytes: u64, message: String) {
        let mut all = self.0.lock();
        all.growth
            .retain(|(of, size), _| of != uid || *size == bytes);
        all.growth
            .insert((uid.to_owned(), bytes), (Instant::now(), message));
    }

    /// Notes that the eviction of a pod, by its uid, is held back.
    pub fn note_held(&self, uid: &str, message: String) {
        let (mut all, now) = (self.0.lock(), Instant::now());
        all.evictions
            .retain(|_, held| held.tried + HELD_UNTIL > now);
        let since = all.evictions.get(uid).map_or(now, |held| held.since);
        all.evictions.insert(
            uid.to_owned(),
            Held {
                since,
                tried: now,
                message,
            },
        );
    }

    /// Notes that the claim may grow, or that the pod was evicted.
    pub fn forget(&self, uid: &str) {
        let mut all = self.0.lock();
        all.growth.retain(|(of, _), _| of != uid);
        all.evictions.remove(uid);
    }

    /// Notes that the brokers of a cluster, by its uid, do not make this topic.
    pub fn note_topic(&self, cluster: &str, topic: &NewTopic, message: String) {
        let mut all = self.0.lock();
        all.topics.retain(|_, (at, _)| at.elapsed() < HELD_UNTIL);
        all.topics.insert(
            (cluster.to_owned(), topic.clone()),
            (Instant::now(), message),
        );
    }

    /// The topics that the brokers of a cluster, by its uid, do not make.
    pub(crate) fn topics(&self, cluster: &str) -> BTreeMap<NewTopic, RejectedRequest> {
        let all = self.0.lock();
        let of = all
            .topics
            .iter()
            .filter(|((of, _), (at, _))| of == cluster && at.elapsed() < HELD_UNTIL);
        of.map(|((_, topic), (at, message))| (topic.clone(), refused(*at, message)))
            .collect()
    }

    /// Notes what the API server made of an object that was just written: an admission policy may
    /// alter it, and would do so each time.
    pub fn note_written(&self, desired: &Value, made: &Value) {
        let mut all = self.0.lock();
        all.unseen.note(desired, made);
        if compare::is_current(desired, made) {
            all.altered.remove(&whose(desired));
        } else {
            all.altered.insert(whose(desired), state(made));
        }
    }

    /// Whether the caches show all that was written for an owner. Closes the race between a write
    /// and the watch that brings it back: a decision from the object before would write it once
    /// more, in vain, and again until the watch has caught up.
    pub fn are_written_seen(&self, owner: &str, caches: &Caches) -> bool {
        self.0.lock().unseen.is_none_of(owner, caches)
    }

    /// Forgets what became of the objects of an owner that is gone.
    pub fn forget_written(&self, owner: &str) {
        let mut all = self.0.lock();
        all.altered.retain(|[of, ..], _| of != owner);
        all.unseen.forget(owner);
    }

    /// Whether a live object is what the API server makes of what is wanted.
    pub(crate) fn is_altered(&self, desired: &Value, live: &Value) -> bool {
        compare::was_written(desired, live)
            && self.0.lock().altered.get(&whose(desired)) == Some(&state(live))
    }

    /// The answer to a request for this size, if it was refused.
    pub(crate) fn of(&self, uid: &str, bytes: u64) -> Option<RejectedRequest> {
        let all = self.0.lock();
        let (at, message) = all.growth.get(&(uid.to_owned(), bytes))?;
        Some(refused(*at, message))
    }

    /// Why the eviction of a pod is held back, if it has been for long.
    pub(crate) fn held(&self, uid: &str) -> Option<String> {
        let all = self.0.lock();
        let held = all
            .evictions
            .get(uid)
            .filter(|held| held.tried.elapsed() < HELD_UNTIL)?;
        (held.since.elapsed() >= HELD_AFTER).then(|| held.message.clone())
    }
}

fn refused(at: Instant, message: &str) -> RejectedRequest {
    RejectedRequest {
        message: message.to_owned(),
        retry: at.elapsed() >= RETRY,
    }
}
