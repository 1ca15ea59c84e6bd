//! Tests that, from any simulated state, a cluster safely becomes Ready or is deleted once faults stop.
//! The same holds for a topic whose broker loses replies and configuration.

use chrono::Duration;
use rivven_fsm::cluster::{Container, Move, Object, Presence, ReclaimPolicy, Step};
use rivven_fsm::{Phase, Reason, topic};

use crate::common::topics::TopicWorld;
use crate::common::{Random, now, partition, phases, pod};
use crate::sequences::cluster::state::BROKERS;
use crate::sequences::cluster::{CRASH, Cluster, SETTING, replicas};
use crate::sequences::run::Run;
use crate::sequences::shared::foreign;
use crate::sequences::world::SETTLE;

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
    for n in 0..world.objects.replicas {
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
    let stride = if crate::seed::sample(1_000) == 1_000 {
        1
    } else {
        11
    };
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
                    [usize::try_from(random.below(3)).unwrap()]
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
    let n = u32::try_from(random.below(BROKERS.into())).unwrap_or(0);
    let other = u32::try_from(random.below(BROKERS.into())).unwrap_or(0);
    let seen = &mut run.world.objects;
    match random.below(12) {
        0..=4 => run.script(&[replicas(n + 1)]),
        5 => run.recorded = None,
        6 => seen.brokers[n as usize].pod = None,
        7 => run.script(&[SETTING]),
        8 => seen.rebalance ^= true,
        9 => seen.scale_in = [ReclaimPolicy::Retain, ReclaimPolicy::Delete][n as usize % 2],
        // An obsolete or forged move, whose `copies` implies that no replica is extra.
        10 if seen.moves.is_empty() && n != other => {
            seen.moves.push(Move {
                topic: "orders".into(),
                partition: 0,
                from: n,
                to: other,
                copies: 2,
            });
        }
        10 => seen
            .stateful_set
            .iter_mut()
            .for_each(|set| set.replicas = n),
        _ => {
            let since = (other > 1).then_some(seen.seen_at);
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
            let only = [u32::try_from(random.below(run.world.objects.replicas.into())).unwrap()];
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
        run.world.objects.adopt_volumes = true;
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
            run.reconcile(None).requeue.is_some(),
            "no watch tells that a foreign {object:?} is gone"
        );
    }
}

#[test]
fn topic_becomes_ready_or_is_deleted_after_any_faults() {
    let (mut longest, mut deleted, mut replies, mut refused) = (0, 0_u64, 0_u64, 0_u64);
    let traces = 50_000;
    for seed in 0..traces {
        let mut random = Random(seed);
        let mut world = TopicWorld::new();
        for _ in 0..random.below(20) {
            match random.below(12) {
                0 => world.o.recorded = None,
                // A released broker forgets configuration when it restarts.
                1 => world
                    .there
                    .iter_mut()
                    .for_each(|(_, config)| config.clear()),
                2 => world.there = None,
                3 => {
                    world.o.cluster = topic::Cluster::NotReady {
                        uid: "here".to_owned(),
                        phase: Phase::Degraded,
                    }
                }
                4 | 5 => {
                    let uid = if random.below(6) == 0 {
                        "replaced"
                    } else {
                        "here"
                    }
                    .to_owned();
                    world.o.cluster = topic::Cluster::Ready {
                        uid,
                        replicates: false,
                        brokers: 3,
                    };
                }
                6 => world.o.finalizer = false,
                7 => world.o.requested.partitions = 3 + u32::try_from(random.below(2)).unwrap(),
                8 => world.o.adopt = !world.o.adopt,
                _ => {}
            }
            let (answers, lost, taken) = (
                random.below(4) > 0,
                random.below(4) == 0,
                random.below(8) == 0,
            );
            replies += u64::from(lost);
            world
                .operate(answers, lost, taken)
                .unwrap_or_else(|what| panic!("seed {seed}: {what}"));
        }
        let uid = "here".to_owned();
        world.o.cluster = topic::Cluster::Ready {
            uid,
            replicates: false,
            brokers: 3,
        };
        world.o.requested.partitions = 4;
        // A topic that another client created blocks the object until adoption is allowed.
        refused += u64::from(!world.o.adopt && world.there.is_some());
        world.o.adopt = true;
        let marked = world.o.mark.as_deref() == Some("here");
        let delete = random.below(4) == 0;
        if delete {
            deleted += 1;
            world.o.deletion = Some(topic::Deletion {
                requested_at: now(),
                delete_topic: random.below(2) == 0,
            });
        }
        let before = world.there.clone();
        match world.settle() {
            Ok(looks) => longest = longest.max(looks),
            Err(what) => panic!("seed {seed}: {what}"),
        }
        match world.o.deletion {
            Some(deletion) if deletion.delete_topic && marked => {
                assert!(!world.o.finalizer || world.there.is_none());
            }
            Some(_) => assert_eq!(
                world.there, before,
                "seed {seed}: a topic was touched that is not ours to delete"
            ),
            None => assert_eq!(
                world.there.as_ref().map(|(n, c)| (*n, c)),
                Some((4, &world.o.requested.config))
            ),
        }
    }
    println!(
        "topic with faults: traces: {traces}, replies lost: {replies}, deleted: {deleted}, taken over: {refused}, longest: {longest} looks"
    );
    assert!(replies >= 50_000 && deleted >= 5_000 && refused >= 1_000);
}

#[test]
fn topic_finalizer_is_removed_after_a_timeout_if_the_broker_is_unreachable() {
    let mut world = TopicWorld::new();
    world.settle().unwrap();
    world.o.deletion = Some(topic::Deletion {
        requested_at: now(),
        delete_topic: true,
    });
    world.operate(false, false, false).unwrap();
    assert!(!world.gone, "released at once");
    let asked = now() - Duration::from_std(topic::RELEASE_AFTER).unwrap();
    world.o.deletion = Some(topic::Deletion {
        requested_at: asked,
        delete_topic: true,
    });
    world.operate(false, false, false).unwrap();
    assert!(world.gone, "a topic must not hang on a broker that is away");
    assert!(world.there.is_some(), "nothing was deleted that nobody saw");
}

#[test]
fn topic_deletion_waits_for_a_cluster_upgrade() {
    let mut world = TopicWorld::new();
    world.settle().unwrap();
    let ready = world.o.cluster.clone();
    let asked = now() - Duration::from_std(topic::RELEASE_AFTER).unwrap() + Duration::minutes(1);
    world.o.deletion = Some(topic::Deletion {
        requested_at: asked,
        delete_topic: true,
    });
    for phase in [Phase::Upgrading, Phase::Degraded] {
        world.o.cluster = topic::Cluster::NotReady {
            uid: "here".to_owned(),
            phase,
        };
        let decision = world.operate(true, false, false).unwrap();
        assert_eq!(decision.blocked_by[0].reason, Reason::ClusterNotReady);
        assert_eq!(
            decision.requeue,
            Some(std::time::Duration::from_mins(1)),
            "a watch tells, or it is let go"
        );
    }
    world.o.cluster = ready;
    world.operate(false, false, false).unwrap();
    assert!(!world.gone, "the first question may go wrong");
    world.settle().unwrap();
    assert!(world.gone && world.there.is_none());
}
