//! Runs the states of a CDC source's table through every sequence of events.

use chrono::DateTime;

use self::table_state::{Event, Repair, Staleness, TableState};
#[path = "../../src/source/event.rs"]
#[expect(dead_code, reason = "the worker uses the rest")]
mod event;
#[path = "../../src/source/table_state.rs"]
mod table_state;

fn events() -> Vec<Event> {
    let (cause, at) = (
        || "x".to_owned(),
        |it| DateTime::from_timestamp(it, 0).unwrap(),
    );
    let repairs = [
        Repair::WhenAllowed,
        Repair::At(at(2)),
        Repair::OnRequest,
        Repair::AfterCause,
    ];
    let mut events = vec![
        Event::Started,
        Event::Found,
        Event::Created,
        Event::Requested,
        Event::Invalidated(cause()),
        Event::Unblocked,
        Event::Matched,
        Event::Time(at(1)),
        Event::Time(at(3)),
        Event::CopyBegan,
        Event::CopyEnded(Some(at(2))),
        Event::CopyFailed(cause()),
        Event::RenamedFromExcluded,
    ];
    events.extend(repairs.map(|repair| {
        Event::MarkedStale(Staleness {
            cause: cause(),
            repair,
        })
    }));
    events
}

/// What is true of the records, whatever the state says.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
struct Truth {
    is_wrong: bool,
    has_lasting_cause: bool,
    /// A copy has begun, and nothing has gone wrong since.
    is_being_repaired: bool,
    has_begun: bool,
}

impl Truth {
    /// Returns `None` for an event that no source sends in this state.
    fn next(mut self, event: &Event, state: &TableState) -> Option<Self> {
        let is_copying = matches!(state, TableState::Copying { .. });
        match event {
            Event::CopyBegan | Event::CopyEnded(_) | Event::CopyFailed(_) if !is_copying => {
                return None;
            }
            Event::CopyEnded(_) if !self.has_begun => return None,
            Event::CopyEnded(_) => {
                (self.is_wrong, self.has_begun) = (!self.is_being_repaired, false);
            }
            Event::CopyBegan => {
                (self.is_wrong, self.has_begun) = (true, true);
                self.is_being_repaired = !self.has_lasting_cause;
            }
            Event::Requested => self.has_begun = false,
            Event::Unblocked if !self.has_lasting_cause => {}
            Event::Invalidated(_) | Event::Unblocked => {
                self.has_lasting_cause &= !matches!(event, Event::Unblocked);
                (self.is_wrong, self.has_begun) = (true, false);
            }
            Event::MarkedStale(staleness) => {
                self.has_lasting_cause |= staleness.repair == Repair::AfterCause;
                (self.is_wrong, self.is_being_repaired) = (true, false);
            }
            Event::Matched if !self.has_lasting_cause => {
                (self.is_wrong, self.is_being_repaired) = (false, true);
            }
            // The source finds a lasting cause again after the table is revealed.
            _ if *state == TableState::Hidden || matches!(event, Event::RenamedFromExcluded) => {
                self = Self::default();
            }
            _ => {}
        }
        Some(self)
    }
}

#[test]
fn a_table_with_wrong_records_is_being_copied_or_is_listed() {
    let (mut seen, mut next) = (vec![(TableState::Uncopied, Truth::default())], 0);
    while let Some((old, truth)) = seen.get(next).cloned() {
        next += 1;
        for (event, may_copy) in events().iter().flat_map(|it| [(it, true), (it, false)]) {
            let Some(mut truth) = truth.next(event, &old) else {
                continue;
            };
            let new = old.clone().next(event.clone(), may_copy);
            let step = || format!("{old:?} and {event:?} give {new:?}; may copy: {may_copy}");
            let is_copying = |state: &TableState| matches!(state, TableState::Copying { .. });
            let is_requested = matches!(event, Event::Requested);
            if old == TableState::Hidden {
                assert_eq!(new == old, !is_requested, "{}", step());
                truth = Truth::default();
            }
            truth.has_begun &= new.copy().is_some();
            assert!(
                !truth.is_wrong || is_copying(&new) || new.report().is_some(),
                "{}",
                step()
            );
            assert_eq!(
                truth.has_lasting_cause,
                new.blocker().is_some(),
                "{}",
                step()
            );
            // The mode `never` begins no copy by itself, and the passing of time repeats no failed one.
            if new.copy().is_some() && old.copy().is_none() {
                assert!(may_copy || is_requested, "{}", step());
            }
            if old.failure().is_some()
                && matches!(event, Event::Time(_) | Event::Found | Event::MarkedStale(_))
            {
                assert!(new.failure().is_some(), "{}", step());
            }
            if !seen.contains(&(new.clone(), truth)) {
                seen.push((new, truth));
            }
        }
    }
    assert!(seen.len() > 100, "{}", seen.len());
}

#[test]
fn a_table_that_cannot_be_read_gets_a_first_copy_when_it_returns() {
    let (cause, repair) = ("x".to_owned(), Repair::AfterCause);
    let events = [
        Event::Requested,
        Event::MarkedStale(Staleness { cause, repair }),
        Event::CopyCancelled,
    ];
    let apply = |state: TableState, event| state.next(event, true);
    let blocked = events.into_iter().fold(TableState::InSync, apply);
    assert!(blocked.copy().is_none() && !blocked.is_copied());
    assert!(apply(blocked, Event::Unblocked).copy().is_some());
}
