//! Which records are not committed. It changes by events, so that a journal can restore it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::time::Instant;

use rivven_broker_client::Partition;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::allowance::{Allowances, LARGE};
use crate::workarounds::clock::Millis;
use crate::workarounds::peer::Client;
use crate::workarounds::records::Record;

/// The format of the journal. A reader of this version ignores unknown fields, but takes an unknown event
/// for damage. So a change adds only fields, and raises this number only if they must not be ignored.
pub(super) const VERSION: u32 = 1;
/// The broker dates a record as soon as it has read the request.
const MAX_DELAY: Millis = 60_000;
/// For each list of producers.
const MAX_PRODUCERS: usize = 4096;

#[derive(Serialize, Deserialize)]
pub(super) enum Event {
    /// A step in the transaction of this producer.
    Step(u64, Step),
    /// The partitions of a topic begin at these offsets, and no record is older than the time.
    Deleted(String, Vec<u64>, Millis),
}

#[derive(Serialize, Deserialize)]
pub(super) enum Step {
    Begin {
        #[serde(skip)]
        terms: Option<Terms>,
        #[serde(default)]
        epoch: u16,
    },
    Send(Sent),
    Stored {
        partition: u32,
        offset: u64,
        at: Millis,
    },
    NotStored,
    Commit,
    Abort,
    /// An abort that the producer does not know of. An unanswered record is not dated after `until`.
    Interrupt {
        until: Millis,
    },
}

/// What a transaction does not need after a restart, because that aborts it.
pub(super) struct Terms {
    pub(super) name: String,
    pub(super) client: Client,
    pub(super) deadline: Instant,
    /// The time that does not count against the deadline.
    pub(super) extended: std::time::Duration,
    /// By group, topic and partition.
    pub(super) offsets: BTreeMap<(String, String, u32), u64>,
    /// The fingerprints of records that were refused, and not stored since.
    pub(super) refused: Vec<u128>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Sent {
    pub(super) topic: String,
    pub(super) content: [u8; 32],
    pub(super) at: Millis,
}

/// Consecutive records. The times keep it from hiding others that get these offsets after a restore.
#[derive(Serialize, Deserialize)]
struct Run {
    first: u64,
    last: u64,
    from: Millis,
    to: Millis,
}

/// The runs of each partition, in order.
type Runs = BTreeMap<u32, Vec<Run>>;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Open {
    #[serde(skip)]
    pub(super) terms: Option<Terms>,
    stored: BTreeMap<String, Runs>,
    sent: Option<Sent>,
}

#[derive(Default, Serialize, Deserialize)]
struct Aborted {
    runs: Runs,
    /// Records whose offset the broker never reported, by time and content.
    unanswered: Vec<(RangeInclusive<Millis>, [u8; 32])>,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Ledger {
    #[serde(default)]
    pub(super) version: u32,
    pub(super) open: BTreeMap<u64, Open>,
    /// Their further records would otherwise pass for records outside of a transaction.
    pub(super) interrupted: VecDeque<u64>,
    aborted: BTreeMap<String, Aborted>,
    /// The producers that have replaced an instance, with their epoch. The newest comes first.
    #[serde(default)]
    epochs: VecDeque<(u64, u16)>,
    #[serde(skip)]
    pub(super) allowances: Allowances,
}

impl Open {
    pub(super) fn ranges(&self) -> usize {
        self.stored.values().map(count).sum()
    }
}

impl Aborted {
    fn ranges(&self) -> usize {
        count(&self.runs) + self.unanswered.len()
    }
}

fn count(runs: &Runs) -> usize {
    runs.values().map(Vec::len).sum()
}

impl Ledger {
    /// Returns `None` if the snapshot is damaged. The file has no checksum, so damage can leave valid JSON.
    pub(super) fn from_snapshot(json: &[u8]) -> Option<Self> {
        let ledger: Self = serde_json::from_slice(json).ok()?;
        let open = ledger.open.values().flat_map(|it| it.stored.values());
        let aborted = ledger.aborted.values().map(|it| &it.runs);
        let mut runs = open.chain(aborted).flat_map(Runs::values).flatten();
        runs.all(|run| run.first <= run.last).then_some(ledger)
    }

    /// Returns `None` if the event needs an open transaction, and there is none.
    pub(super) fn apply(&mut self, event: Event) -> Option<()> {
        match event {
            Event::Step(producer, step) => self.step(producer, step),
            Event::Deleted(topic, starts, oldest) => {
                let aborted = self.aborted.get_mut(&topic)?;
                aborted.runs.retain(|index, runs| {
                    runs.retain(|run| {
                        starts
                            .get(*index as usize)
                            .is_some_and(|it| run.last >= *it)
                    });
                    !runs.is_empty()
                });
                aborted
                    .unanswered
                    .retain(|(times, _)| *times.end() >= oldest);
                if aborted.runs.is_empty() && aborted.unanswered.is_empty() {
                    self.aborted.remove(&topic);
                }
                Some(())
            }
        }
    }

    fn step(&mut self, producer: u64, step: Step) -> Option<()> {
        match step {
            Step::Begin { terms, epoch } => {
                self.step(producer, Step::Abort);
                if epoch != self.epoch(producer).unwrap_or(0) {
                    self.epochs.retain(|(other, _)| *other != producer);
                    self.epochs.truncate(MAX_PRODUCERS - 1);
                    self.epochs.push_front((producer, epoch));
                }
                self.open.entry(producer).or_default().terms = terms;
            }
            Step::Send(sent) => self.open.get_mut(&producer)?.sent = Some(sent),
            Step::NotStored => self.open.get_mut(&producer)?.sent = None,
            Step::Stored {
                partition,
                offset,
                at,
            } => {
                let open = self.open.get_mut(&producer)?;
                let sent = open.sent.take()?;
                let runs = open
                    .stored
                    .entry(sent.topic)
                    .or_default()
                    .entry(partition)
                    .or_default();
                // The clock may have been set back meanwhile.
                let (from, to) = (at.min(sent.at).saturating_sub(MAX_DELAY), at.max(sent.at));
                match runs.last_mut() {
                    Some(run) if run.last.checked_add(1) == Some(offset) => {
                        (run.last, run.from, run.to) = (offset, run.from.min(from), run.to.max(to));
                    }
                    _ => runs.push(Run {
                        first: offset,
                        last: offset,
                        from,
                        to,
                    }),
                }
            }
            Step::Commit => drop(self.open.remove(&producer)?),
            Step::Abort => {
                self.hide(producer, Millis::MIN);
                self.interrupted.retain(|other| *other != producer);
            }
            Step::Interrupt { until } => {
                self.hide(producer, until)?;
                self.interrupted.truncate(MAX_PRODUCERS - 1);
                self.interrupted.push_front(producer);
            }
        }
        Some(())
    }

    fn hide(&mut self, producer: u64, until: Millis) -> Option<()> {
        let mut open = self.open.remove(&producer)?;
        if let Some(Terms { client, .. }) = open.terms.take()
            && self.is_large()
        {
            let ranges = open.ranges() + usize::from(open.sent.is_some());
            self.allowances
                .charge(client.tenant, ranges, Instant::now());
        }
        for (topic, partitions) in open.stored {
            let aborted = self.aborted.entry(topic).or_default();
            for (partition, runs) in partitions {
                let all = aborted.runs.entry(partition).or_default();
                for run in runs {
                    // Runs overlap only if the offsets of the older one were assigned again.
                    let start = all.partition_point(|other| other.first < run.first);
                    let end = all.partition_point(|other| other.first <= run.last);
                    all.splice(start..end, [run]);
                }
            }
        }
        if let Some(Sent { topic, content, at }) = open.sent {
            let times = at..=until.min(at.saturating_add(MAX_DELAY));
            self.aborted
                .entry(topic)
                .or_default()
                .unanswered
                .push((times, content));
        }
        Some(())
    }

    pub(super) fn epoch(&self, producer: u64) -> Option<u16> {
        let found = self.epochs.iter().find(|(other, _)| *other == producer);
        found.map(|(_, epoch)| *epoch)
    }

    pub(super) fn first_open(&self, of: &Partition) -> Option<u64> {
        let first = |open: &Open| Some(open.stored.get(&of.topic)?.get(&of.index)?.first()?.first);
        self.open.values().filter_map(first).min()
    }

    pub(super) fn may_have_aborted(&self, of: &Partition, from: u64) -> bool {
        self.aborted.get(&of.topic).is_some_and(|aborted| {
            let last = aborted.runs.get(&of.index).and_then(|runs| runs.last());
            !aborted.unanswered.is_empty() || last.is_some_and(|run| run.last >= from)
        })
    }

    pub(super) fn may_hide_records_of(&self, time: Millis) -> bool {
        let mut unanswered = self.aborted.values().flat_map(|it| &it.unanswered);
        unanswered.any(|(times, _)| *times.end() >= time)
    }

    pub(super) fn is_aborted(&self, of: &Partition, record: &Record<'_>) -> bool {
        let (offset, at, content) = (record.offset, record.time, record.content);
        let Some(Aborted { runs, unanswered }) = self.aborted.get(&of.topic) else {
            return false;
        };
        let runs = runs.get(&of.index).map_or(&[][..], Vec::as_slice);
        let run = runs[..runs.partition_point(|run| run.first <= offset)].last();
        run.is_some_and(|run| offset <= run.last && (run.from..=run.to).contains(&at))
            || unanswered
                .iter()
                .any(|(times, hash)| times.contains(&at) && Sha256::digest(content)[..] == *hash)
    }

    /// Whether a topic has records of an open or aborted transaction.
    pub(super) fn has_uncommitted(&self, topic: &str) -> bool {
        let has_stored = |open: &Open| open.stored.contains_key(topic);
        self.aborted.contains_key(topic) || self.open.values().any(has_stored)
    }

    /// The topics with aborted records, and their number of ranges.
    pub(super) fn aborted_ranges(&self) -> impl Iterator<Item = (&String, usize)> {
        self.aborted.iter().map(|(name, it)| (name, it.ranges()))
    }

    pub(super) fn size(&self) -> usize {
        self.aborted_ranges().map(|(_, ranges)| ranges).sum()
    }

    pub(super) fn is_large(&self) -> bool {
        self.size() >= LARGE
    }
}
