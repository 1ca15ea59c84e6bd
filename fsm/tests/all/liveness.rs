//! Tests that, from any simulated state, a cluster safely becomes Ready or is deleted once faults stop.
//! The same holds for a topic whose broker loses replies and configuration, and for a connect whose sources move.

use std::collections::BTreeSet;

use rivven_fsm::Phase;
use rivven_fsm::cluster::{Object, ReclaimPolicy, Step};
use rivven_fsm::facts::{Container, Presence};
use rivven_fsm::status::Reason;

use crate::common::values::{foreign, not_ready};
use crate::common::{Random, one_move, partition, phases, pod};
use crate::sequences::cluster::state::BROKERS;
use crate::sequences::cluster::{CRASH, Cluster, SETTING, replicas};
use crate::sequences::connect::{Connect, with_sources};
use crate::sequences::run::{Run, Turn};
use crate::sequences::topic::Topic;
use crate::sequences::world::{SETTLE, World};

const PODS: [&str; 6] = [
    "absent",
    "starting",
    "well",
    "outdated",
    "broken",
    "terminating",
];
const SETS: [&str; 5] = ["absent", "unobserved", "observed", "drifted", "deleting"];
const DELETIONS: [Option<&str>; 3] = [
    None,
    Some("the object is deleted"),
    Some("the object is deleted with its volumes"),
];

/// Returns a cluster whose spec has changed, with its StatefulSet in this state.
fn changed(brokers: u32, set: &str) -> Run<Cluster> {
    let mut run = Run::<Cluster>::after(&[replicas(brokers), SETTLE, SETTING]);
    if set != "drifted" {
        run.reconcile(None);
    }
    match set {
        "observed" => run.react(),
        "absent" => run.script(&[("the StatefulSet is deleted without its pods", 0)]),
        "deleting" => run.script(&[("the StatefulSet is deleted", 0)]),
        _ => {}
    }
    run
}

fn place_pods(world: &mut Cluster, mut index: usize) {
    let new = world.spec.template(0);
    for n in 0..world.objects.spec.replicas {
        let class = PODS[index % PODS.len()];
        index /= PODS.len();
        let mut template = new;
        template.owners.pod.setting -= u32::from(class == "outdated");
        template.owners.pod.crashes = class == "broken";
        let mut made = pod(
            n,
            &template.revision(),
            matches!(class, "well" | "outdated"),
        );
        made.terminating = class == "terminating";
        if made.terminating {
            made.container = Container::Running;
        }
        world.processes[n as usize].template = Some(template);
        world.objects.brokers[n as usize].pod = (class != "absent").then_some(made);
    }
}

#[test]
fn cluster_becomes_ready_or_is_deleted_from_every_state() {
    // The short run takes every eleventh state. A prime keeps that from being one value of a loop.
    let stride = crate::depth::size(11, 1, 1);
    let mut seed = 0;
    for (brokers, set) in (1..=3).flat_map(|brokers| SETS.map(|set| (brokers, set))) {
        let start = changed(brokers, set);
        let states = (0..PODS.len().pow(brokers))
            .flat_map(|pods| DELETIONS.map(|deletion| (pods, deletion)));
        for (pods, deletion) in states {
            for recorded in
                phases().filter(|it| deletion.is_some() || *it != Some(Phase::Terminating))
            {
                seed += 1;
                if seed % stride != 0 {
                    continue;
                }
                let mut random = Random(seed);
                let mut run = start.clone();
                place_pods(&mut run.world, pods);
                run.recorded = recorded;
                run.world.service = [Presence::Missing, Presence::Drifted, Presence::Current]
                    [random.index(3)]
                .clone();
                run.script(deletion.map(|it| (it, 0)).as_slice());
                for _ in 0..random.below(4) {
                    run.random_round(&mut random);
                }
                run.settle();
                run.assert_safe(format_args!(
                    "{brokers} brokers, {set}, pods {pods}, {deletion:?}, {recorded:?}"
                ));
                let claims = run.world.objects.claims().count();
                let is_deleted = run
                    .world
                    .objects
                    .deletion
                    .is_some_and(|it| it.reclaim == ReclaimPolicy::Delete);
                assert_eq!(
                    claims,
                    if is_deleted { 0 } else { brokers as usize },
                    "seed {seed}"
                );
            }
        }
    }
    println!("cluster: traces: {}", seed / stride);
}

/// Changes the spec, scales by hand, edits an annotation or loses a pod.
fn disturb(run: &mut Run<Cluster>, random: &mut Random) {
    let n = random.number(BROKERS);
    let other = random.number(BROKERS);
    let seen = &mut run.world.objects;
    match random.below(12) {
        0..=4 => run.script(&[replicas(n + 1)]),
        5 => run.recorded = None,
        6 => seen.brokers[n as usize].pod = None,
        7 => run.script(&[SETTING]),
        8 => seen.spec.rebalance ^= true,
        9 => seen.spec.scale_in = [ReclaimPolicy::Retain, ReclaimPolicy::Delete][n as usize % 2],
        // An obsolete or forged move, whose `copies` implies that no replica is extra.
        10 if seen.membership.moves.is_empty() && n != other => {
            seen.membership.moves = one_move(n, other, 2);
        }
        10 => seen
            .objects
            .stateful_set
            .iter_mut()
            .for_each(|set| set.replicas = n),
        _ => {
            let since = (other > 1).then_some(seen.meta.now);
            run.world.edit_claim(n, |claim| claim.empty_since = since);
        }
    }
}

#[test]
fn scaling_converges_after_random_spec_changes_and_faults() {
    let starts: Vec<_> = (2..=BROKERS)
        .map(|it| Run::<Cluster>::after(&[replicas(it), SETTLE]))
        .collect();
    let traces = u64::from(crate::seed::sample(5_000));
    let mut moved = 0;
    for (seed, start) in (0..traces).zip(starts.iter().cycle()) {
        let mut random = Random(seed);
        let mut run = start.clone();
        if seed % 3 == 0 {
            let only = [random.number(run.world.objects.spec.replicas)];
            let id = u32::try_from(run.world.partitions.len()).unwrap();
            run.world.partitions.push(partition(id, &only, &only, 1));
        }
        let copies = |run: &Run<Cluster>| {
            run.world
                .partitions
                .iter()
                .map(|it| it.replicas.len())
                .collect::<Vec<_>>()
        };
        let before = copies(&run);
        for _ in 0..random.below(60) {
            if random.below(4) == 0 {
                disturb(&mut run, &mut random);
            }
            let steps = run.random_round(&mut random);
            moved += steps
                .iter()
                .filter(|it| matches!(it, Step::Reassign { .. }))
                .count() as u64;
        }
        // A user adopts the retained volumes of brokers that are desired again, and corrects a refused size.
        run.world.objects.spec.adopt_volumes = true;
        let brokers = run.world.requested().replicas.max(2);
        run.script(&[replicas(brokers), SETTLE]);
        run.assert_safe(format_args!("seed {seed}"));
        let members = &run.world.members;
        assert!(
            members.voters.iter().copied().eq(0..brokers) && members.learners.is_empty(),
            "seed {seed}"
        );
        assert_eq!(copies(&run), before, "seed {seed}");
        let mut holders = run.world.partitions.iter().flat_map(|it| &it.replicas);
        assert!(holders.all(|it| *it < brokers), "seed {seed}");
    }
    println!("scaling: traces: {traces}, replicas moved: {moved}");
    assert!(moved >= traces / 4, "{moved}");
}

#[test]
fn broken_template_affects_one_broker_and_a_revert_repairs_it() {
    let start = Run::<Cluster>::after(&[SETTLE, CRASH]);
    for seed in 0..100 {
        let mut random = Random(seed);
        let mut run = start.clone();
        let created = run.world.pods_created;
        for _ in 0..40 {
            run.random_round(&mut random);
            assert!(
                (0..3).filter(|n| run.world.serves(*n)).count() >= 2,
                "seed {seed}"
            );
        }
        assert_eq!(run.recorded, Some(Phase::Degraded), "seed {seed}");
        run.world.spec.pod.crashes = false;
        run.settle();
        run.assert_safe(format_args!("seed {seed}"));
        assert_eq!(
            run.world.pods_created - created,
            2,
            "seed {seed}: one restart onto the broken template, one back"
        );
    }
}

#[test]
fn foreign_object_blocks_creation_of_all_objects() {
    for object in Object::ALL
        .into_iter()
        .filter(|it| *it != Object::StatefulSet)
    {
        let mut run = Run::<Cluster>::after(&[]);
        run.world.other_object = object;
        run.world.service = foreign();
        let mut random = Random(7);
        let steps: Vec<_> = (0..20)
            .flat_map(|_| run.random_round(&mut random))
            .collect();
        assert_eq!(run.recorded, Some(Phase::Pending));
        assert_eq!(steps, [Step::AddFinalizer]);
        assert!(
            run.reconcile(None).requeue().is_some(),
            "no watch tells that a foreign {object:?} is gone"
        );
    }
}

/// Plays one of these events, or one turn. With few kinds of events, they meet more often than in `sequences`.
fn random_turn<W: World>(run: &mut Run<W>, events: &[&'static str], random: &mut Random) {
    match random.below(12) {
        0..=3 => run.script(&[(events[random.index(events.len())], random.number(5))]),
        4..=5 => run.turn(Turn::Operator),
        6 => run.turn(Turn::Failure(random.index(2), random.below(4) > 0)),
        7 => run.turn([Turn::StatusErased, Turn::Repair, Turn::Round][random.index(3)]),
        _ => run.turn(Turn::Actor(random.index(W::ACTORS.len()), random.number(4))),
    }
}

#[test]
fn topic_becomes_ready_or_is_deleted_after_any_faults() {
    let events = [
        "a partition is added",
        "adoption is toggled",
        "the finalizer is removed",
        "a client creates the topic just before the operator",
        "a client deletes the topic",
        "the broker forgets the settings",
        "the broker stops answering",
        "the cluster becomes unavailable",
        "the cluster is replaced",
    ];
    for seed in 0..50_000 {
        let mut random = Random(seed);
        let mut run = Run::<Topic>::after(&[]);
        for _ in 0..random.below(60) {
            random_turn(&mut run, &events, &mut random);
        }
        run.turn(Turn::Repair);
        if seed % 4 == 0 {
            run.script(&[("the object is deleted", random.number(2))]);
        }
        run.settle();
        run.assert_safe(format_args!("seed {seed}"));
    }
}

/// Settles a connect, and checks that it runs its unfinished sources and nothing else.
fn assert_sources_run(run: &mut Run<Connect>, seed: u64) {
    run.settle();
    run.assert_safe(format_args!("seed {seed}"));
    let workers = &run.world.workers;
    let active: BTreeSet<_> = workers.pods.iter().flat_map(|pod| &pod.runs).collect();
    let requested = workers.o.spec.requested.connectors.iter();
    let unfinished = requested.filter(|it| !it.completed && !run.is_gone);
    assert_eq!(active, unfinished.map(|it| &it.id).collect(), "seed {seed}");
    // A completed Job stays until it is garbage-collected with its owner.
    for it in workers.deployments.values().filter(|it| !it.ended) {
        assert!(!it.template.is_empty() && !run.is_gone, "seed {seed}");
    }
}

#[test]
fn no_connector_is_ever_active_twice_and_all_eventually_run_or_stop() {
    const END: &str = "the source of Job {n} ends";
    let events = [
        "replicas is set to {n}",
        "source {n} is added or removed",
        "source {n} gets a new, finite spec",
        "source {n} becomes continuous",
        "worker {n} is evicted",
        "worker {n} is deleted",
        "Job {n} is evicted",
        "Job {n} is deleted",
        END,
    ];
    let mut moving = 0;
    for seed in 0..3_000 {
        let mut random = Random(seed);
        let mut run = with_sources(2, &["a", "b", "c", "d"]);
        for _ in 0..random.below(200) {
            random_turn(&mut run, &events, &mut random);
            moving += u64::from(!run.world.workers.o.spec.placement.waiting.is_empty());
        }
        let mut deleted = run.clone();
        deleted.script(&[("the object is deleted", 0)]);
        assert_sources_run(&mut deleted, seed);

        run.script(&[("replicas is set to {n}", 1 + random.number(4))]);
        assert_sources_run(&mut run, seed);
        (0..5).for_each(|n| run.script(&[(END, n)]));
        assert_sources_run(&mut run, seed);
        for it in &run.world.workers.o.spec.requested.connectors {
            let is_finite = run.world.workers.ends.contains_key(&it.id);
            assert_eq!(it.completed, is_finite, "seed {seed}");
        }
    }
    assert!(moving > 5_000, "{moving}: hardly anything moved");
}

#[test]
fn topic_deletion_waits_for_its_cluster_and_its_broker_until_a_timeout() {
    let mut run = Run::<Topic>::after(&[SETTLE, ("the object is deleted", 1)]);
    run.turn(Turn::Minutes(29));
    for (phase, seconds) in [(Phase::Upgrading, 59), (Phase::Degraded, 58)] {
        run.world.observed.cluster = not_ready(phase);
        let decision = run.reconcile(None);
        assert_eq!(
            decision.status().blocked_by()[0].reason(),
            Reason::ClusterNotReady
        );
        assert_eq!(decision.requeue().map(|it| it.as_secs()), Some(seconds));
    }
    run.world.repair();
    run.world.is_silent = true;
    run.reconcile(None);
    assert!(!run.is_gone, "the first question may go wrong");
    for (turn, stays) in [(Turn::Repair, false), (Turn::Minutes(1), true)] {
        let mut run = run.clone();
        run.turn(turn);
        run.reconcile(None);
        assert!(run.is_gone, "one reconcile releases the object");
        run.settle();
        run.assert_safe(stays);
        assert!(run.is_gone && run.world.stored.is_some() == stays);
    }
}
