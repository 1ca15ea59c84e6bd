//! Serves the requests that delete records, and decides which deletions last.
//!
//! A RivvenTopic gets its records back if a client deletes its topic. A producer can recreate the topic before
//! the operator notices, so the operator names these *managed* topics in advance.
//!
//! The operator sends the list as the setting `rivven.managed.topics` of its canary topic. `takesManagedTopics` in
//! `/health` is always true, and tells the operator to do so. That request also names the current canary, which only the
//! operator may delete: a broker that restarts without it seems to have lost its volume.

use std::collections::HashSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, bail};
use parking_lot::Mutex;
use rivven_broker_client::{Class, Partition};
use rivven_contract::canary;
use rivven_protocol::{Request, Response};

use super::store::{Start, Starts, Store};
use crate::budget::Budget;
use crate::frames::error;
use crate::upstream::Upstream;
use crate::workarounds::clock::now;
use crate::workarounds::peer::Peer;

/// A setting of the canary topic that never reaches the broker. Its value is a list with commas.
const MANAGED_TOPICS: &str = "rivven.managed.topics";

/// Returns the list of managed topics, if the request is the one with which the operator sends it.
pub(crate) fn managed_topics(request: &Request) -> Option<&str> {
    match request {
        Request::AlterTopicConfig { configs, .. }
            if let [only] = &configs[..]
                && only.key == MANAGED_TOPICS =>
        {
            only.value.as_deref()
        }
        _ => None,
    }
}

pub(crate) struct Deletions {
    pub(super) store: Arc<Store>,
    /// For the records whose time is looked up.
    pub(super) pages: Budget,
    /// `None` until the operator has sent the list. A saved one could be outdated.
    managed: Mutex<Option<HashSet<String>>>,
    /// `None` until the operator has named its canary topic. Until then, each canary may be the current one.
    canary: Mutex<Option<String>>,
}

impl Deletions {
    pub(crate) fn load(folder: &Path) -> Self {
        Self {
            store: Store::load(folder),
            pages: Budget::in_proxy(),
            managed: Mutex::default(),
            canary: Mutex::default(),
        }
    }

    /// The offset before which no client may get a record.
    pub(crate) fn start(&self, of: &Partition) -> u64 {
        self.store.start(of).map_or(0, |it| it.offset)
    }

    /// Serves `DeleteRecords`. The broker goes first, because it checks the offsets, and makes room for the file.
    pub(crate) async fn delete_records(
        &self,
        request: &Request,
        broker: &mut Upstream,
    ) -> Result<Response> {
        let answer = broker.ask(request).await?;
        let Response::RecordsDeleted { topic, results } = &answer else {
            return Ok(answer);
        };
        let mut starts = Starts::new();
        for result in results.iter().filter(|it| it.error.is_none()) {
            let (index, offset) = (result.partition, result.low_watermark);
            if starts.get(&index).is_none_or(|it| it.offset < offset) {
                starts.insert(index, Start { offset, at: now() });
            }
        }
        for (&index, start) in &starts {
            let topic = topic.clone();
            let partition = Partition { topic, index };
            // A higher start stays only if it is still valid.
            if self.start(&partition) > start.offset {
                self.repeat(&partition, broker).await?;
            }
        }
        self.store.update(topic, |it| raise(&mut it.starts, starts));
        self.store.save().await;
        Ok(answer)
    }

    /// Serves `DeleteTopic`. The caller keeps writes out of the topic, so that its ends do not move.
    pub(crate) async fn delete_topic(
        &self,
        topic: &str,
        peer: Peer,
        broker: &mut Upstream,
    ) -> Result<Response> {
        if peer != Peer::Operator && self.may_be_current_canary(topic) {
            return Ok(error(format!(
                "INVALID_REQUEST: the operator needs the topic {topic} to notice a lost volume: leave it out"
            )));
        }
        let awaits_list = self.managed.lock().is_none();
        let awaits_list = awaits_list && has_operator(broker).await?;
        let ends = ends(topic, broker).await?;
        let may_be_managed = || match &*self.managed.lock() {
            _ if peer == Peer::Operator => false,
            Some(managed) => managed.contains(topic),
            None => awaits_list,
        };
        let is_final = !may_be_managed();
        // No request reaches the segments of a deleted topic, so they are freed first.
        if is_final && !ends.is_empty() {
            let request = Request::DeleteRecords {
                topic: topic.to_owned(),
                partition_offsets: ends.iter().map(|(&index, it)| (index, it.offset)).collect(),
            };
            self.delete_records(&request, broker).await?;
        }
        let name = topic.to_owned();
        let answer = broker.ask(&Request::DeleteTopic { name }).await?;
        if !matches!(answer, Response::TopicDeleted) {
            return Ok(answer);
        }
        // A list may have arrived meanwhile, and has not decided this deletion.
        let may_be_managed = !is_final && may_be_managed();
        self.store.update(topic, |deleted| {
            if may_be_managed {
                // Its RivvenTopic may just have been deleted, which only the next list shows.
                deleted.undecided.extend(ends);
            } else {
                deleted.starts.extend(ends);
            }
        });
        self.store.save().await;
        Ok(answer)
    }

    fn may_be_current_canary(&self, topic: &str) -> bool {
        canary::is_reserved(topic) && self.canary.lock().as_ref().is_none_or(|it| it == topic)
    }

    /// For a topic that the operator creates or configures.
    pub(crate) fn note_canary(&self, topic: &str) {
        if canary::is_reserved(topic) {
            *self.canary.lock() = Some(topic.to_owned());
        }
    }

    /// Takes the operator's list, which decides the deletions that have waited for it.
    pub(crate) async fn set_managed(&self, list: &str) {
        let managed: HashSet<_> = list.split(',').map(str::to_owned).collect();
        for topic in self.store.undecided_topics() {
            self.store.update(&topic, |deleted| {
                let ends = std::mem::take(&mut deleted.undecided);
                if !managed.contains(&topic) {
                    raise(&mut deleted.starts, ends);
                }
            });
        }
        *self.managed.lock() = Some(managed);
        self.store.save().await;
    }

    /// For a topic that the operator creates or configures, and that its last list may lack.
    pub(crate) async fn add_managed(&self, topic: &str) {
        if let Some(managed) = &mut *self.managed.lock() {
            managed.insert(topic.to_owned());
        }
        if self.store.update(topic, |it| it.undecided.clear()) {
            self.store.save().await;
        }
    }
}

fn raise(starts: &mut Starts, to: Starts) {
    for (index, start) in to {
        if start.offset > starts.get(&index).map_or(0, |it| it.offset) {
            starts.insert(index, start);
        }
    }
}

async fn has_operator(broker: &mut Upstream) -> Result<bool> {
    Ok(topics(broker)
        .await?
        .iter()
        .any(|it| canary::is_reserved(it)))
}

pub(super) async fn topics(broker: &mut Upstream) -> Result<HashSet<String>> {
    match broker.insist(&Request::ListTopics).await? {
        Response::Topics { topics } => Ok(topics.into_iter().collect()),
        other => bail!("the broker does not list its topics: {other:?}"),
    }
}

/// Returns the ends of the partitions that have had a record.
async fn ends(name: &str, broker: &mut Upstream) -> Result<Starts> {
    let topic = || name.to_owned();
    let partitions = match broker
        .insist(&Request::GetMetadata { topic: topic() })
        .await?
    {
        Response::Metadata { partitions, .. } => partitions,
        // The deletion gets the same answer.
        Response::Error { message }
            if matches!(Class::of(&message), Class::NotFound | Class::Invalid) =>
        {
            0
        }
        other => bail!("the broker does not describe a topic: {other:?}"),
    };
    let mut ends = Starts::new();
    for index in 0..partitions {
        let partition = Partition {
            topic: topic(),
            index,
        };
        if let Some(bounds) = bounds(&partition, broker).await?
            && bounds.end > 0
        {
            ends.insert(
                index,
                Start {
                    offset: bounds.end,
                    at: now(),
                },
            );
        }
    }
    Ok(ends)
}

/// `None`: the partition does not exist.
pub(super) async fn bounds(of: &Partition, broker: &mut Upstream) -> Result<Option<Range<u64>>> {
    let request = Request::GetOffsetBounds {
        topic: of.topic.clone(),
        partition: of.index,
    };
    match broker.insist(&request).await? {
        Response::OffsetBounds { earliest, latest } => Ok(Some(earliest..latest)),
        // The broker has other words for a missing partition than for a missing topic.
        Response::Error { message } if message.contains("not found") => Ok(None),
        other => bail!("the broker does not describe a partition: {other:?}"),
    }
}
