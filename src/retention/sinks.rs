//! Observes which records the sinks of a cluster have not delivered.
//!
//! It relies on committed offsets alone, so it works with every worker, and with none running.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::time::Duration;

use kube::ResourceExt;
use rivven_broker_client::access::Right;
use rivven_fsm::Phase;
use rivven_fsm::connect::Committed;
use rivven_fsm::retention::{Expired, Kept, Losses, RecordCount, Risks, Schedule, Undelivered};
use tokio::task::yield_now;
use tokio::time::Instant;

use super::observe::{RetentionTarget, partition_logs, topics_and_time};
use super::room::{has_room, of_guest};
use crate::api::connectors::{SinkConnector, StartOffset};
use crate::api::{RivvenCluster, RivvenConnect};
use crate::broker::{self, Brokers, GroupOffsets, committed_offsets, next_record};
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::has_finalizer;
use crate::k8s::status::CommonStatus;
use crate::observer::Observer;
use crate::shared::access::logins::Client;
use crate::shared::access::{state, tenants};
use crate::shared::sinks::{Readers, losses, subscription};

/// The offsets of a group are read again after this time. They cover all its topics, so a request
/// for each topic would take quadratic time.
const OFFSETS_MAX_AGE: Duration = Duration::from_secs(1);
/// The number of partitions that are checked for each connect, those with the most lag first.
const MAX_CHECKED: usize = 1000;

/// The committed offsets of consumer groups.
pub(super) struct Positions<'a> {
    brokers: &'a Brokers,
    target: &'a RetentionTarget,
    groups: HashMap<String, (Instant, GroupOffsets)>,
}

impl<'a> Positions<'a> {
    pub(super) fn new(brokers: &'a Brokers, target: &'a RetentionTarget) -> Self {
        Self {
            brokers,
            target,
            groups: HashMap::new(),
        }
    }

    async fn of(&mut self, group: &str) -> Result<&GroupOffsets, broker::Error> {
        self.groups
            .retain(|_, (at, _)| at.elapsed() < OFFSETS_MAX_AGE);
        let entry = if let Some(entry) = self.groups.remove(group) {
            entry
        } else {
            let offsets = committed_offsets(self.brokers, self.target.broker(), group).await?;
            (Instant::now(), offsets)
        };
        Ok(&self.groups.entry(group.to_owned()).or_insert(entry).1)
    }

    /// Returns the expired records that wait for an enabled sink, if the volume and the quota have room for that.
    pub(super) async fn undelivered(
        &mut self,
        observer: &Observer,
        cluster: &RivvenCluster,
        readers: &Readers,
        expired: &Expired,
    ) -> Result<Option<Undelivered>, broker::Error> {
        let (topic, mut found) = (expired.topic.as_str(), None);
        let is_near_quota = of_guest(observer, cluster, topic).is_some_and(|it| !it.has_room());
        if is_near_quota || !has_room(self.brokers, cluster, self.target) {
            return Ok(None);
        }
        for connect in readers.iter() {
            let ObjectKey {
                namespace, name, ..
            } = ObjectKey::of(connect);
            if !may_read(observer, cluster, connect, topic).await {
                continue;
            }
            for sink in sinks(connect).filter(|it| it.enabled) {
                for (partition, range) in self.behind(sink, expired).await? {
                    let from = range.start;
                    // The range may have only transaction markers, which no sink commits.
                    if count(self.brokers, self.target, (topic, partition), range).await? > 0 {
                        let undelivered = found.get_or_insert_with(|| Undelivered {
                            sink: format!("{} of RivvenConnect {namespace}/{name}", sink.name),
                            from: BTreeMap::new(),
                        });
                        let slowest = undelivered.from.entry(partition).or_insert(from);
                        *slowest = from.min(*slowest);
                    }
                }
            }
        }
        Ok(found)
    }

    /// Returns the expired offsets that a sink has not passed, by partition.
    async fn behind(
        &mut self,
        sink: &SinkConnector,
        expired: &Expired,
    ) -> Result<Vec<(u32, Range<u64>)>, broker::Error> {
        let topic = expired.topic.as_str();
        // A connect may have 10,000 patterns.
        yield_now().await;
        if !subscription(sink).reads(topic) {
            return Ok(Vec::new());
        }
        let offsets = self.of(&sink.consumer_group).await?;
        let ranges = expired.offsets.iter().filter_map(|&(partition, before)| {
            let from = position(sink, offsets, (topic, partition))?;
            (from < before).then_some((partition, from..before))
        });
        Ok(ranges.collect())
    }

    /// Returns the losses of a connect after the deletion, if that adds to them.
    pub(super) async fn losses_after(
        &mut self,
        connect: &RivvenConnect,
        expired: &Expired,
    ) -> Result<Option<Losses>, broker::Error> {
        let (brokers, target, topic) = (self.brokers, self.target, expired.topic.as_str());
        let mut changed: Option<Losses> = None;
        for sink in sinks(connect) {
            let (undelivered, of) = (
                self.behind(sink, expired).await?,
                (sink.name.as_str(), topic),
            );
            if undelivered.is_empty() {
                continue;
            }
            let known = losses(connect).unwrap_or_default();
            for (partition, range) in undelivered {
                let (until, range) = (range.end, known.uncounted(of, partition, range));
                let records = count(brokers, target, (topic, partition), range).await?;
                if records > 0 {
                    let losses = changed.get_or_insert_with(|| known.clone());
                    losses.add(of, (partition, until), records);
                }
            }
        }
        Ok(changed)
    }
}

/// Returns true if a connect may know the name and the size of a topic, and hold up its retention.
pub(super) async fn may_read(
    observer: &Observer,
    cluster: &RivvenCluster,
    connect: &RivvenConnect,
    topic: &str,
) -> bool {
    let namespace = ObjectKey::of(connect).namespace;
    if !tenants::is_withheld(&observer.caches, cluster, namespace, topic) {
        return true;
    }
    let access = state::current(observer, ObjectKey::of(cluster)).await;
    let written = access.written.as_ref();
    written.is_some_and(|it| it.policy.allows_topic(&connect.login(), Right::Read, topic))
}

/// Ends the waits for sinks that have advanced or are gone, and all of them if the volume has no more room.
pub(super) async fn review_waits(
    observer: &Observer,
    cluster: &RivvenCluster,
    target: &RetentionTarget,
    schedule: &mut Schedule,
) {
    let key = ObjectKey::of(cluster);
    let mut positions = Positions::new(&observer.brokers, target);
    let mut readers = None;
    for expired in schedule.awaiting_sinks() {
        let readers =
            readers.get_or_insert_with(|| Readers::of(&observer.caches, (key.namespace, key.name)));
        // After a failure the topic is checked again, which reports the failure.
        let found = positions
            .undelivered(observer, cluster, readers, &expired)
            .await;
        schedule.review_sinks(&expired.topic, found.ok().flatten().as_ref());
    }
}

/// Returns the sinks that are about to lose records, by the uid of their connect.
pub(super) async fn risks(
    observer: &Observer,
    cluster: &RivvenCluster,
    target: &RetentionTarget,
    readers: &Readers,
    schedule: &Schedule,
) -> Result<BTreeMap<String, Risks>, broker::Error> {
    let brokers = &observer.brokers;
    let mut risks = BTreeMap::<String, Risks>::new();
    if readers.iter().flat_map(sinks).next().is_none() {
        return Ok(risks);
    }
    let (listed, now) = topics_and_time(brokers, target).await?;
    let limited = listed.into_iter().filter_map(|topic| {
        let kept = schedule.kept(&target.rules, &topic)?;
        (kept != Kept::ALL).then_some((topic.name, kept))
    });
    let limits: BTreeMap<String, Kept> = limited.collect();
    let topics: BTreeSet<String> = limits.keys().cloned().collect();
    let logs = partition_logs(brokers, target, &topics).await?;
    let mut positions = Positions::new(brokers, target);
    for connect in readers.iter().filter(|_| !logs.is_empty()) {
        let mut behind = Vec::new();
        for sink in sinks(connect) {
            let offsets = positions.of(&sink.consumer_group).await?;
            let mut lagging = Vec::new();
            for (topic, logs) in offsets.keys().filter_map(|topic| logs.get_key_value(topic)) {
                lagging.extend((0..).zip(logs).filter_map(|(partition, log)| {
                    let from = position(sink, offsets, (topic, partition))?.max(log.first);
                    let lag = log.next.checked_sub(from).filter(|lag| *lag > 0)?;
                    Some((Reverse(lag), &sink.name, topic, partition, from))
                }));
            }
            // Patterns are matched last, and in turns with other tasks, because that is slow.
            lagging.sort_unstable();
            for candidate @ (_, _, topic, ..) in lagging.into_iter().take(MAX_CHECKED) {
                behind.extend(subscription(sink).reads(topic).then_some(candidate));
                yield_now().await;
            }
            behind.sort_unstable();
            behind.truncate(MAX_CHECKED);
        }
        for (_, sink, topic, partition, from) in behind {
            if !may_read(observer, cluster, connect, topic).await {
                continue;
            }
            let oldest = next_record(brokers, target.broker(), (topic, partition), from).await?;
            let risk = oldest
                .zip(limits.get(topic))
                .and_then(|(oldest, kept)| schedule.risk((topic, partition), *kept, oldest, now));
            if let Some(risk) = risk {
                let uid = connect.uid().unwrap_or_default();
                risks.entry(uid).or_default().add((sink, topic), risk);
            }
        }
    }
    Ok(risks)
}

/// Returns the sinks that can have a position. The disabled ones of a connect that has started continue at their
/// offsets later.
fn sinks(connect: &RivvenConnect) -> impl Iterator<Item = &SinkConnector> {
    let has_started = has_finalizer(connect) || connect.phase().is_some_and(Phase::has_served);
    let sinks = connect.spec.sinks.iter();
    sinks.filter(move |it| has_started || starts_at_beginning(it))
}

/// Such a sink is going to deliver every record, even if it has never run.
fn starts_at_beginning(sink: &SinkConnector) -> bool {
    sink.enabled && sink.start_offset.unwrap_or_default() == StartOffset::Earliest
}

fn position(
    sink: &SinkConnector,
    offsets: &GroupOffsets,
    (topic, partition): (&str, u32),
) -> Option<u64> {
    let in_topic = offsets.get(topic);
    let committed = match in_topic {
        Some(_) => Committed::InThisTopic,
        None if offsets.is_empty() => Committed::Nowhere,
        None => Committed::InOtherTopics,
    };
    let offset = in_topic.and_then(|offsets| offsets.get(&partition));
    let position = subscription(sink).position(topic, offset.copied(), committed);
    position.or_else(|| starts_at_beginning(sink).then_some(0))
}

async fn count(
    brokers: &Brokers,
    target: &RetentionTarget,
    partition: (&str, u32),
    offsets: Range<u64>,
) -> Result<u64, broker::Error> {
    let mut count = RecordCount::new(offsets);
    while let Some(offset) = count.probe() {
        let record = next_record(brokers, target.broker(), partition, offset).await?;
        count.learn(record.map(|record| record.offset));
    }
    Ok(count.records())
}
