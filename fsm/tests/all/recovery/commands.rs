//! A command that is suspended after any of its steps, while somebody else runs `recover` or `resume`.

use std::collections::HashSet;
use std::hash::Hash;
use std::mem::discriminant;

use rivven_fsm::recovery::Presence::Present;
use rivven_fsm::recovery::{
    Abandonment, Command, Next, Object, Obstacle, Record, Request, Step, Wait, abandon, next,
};

use super::world::{ACTORS, Rebuild, VOLUMES, World};
use super::{assert_ends_well, requests, run, serving, volume};

/// Visits each state that `successors` leads to, and returns their number.
fn enumerate<T: Clone + Eq + Hash>(
    mut open: Vec<T>,
    mut successors: impl FnMut(&T) -> Vec<T>,
) -> usize {
    let mut known = HashSet::new();
    while let Some(state) = open.pop() {
        if known.insert(state.clone()) {
            open.extend(successors(&state));
        }
    }
    known.len()
}

fn after_each_actor(world: &World) -> impl Iterator<Item = World> {
    ACTORS.into_iter().map(|act| {
        let mut after = world.clone();
        act(&mut after);
        after
    })
}

/// Each world with each request that replaces its volume.
fn beginnings() -> Vec<(World, Request)> {
    let mut all = Vec::new();
    for rebuild in [Rebuild::Off, Rebuild::OnRequest] {
        for is_archive_foreign in [false, true] {
            let world = World {
                rebuild,
                is_archive_foreign,
                ..serving()
            };
            let replacing = requests(&world).into_iter().filter(|it| *it != volume(0));
            all.extend(replacing.map(|request| (world.clone(), request)));
        }
    }
    all
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct TwoCommands {
    world: World,
    request: Request,
    first: Command,
    /// The first command has written its record.
    has_begun: bool,
}

#[test]
fn a_command_changes_nothing_once_its_recovery_is_finished_or_replaced() {
    let starts = beginnings()
        .into_iter()
        .map(|(world, request)| TwoCommands {
            first: Command::new(request.clone(), &world.observe(&request)),
            has_begun: false,
            world,
            request,
        });
    let mut ends = HashSet::new();
    let states = enumerate(starts.collect(), |state| {
        let TwoCommands { world, request, .. } = state;
        let with = |world| TwoCommands {
            world,
            ..state.clone()
        };
        let mut all: Vec<_> = after_each_actor(world).map(with).collect();
        // The colleague may be interrupted too, so each of their steps is that of a new command.
        for other in requests(world) {
            let mut after = state.clone();
            match next(&other, &world.observe(&other)) {
                Next::Run(step) => after.world.execute(&other, &step),
                Next::End => after.world.record = None,
                _ => {}
            }
            all.push(after);
        }
        let mut after = state.clone();
        match after.first.next(&world.observe(request)) {
            Next::Run(step) => {
                let is_own = world
                    .record
                    .as_ref()
                    .is_some_and(|it| it.request == *request);
                let is_as_approved = world.record.is_none() && world.running_on() == Some(0);
                assert!(
                    is_own || is_as_approved && !state.has_begun,
                    "{step:?} in {state:?}"
                );
                after.world.execute(request, &step);
                if matches!(step, Step::Record(_)) {
                    after.first.has_recorded();
                    after.has_begun = true;
                }
                all.push(after);
            }
            Next::Stop(obstacle) => drop(ends.insert(discriminant(&obstacle))),
            _ => all.push(after),
        }
        all
    });
    println!("two commands have {states} states");
    let expected = [
        Obstacle::Ended,
        Obstacle::Changed,
        Obstacle::Replaced(volume(0)),
    ];
    assert!(expected.iter().all(|it| ends.contains(&discriminant(it))));
}

#[test]
fn a_command_pauses_again_if_somebody_has_ended_its_pause() {
    let (mut world, request) = (serving(), volume(1));
    let mut command = Command::new(request.clone(), &world.observe(&request));
    while let Next::Run(step) = command.next(&world.observe(&request)) {
        world.execute(&request, &step);
    }
    world.is_paused = false;
    let record = world.record.clone().unwrap();
    assert_eq!(
        command.next(&world.observe(&request)),
        Next::Run(Step::Record(record))
    );
}

#[test]
fn only_a_new_command_repeats_a_rebuild_whose_volume_was_lost_again() {
    let (mut world, request) = (serving(), Request::of_backup(Some("TIME".to_owned())));
    let mut suspended = Command::new(request.clone(), &world.observe(&request));
    suspended.has_recorded();
    run(&mut world, &request);
    (world.claim, world.held) = (None, None);
    let seen = world.observe(&request);
    assert_eq!(suspended.next(&seen), Next::Stop(Obstacle::Changed));
    assert!(matches!(
        Command::new(request, &seen).next(&seen),
        Next::Run(_)
    ));
}

/// A command and `resume`, each of which may be suspended between its read and its write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Race {
    world: World,
    request: Request,
    command: Command,
    /// What the command has read, while it has not run the step that follows from that.
    read_by_command: Option<Box<World>>,
    /// The record that `resume` has read, and the volume on which the broker ran then.
    read_by_resume: Option<(Record, Option<usize>)>,
    /// The record that it has replaced, and puts back if it must refuse after all.
    replaced: Option<Record>,
    is_abandoned: bool,
}

impl Race {
    fn after_command(&self) -> Self {
        let (mut after, request) = (self.clone(), &self.request);
        let Some(read) = after.read_by_command.take() else {
            let runs = matches!(
                after.command.next(&self.world.observe(request)),
                Next::Run(_)
            );
            after.read_by_command = runs.then(|| Box::new(self.world.clone()));
            return after;
        };
        if let Next::Run(step) = next(request, &read.observe(request)) {
            // A write to the cluster has its version as a precondition.
            let writes_record = matches!(step, Step::Record(_) | Step::Start(_));
            if !writes_record || read.record == self.world.record {
                after.world.execute(request, &step);
                if writes_record {
                    after.command.has_recorded();
                }
            }
        }
        after
    }

    fn after_resume(&self) -> Self {
        let (mut after, world) = (self.clone(), &self.world);
        let Some((record, volume)) = after.read_by_resume.take() else {
            let is_intact = world.pod == Present && world.claim.is_some_and(|it| !it.is_deleting);
            let volume = world.running_on().filter(|_| is_intact);
            after.read_by_resume = world.record.clone().map(|record| (record, volume));
            return after;
        };
        match abandon(&record, volume.map(|it| VOLUMES[it])) {
            _ if world.record != Some(record) => {}
            Abandonment::Replace(record) => after.replaced = after.world.record.replace(record),
            Abandonment::Resume => {
                (after.world.record, after.is_abandoned) = (None, true);
                after.world.set_paused(false);
            }
            Abandonment::Refuse => {
                after.world.record = after.replaced.take().or(after.world.record);
            }
        }
        after
    }
}

#[test]
fn an_abandoned_recovery_leaves_the_broker_on_its_volume_whatever_its_command_was_about_to_do() {
    let starts = beginnings().into_iter().map(|(world, request)| Race {
        command: Command::new(request.clone(), &world.observe(&request)),
        read_by_command: None,
        read_by_resume: None,
        replaced: None,
        is_abandoned: false,
        world,
        request,
    });
    let mut abandoned = 0;
    let states = enumerate(starts.collect(), |race| {
        let world = &race.world;
        if race.is_abandoned {
            abandoned += 1;
            assert_eq!(
                (world.claim, &world.record),
                (serving().claim, &None),
                "{race:?}"
            );
        }
        // If `resume` refuses, or is interrupted, the status names this request. Only the original one ends a take-over.
        let hides_take_over = race.replaced.is_some() && world.take_over.is_some();
        if let Some(record) = world.record.as_ref().filter(|_| !hides_take_over) {
            assert_ends_well(world, &record.request);
        }
        let others = after_each_actor(world).map(|world| Race {
            world,
            ..race.clone()
        });
        others
            .chain([race.after_command(), race.after_resume()])
            .collect()
    });
    println!("a command and resume have {states} states, {abandoned} of them after an abandonment");
    assert!(abandoned > 0);
}

#[test]
fn a_repeated_command_retries_a_failed_rebuild_once() {
    let request = Request::of_backup(None);
    let mut world = World {
        rebuild: Rebuild::OnRequest,
        ..serving()
    };
    while world.job != Present {
        if let Next::Run(step) = next(&request, &world.observe(&request)) {
            world.execute(&request, &step);
        }
        for act in ACTORS {
            if world.job != Present {
                act(&mut world);
            }
        }
    }
    let mut seen = world.observe(&request);
    seen.is_job_backing_off = true;
    let mut command = Command::new(request, &seen);
    assert_eq!(command.next(&seen), Next::Run(Step::Delete(Object::Job)));
    assert_eq!(command.next(&seen), Next::Wait(Wait::Broker));
}
