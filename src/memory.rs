//! Everything that this process remembers about an object between reconciles.
//!
//! Decisions depend on the observed state and on this file only. None of it has to survive a
//! restart: the next request, or the next failure, provides it again. Caches of what was read are
//! elsewhere, because they are not kept by object: `k8s::caches`, `k8s::read_cache` and `broker`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use backon::ExponentialBackoff;
use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::api::events::v1::Event;
use parking_lot::Mutex;
use rivven_broker_client::access::{LimitedLogins, Policy, Usage};
use rivven_broker_client::scram::Verifier;
use rivven_fsm::access::Proxy;
use rivven_fsm::cluster::Object;
use rivven_fsm::connect::NewTopic;
use rivven_fsm::facts::{Claim, RejectedRequest};
use rivven_fsm::retention::{Holds, Risks, Schedule};
use serde_json::Value;
use tokio::time::Instant;

use crate::broker::{Login, Token};

/// A rejection or a wait that is not observed again expires after this time. Longer than any
/// back-off.
pub(crate) const EXPIRY: Duration = Duration::from_mins(10);
/// A rejected request is retried after this time, because no watch reports a raised quota.
const RETRY: Duration = Duration::from_mins(2);

/// Our last writes to a custom resource. Of most topics, nothing else is remembered.
#[derive(Clone, Copy, Default)]
pub(crate) struct LastWrite {
    /// Its `resourceVersion`, until the cache has it.
    pub version: Option<u64>,
    /// The time of the last status write.
    pub status_at: Option<Instant>,
}

/// The remembered state of one object. Rarely used fields are boxed, because there may be thousands
/// of objects.
#[derive(Default)]
pub(crate) struct State {
    // Any custom resource.
    /// Our writes to owned objects, until the caches have them.
    pub pending_writes: Vec<PendingWrite>,
    /// The owned objects that an admission policy mutated when we wrote them, by kind and name.
    /// Each has the uid and the version that this write gave it.
    pub mutated: BTreeMap<[String; 2], [Option<String>; 2]>,
    /// The objects in which its last live read found the caches to be behind.
    pub stale_objects: Vec<IsStale>,
    pub backoff: Option<Box<ExponentialBackoff>>,
    pub failed_step: Option<Box<FailedStep>>,
    /// The time since which each attempt of these reads has failed.
    pub unreadable_since: BTreeMap<Reads, Instant>,
    /// It is being deleted with `--cascade=orphan`.
    pub is_orphaning: bool,
    /// The ids of the background steps that the API server has refused.
    pub refused_steps: Vec<(String, Rejection)>,
    /// The time of the retry after a panic, and the delay before it.
    pub panic_retry: Option<(Instant, Duration)>,

    // A cluster.
    /// The content of its auth Secret, to recreate the Secret if somebody deletes it.
    pub auth: Option<Box<(Token, Option<Login>)>>,
    /// The hash of the Job that asked its image for the version, and the answer.
    pub image_version: Option<Box<(String, Option<String>)>>,
    /// The hash of a check's pod, and when the broker's node had no room for it.
    pub own_node_full: Option<Box<(String, DateTime<Utc>)>>,
    /// The optional objects that the API server has refused: the hash of the request, and why.
    pub refused_objects: BTreeMap<Object, (String, String)>,
    /// The unwatched claims of its brokers, by the uid of the pod and its own generation when they were read.
    pub mounted_claims: BTreeMap<(String, Option<i64>), Option<Claim>>,
    /// The Events of its claims and pods that await an expansion, by their uid, and when they were read.
    pub resize_events: BTreeMap<String, (Instant, Events)>,
    /// The hash of the Job that restores its volume, and the last attempt of such a Job that was replaced.
    pub restore_failure: Option<(String, Box<rivven_fsm::facts::Pod>)>,
    pub acls: Option<Arc<CollectedAcls>>,
    /// The topics of connectors that its brokers refused to create.
    pub rejected_topics: BTreeMap<NewTopic, Rejection>,
    pub retention_schedule: Option<Box<Schedule>>,
    pub retention_result: Option<Box<RetentionResult>>,
    /// The topics whose retention waits for a backup or a sink, once that is known.
    pub retention_holds: Option<Arc<Holds>>,
    pub sink_risks: Option<Arc<SinkRisks>>,
    /// The expired records of each topic that are kept until a person confirms a restore.
    pub kept_records: BTreeMap<String, u64>,
    pub access: Option<Arc<Access>>,
    /// Held while `access` is observed again.
    pub access_lock: Option<Arc<tokio::sync::Mutex<()>>>,
    /// The name of the ConfigMap with its roles, and the watch on it.
    pub roles: Option<Box<(String, Followed)>>,

    // A connect.
    /// Its last `tls` that was enabled. Its ConfigMap records that only while the cluster is ready. If both
    /// lack it, the status asks for it.
    pub last_tls: Option<Box<Value>>,

    // A user.
    /// The hashes of the passwords in its Secret, for the cluster's policy.
    pub passwords: Option<Vec<Verifier>>,

    // A backup.
    pub follower: Option<Box<FollowerProgress>>,
    pub run: Option<Box<RunProgress>>,
    /// The claim of its archive, and whether several nodes can mount it. That never changes.
    pub archive_claim: Option<Box<(String, bool)>>,

    // A volume claim, pod, StatefulSet or Job.
    /// The size in bytes that the API server refused for this claim.
    pub rejected_size: Option<Box<(u64, Rejection)>>,
    /// The time since which evictions of this pod are refused, and the last refusal.
    pub blocked_eviction: Option<Box<(Instant, Rejection)>>,
    /// The CPU and memory that the API server refused for this running pod.
    pub rejected_resize: Option<Box<ResourceRequirements>>,
    pub waiting: Option<Box<Waiting>>,
}

/// The reads for one object that fail and recover independently of each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reads {
    Observation,
    BeforeStep,
    Access,
    Retention,
}

/// Returns true until a cache has received the next change of an object.
pub(crate) type IsStale = Arc<dyn Fn() -> bool + Send + Sync>;

pub(crate) struct PendingWrite {
    pub kind: String,
    pub namespace: String,
    pub name: String,
    /// The cached versions that lack the write. 0 stands for no object.
    pub stale_versions: std::ops::Range<u64>,
    pub at: Instant,
}

#[derive(Clone)]
pub(crate) struct FailedStep {
    /// A fingerprint of the decision. The failure does not apply to any other.
    pub decision: String,
    pub index: usize,
    pub error: String,
    pub retry_at: Instant,
}

/// The ACL entries of all topics of a cluster, by namespace.
pub(crate) struct CollectedAcls {
    pub rules: BTreeMap<String, BTreeSet<String>>,
    pub generation: Option<i64>,
    pub at: Instant,
}

/// The logins and rules of a cluster, as they are written and as its proxy has confirmed them.
#[derive(Clone, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Access {
    /// The access Secret without its content, if it exists.
    pub live: Option<Arc<Value>>,
    pub read_at: Option<Instant>,
    /// The Secret's last valid content.
    pub written: Option<Arc<AccessSecret>>,
    /// The Secret still has that content.
    pub is_intact: bool,
    pub confirmed: Option<Arc<AccessSecret>>,
    pub proxy: Proxy,
    /// The proxy says that it audits the rules. An older one ignores that setting.
    pub audits_rules: bool,
    /// The last proxy that has answered is too old for quotas.
    pub lacks_quotas: bool,
    /// That proxy does not limit what guests store.
    pub lacks_storage_quotas: bool,
    /// The usage of each guest namespace, as that proxy has reported it.
    pub guests: BTreeMap<String, Usage>,
    pub limited_logins: LimitedLogins,
    pub waiting_since: Option<Instant>,
    pub refreshed_at: Option<Instant>,
    /// What does not fit into the Secret, as `user:LOGIN` and `topic:NAME`.
    pub left_out: BTreeSet<String>,
    pub problems: Vec<String>,
    /// The roles or the users that the spec names are missing or invalid.
    pub lacks_file: bool,
}

pub(crate) struct AccessSecret {
    pub policy: Policy,
    pub hash: String,
    /// The keys besides the policy.
    pub data: BTreeMap<String, String>,
    pub operator: Login,
}

/// The current text of a watched key, or why there is none.
pub(crate) type Followed = tokio::sync::watch::Receiver<Result<String, NoText>>;

#[derive(Clone)]
pub(crate) enum NoText {
    /// The key or its object does not exist, or the operator may not read it.
    Unavailable(String),
    /// A retry may succeed.
    FailedRead(String),
}

/// The result of the last retention run.
#[derive(Clone, Default)]
pub(crate) struct RetentionResult {
    pub failure: Option<String>,
    /// The smallest size limit of a partition, in bytes.
    pub fewest_bytes: Option<u64>,
}

/// The sinks that are about to lose records to retention.
pub(crate) struct SinkRisks {
    pub checked_at: Instant,
    /// By the uid of their connect.
    pub by_connect: BTreeMap<String, Risks>,
}

/// The furthest that the runs of a backup have come since its last success.
pub(crate) struct RunProgress {
    pub since: DateTime<Utc>,
    pub percent: u8,
    pub at: Instant,
}

/// The last report of a continuous backup. Each value has the time at which it was stored.
pub(crate) struct FollowerProgress {
    pub behind: (Instant, Duration),
    /// The wall-clock time at which `behind` was requested.
    pub asked_at: DateTime<Utc>,
    /// The time since which the status says that records may be unsaved.
    pub behind_since: Option<DateTime<Utc>>,
    /// The value of `status.recoverableUntil`.
    pub published: Option<(Instant, DateTime<Utc>)>,
}

/// The Events of an object, or the error that reading them returned.
pub(crate) type Events = Result<Arc<[Event]>, String>;

/// An object that waits for its pod, container or volume.
pub(crate) struct Waiting {
    pub since: Instant,
    pub last_seen: Instant,
    pub events: Option<(Instant, Events)>,
}

/// A request that the API server or a broker refused.
pub(crate) struct Rejection {
    pub message: String,
    at: Instant,
}

impl Rejection {
    pub(crate) fn new(message: String) -> Self {
        let at = Instant::now();
        Self { message, at }
    }

    pub(crate) fn is_expired(&self) -> bool {
        self.at.elapsed() >= EXPIRY
    }

    pub(crate) fn observed(&self) -> RejectedRequest {
        RejectedRequest {
            message: self.message.clone(),
            retry: self.at.elapsed() >= RETRY,
        }
    }
}

struct Entry {
    used: Instant,
    last_write: LastWrite,
    state: Option<Box<State>>,
}

/// The remembered state of all objects, by uid. Clones share it.
#[derive(Clone, Default)]
pub struct Memory(Arc<Mutex<HashMap<String, Entry>>>);

impl Memory {
    /// Runs `f` on the state of an object, if there is any. `f` holds the lock of all objects.
    pub(crate) fn get<T>(&self, uid: &str, f: impl FnOnce(&mut State) -> Option<T>) -> Option<T> {
        let mut entries = self.0.lock();
        let entry = entries.get_mut(uid)?;
        entry.used = Instant::now();
        f(entry.state.as_mut()?)
    }

    /// Like [`Self::get`], but creates the state if there is none.
    pub(crate) fn update<T>(&self, uid: &str, f: impl FnOnce(&mut State) -> T) -> T {
        self.with_entry(uid, |entry| f(entry.state.get_or_insert_default()))
    }

    pub(crate) fn last_write(&self, uid: &str) -> LastWrite {
        self.0
            .lock()
            .get(uid)
            .map(|it| it.last_write)
            .unwrap_or_default()
    }

    pub(crate) fn update_last_write(&self, uid: &str, f: impl FnOnce(&mut LastWrite)) {
        self.with_entry(uid, |entry| f(&mut entry.last_write));
    }

    fn with_entry<T>(&self, uid: &str, f: impl FnOnce(&mut Entry) -> T) -> T {
        let used = Instant::now();
        let mut entries = self.0.lock();
        let entry = entries.entry(uid.to_owned()).or_insert_with(|| Entry {
            used,
            last_write: LastWrite::default(),
            state: None,
        });
        entry.used = used;
        f(entry)
    }

    pub(crate) fn remove(&self, uid: &str) {
        self.0.lock().remove(uid);
    }

    /// Removes unused entries, except those of `existing` custom resources. Nothing else removes the
    /// entries of pods and claims, or one that a reconcile wrote after its object was deleted.
    pub(crate) fn sweep(&self, existing: &BTreeSet<String>) {
        self.0.lock().retain(|uid, entry| {
            if let Some(state) = &mut entry.state {
                state.acls = None;
            }
            entry.used.elapsed() < EXPIRY || existing.contains(uid)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn sweep_removes_only_unused_entries_of_unknown_objects() {
        let (memory, uids) = (Memory::default(), ["exists", "used", "deleted"]);
        let kept = |uid| memory.get(uid, |state| state.kept_records.get("t").copied());
        for uid in uids {
            memory.update(uid, |state| state.kept_records.insert("t".into(), 1));
        }
        tokio::time::advance(EXPIRY).await;
        kept("used");
        memory.sweep(&["exists".to_owned()].into());
        assert_eq!(uids.map(kept), [Some(1), Some(1), None]);
    }
}
