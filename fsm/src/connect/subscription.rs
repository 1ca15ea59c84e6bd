//! Which topics a sink reads, where it continues, and whether another sink shares its offsets.

use rivven_contract::pattern::matches;

use crate::facts::is_checkpoint;
use crate::status::{Cause, Finding, Reason};

/// How many bytes of topic patterns are matched for one RivvenConnect, which may have 10,000 long patterns.
/// This bounds the time of a reconcile.
const MAX_WORK: usize = 2 << 20;
/// The fixed cost of matching a pattern, counted in bytes.
const WORK_PER_PATTERN: usize = 16;
const MAX_LISTED: usize = 8;

/// Where a sink's consumer group has committed offsets, relative to one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Committed {
    Nowhere,
    InOtherTopics,
    InThisTopic,
}

/// The consumer group and the topics of a sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subscription<'a> {
    pub(super) group: &'a str,
    pub(super) topics: &'a [String],
    dead_letters: Option<&'a str>,
}

impl<'a> Subscription<'a> {
    /// `topics` holds names and patterns. Patterns never match the sink's `dead_letters` topic.
    pub const fn new(group: &'a str, topics: &'a [String], dead_letters: Option<&'a str>) -> Self {
        Self {
            group,
            topics,
            dead_letters,
        }
    }

    /// Returns true if the sink reads this topic.
    pub fn reads(&self, topic: &str) -> bool {
        if self.dead_letters == Some(topic) || is_checkpoint(topic) {
            return self.names(topic);
        }
        self.topics.iter().any(|pattern| matches(pattern, topic))
    }

    fn names(&self, topic: &str) -> bool {
        self.topics.iter().any(|name| name == topic)
    }

    /// Returns the first offset of a partition that the sink has yet to deliver. `offset` is its group's
    /// committed offset. Returns `None` if the sink has not started in the topic, because `startOffset`
    /// then applies to the records that exist when the sink starts.
    pub fn position(&self, topic: &str, offset: Option<u64>, committed: Committed) -> Option<u64> {
        // A partition that may have appeared after the sink was added has only records that are new to the sink.
        let is_new = || match committed {
            Committed::InThisTopic => true,
            Committed::InOtherTopics => !self.names(topic),
            Committed::Nowhere => false,
        };
        offset.or_else(|| is_new().then_some(0))
    }
}

/// Finds the sinks of one RivvenConnect that share their consumer group and a topic with another sink.
#[derive(Clone, Debug, Default)]
pub struct SharedGroups {
    findings: Vec<String>,
    work: usize,
}

impl SharedGroups {
    /// Compares a `sink` of this connect with an `other` sink on the same cluster. `matched` holds the
    /// existing topics that `sink` reads, so two patterns overlap only once a topic matches both.
    pub fn compare(
        &mut self,
        (sink, own): (&str, Subscription<'_>),
        matched: &[String],
        (other, theirs): (&str, Subscription<'_>),
    ) {
        if self.findings.len() < MAX_LISTED
            && let Some(topic) = self.find(own, matched, theirs, |_| true)
        {
            self.findings.push(format!(
                "sink {sink} and sink {other} both read topic {topic} as consumer group {}",
                own.group
            ));
        }
    }

    /// Like [`Self::compare`], but refuses the sink, unless it has `accepted` settings that share the topic already.
    pub fn refusal(
        &mut self,
        (own, accepted): (Subscription<'_>, Option<Subscription<'_>>),
        matched: &[String],
        (other, theirs): (&str, Subscription<'_>),
    ) -> Option<Cause> {
        let accepted = accepted.filter(|it| it.group == own.group);
        let is_new = |topic: &str| !accepted.is_some_and(|it| it.reads(topic));
        let topic = self.find(own, matched, theirs, is_new)?;
        let message = format!(
            "consumerGroup: sink {other} also reads topic {topic} as consumer group {}, so each would skip the records that the other has delivered; set another group",
            own.group
        );
        Some(Cause::new(Reason::ConnectorRefused, message))
    }

    /// Returns a topic that both sinks read as the same group, and that `counts`.
    fn find<'a>(
        &mut self,
        own: Subscription<'a>,
        matched: &'a [String],
        theirs: Subscription<'a>,
        counts: impl Fn(&str) -> bool,
    ) -> Option<&'a String> {
        if self.work > MAX_WORK || own.group != theirs.group {
            return None;
        }
        let patterns = own.topics.iter().chain(theirs.topics);
        let work: usize = patterns.clone().map(|it| it.len() + WORK_PER_PATTERN).sum();
        let candidates = patterns.filter(|topic| !topic.contains('*')).chain(matched);
        let mut affordable = candidates.take_while(|_| {
            self.work += work;
            self.work <= MAX_WORK
        });
        affordable.find(|topic| theirs.reads(topic) && own.reads(topic) && counts(topic))
    }

    pub(crate) fn finding(&self) -> Option<Finding> {
        let finding = Finding::warning(Reason::ConsumerGroupShared, &self.findings)?;
        Some(finding.with_summary("sinks share a consumer group and can skip records"))
    }
}
