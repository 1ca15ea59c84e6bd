//! Draws sequences, and shrinks a failing one to a trace.

use std::cell::RefCell;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::TestError;
use rivven_fsm::Phase;

use super::catalog::Property;
use super::coverage::Coverage;
use super::run::{Run, Turn};
use super::world::{Script, World};

/// An index into `World::EVENTS`, the event's number, and the turns until the next event.
type Sequence = Vec<(Option<usize>, u32, Vec<Turn>)>;

fn healthy_turn(actors: usize) -> BoxedStrategy<Turn> {
    prop_oneof![
        Just(Turn::Operator),
        (0..actors, 0..5_u32).prop_map(|(actor, n)| Turn::Actor(actor, n)),
        Just(Turn::Round)
    ]
    .boxed()
}

fn sequence(events: usize, actors: usize) -> BoxedStrategy<Sequence> {
    let turn = prop_oneof![
        24 => healthy_turn(actors),
        12 => Just(Turn::Round),
        2 => (0..2_usize, any::<bool>()).prop_map(|(at, effect)| Turn::Failure(at, effect)),
        2 => (2..40_u32).prop_map(Turn::Minutes),
        1 => Just(Turn::StatusErased),
        2 => Just(Turn::Repair),
    ]
    .boxed();
    // Few turns let faults coincide, and many let a change get far.
    let turns = prop_oneof![vec(turn.clone(), 0..2), vec(turn, 0..10)];
    // An event that does not matter shrinks to none.
    let event = proptest::option::weighted(0.99, 0..events);
    vec((event, 0..5_u32, turns), 0..9).boxed()
}

/// Plays any events, then ends the faults and waits for Ready. `only` limits the check to one property.
pub fn with_faults<W: World>(cases: u32, only: Option<Property>) -> Result<Coverage, String> {
    let sequences = sequence(W::EVENTS.len(), W::ACTORS.len());
    search(
        cases,
        only,
        W::STARTS,
        sequences,
        |run: &mut Run<W>, _, sequence| {
            for (event, n, turns) in sequence {
                if let Some(event) = event {
                    run.event(&W::EVENTS[*event], *n);
                }
                run.checks.forecast = only.is_none();
                // The invariants repeat the guards, so they cannot show whether one is needed.
                run.checks.invariants = only.is_none() && !cfg!(feature = "guard-switch");
                for turn in turns {
                    run.turn(*turn);
                    run.checks.forecast = false;
                    run.checks.invariants = false;
                }
            }
            if only.is_none() {
                run.turn(Turn::Repair);
                run.settle();
            }
        },
    )
}

/// Plays one change, in any order of the actors.
pub fn without_faults<W: World>() -> Result<(), String> {
    let starts: Vec<Script> = W::CHANGES.iter().map(|change| change.0).collect();
    let (cases, turns) = (
        starts.iter().map(|_| 100).sum(),
        vec(healthy_turn(W::ACTORS.len()), 0..80).boxed(),
    );
    search(
        cases,
        None,
        &starts,
        turns,
        |run: &mut Run<W>, index, turns| {
            let (_, change, expected) = W::CHANGES[index];
            run.phases.clear();
            run.script(change);
            run.turn(Turn::Operator);
            for turn in turns {
                run.turn(*turn);
            }
            run.settle();
            let is_early = run.phases.contains(&(Phase::Ready, false));
            let is_own = run.phases.iter().map(|(phase, _)| phase).eq(expected);
            run.checks.require(Property::OwnPhase, is_own && !is_early);
        },
    )
    .map(drop)
}

fn search<W: World, T: std::fmt::Debug>(
    cases: u32,
    only: Option<Property>,
    starts: &[Script],
    strategy: BoxedStrategy<T>,
    play: impl Fn(&mut Run<W>, usize, &T),
) -> Result<Coverage, String> {
    let begin = |script, trace| {
        let mut run = Run::<W>::new(only, trace);
        run.script(script);
        run.coverage = Coverage::default();
        run
    };
    let prepared: Vec<_> = starts.iter().map(|script| begin(script, None)).collect();
    let coverage = RefCell::new(Coverage::default());
    let outcome = crate::runner(cases).run(&(0..starts.len(), strategy), |(start, drawn)| {
        let mut run = prepared[start].clone();
        play(&mut run, start, &drawn);
        coverage.borrow_mut().add(run.coverage);
        match run.checks.violated {
            Some(it) => Err(TestCaseError::fail(format!("{it:?} fails: {}", it.text()))),
            None => Ok(()),
        }
    });
    match outcome {
        Ok(()) => Ok(coverage.into_inner()),
        Err(TestError::Abort(why)) => panic!("{why}"),
        Err(TestError::Fail(why, (start, drawn))) => {
            // A violation proves nothing about a guard if it also happens with that guard.
            #[cfg(feature = "guard-switch")]
            if let Some(off) = rivven_fsm::guard::OFF.take() {
                let mut run = begin(starts[start], Some(Vec::new()));
                play(&mut run, start, &drawn);
                assert_eq!(
                    run.checks.violated, None,
                    "with all guards: {:#?}",
                    run.trace
                );
                rivven_fsm::guard::OFF.set(Some(off));
            }
            let mut run = begin(
                starts[start],
                Some(vec![format!("a {} is created", W::KIND)]),
            );
            play(&mut run, start, &drawn);
            Err(format!(
                "{why}\n    {}",
                without_repeats(run.trace.unwrap_or_default()).join("\n    ")
            ))
        }
    }
}

/// Drops each round that is the same as the one before it.
fn without_repeats(trace: Vec<String>) -> Vec<String> {
    let mut lines = Vec::new();
    for line in trace {
        lines.push(line);
        let end = lines.len();
        if let Some(length) = (1..=end / 2).find(|n| lines[..end - n].ends_with(&lines[end - n..]))
        {
            lines.truncate(end - length);
        }
    }
    lines
}
