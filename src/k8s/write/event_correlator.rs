//! Which Events are written one by one, which as one with their number, and which are counted as
//! told before: thousands of topics become Ready at once, and an Event for each is a write that
//! nobody reads. The idea is that of client-go's event correlator.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

/// After this time counting begins anew.
const WINDOW: Duration = Duration::from_mins(10);

/// What makes Events similar.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Similar {
    /// The object that they are about, or that the objects which they are about have in common, by
    /// uid.
    pub(super) among: String,
    pub(super) reason: String,
    pub(super) action: String,
    /// So many different ones are written one by one.
    pub(super) few: u32,
}

/// What an Event says, and of which object, by uid.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Text {
    pub(super) of: String,
    pub(super) note: String,
}

/// An Event that was written by itself, by name, and how often it came.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Recorded {
    pub(super) event: String,
    pub(super) count: u32,
}

/// How one more Event is written.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Written {
    /// By itself.
    Alone,
    /// By counting the one that says the same.
    Again(Recorded),
    /// It was counted, and will be written with others.
    Together,
    /// The same, and it is the first since the others were written: the caller has to write them
    /// before long.
    TogetherSoon,
}

/// The Event that stands for many.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sum {
    /// How many there were, with those that were written one by one.
    pub(super) count: u32,
    /// The Event's name, if it was written before.
    pub(super) event: Option<String>,
}

#[derive(Debug)]
struct Counted {
    until: Instant,
    sum: Sum,
    /// Somebody is about to write them.
    due: bool,
    recorded: HashMap<Text, Recorded>,
}

/// The Events of the last minutes.
#[derive(Debug, Default)]
pub(super) struct EventCorrelator(HashMap<Similar, Counted>);

impl EventCorrelator {
    /// Counts one more Event.
    pub(super) fn add(&mut self, similar: &Similar, text: &Text, now: Instant) -> Written {
        if self
            .0
            .get(similar)
            .is_none_or(|counted| counted.is_over(now))
        {
            self.0.retain(|_, counted| !counted.is_over(now));
            let sum = Sum {
                count: 0,
                event: None,
            };
            self.0.insert(
                similar.clone(),
                Counted {
                    until: now + WINDOW,
                    sum,
                    due: false,
                    recorded: HashMap::new(),
                },
            );
        }
        let Some(counted) = self.0.get_mut(similar) else {
            return Written::Alone;
        };
        if let Some(recorded) = counted.recorded.get_mut(text) {
            recorded.count += 1;
            return Written::Again(recorded.clone());
        }
        counted.sum.count += 1;
        let is_one_of_few = counted.sum.count <= similar.few;
        match (
            is_one_of_few,
            std::mem::replace(&mut counted.due, !is_one_of_few),
        ) {
            (true, _) => Written::Alone,
            (false, true) => Written::Together,
            (false, false) => Written::TogetherSoon,
        }
    }

    /// Notes the name of the Event that was written for this text.
    pub(super) fn recorded(&mut self, similar: &Similar, text: Text, event: String) {
        if let Some(counted) = self.0.get_mut(similar) {
            counted
                .recorded
                .entry(text)
                .or_insert(Recorded { event, count: 1 });
        }
    }

    /// Notes that the Event of this text cannot be counted on: it may have been deleted.
    pub(super) fn lost(&mut self, similar: &Similar, text: &Text) {
        if let Some(counted) = self.0.get_mut(similar) {
            counted.recorded.remove(text);
        }
    }

    /// What is to be written now of those that were counted.
    pub(super) fn sum(&mut self, similar: &Similar) -> Option<Sum> {
        let counted = self.0.get_mut(similar)?;
        counted.due = false;
        Some(counted.sum.clone())
    }

    /// Notes the name of the Event that was written for them.
    pub(super) fn written(&mut self, similar: &Similar, event: String) {
        if let Some(counted) = self.0.get_mut(similar) {
            counted.sum.event = Some(event);
        }
    }
}

impl Counted {
    fn is_over(&self, now: Instant) -> bool {
        now >= self.until && !self.due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FEW: u32 = 10;

    fn similar(among: &str) -> Similar {
        Similar {
            among: among.to_owned(),
            reason: "AsWanted".to_owned(),
            action: "Ready".to_owned(),
            few: FEW,
        }
    }

    fn text(of: u32) -> Text {
        Text {
            of: of.to_string(),
            note: "Provisioning -> Ready".to_owned(),
        }
    }

    #[test]
    fn the_first_are_told_alone_and_the_others_counted() {
        let (mut correlator, now) = (EventCorrelator::default(), Instant::now());
        let mut add = |among: &str, of: u32| correlator.add(&similar(among), &text(of), now);
        for of in 0..FEW {
            assert_eq!(add("x", of), Written::Alone);
        }
        assert_eq!(add("x", FEW), Written::TogetherSoon);
        assert_eq!(add("x", FEW + 1), Written::Together);
        assert_eq!(
            add("y", 0),
            Written::Alone,
            "another cluster is another matter"
        );
        assert_eq!(
            correlator.sum(&similar("x")),
            Some(Sum {
                count: FEW + 2,
                event: None
            })
        );
        correlator.written(&similar("x"), "x.1".to_owned());
        let next = correlator.add(&similar("x"), &text(FEW + 2), now);
        assert_eq!(
            next,
            Written::TogetherSoon,
            "after each sum one has to tell the next"
        );
        assert_eq!(
            correlator.sum(&similar("x")),
            Some(Sum {
                count: FEW + 3,
                event: Some("x.1".to_owned())
            })
        );
    }

    #[test]
    fn what_was_told_is_counted_and_another_text_is_told() {
        let (mut correlator, now) = (EventCorrelator::default(), Instant::now());
        let (similar, first) = (similar("x"), text(0));
        let other = Text {
            note: "another cause".to_owned(),
            ..first.clone()
        };
        assert_eq!(correlator.add(&similar, &first, now), Written::Alone);
        assert_eq!(
            correlator.add(&similar, &first, now),
            Written::Alone,
            "it could not be written"
        );
        correlator.recorded(&similar, first.clone(), "x.1".to_owned());
        for count in 2..2 * FEW {
            let again = Written::Again(Recorded {
                event: "x.1".to_owned(),
                count,
            });
            assert_eq!(correlator.add(&similar, &first, now), again);
        }
        assert_eq!(correlator.add(&similar, &other, now), Written::Alone);
        correlator.lost(&similar, &first);
        assert_eq!(correlator.add(&similar, &first, now), Written::Alone);
    }

    #[test]
    fn it_begins_anew_when_all_are_told_and_time_has_passed() {
        let (mut correlator, now) = (EventCorrelator::default(), Instant::now());
        for of in 0..=FEW {
            correlator.add(&similar("x"), &text(of), now);
        }
        let mut later = |of: u32| correlator.add(&similar("x"), &text(of), now + WINDOW);
        assert_eq!(
            later(FEW + 1),
            Written::Together,
            "those that were counted are yet to be told"
        );
        assert_eq!(
            correlator.sum(&similar("x")).map(|sum| sum.count),
            Some(FEW + 2)
        );
        assert_eq!(
            correlator.add(&similar("x"), &text(0), now + WINDOW),
            Written::Alone
        );
        assert_eq!(correlator.0.len(), 1);
    }
}
