//! Runs a RivvenConnect's workers with events in any order. No connector is ever active twice, every phase
//! change is in the transition table, and eventually every connector runs.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::Random;
use crate::common::connects::{Actor, ConnectWorld, a_connect, connector, wanted};
use crate::common::now;
use rivven_fsm::cluster::{self, Container};
use rivven_fsm::connect::placement::FIRST_JOB;
use rivven_fsm::connect::{
    Connector, Role, Runs, State, Topics, decide, is_job, place, states, worker_of,
};
use rivven_fsm::{Cause, ConditionStatus, ConditionType, Phase, Reason, connect, topic};

const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const WALKS: u64 = 3_000;
const STEPS: u64 = 80;

fn step(world: &mut ConnectWorld, random: &mut Random) -> Result<(), String> {
    let worker = u32::try_from(random.below(4)).unwrap_or(0);
    let worker = if random.below(3) == 0 {
        FIRST_JOB + worker
    } else {
        worker
    };
    match random.below(20) {
        0..=4 => world.operate(false).map(drop),
        5 => world.operate(true).map(drop),
        6..=7 => world.act(Actor::Controller(worker)),
        8..=9 => world.act(Actor::ReplicaSet(worker)),
        10..=12 => world.act(Actor::Kubelet(worker)),
        13 => world.act(Actor::Drain(worker)),
        14 => {
            world.o.requested.replicas = u32::try_from(random.below(5)).unwrap_or(1);
            Ok(())
        }
        15 => world.act(Actor::Delete(worker)),
        16..=17 => world.act(Actor::End(FIRST_JOB + worker % FIRST_JOB)),
        18 => {
            // The source gets a new spec, becomes continuous, or becomes finite.
            let id =
                connector(NAMES[usize::try_from(random.below(NAMES.len() as u64)).unwrap_or(0)]);
            world.editions += 1;
            if random.below(3) == 0 {
                world.ends.remove(&id)
            } else {
                world.ends.insert(id, world.editions)
            };
            Ok(())
        }
        _ => {
            let nth = usize::try_from(random.below(NAMES.len() as u64)).unwrap_or(0);
            let id = connector(NAMES[nth]);
            if world
                .o
                .requested
                .connectors
                .iter()
                .any(|wanted| wanted.id == id)
            {
                world
                    .o
                    .requested
                    .connectors
                    .retain(|wanted| wanted.id != id);
            } else {
                world.o.requested.connectors.push(wanted(NAMES[nth]));
            }
            Ok(())
        }
    }
}

#[test]
fn no_connector_is_ever_active_twice_and_all_eventually_run() {
    let (mut steps, mut moved, mut ended) = (0, 0, 0);
    for seed in 0..WALKS {
        let mut random = Random(seed);
        let mut world = ConnectWorld::new(2, &NAMES[..4]);
        world.ends.insert(connector("d"), 0);
        for nth in 0..STEPS {
            if let Err(what) = step(&mut world, &mut random) {
                panic!("seed {seed}, step {nth}: {what}");
            }
            moved += u64::from(!world.o.placement.waiting.is_empty());
        }
        world.o.requested.replicas = world.o.requested.replicas.max(1);
        if let Err(what) = world.settle() {
            panic!("seed {seed}: {what}");
        }
        let rests = |world: &mut ConnectWorld| {
            let active: BTreeSet<&Connector> =
                world.pods.iter().flat_map(|pod| &pod.runs).collect();
            let requested = &world.o.requested.connectors;
            let to_run: BTreeSet<&Connector> = requested
                .iter()
                .filter(|w| !w.completed)
                .map(|w| &w.id)
                .collect();
            assert_eq!(active, to_run, "seed {seed}");
            assert_eq!(world.o.recorded, Some(Phase::Ready), "seed {seed}");
            assert!(
                world
                    .deployments
                    .values()
                    .all(|dep| !dep.template.is_empty()),
                "a worker without connectors"
            );
            let rest = world.steps;
            assert!(
                world.operate(false).is_ok() && world.steps == rest,
                "seed {seed}: not silent at rest"
            );
        };
        rests(&mut world);
        for job in world
            .deployments
            .keys()
            .copied()
            .filter(|index| is_job(*index))
            .collect::<Vec<_>>()
        {
            if let Err(what) = world.act(Actor::End(job)) {
                panic!("seed {seed}: {what}");
            }
        }
        assert!(world.settle().is_ok(), "seed {seed}");
        assert!(
            world
                .o
                .requested
                .connectors
                .iter()
                .all(|w| w.completed == world.ends.contains_key(&w.id)),
            "seed {seed}"
        );
        rests(&mut world);
        (steps, ended) = (steps + world.steps, ended + world.ended.len());
    }
    println!(
        "connect: walks: {WALKS}, steps taken: {steps}, looks with a connector on its way: {moved}, sources that ended: {ended}"
    );
    assert!(moved > 5_000, "{moved}: hardly anything moved");
}

#[test]
fn connect_deletion_completes_from_any_state() {
    for seed in 0..WALKS / 4 {
        let mut random = Random(seed);
        let mut world = ConnectWorld::new(3, &NAMES);
        for _ in 0..random.below(STEPS) {
            assert!(step(&mut world, &mut random).is_ok());
        }
        world.o.deletion = Some(now());
        if let Err(what) = world.settle() {
            panic!("seed {seed}: {what}");
        }
        // A completed Job is garbage-collected with its owner.
        let left = world.deployments.values().any(|dep| !dep.ended);
        assert!(world.gone && world.pods.is_empty() && !left, "seed {seed}");
    }
}

#[test]
fn adding_a_worker_moves_connectors_only_to_the_new_worker() {
    let all: Vec<Connector> = (0..200).map(|nth| connector(&format!("c{nth}"))).collect();
    for workers in 1..20 {
        let mut used = BTreeMap::<u32, usize>::new();
        for id in &all {
            let (now, then) = (worker_of(id, workers), worker_of(id, workers + 1));
            assert!(now.is_some_and(|worker| worker < workers));
            assert!(
                now == then || then == Some(workers),
                "{id} moved between old workers"
            );
            *used.entry(now.unwrap_or_default()).or_default() += 1;
        }
        let fair = all.len() / workers as usize;
        assert!(
            used.values().all(|count| *count <= 2 * fair + 4),
            "{workers}: {used:?}"
        );
    }
    assert_eq!(worker_of(&all[0], 0), None);
    let source = connector("a");
    let sink = Connector {
        role: Role::Sink,
        name: "a".to_owned(),
    };
    assert_eq!(Connector::parse(&sink.to_string()), Some(sink.clone()));
    assert_ne!(source, sink);
}

#[test]
fn connector_waits_for_its_old_worker_and_for_unobserved_deployments() {
    let id = connector("a");
    let to = worker_of(&id, 2).unwrap_or_default();
    let other = 1 - to;
    let on = |worker: u32| Runs::from([(worker, BTreeSet::from([id.clone()]))]);
    assert_eq!(place([(&id, false)], 2, &on(to), false).runs, on(to));
    assert_eq!(
        place([(&id, false)], 2, &on(to), true).runs,
        on(to),
        "what it may run already goes on"
    );
    let waits = place([(&id, false)], 2, &on(other), false);
    assert!(waits.runs.is_empty() && waits.waiting[0].on == Some(other));
    let waits = place([(&id, false)], 2, &Runs::new(), true);
    assert!(waits.runs.is_empty() && waits.waiting[0].on.is_none());
}

#[test]
fn finite_source_gets_and_keeps_its_own_job() {
    let (a, b) = (connector("a"), connector("b"));
    let on = |job: u32, id: &Connector| (job, BTreeSet::from([id.clone()]));
    let both = place([(&a, true), (&b, true)], 1, &Runs::new(), false);
    assert_eq!(
        both.runs,
        Runs::from([on(FIRST_JOB, &a), on(FIRST_JOB + 1, &b)])
    );
    assert_eq!(
        place([(&b, true)], 1, &both.runs, false).runs,
        Runs::from([on(FIRST_JOB + 1, &b)])
    );
    assert!(
        place([(&a, true)], 0, &Runs::new(), false).runs.is_empty(),
        "no workers are wanted"
    );
    // A source that changes from finite to continuous first stops in its Job.
    let waits = place([(&a, false)], 1, &both.runs, false);
    assert!(waits.runs.is_empty() && waits.waiting[0].on == Some(FIRST_JOB));
}

#[test]
fn refused_connector_does_not_block_the_others() {
    let refusal = || Cause {
        reason: Reason::ConnectorRefused,
        message: "no such connector".to_owned(),
    };
    let mut world = ConnectWorld::new(1, &["a", "b"]);
    world.o.requested.connectors[0].refusal = Some(refusal());
    assert!(world.settle().is_ok());
    let decision = world.operate(false).unwrap_or_else(|what| panic!("{what}"));
    assert_eq!(
        (decision.phase, decision.reason),
        (Phase::Degraded, Reason::ConnectorRefused)
    );
    assert_eq!(world.pods[0].runs, BTreeSet::from([connector("b")]));

    let mut world = ConnectWorld::new(1, &["a"]);
    world.o.requested.connectors[0].refusal = Some(refusal());
    world.o.finalizer = true;
    let decision = world.operate(false).unwrap_or_else(|what| panic!("{what}"));
    assert_eq!(
        (decision.phase, decision.reason),
        (Phase::Pending, Reason::ConnectorRefused)
    );
    assert!(decision.steps.is_empty());
}

#[test]
fn connector_states_are_unknown_until_the_topics_are_listed() {
    let mut world = ConnectWorld::new(1, &["a"]);
    world.o.finalizer = true;
    for topics in [
        Topics::NotAsked,
        Topics::Unknown {
            why: "no answer".to_owned(),
        },
    ] {
        world.o.topics = topics;
        let decision = decide(&world.o, now());
        let accepted = decision
            .conditions
            .iter()
            .find(|c| c.kind == ConditionType::ConnectorsAccepted);
        let accepted = accepted.unwrap_or_else(|| panic!("no condition"));
        assert_eq!(
            (accepted.status, accepted.reason),
            (ConditionStatus::Unknown, Reason::BrokerUnreachable)
        );
        assert!(
            matches!(states(&world.o)[0].state, State::Unknown(_)),
            "{:?}",
            states(&world.o)
        );
    }
}

#[test]
fn failing_connector_degrades_the_connect_and_the_others_keep_running() {
    let mut world = ConnectWorld::new(2, &["a", "b", "c"]);
    assert!(world.settle().is_ok());
    world.failing.insert(connector("b"));
    let decision = world.operate(false).unwrap_or_else(|what| panic!("{what}"));
    assert_eq!(
        (decision.phase, decision.reason),
        (Phase::Degraded, Reason::ConnectorFailing)
    );
    assert!(
        decision.steps.is_empty() && decision.message.contains("source/b: refused"),
        "{}",
        decision.message
    );
    world.failing.clear();
    let decision = world.operate(false).unwrap_or_else(|what| panic!("{what}"));
    assert_eq!(decision.phase, Phase::Ready);
}

#[test]
fn unready_cluster_pause_and_missing_monitoring_are_reported() {
    for (cluster, reason) in [
        (topic::Cluster::Missing, Reason::ClusterNotFound),
        (
            topic::Cluster::Unknown {
                why: "refused".to_owned(),
            },
            Reason::Unreadable,
        ),
        (topic::Cluster::Terminating, Reason::ClusterTerminating),
        (
            topic::Cluster::NotReady {
                uid: "here".to_owned(),
                phase: Phase::Degraded,
            },
            Reason::ClusterNotReady,
        ),
    ] {
        let mut observed = a_connect(|o| o.cluster = cluster);
        for (recorded, phase) in [(None, Phase::Pending), (observed.recorded, Phase::Degraded)] {
            observed.recorded = recorded;
            let decision = connect::decide(&observed, now());
            assert_eq!((decision.phase, decision.reason), (phase, reason));
            assert!(
                decision.steps.is_empty(),
                "workers that run are left as they are"
            );
        }
    }
    let paused = a_connect(|o| (o.paused, o.objects[0].1) = (true, cluster::Presence::Drifted));
    let decision = connect::decide(&paused, now());
    assert_eq!(
        (decision.phase, decision.reason),
        (Phase::Degraded, Reason::Paused)
    );
    assert!(decision.steps.is_empty());
    assert_eq!(
        connect::decide(&a_connect(|o| o.paused = true), now()).reason,
        Reason::AsWanted
    );
    let unmonitored = connect::decide(&a_connect(|o| o.unmonitored = true), now());
    let condition = unmonitored.condition(ConditionType::Monitored).unwrap();
    assert_eq!(condition.reason, Reason::NoServiceMonitors);
}

#[test]
fn workers_stop_when_their_cluster_access_is_revoked() {
    let withdrawn = a_connect(|o| o.cluster = topic::Cluster::NotAllowed);
    let invalid = vec!["sources: the name a is there twice".to_owned()];
    let mut evasive = withdrawn.clone();
    (evasive.paused, evasive.requested.problems) = (true, invalid);
    for (mut observed, reason) in [
        (withdrawn, Reason::NamespaceNotAllowed),
        (evasive, Reason::InvalidSpec),
    ] {
        let decision = connect::decide(&observed, now());
        assert_eq!((decision.phase, decision.reason), (Phase::Degraded, reason));
        let stops = |step: &connect::Step| matches!(step, connect::Step::DeleteWorker { .. });
        assert_eq!(decision.steps.len(), observed.workers.len());
        assert!(decision.steps.iter().all(stops), "{:?}", decision.steps);
        observed.workers.clear();
        assert!(connect::decide(&observed, now()).steps.is_empty());
    }
}

#[test]
fn job_of_a_completed_source_is_kept_when_cluster_access_is_revoked() {
    let withdrawn = a_connect(|o| {
        o.cluster = topic::Cluster::NotAllowed;
        let source = &mut o.requested.connectors[0];
        source.completed = true;
        let job = &mut o.workers[0];
        (job.index, job.pods) = (connect::placement::FIRST_JOB, Vec::new());
        job.deployment.as_mut().unwrap().runs = [source.id.clone()].into();
    });
    let steps = connect::decide(&withdrawn, now()).steps;
    assert_eq!(steps.len(), withdrawn.workers.len() - 1);
    let deletes_it = |step: &connect::Step| matches!(step, connect::Step::DeleteWorker { index, .. } if *index == connect::placement::FIRST_JOB);
    assert!(!steps.iter().any(deletes_it), "{steps:?}");
}

#[test]
fn each_worker_failure_has_its_own_reason() {
    let crashed = |reason: &str, container: Container| {
        a_connect(|o| {
            let pod = &mut o.workers[0].pods[0].pod;
            (pod.ready, pod.container) = (false, container);
            let exit = cluster::LastExit {
                code: 1,
                reason: reason.to_owned(),
                log: "invalid config".to_owned(),
                command: String::new(),
            };
            pod.last_exit = Some(exit);
        })
    };
    let waiting = Container::Waiting {
        reason: "CrashLoopBackOff".to_owned(),
        message: String::new(),
    };
    for (observed, reason) in [
        (crashed("Error", waiting), Reason::CrashLoop),
        (
            crashed("Error", Container::Terminated),
            Reason::WorkerExited,
        ),
        (
            crashed("OOMKilled", Container::Terminated),
            Reason::OutOfMemory,
        ),
        (
            a_connect(|o| o.workers[0].pods[0].pod.ready = false),
            Reason::WorkerNotReady,
        ),
        (
            a_connect(|o| {
                o.workers[0].answer = connect::Answer::Missing {
                    why: "reset".to_owned(),
                }
            }),
            Reason::ConnectorsUnknown,
        ),
    ] {
        let decision = connect::decide(&observed, now());
        assert_eq!((decision.phase, decision.reason), (Phase::Degraded, reason));
    }
}

#[test]
fn stuck_workers_block_deletion_only_until_the_timeout() {
    let mut observed = a_connect(|o| o.deletion = Some(now()));
    for worker in &mut observed.workers {
        worker.deployment.as_mut().unwrap().deleting = true;
    }
    let decision = connect::decide(&observed, now());
    assert_eq!(decision.blocked_by[0].reason, Reason::WaitingForDeletion);
    assert!(decision.steps.is_empty());
    let later = now() + connect::RELEASE_AFTER;
    assert_eq!(
        connect::decide(&observed, later).steps,
        [connect::Step::RemoveFinalizer]
    );
}

#[test]
fn start_offsets_are_committed_before_worker_changes_and_not_when_idle() {
    let sink = Connector {
        role: Role::Sink,
        name: "out".to_owned(),
    };
    let mut observed = a_connect(|o| {
        o.placement.runs.entry(0).or_default().insert(sink.clone());
    });
    assert!(decide(&observed, now()).steps.is_empty());
    let commit = connect::Step::CommitStartOffsets { sinks: vec![sink] };
    for object in [
        connect::Object::ConfigMap,
        connect::Object::Worker(0),
        connect::Object::Worker(1),
    ] {
        observed.objects = vec![(object, cluster::Presence::Drifted)];
        assert_eq!(
            decide(&observed, now()).steps,
            [commit.clone(), connect::Step::Apply(object)]
        );
    }
}
