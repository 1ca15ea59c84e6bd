//! Reports records that retention deletes, or soon will, before a sink has delivered them.

use std::collections::BTreeMap;
use std::ops::Range;

use chrono::{DateTime, SecondsFormat};
use serde::{Deserialize, Serialize};

use super::aged::Millis;
use crate::status::{Cause, Finding, Reason};
use crate::text::count;

/// These limits keep the annotation below 64 KiB.
const MAX_LOSSES: usize = 50;
const MAX_OFFSETS: usize = 1000;
/// How many findings fit into a condition's message, together with their remedy.
const MAX_LISTED: usize = 8;

/// The records that the sinks of one RivvenConnect have lost since the user last acknowledged a loss.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Losses {
    losses: Vec<Loss>,
    /// The number of lost records of the sinks and topics that did not fit into the list.
    more: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Loss {
    sink: String,
    topic: String,
    records: u64,
    /// The offset in each partition up to which records are counted. The same records can be
    /// deleted again: after a failed request, and because a restarted broker shows them again.
    #[serde(default)]
    until: BTreeMap<u32, u64>,
}

impl Losses {
    /// Returns the part of the `offsets` that is not counted yet.
    pub fn uncounted(&self, of: (&str, &str), partition: u32, offsets: Range<u64>) -> Range<u64> {
        let loss = self.losses.iter().find(|loss| loss.is(of));
        let counted = loss.and_then(|loss| loss.until.get(&partition));
        offsets.start.max(counted.copied().unwrap_or(0))..offsets.end
    }

    /// Adds `records` that a sink loses in a topic, before the offset `until` of a partition.
    pub fn add(&mut self, of: (&str, &str), (partition, until): (u32, u64), records: u64) {
        if records == 0 {
            return;
        }
        let offsets: usize = self.losses.iter().map(|loss| loss.until.len()).sum();
        if self.losses.len() < MAX_LOSSES && !self.losses.iter().any(|loss| loss.is(of)) {
            self.losses.push(Loss {
                sink: of.0.to_owned(),
                topic: of.1.to_owned(),
                records: 0,
                until: BTreeMap::new(),
            });
        }
        let Some(loss) = self.losses.iter_mut().find(|loss| loss.is(of)) else {
            self.more = self.more.saturating_add(records);
            return;
        };
        loss.records = loss.records.saturating_add(records);
        if offsets < MAX_OFFSETS || loss.until.contains_key(&partition) {
            loss.until.insert(partition, until);
        }
    }

    /// An empty list of losses is reported too, because the stored annotation may be damaged.
    pub(crate) fn finding(&self) -> Option<Finding> {
        let describe = |loss: &Loss| {
            format!(
                "retention deleted {} of topic {:.255} that sink {:.63} had not delivered",
                count(loss.records, "record"),
                loss.topic,
                loss.sink
            )
        };
        let mut findings: Vec<_> = self.losses.iter().take(MAX_LISTED).map(describe).collect();
        let unlisted = self.losses.iter().skip(MAX_LISTED).map(|loss| loss.records);
        let more = unlisted.fold(self.more, u64::saturating_add);
        if more > 0 {
            findings.push(format!(
                "other sinks or topics lost {}",
                count(more, "record")
            ));
        }
        if findings.is_empty() {
            findings.push("retention deleted undelivered records, but the annotation that counts them cannot be read".to_owned());
        }
        let finding = Finding::warning(Reason::UndeliveredRecordsDeleted, findings)?
            .with_summary("retention deleted records that a sink had not delivered");
        Some(finding)
    }
}

impl Loss {
    fn is(&self, (sink, topic): (&str, &str)) -> bool {
        self.sink == sink && self.topic == topic
    }
}

/// Why a sink may lose records soon.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Risk {
    /// The sink's oldest undelivered record is past half of its retention, and expires at this time.
    Expires(Millis),
    /// The sink's undelivered records take half of a partition's size limit.
    Outgrows,
}

/// The most urgent risk of each sink and topic of one RivvenConnect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Risks(BTreeMap<(String, String), Risk>);

impl Risks {
    /// Adds the risk of one partition.
    pub fn add(&mut self, (sink, topic): (&str, &str), risk: Risk) {
        let known = self.0.entry((sink.to_owned(), topic.to_owned()));
        known
            .and_modify(|known| *known = risk.min(*known))
            .or_insert(risk);
    }

    /// Describes the risks. The text does not change while sinks and topics are idle.
    pub fn cause(&self) -> Option<Cause> {
        let describe = |((sink, topic), risk): (&(String, String), &Risk)| match risk {
            Risk::Expires(at) => {
                let at = DateTime::from_timestamp_millis(*at).unwrap_or_default();
                let at = at.to_rfc3339_opts(SecondsFormat::Secs, true);
                format!(
                    "sink {sink} has not delivered records of topic {topic} that expire from {at} on"
                )
            }
            Risk::Outgrows => format!(
                "sink {sink} is behind by more than half of the size limit of topic {topic}"
            ),
        };
        let mut findings: Vec<_> = self.0.iter().take(MAX_LISTED).map(describe).collect();
        if self.0.len() > MAX_LISTED {
            findings.push(format!("{} more are behind", self.0.len() - MAX_LISTED));
        }
        Cause::with_remedy(Reason::SinkBehindRetention, &findings)
    }
}

/// Reports a [cause](Risks::cause).
pub(crate) fn risk_finding(cause: &Cause) -> Finding {
    Finding::from(cause.clone()).with_summary("a sink is about to lose records to retention")
}
