//! Which records are not committed. It changes by events, so that a journal can restore it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::time::Instant;

use rivven_broker_client::Partition;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Unix time by the clock that proxy and broker share.
pub(super) type Millis = i64;

/// The broker dates a record as soon as it has read the request.
const MAX_DELAY: Millis = 60_000;
const MAX_INTERRUPTED: usize = 4096;

pub(super) fn now() -> Millis {
    chrono::Utc::now().timestamp_millis()
}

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
    pub(super) client: String,
    pub(super) deadline: Instant,
    /// By group, topic and partition.
    pub(super) offsets: BTreeMap<(String, String, u32), u64>,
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
    pub(super) open: BTreeMap<u64, Open>,
    /// Their further records would otherwise pass for records outside of a transaction.
    pub(super) interrupted: VecDeque<u64>,
    aborted: BTreeMap<String, Aborted>,
}

impl Ledger {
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
            Step::Begin { terms } => {
                self.step(producer, Step::Abort);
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
                let (from, to) = (at.min(sent.at) - MAX_DELAY, at.max(sent.at));
                match runs.last_mut() {
                    Some(run) if run.last + 1 == offset => {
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
                self.interrupted.truncate(MAX_INTERRUPTED - 1);
                self.interrupted.push_front(producer);
            }
        }
        Some(())
    }

    fn hide(&mut self, producer: u64, until: Millis) -> Option<()> {
        let open = self.open.remove(&producer)?;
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
            let times = at..=until.min(at + MAX_DELAY);
            self.aborted
                .entry(topic)
                .or_default()
                .unanswered
                .push((times, content));
        }
        Some(())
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

    /// `content` is the encoded key and value.
    pub(super) fn is_aborted(
        &self,
        of: &Partition,
        offset: u64,
        at: Millis,
        content: &[u8],
    ) -> bool {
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

    /// The number of entries about uncommitted records, of one topic or of all.
    pub(super) fn size(&self, topic: Option<&str>) -> usize {
        let count = |runs: &Runs| runs.values().map(Vec::len).sum::<usize>();
        let open = self.open.values().flat_map(|open| &open.stored);
        let aborted = self.aborted.iter();
        open.map(|(name, runs)| (name, count(runs)))
            .chain(aborted.map(|(name, it)| (name, count(&it.runs) + it.unanswered.len())))
            .filter(|(name, _)| topic.is_none_or(|topic| topic == *name))
            .map(|(_, size)| size)
            .sum()
    }

    pub(super) fn topics_with_aborts(&self) -> Vec<String> {
        self.aborted.keys().cloned().collect()
    }
}
