//! Limits the partitions and the stored bytes of each guest namespace.
//!
//! Both are read from the broker's files, so they need no state that a restart could lose. Only closed segments count,
//! because a guest cannot free a last segment. Each namespace is measured by itself, so that it delays no other.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use parking_lot::Mutex;
use rivven_broker_client::access::{Guest, Policy, Usage};
use rivven_contract::disk::LARGE_SEGMENT;
use rivven_protocol::{Request, Response};
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tokio::task::spawn_blocking;

use super::limits;
use crate::access::Gate;
use crate::workarounds::{Footprint, Volume, Workarounds};

/// The least time for which a measurement counts, unless writes may have reached the limit.
const LEAST_AGE: Duration = Duration::from_secs(1);
/// Near its limit, a namespace is measured after this many bytes.
const LEAST_STEP: u64 = 1 << 20;

pub(crate) struct Storage {
    gate: Arc<Gate>,
    workarounds: Arc<Workarounds>,
    namespaces: Mutex<HashMap<String, Arc<Namespace>>>,
}

#[derive(Default)]
struct Namespace {
    measured: AsyncMutex<Option<Measured>>,
    /// Held until the broker has answered, or concurrent requests would pass the limit together.
    growing: Arc<AsyncMutex<()>>,
}

struct Measured {
    stored_bytes: u64,
    valid_until: Instant,
    written_since: u64,
}

/// A request that can add partitions.
pub(crate) struct Growth {
    topic: String,
    /// The number that the topic has afterwards.
    partitions: u32,
    is_creation: bool,
}

impl Growth {
    pub(crate) fn of(request: &Request) -> Option<Self> {
        match request {
            Request::CreateTopic { name, partitions } => Some(Self::creation(name, *partitions)),
            Request::CreatePartitions {
                topic,
                new_partition_count,
                ..
            } => Some(Self {
                topic: topic.clone(),
                partitions: *new_partition_count,
                is_creation: false,
            }),
            _ => None,
        }
    }

    /// Only the broker knows its default number of partitions, so that counts as one until the topic exists.
    pub(crate) fn creation(topic: &str, partitions: Option<u32>) -> Self {
        Self {
            topic: topic.to_owned(),
            partitions: partitions.unwrap_or(1),
            is_creation: true,
        }
    }
}

/// The permission to add partitions. Keep it until the broker has answered.
pub(crate) type Growing = Option<OwnedMutexGuard<()>>;

impl Storage {
    pub(super) fn new(gate: Arc<Gate>, workarounds: Arc<Workarounds>) -> Self {
        Self {
            gate,
            workarounds,
            namespaces: Mutex::default(),
        }
    }

    /// The usage of each guest, for reports. `None`: the proxy does not see the broker's files.
    pub(crate) fn usage(&self) -> Option<BTreeMap<String, Usage>> {
        let (policy, volume) = (self.gate.policy(), self.workarounds.volume()?);
        let mut topics = HashMap::<_, Vec<_>>::new();
        for (topic, footprint) in volume.footprints() {
            if let Some((namespace, _)) = policy.guest_of(topic) {
                topics.entry(namespace).or_default().push(footprint);
            }
        }
        let guests = policy.guests.iter().map(|(namespace, guest)| {
            let own = topics.remove(namespace).unwrap_or_default();
            (namespace.clone(), usage(guest, own))
        });
        Some(guests.collect())
    }

    pub(crate) fn counts(&self, topic: &str) -> bool {
        self.gate.policy().guest_of(topic).is_some()
    }

    /// Returns the refusal if the namespace of the topic is at its limit, and otherwise counts the `bytes`.
    pub(crate) async fn admit_records(
        &self,
        topic: &str,
        bytes: usize,
    ) -> Result<Option<Response>> {
        let policy = self.gate.policy();
        let (Some((name, guest)), Some(data)) =
            (policy.guest_of(topic), self.workarounds.data_directory())
        else {
            return Ok(None);
        };
        let Some(limit) = guest.storage_bytes else {
            return Ok(None);
        };
        let namespace = self.namespace(&policy, name);
        let mut slot = namespace.measured.lock().await;
        let is_valid = |it: &Measured| {
            let room = limit.saturating_sub(it.stored_bytes);
            Instant::now() < it.valid_until && it.written_since < room.max(LEAST_STEP)
        };
        let measured = if let Some(measured) = slot.take().filter(is_valid) {
            slot.insert(measured)
        } else {
            let began = Instant::now();
            let volume = measure(data, &policy, name).await?;
            slot.insert(Measured {
                stored_bytes: volume.footprints().map(|(_, it)| it.closed_bytes).sum(),
                valid_until: Instant::now() + LEAST_AGE.max(20 * began.elapsed()),
                written_since: 0,
            })
        };
        if measured.stored_bytes >= limit {
            return Ok(Some(limits::refusal(&format!(
                "the topics of namespace {name} have reached its quota of {limit} storageBytes, so the records were not stored: delete records, or ask for more in namespaceQuotas of the RivvenCluster"
            ))));
        }
        measured.written_since += bytes as u64;
        Ok(None)
    }

    /// Returns the refusal if the namespace of the topic would exceed its limit.
    pub(crate) async fn admit_partitions(
        &self,
        growth: &Growth,
    ) -> Result<Result<Growing, Response>> {
        let policy = self.gate.policy();
        let (Some((name, guest)), Some(data)) = (
            policy.guest_of(&growth.topic),
            self.workarounds.data_directory(),
        ) else {
            return Ok(Ok(None));
        };
        let lock = self.namespace(&policy, name).growing.clone();
        let growing = lock.lock_owned().await;
        let volume = measure(data, &policy, name).await?;
        let (own, others): (Vec<_>, Vec<_>) = volume
            .footprints()
            .partition(|(topic, _)| **topic == growth.topic);
        let present: u64 = own.iter().map(|(_, it)| it.partitions).sum();
        let wanted = u64::from(growth.partitions);
        // The broker refuses these requests itself, in words that its clients expect.
        let adds_nothing = wanted <= present || growth.is_creation && present > 0;
        let others = usage(guest, others.into_iter().map(|(_, it)| it));
        if adds_nothing || others.partitions + wanted <= others.partition_limit {
            return Ok(Ok(Some(growing)));
        }
        Ok(Err(limits::refusal(&format!(
            "namespace {name} has {} partitions, and {} more would exceed its quota of {}: delete topics, or ask for more in namespaceQuotas of the RivvenCluster",
            others.partitions + present,
            wanted - present,
            others.partition_limit
        ))))
    }

    fn namespace(&self, policy: &Policy, name: &str) -> Arc<Namespace> {
        let mut namespaces = self.namespaces.lock();
        if let Some(known) = namespaces.get(name) {
            return known.clone();
        }
        // Guests come and go, and the memory must not grow with them.
        namespaces.retain(|name, _| policy.guests.contains_key(name));
        namespaces.entry(name.to_owned()).or_default().clone()
    }
}

async fn measure(data: &Path, policy: &Arc<Policy>, namespace: &str) -> Result<Volume> {
    let (data, policy, namespace) = (data.to_owned(), policy.clone(), namespace.to_owned());
    let is_own = move |topic: &str| policy.guest_of(topic).is_some_and(|it| *it.0 == namespace);
    Ok(spawn_blocking(move || Volume::measure(&data, is_own)).await??)
}

/// What deleted topics have left counts as partitions. A guest could otherwise fill the disk with last segments, by
/// deleting its topics and creating others.
fn usage(guest: &Guest, topics: impl IntoIterator<Item = Footprint>) -> Usage {
    let mut sum = Footprint::default();
    for topic in topics {
        sum.partitions += topic.partitions;
        sum.closed_bytes += topic.closed_bytes;
        sum.left_bytes += topic.left_bytes;
    }
    Usage {
        partitions: sum.partitions + sum.left_bytes / LARGE_SEGMENT,
        partition_limit: guest.partitions.unwrap_or_else(limits::partitions),
        stored_bytes: sum.closed_bytes,
        storage_limit: guest.storage_bytes,
    }
}
