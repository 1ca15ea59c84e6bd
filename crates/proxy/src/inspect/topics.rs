//! Knows which topics exist, because publishing to a missing topic creates it.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use anyhow::Result;
use parking_lot::Mutex;
use rivven_broker_client::Class;
use rivven_protocol::{Request, Response};
use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::frames::error;
use crate::upstream::Upstream;

/// How late a deletion is noticed that did not pass through the proxy.
const MAX_AGE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Topics {
    seen: Mutex<HashMap<String, Instant>>,
    /// By the hash of the name, so that a slow deletion holds up few other topics.
    locks: [RwLock<()>; 32],
    hasher: RandomState,
}

/// The broker would mix the files of such a topic with its own.
pub(super) fn is_reserved(name: &str) -> bool {
    matches!(
        name,
        "wal" | "raft" | "offsets" | "topic_metadata.json" | "topic_metadata.json.tmp"
    )
}

pub(super) fn reserved_name(topic: &str) -> Response {
    error(format!(
        "INVALID_TOPIC_NAME: {topic} is the name of one of the broker's own files: choose another"
    ))
}

impl Topics {
    pub(super) fn exists(&self, name: &str) -> bool {
        self.seen.lock().contains_key(name)
    }

    /// Brings [`Self::exists`] up to date. Returns the broker's answer if that does not tell.
    pub(super) async fn refresh(
        &self,
        name: &str,
        broker: &mut Upstream,
    ) -> Result<Option<Response>> {
        let is_fresh = |seen: &Instant| seen.elapsed() < MAX_AGE;
        if self.seen.lock().get(name).is_some_and(is_fresh) {
            return Ok(None);
        }
        let _kept = self.keep(name).await;
        let topic = name.to_owned();
        match broker.ask(&Request::GetMetadata { topic }).await? {
            Response::Metadata { .. } => self.seen.lock().insert(name.to_owned(), Instant::now()),
            Response::Error { message } if Class::of(&message) == Class::NotFound => {
                self.seen.lock().remove(name)
            }
            other => return Ok(Some(other)),
        };
        Ok(None)
    }

    /// Delays deletions. One between the check and the publish would let a writer create the topic.
    /// And a record that is written during a deletion would return in a new topic of this name.
    pub(super) async fn keep(&self, name: &str) -> RwLockReadGuard<'_, ()> {
        self.lock(name).read().await
    }

    /// The guard must be held until the broker has answered the deletion.
    pub(super) async fn forget(&self, name: &str) -> RwLockWriteGuard<'_, ()> {
        let guard = self.lock(name).write().await;
        self.seen.lock().remove(name);
        guard
    }

    fn lock(&self, name: &str) -> &RwLock<()> {
        let [hash, ..] = self.hasher.hash_one(name).to_le_bytes();
        &self.locks[usize::from(hash) % self.locks.len()]
    }
}
