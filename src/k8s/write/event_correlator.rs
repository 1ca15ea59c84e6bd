//! Deduplicates and aggregates Events, like client-go's event correlator. Thousands of topics can
//! become Ready at once, and an Event for each would be a write that nobody reads.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use tokio::time::Instant;

/// Counts are reset after this time.
const WINDOW: Duration = Duration::from_mins(10);

/// The key by which Events are aggregated.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Similar {
    /// The uid of the Events' object, or of the object that groups many objects.
    pub(super) group: String,
    pub(super) reason: String,
    pub(super) action: String,
    /// The number of distinct Events that are written before aggregation starts.
    pub(super) burst: u32,
}

/// A hash of an Event's message and of its object's uid. Tens of thousands may be kept at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Text(u64);

impl Text {
    pub(super) fn new(uid: &str, note: &str) -> Self {
        Self(BuildHasherDefault::<DefaultHasher>::new().hash_one((uid, note)))
    }
}

/// The name and count of an Event that was written individually.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Recorded {
    pub(super) event: String,
    pub(super) count: u32,
}

/// The way to write an Event.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Written {
    /// Create a new Event.
    New,
    /// Increase the count of an identical Event.
    Repeat(Recorded),
    /// Do nothing: a flush of the aggregate is already scheduled.
    Pending,
    /// Schedule a flush of the aggregate.
    Flush,
}

/// An aggregated Event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sum {
    /// The number of Events, including those that were written individually.
    pub(super) count: u32,
    /// The Event's name, if it was written before.
    pub(super) event: Option<String>,
}

#[derive(Debug)]
struct Counted {
    until: Instant,
    sum: Sum,
    /// A flush is scheduled.
    due: bool,
    recorded: HashMap<Text, Recorded>,
}

/// The Events of the last minutes.
#[derive(Debug, Default)]
pub(super) struct EventCorrelator {
    counts: HashMap<Similar, Counted>,
    swept_at: Option<Instant>,
}

impl EventCorrelator {
    /// Counts one more Event.
    pub(super) fn add(&mut self, similar: &Similar, text: Text, now: Instant) -> Written {
        if self
            .counts
            .get(similar)
            .is_none_or(|counted| counted.is_expired(now))
        {
            self.sweep(now);
            let sum = Sum {
                count: 0,
                event: None,
            };
            self.counts.insert(
                similar.clone(),
                Counted {
                    until: now + WINDOW,
                    sum,
                    due: false,
                    recorded: HashMap::new(),
                },
            );
        }
        let Some(counted) = self.counts.get_mut(similar) else {
            return Written::New;
        };
        if let Some(recorded) = counted.recorded.get_mut(&text) {
            recorded.count += 1;
            return Written::Repeat(recorded.clone());
        }
        counted.sum.count += 1;
        let within_burst = counted.sum.count <= similar.burst;
        match (
            within_burst,
            std::mem::replace(&mut counted.due, !within_burst),
        ) {
            (true, _) => Written::New,
            (false, true) => Written::Pending,
            (false, false) => Written::Flush,
        }
    }

    /// Removes the expired counts, but not for each new Event, because there may be thousands.
    fn sweep(&mut self, now: Instant) {
        if self.swept_at.is_none_or(|at| now >= at + WINDOW / 10) {
            self.counts.retain(|_, counted| !counted.is_expired(now));
            self.swept_at = Some(now);
        }
    }

    /// Records the name of the Event that was written for this text.
    pub(super) fn recorded(&mut self, similar: &Similar, text: Text, event: String) {
        if let Some(counted) = self.counts.get_mut(similar) {
            counted
                .recorded
                .entry(text)
                .or_insert(Recorded { event, count: 1 });
        }
    }

    /// Forgets the Event of this text, which may have been deleted.
    pub(super) fn lost(&mut self, similar: &Similar, text: Text) {
        if let Some(counted) = self.counts.get_mut(similar) {
            counted.recorded.remove(&text);
        }
    }

    /// Returns the aggregate to write, and marks it as flushed.
    pub(super) fn sum(&mut self, similar: &Similar) -> Option<Sum> {
        let counted = self.counts.get_mut(similar)?;
        counted.due = false;
        Some(counted.sum.clone())
    }

    /// Records the name of the aggregated Event.
    pub(super) fn written(&mut self, similar: &Similar, event: String) {
        if let Some(counted) = self.counts.get_mut(similar) {
            counted.sum.event = Some(event);
        }
    }
}

impl Counted {
    fn is_expired(&self, now: Instant) -> bool {
        now >= self.until && !self.due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BURST: u32 = 10;

    fn similar(group: &str) -> Similar {
        Similar {
            group: group.to_owned(),
            reason: "AsWanted".to_owned(),
            action: "Ready".to_owned(),
            burst: BURST,
        }
    }

    fn text(of: u32) -> Text {
        Text::new(&of.to_string(), "Provisioning -> Ready")
    }

    #[test]
    fn events_beyond_the_burst_are_aggregated() {
        let (mut correlator, now) = (EventCorrelator::default(), Instant::now());
        let mut add = |group: &str, of: u32| correlator.add(&similar(group), text(of), now);
        for of in 0..BURST {
            assert_eq!(add("x", of), Written::New);
        }
        assert_eq!(add("x", BURST), Written::Flush);
        assert_eq!(add("x", BURST + 1), Written::Pending);
        assert_eq!(
            add("y", 0),
            Written::New,
            "another cluster is another matter"
        );
        assert_eq!(
            correlator.sum(&similar("x")),
            Some(Sum {
                count: BURST + 2,
                event: None
            })
        );
        correlator.written(&similar("x"), "x.1".to_owned());
        let next = correlator.add(&similar("x"), text(BURST + 2), now);
        assert_eq!(
            next,
            Written::Flush,
            "after each sum one has to tell the next"
        );
        assert_eq!(
            correlator.sum(&similar("x")),
            Some(Sum {
                count: BURST + 3,
                event: Some("x.1".to_owned())
            })
        );
    }

    #[test]
    fn identical_events_are_deduplicated() {
        let (mut correlator, now) = (EventCorrelator::default(), Instant::now());
        let (similar, first) = (similar("x"), text(0));
        let other = Text::new("0", "another cause");
        assert_eq!(correlator.add(&similar, first, now), Written::New);
        assert_eq!(
            correlator.add(&similar, first, now),
            Written::New,
            "it could not be written"
        );
        correlator.recorded(&similar, first, "x.1".to_owned());
        for count in 2..2 * BURST {
            let again = Written::Repeat(Recorded {
                event: "x.1".to_owned(),
                count,
            });
            assert_eq!(correlator.add(&similar, first, now), again);
        }
        assert_eq!(correlator.add(&similar, other, now), Written::New);
        correlator.lost(&similar, first);
        assert_eq!(correlator.add(&similar, first, now), Written::New);
    }

    #[test]
    fn counts_reset_after_flush_and_window() {
        let (mut correlator, now) = (EventCorrelator::default(), Instant::now());
        for of in 0..=BURST {
            correlator.add(&similar("x"), text(of), now);
        }
        let mut later = |of: u32| correlator.add(&similar("x"), text(of), now + WINDOW);
        assert_eq!(
            later(BURST + 1),
            Written::Pending,
            "those that were counted are yet to be told"
        );
        assert_eq!(
            correlator.sum(&similar("x")).map(|sum| sum.count),
            Some(BURST + 2)
        );
        assert_eq!(
            correlator.add(&similar("x"), text(0), now + WINDOW),
            Written::New
        );
        assert_eq!(correlator.counts.len(), 1);
    }
}
