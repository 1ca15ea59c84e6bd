//! Enumerates the states of `kubectl rivven recover`. After any step, the command may be interrupted for any time, or
//! be run again for another copy.

mod advice;
mod commands;
mod history;
mod ranking;
mod world;

use std::collections::HashSet;

use rivven_fsm::recovery::Presence::{Absent, Present};
use rivven_fsm::recovery::{
    Holder, Next, Object, Observation, Obstacle, Record, Request, Step, next, plan,
};

use self::world::{ACTORS, Claim, OWNER, REBUILT, Rebuild, VOLUMES, World};
use crate::common::combinations;

fn volume(index: usize) -> Request {
    Request::of_volume(VOLUMES[index].to_owned())
}

fn requests(world: &World) -> Vec<Request> {
    let mut all = vec![volume(0), volume(1), Request::of_backup(None)];
    if world.is_archive_foreign {
        all.extend(
            [volume(1), Request::of_backup(None)].map(|it| it.taking_over(Some(OWNER.to_owned()))),
        );
    }
    all
}

fn serving() -> World {
    World {
        rebuild: Rebuild::OnRequest,
        stateful_set: Present,
        pod: Present,
        claim: Some(Claim {
            volume: Some(0),
            is_bound: true,
            ..Claim::default()
        }),
        held: Some(0),
        is_retained: [false, true, false],
        ..World::default()
    }
}

fn starts() -> Vec<World> {
    let mut all = Vec::new();
    for rebuild in [Rebuild::Off, Rebuild::OnRequest, Rebuild::Automatic] {
        for bits in 0..32 {
            let [
                is_paused,
                has_job,
                is_foreign,
                has_other_canary,
                is_deleting,
            ] = [1, 2, 4, 8, 16].map(|it| bits & it != 0);
            let mut world = World {
                rebuild,
                has_other_canary,
                is_archive_foreign: is_foreign,
                ..serving()
            };
            (
                world.is_paused,
                world.is_paused_by_owner,
                world.operator_is_paused,
            ) = (is_paused, is_paused, is_paused);
            world.job = if has_job { Present } else { Absent };
            world.claim.get_or_insert_default().is_deleting = is_deleting;
            if rebuild != Rebuild::Off && !is_deleting {
                all.push(World {
                    claim: Some(Claim::default()),
                    held: None,
                    ..world.clone()
                });
            }
            all.push(world);
        }
    }
    all
}

/// Runs the command to its end. Returns its steps, and what has stopped it.
fn run(world: &mut World, request: &Request) -> (Vec<Step>, Option<Obstacle>) {
    let mut steps = Vec::new();
    for _ in 0..50 {
        match next(request, &world.observe(request)) {
            Next::Run(step) => {
                world.execute(request, &step);
                steps.push(step);
            }
            Next::Stop(obstacle) => return (steps, Some(obstacle)),
            Next::End => return (steps, None),
            Next::Wait(_) => {
                for act in ACTORS {
                    act(world);
                }
            }
        }
    }
    panic!("{request:?} does not end: {steps:?} in {world:?}");
}

fn assert_ends_well(before: &World, request: &Request) {
    let mut world = before.clone();
    let (steps, obstacle) = run(&mut world, request);
    let chosen = VOLUMES
        .iter()
        .position(|it| Some(*it) == request.volume.as_deref());
    let is_well = match &obstacle {
        None => {
            let saves = world.saves || world.are_records_gone() || request.take_over.is_none();
            world.running_on() == chosen.or(Some(REBUILT))
                && !world.is_paused
                && world.take_over.is_none()
                && saves
        }
        Some(Obstacle::Paused) => world.is_paused_by_owner,
        Some(Obstacle::NotProtected) => steps.is_empty() && world.rebuild == Rebuild::Off,
        Some(Obstacle::NeedsTakeOver(_)) => steps.is_empty() && request.take_over.is_none(),
        Some(_) => false,
    };
    assert!(
        is_well,
        "{request:?} from {before:?}: {steps:?}, {obstacle:?}, {world:?}"
    );
    // The plan ends too, and refuses exactly what the command refuses.
    let refusal = obstacle.filter(|it| *it != Obstacle::Paused);
    assert_eq!(plan(request, &before.observe(request)).err(), refusal);
}

#[test]
fn no_volume_is_lost_and_no_empty_broker_starts_wherever_a_recovery_is_interrupted() {
    let (mut open, mut known) = (starts(), HashSet::new());
    while let Some(world) = open.pop() {
        if !known.insert(world.clone()) {
            continue;
        }
        let recorded = world.record.as_ref().map(|it| it.request.clone());
        for request in requests(&world).iter().chain(&recorded) {
            assert_ends_well(&world, request);
            let mut after = world.clone();
            match next(request, &world.observe(request)) {
                Next::Run(step) => after.execute(request, &step),
                Next::End => after.record = None,
                _ => {}
            }
            open.push(after);
        }
        for act in ACTORS {
            let mut after = world.clone();
            act(&mut after);
            open.push(after);
        }
    }
    println!("a recovery has {} states", known.len());
    assert!(known.len() > 1000);
}

#[test]
fn a_recovery_does_what_its_plan_says_and_records_the_way_back() {
    // The plan cannot know which canary a volume has.
    for start in starts().into_iter().filter(|it| !it.has_other_canary) {
        for request in requests(&start) {
            let mut world = start.clone();
            let (steps, _) = run(&mut world, &request);
            assert_eq!(
                plan(&request, &start.observe(&request)).unwrap_or_default(),
                steps,
                "{start:?}"
            );
            let is_replaced = start.held.is_some() && world.held != start.held;
            let replaced = world.record.as_ref().and_then(|it| it.replaced.as_deref());
            assert_eq!(replaced, is_replaced.then_some(VOLUMES[0]));
            assert_eq!(
                run(&mut world, &request).0,
                [],
                "the same command repeats no step"
            );
        }
    }
}

fn with_running_owner(seen: &mut Observation) {
    let backup = seen.backup.get_or_insert_default();
    (backup.owner, backup.is_foreign, backup.does_owner_run) = (Some(OWNER.to_owned()), true, true);
}

#[test]
fn a_cluster_that_has_lost_only_its_archive_takes_it_back_from_an_owner_that_runs() {
    let request = volume(0).taking_over(Some(OWNER.to_owned()));
    let mut seen = serving().observe(&request);
    with_running_owner(&mut seen);
    seen.backup.get_or_insert_default().is_only_archive_lost = true;
    let steps = plan(&request, &seen).unwrap();
    assert_eq!(steps[1..], [Step::TakeOver, Step::EndTakeOver]);
}

#[test]
fn the_last_volume_gets_a_new_claim_if_that_of_a_rebuild_has_taken_it() {
    let mut seen = serving().observe(&volume(0));
    seen.claim.get_or_insert_default().is_restoring = true;
    seen.last_volume = Some(VOLUMES[0].to_owned());
    let steps = plan(&volume(0), &seen).unwrap();
    let expected = [Step::Delete(Object::Claim), Step::CreateClaim, Step::Bind];
    assert!(steps.windows(3).any(|it| it == expected), "{steps:?}");
    assert_eq!(steps[0], Step::Retain(VOLUMES[0].to_owned()));
}

#[test]
fn a_rebuild_begins_anew_if_its_claim_is_lost_again() {
    let request = Request::of_backup(None);
    let mut world = serving();
    assert_eq!(run(&mut world, &request).1, None);
    for flags @ [is_bound, is_deleting] in combinations() {
        let mut seen = world.observe(&request);
        let claim = seen.claim.as_mut().unwrap();
        (claim.is_bound, claim.is_deleting) = (is_bound, is_deleting);
        let steps = plan(&request, &seen).unwrap();
        let rebuilds = steps.iter().any(|it| matches!(it, Step::Start(_)));
        assert_eq!(rebuilds, !is_bound || is_deleting, "{flags:?}: {steps:?}");
    }
}

#[test]
fn a_recovery_that_cannot_work_is_refused_before_its_first_change() {
    use Obstacle as O;
    type Edit = fn(&mut Observation);
    let (backup, released) = (Request::of_backup(None), volume(1));
    let wrong_owner = volume(1).taking_over(Some("typo".to_owned()));
    let [backup_taking_over, volume_taking_over] =
        [backup.clone(), volume(0)].map(|it| it.taking_over(Some(OWNER.to_owned())));
    let it = || "it".to_owned();
    #[rustfmt::skip]
    let cases: [(&Request, Edit, O); 21] = [
        (&released, |it| it.is_deleted = true, O::ClusterDeleted),
        (&released, |it| it.is_stopped = true, O::Stopped),
        (&backup, |it| it.has_several_brokers = true, O::SeveralBrokers),
        (&backup, |it| it.is_stateful_set_foreign = true, O::ForeignStatefulSet),
        (&backup, |it| it.silent_node = Some("it".into()), O::NodeUnreachable(it())),
        (&backup, |it| it.claim.get_or_insert_default().other_user = Some("it".into()), O::ClaimUsedBy(it())),
        (&released, |it| it.target = None, O::NoSuchVolume),
        (&released, |it| it.target.get_or_insert_default().holder = Holder::Other("it".into()), O::VolumeHeldBy(it())),
        (&released, |it| it.target.get_or_insert_default().is_deleting = true, O::VolumeDeleting("released".into())),
        (&backup, |it| it.claim.get_or_insert_default().volume.get_or_insert_default().is_deleting = true, O::VolumeDeleting("present".into())),
        (&volume(0), |it| it.claim.get_or_insert_default().is_restoring = true, O::VolumeIncomplete),
        (&backup, |it| it.is_protected = false, O::NotProtected),
        (&backup, |it| it.backup = None, O::NoBackup),
        (&wrong_owner, |it| it.backup = None, O::NoBackup),
        (&wrong_owner, |it| it.backup.get_or_insert_default().owner = Some("it".into()), O::NeedsTakeOver(it())),
        (&backup, |it| (it.last_volume, it.is_last_volume_available) = (Some("it".into()), true), O::LastVolumeAvailable(it())),
        (&backup, with_running_owner, O::OwnerRuns),
        (&backup_taking_over, with_running_owner, O::OwnerRuns),
        (&volume_taking_over, with_running_owner, O::OwnerRuns),
        (&backup, |it| it.is_rebuild_impossible = true, O::RebuildImpossible),
        (&backup, |it| it.backup.get_or_insert_default().has_unconfirmed_loss = true, O::NeedsUntil),
    ];
    for (request, edit, obstacle) in cases {
        let mut seen = serving().observe(request);
        assert!(plan(request, &seen).is_ok(), "{obstacle:?}");
        edit(&mut seen);
        let with_time = plan(&Request::of_backup(Some("TIME".to_owned())), &seen);
        assert!(obstacle != O::NeedsUntil || with_time.is_ok());
        assert_eq!(next(request, &seen), Next::Stop(obstacle));
    }
}

#[test]
fn a_copied_or_forged_record_does_not_count() {
    let mut record = Record {
        cluster: "own".to_owned(),
        request: Request::of_backup(Some("2027-01-03T10:00:00.5Z".to_owned()))
            .taking_over(Some("a-b@2".to_owned())),
        ..Record::default()
    };
    assert!(record.is_valid_for("own") && !record.is_valid_for("copy"));
    record.replaced = Some("a; rm".to_owned());
    assert!(!record.is_valid_for("own"));
}
