//! Decides after each measurement of the volume which topics the broker may compact.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use parking_lot::Mutex;
use rivven_contract::disk::{Cause, Compaction, Limited};
use rivven_protocol::Request;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::cost::{Cost, Room, Samples};
use super::memory_limit::read_limit;
use super::policies::Policies;
use super::waits::Waits;
use crate::log;
use crate::upstream::Upstream;
use crate::version::Version;
use crate::workarounds::reserve::{Reserve, Usage};
use crate::workarounds::volume::{self, TopicFiles, Volume};

const REPORTED_TOPICS: usize = 200;

pub(crate) struct Guard {
    pub(crate) policies: Arc<Policies>,
    pub(crate) waits: Waits,
    limit_file: Option<PathBuf>,
    broker: SocketAddrV4,
    version: Arc<Version>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    memory_limit: Option<u64>,
    /// What was decided, whether or not the broker has been told.
    limited: BTreeMap<String, Limited>,
    /// The withheld topics that the broker has been told not to compact.
    told: BTreeSet<String>,
    /// The topics that the broker may compact, with the space that a copy can take.
    allowed: BTreeMap<String, u64>,
    /// The same for topics that are no longer allowed, but whose compaction may have begun.
    ending: BTreeMap<String, u64>,
    /// The topics with a copy that no compaction is writing.
    abandoned: BTreeSet<String>,
    /// The topics whose compaction waits, each with a group that lags.
    waiting: BTreeMap<String, String>,
}

impl Guard {
    /// `folder` is the proxy's own in the broker's data directory.
    pub(crate) fn new(
        folder: &Path,
        state_dir: &Path,
        limit_file: Option<PathBuf>,
        broker: SocketAddrV4,
        version: Arc<Version>,
    ) -> Result<Self> {
        let state = State {
            memory_limit: limit_file.as_deref().map(read_limit).transpose()?,
            ..State::default()
        };
        Ok(Self {
            policies: Policies::load(state_dir)?.into(),
            waits: Waits::load(folder),
            limit_file,
            broker,
            version,
            state: state.into(),
        })
    }

    pub(crate) fn report(&self) -> Compaction {
        let state = self.state.lock();
        let mut report = Compaction {
            memory_limit_bytes: state.memory_limit,
            limited: state.limited.values().cloned().collect(),
        };
        for limited in &mut report.limited {
            limited.withheld &= state.told.contains(&limited.topic);
        }
        report.limited.sort_by_key(|it| !it.withheld);
        report.limited.truncate(REPORTED_TOPICS);
        report
    }

    /// The topics whose compaction waits, each with a group that lags.
    pub(crate) fn waiting(&self) -> BTreeMap<String, String> {
        let state = self.state.lock();
        let first = state.waiting.iter().take(REPORTED_TOPICS);
        first
            .map(|(topic, group)| (topic.clone(), group.clone()))
            .collect()
    }

    pub(crate) fn abandoned_bytes(&self, volume: &Volume) -> u64 {
        let state = self.state.lock();
        let topics = state
            .abandoned
            .iter()
            .filter_map(|it| volume.topics.get(it));
        topics.map(TopicFiles::copy_bytes).sum()
    }

    /// Runs for as long as measurements arrive.
    pub(crate) async fn run(&self, mut volumes: watch::Receiver<Arc<Volume>>, reserve: &Reserve) {
        let mut also_volumes = volumes.clone();
        let decide = async {
            let (mut samples, mut broker) = (Samples::new(), None);
            let mut last_failure = None;
            while volumes.changed().await.is_ok() {
                let volume = volumes.borrow_and_update().clone();
                let round = self.round(volume, reserve, &mut samples, &mut broker);
                let failure = round.await.err().map(|error| format!("{error:#}"));
                if let Some(error) = &failure {
                    broker = None;
                    // A broker that is down fails every round.
                    if failure != last_failure {
                        log::limited(format_args!("cannot set cleanup policies: {error}"));
                    }
                }
                last_failure = failure;
            }
        };
        // This waits for compactions, during which decisions about other topics must go on.
        let follow = async {
            while also_volumes.changed().await.is_ok() {
                let volume = also_volumes.borrow_and_update().clone();
                for (topic, files) in &volume.topics {
                    // A broker that is down is asked again after the next measurement.
                    let _ = self.await_end(topic, files).await;
                }
            }
        };
        tokio::join!(decide, follow, self.waits.maintain(&self.policies));
    }

    /// `connection` stays open between rounds, because its end shows that the broker has restarted.
    async fn round(
        &self,
        volume: Arc<Volume>,
        reserve: &Reserve,
        samples: &mut Samples,
        connection: &mut Option<Upstream>,
    ) -> Result<()> {
        let costs = self.costs(volume.clone(), samples).await?;
        let usage = reserve.usage().await;
        let copied = volume.sum(|it| it.copy.unwrap_or(0)) - self.abandoned_bytes(&volume);
        let room = Room {
            memory_limit: self.memory_limit(),
            stored: volume.sum(|it| it.bytes),
            // A running compaction gives its space back before the next one begins.
            available: usage.map(|it| it.available + copied),
            reserve: usage.map_or(0, |it| it.reserve),
        };
        let mut allowed = self.state.lock().decide(&volume, &costs, &room);
        let mut waiting = BTreeMap::new();
        if costs.is_empty() {
            *connection = None;
        } else {
            let broker = match connection {
                Some(broker) => broker,
                None if self.version.needs_workarounds().await? => {
                    self.policies.forget_given().await;
                    self.waits.forget_positions();
                    connection.insert(Upstream::in_background(self.broker).await?)
                }
                None => return Ok(()),
            };
            let has_room = !usage.is_some_and(Usage::is_filling);
            for topic in allowed.keys() {
                // Near a limit, a growing topic could soon not be compacted at all.
                let may_wait = has_room && !self.state.lock().limited.contains_key(topic);
                let group = match volume.topics.get(topic) {
                    Some(files) if may_wait => {
                        self.waits.lagging_group(topic, files, broker).await?
                    }
                    _ => None,
                };
                if self.waits.decide(topic, group.is_some()) {
                    waiting.extend(group.map(|group| (topic.clone(), group)));
                }
            }
            allowed.retain(|topic, _| !waiting.contains_key(topic));
            let topics = costs
                .keys()
                .map(|it| (it.clone(), allowed.contains_key(it)));
            self.policies
                .give(&topics.collect::<Vec<_>>(), broker)
                .await?;
        }
        self.state.lock().waiting = waiting;
        let largest_copy = self.state.lock().allow(allowed, &volume);
        reserve.hold(largest_copy.saturating_sub(copied));
        Ok(())
    }

    /// Measures the compacted topics, and those with a copy.
    async fn costs(
        &self,
        volume: Arc<Volume>,
        samples: &mut Samples,
    ) -> Result<BTreeMap<String, Result<Cost>>> {
        let mut topics = BTreeSet::from_iter(self.policies.topics());
        let with_copy = volume.topics.iter().filter(|(_, it)| it.has_copy());
        topics.extend(with_copy.map(|(name, _)| name.clone()));
        let earlier = std::mem::take(samples);
        let measure = move || {
            let (mut costs, mut current) = (BTreeMap::new(), Samples::new());
            for topic in topics {
                let cost = Cost::measure(&volume, &topic, &earlier, &mut current);
                costs.insert(topic, cost);
            }
            (costs, current)
        };
        let (costs, current) = spawn_blocking(measure).await?;
        *samples = current;
        Ok(costs)
    }

    /// The kubelet changes the file when the pod is resized. The last limit stays while it is unreadable.
    fn memory_limit(&self) -> Option<u64> {
        let limit = read_limit(self.limit_file.as_deref()?).ok();
        limit.or(self.state.lock().memory_limit)
    }

    /// Waits until the broker is not compacting a topic that has a copy or is no longer allowed.
    async fn await_end(&self, topic: &str, files: &TopicFiles) -> Result<()> {
        let is_due = {
            let state = self.state.lock();
            state.ending.contains_key(topic) || files.has_copy() && !state.abandoned.contains(topic)
        };
        if !is_due {
            return Ok(());
        }
        let mut broker = Upstream::in_background(self.broker).await?;
        for partition in &files.partitions {
            // The answer needs the partition's lock, which a compaction holds from start to end.
            let request = Request::GetOffsetBounds {
                topic: topic.to_owned(),
                partition: partition.number,
            };
            broker.insist(&request).await?;
            let folder = partition.folder.clone();
            if partition.copy.is_some()
                && spawn_blocking(move || volume::copy_in(&folder))
                    .await??
                    .is_some()
            {
                self.state.lock().abandoned.insert(topic.to_owned());
            }
        }
        self.state.lock().ending.remove(topic);
        Ok(())
    }
}

impl State {
    /// Updates the report, and returns the topics that the broker may compact.
    fn decide(
        &mut self,
        volume: &Volume,
        costs: &BTreeMap<String, Result<Cost>>,
        room: &Room,
    ) -> BTreeMap<String, u64> {
        let has_copy = |topic: &String| volume.topics.get(topic).is_some_and(TopicFiles::has_copy);
        self.abandoned.retain(has_copy);
        self.memory_limit = room.memory_limit;
        let earlier = std::mem::take(&mut self.limited);
        let mut allowed = BTreeMap::new();
        for (topic, cost) in costs {
            let files = volume.topics.get(topic);
            let (cost, error) = match cost {
                Ok(cost) => (*cost, None),
                Err(error) => (Cost::default(), Some(format!("{error:#}"))),
            };
            let obstacle = if self.abandoned.contains(topic) {
                Some(Cause::AbandonedCopy)
            } else {
                error.is_some().then_some(Cause::Unknown)
            };
            let limited = cost.limit(topic, obstacle, room);
            let is_withheld = limited.as_ref().is_some_and(|it| it.withheld);
            // Any copy counts, so that safety does not depend on finding out whether it is abandoned.
            if !is_withheld && !has_copy(topic) {
                allowed.insert(topic.clone(), cost.copy);
            }
            if let Some(limited) = limited
                && !files.is_some_and(|it| it.is_deleted)
            {
                let is_same = |it: &Limited| it.withheld && it.cause == limited.cause;
                if is_withheld && !earlier.get(topic).is_some_and(is_same) {
                    tracing::warn!(topic, cause = ?limited.cause, error, "withholding compaction");
                }
                self.limited.insert(topic.clone(), limited);
            }
        }
        // The broker may get `compact` for these even if the round then fails.
        self.told.retain(|topic| !allowed.contains_key(topic));
        allowed
    }

    /// Records what the broker was told, and returns the size of the largest copy that it can write.
    fn allow(&mut self, allowed: BTreeMap<String, u64>, volume: &Volume) -> u64 {
        let withheld = self.limited.values().filter(|it| it.withheld);
        self.told = withheld.map(|it| it.topic.clone()).collect();
        self.ending.append(&mut self.allowed);
        self.ending
            .retain(|topic, _| !allowed.contains_key(topic) && volume.topics.contains_key(topic));
        self.allowed = allowed;
        let copies = self.allowed.values().chain(self.ending.values());
        copies.copied().max().unwrap_or(0)
    }
}
