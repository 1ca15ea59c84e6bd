//! Draws sequences, and shrinks a failing one to a trace.

use std::cell::RefCell;
use std::collections::{HashSet, VecDeque};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::TestError;
use rivven_fsm::Phase;

use super::catalog::Property;
use super::coverage::Coverage;
use super::run::{Run, Turn};
use super::world::{FAILURE, Script, World, minutes, rounds};

/// An index into `World::EVENTS`, the event's number, and the turns until the next event.
type Sequence = Vec<(Option<usize>, u32, Vec<Turn>)>;

pub fn healthy_turn(actors: usize) -> BoxedStrategy<Turn> {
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

/// Plays each event from each start, and then ends the faults. Returns the number of sequences too. The first
/// sequence that takes an edge becomes a start as well, so that each event happens in each phase.
pub fn each_event<W: World>(only: Option<Property>) -> Result<(Coverage, usize), String> {
    let numbers = |name: &str| 0..if name.contains("{n}") { 5 } else { 1 };
    let events = W::EVENTS
        .iter()
        .flat_map(|(name, _)| numbers(name).map(|n| (*name, n)));
    let events: Vec<_> = events.chain([FAILURE]).collect();
    let mut starts: VecDeque<_> = W::STARTS.iter().map(|it| it.to_vec()).collect();
    let mut edges = HashSet::new();
    let mut coverage = Coverage::default();
    let mut count = 0;
    while let Some(start) = starts.pop_front() {
        let prepared = begin::<W>(&start, only, None);
        for event in &events {
            let script = [*event, rounds(1), rounds(2), minutes(16), rounds(2)];
            let mut run = prepared.clone();
            run.script(&script[..2]);
            if !run.world.is_deleted()
                && run.recorded != prepared.recorded
                && edges.insert((prepared.recorded, run.recorded))
            {
                starts.push_back([&start, &script[..2]].concat());
            }
            let finish = |run: &mut Run<W>, script| {
                run.script(script);
                if only.is_none_or(|it| it == Property::Convergence) {
                    run.recover();
                }
            };
            finish(&mut run, &script[2..]);
            if run.checks.violated.is_some() {
                return Err(explain(&start, only, |run| finish(run, &script)));
            }
            coverage.add(run.into_coverage());
        }
        count += events.len();
    }
    Ok((coverage, count))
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
                for turn in turns {
                    run.turn(*turn);
                    run.checks.forecast = false;
                }
            }
            if only.is_none_or(|it| it == Property::Convergence) {
                run.recover();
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

/// Creates an object, in any order of the actors. What it waits for arrives in the end.
pub fn creations<W: World>() -> Result<(), String> {
    let turns = vec(healthy_turn(W::ACTORS.len()), 0..20).boxed();
    let play = |run: &mut Run<W>, _, turns: &Vec<Turn>| {
        for turn in turns {
            run.turn(*turn);
        }
        run.recover();
        let phases = run.phases.iter().map(|(phase, _)| *phase);
        let is_direct = phases
            .skip_while(|it| *it == Phase::Pending)
            .eq([Phase::Provisioning, Phase::Ready]);
        run.checks.require(Property::OwnPhase, is_direct);
    };
    search(200, None, W::CREATIONS, turns, play).map(drop)
}

pub fn search<W: World, T: std::fmt::Debug>(
    cases: u32,
    only: Option<Property>,
    starts: &[Script],
    strategy: BoxedStrategy<T>,
    play: impl Fn(&mut Run<W>, usize, &T),
) -> Result<Coverage, String> {
    let prepared: Vec<_> = starts
        .iter()
        .map(|script| begin(script, only, None))
        .collect();
    let coverage = RefCell::new(Coverage::default());
    let outcome = crate::runner(cases).run(&(0..starts.len(), strategy), |(start, drawn)| {
        let mut run = prepared[start].clone();
        play(&mut run, start, &drawn);
        prop_assert_eq!(run.checks.violated, None);
        coverage.borrow_mut().add(run.into_coverage());
        Ok(())
    });
    match outcome {
        Ok(()) => Ok(coverage.into_inner()),
        Err(TestError::Abort(why)) => panic!("{why}"),
        Err(TestError::Fail(_, (start, drawn))) => {
            Err(explain(starts[start], only, |run| play(run, start, &drawn)))
        }
    }
}

fn begin<W: World>(
    start: &[(&'static str, u32)],
    only: Option<Property>,
    trace: Option<Vec<String>>,
) -> Run<W> {
    let mut run = Run::new(only, trace);
    run.script(start);
    run.coverage = Coverage::default();
    run
}

/// Plays a failing sequence again, and returns its trace.
fn explain<W: World>(
    start: &[(&'static str, u32)],
    only: Option<Property>,
    play: impl Fn(&mut Run<W>),
) -> String {
    let replay = || {
        let mut run = begin(start, only, Some(vec![format!("a {} is created", W::KIND)]));
        play(&mut run);
        run
    };
    // A violation proves nothing about a guard if it also happens with that guard.
    #[cfg(feature = "guard-switch")]
    if let Some(off) = rivven_fsm::reconcile::OFF.take() {
        replay().assert_safe("with all guards");
        rivven_fsm::reconcile::OFF.set(Some(off));
    }
    let run = replay();
    let Some(property) = run.checks.violated else {
        panic!("the sequence is not deterministic");
    };
    let trace = without_repeats(run.trace.unwrap_or_default()).join("\n    ");
    format!(
        "{property:?} fails at {}\n{}\n    {trace}",
        run.checks.detail,
        property.text()
    )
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
