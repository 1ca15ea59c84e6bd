//! Tests the placement of connectors, and the decisions for a connect in specific situations.

use std::collections::BTreeSet;

use crate::common::decide::{Foreground, decide};
use crate::common::values::{exit, not_ready, text, waiting};
use crate::common::{assert_status, combinations, now};
use crate::sequences::connect::{a_connect, with_sources};
use crate::sequences::run::Turn;
use crate::sequences::workers::{Workers, connector};
use rivven_fsm::Phase;
use rivven_fsm::connect::{
    self, Assignment, Connector, FIRST_JOB, Placement, Role, Runs, State, Topics, states,
};
use rivven_fsm::facts::{self, Container};
use rivven_fsm::status::{Cause, ConditionStatus, ConditionType, Reason};

fn place<'a>(
    connectors: impl IntoIterator<Item = (&'a Connector, bool)>,
    replicas: u32,
    may_run: &Runs,
    unsettled: bool,
) -> Placement {
    let assignment = Assignment {
        replicas,
        ..Assignment::default()
    };
    assignment.place(connectors, may_run, unsettled)
}

#[test]
fn a_source_and_a_sink_with_the_same_name_are_different_connectors() {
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
    let to = 0;
    let other = 1;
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
    for (names, phase) in [(&["a", "b"][..], Phase::Degraded), (&["a"], Phase::Pending)] {
        let mut run = with_sources(1, names);
        run.script(&[("a connector is refused", 0)]);
        (0..4).for_each(|_| run.turn(Turn::Round));
        let decision = run.reconcile(None);
        run.assert_safe(phase);
        assert_eq!(decision.status().phase(), phase);
        assert_eq!(decision.status().reason(), Reason::ConnectorRefused);
        assert_eq!(decision.steps(), []);
        let active = run.world.workers.pods.iter().flat_map(|pod| &pod.runs);
        assert!(active.map(|id| &id.name).eq(&names[1..]));
    }
}

#[test]
fn connector_states_are_unknown_until_the_topics_are_listed() {
    let mut world = Workers::new(1, &["a"]);
    world.o.finalizer = true;
    for topics in [Topics::NotAsked, Topics::Unknown { why: text() }] {
        world.o.spec.topics = topics;
        let decision = decide(&world.o, now());
        let accepted = decision
            .status()
            .condition(ConditionType::ConnectorsAccepted)
            .unwrap();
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
fn unready_cluster_pause_and_missing_monitoring_are_reported() {
    for (cluster, reason) in [
        (facts::Cluster::Missing, Reason::ClusterNotFound),
        (facts::Cluster::Unknown { why: text() }, Reason::Unreadable),
        (facts::Cluster::Terminating, Reason::ClusterTerminating),
        (not_ready(Phase::Degraded), Reason::ClusterNotReady),
    ] {
        let mut observed = a_connect(|o| o.spec.cluster = cluster);
        for (recorded, phase) in [
            (None, Phase::Pending),
            (observed.meta.last_phase, Phase::Degraded),
        ] {
            observed.meta.last_phase = recorded;
            let decision = decide(&observed, now());
            assert_status(&decision, phase, reason);
            assert!(
                decision.steps().is_empty(),
                "workers that run are left as they are"
            );
        }
    }
    let paused = a_connect(|o| (o.paused, o.spec.objects[0].1) = (true, facts::Presence::Drifted));
    let decision = decide(&paused, now());
    assert_status(&decision, Phase::Degraded, Reason::Paused);
    assert!(decision.steps().is_empty());
    assert_eq!(
        decide(&a_connect(|o| o.paused = true), now())
            .status()
            .reason(),
        Reason::AsWanted
    );
    let unmonitored = decide(&a_connect(|o| o.spec.unmonitored = true), now());
    let condition = unmonitored
        .status()
        .condition(ConditionType::Monitored)
        .unwrap();
    assert_eq!(condition.reason, Reason::NoServiceMonitors);
}

#[test]
fn workers_stop_when_their_cluster_access_is_revoked() {
    let withdrawn = a_connect(|o| o.spec.cluster = facts::Cluster::NotAllowed);
    let invalid = vec!["sources: the name a is there twice".to_owned()];
    let mut evasive = withdrawn.clone();
    (evasive.paused, evasive.spec.requested.problems) = (true, invalid);
    for (mut observed, reason) in [
        (withdrawn, Reason::NamespaceNotAllowed),
        (evasive, Reason::InvalidSpec),
    ] {
        let decision = decide(&observed, now());
        assert_status(&decision, Phase::Degraded, reason);
        let stops = |step: &connect::Step| matches!(step, connect::Step::DeleteWorker { .. });
        assert_eq!(decision.steps().len(), observed.spec.workers.len());
        assert!(
            decision.only_foreground().iter().all(stops),
            "{:?}",
            decision.only_foreground()
        );
        observed.spec.workers.clear();
        assert!(decide(&observed, now()).steps().is_empty());
    }
}

#[test]
fn job_of_a_completed_source_is_kept_when_cluster_access_is_revoked() {
    let withdrawn = a_connect(|o| {
        o.spec.cluster = facts::Cluster::NotAllowed;
        let source = &mut o.spec.requested.connectors[0];
        source.completed = true;
        let job = &mut o.spec.workers[0];
        (job.index, job.pods) = (connect::FIRST_JOB, Vec::new());
        job.deployment.as_mut().unwrap().runs = [source.id.clone()].into();
    });
    let steps = decide(&withdrawn, now()).only_foreground();
    assert_eq!(steps.len(), withdrawn.spec.workers.len() - 1);
    let deletes_it = |step: &connect::Step| matches!(step, connect::Step::DeleteWorker { index, .. } if *index == connect::FIRST_JOB);
    assert!(!steps.iter().any(deletes_it), "{steps:?}");
}

#[test]
fn each_worker_failure_has_its_own_reason() {
    let crashed = |reason: &str, container: Container| {
        a_connect(|o| {
            let pod = &mut o.spec.workers[0].pods[0].pod;
            (pod.ready, pod.container) = (false, container);
            pod.last_exit = Some(exit(1, reason, "invalid config"));
        })
    };
    for (observed, reason) in [
        (
            crashed("Error", waiting("CrashLoopBackOff")),
            Reason::CrashLoop,
        ),
        (
            crashed("Error", Container::Terminated),
            Reason::WorkerExited,
        ),
        (
            crashed("OOMKilled", Container::Terminated),
            Reason::OutOfMemory,
        ),
        (
            a_connect(|o| o.spec.workers[0].pods[0].pod.ready = false),
            Reason::WorkerNotReady,
        ),
        (
            a_connect(|o| o.spec.workers[0].answer = connect::Answer::Missing { why: text() }),
            Reason::ConnectorsUnknown,
        ),
    ] {
        let decision = decide(&observed, now());
        assert_status(&decision, Phase::Degraded, reason);
    }
}

#[test]
fn stuck_workers_block_deletion_only_until_the_timeout() {
    let mut observed = a_connect(|o| o.deletion = Some(now()));
    for worker in &mut observed.spec.workers {
        worker.deployment.as_mut().unwrap().deleting = true;
    }
    let decision = decide(&observed, now());
    assert_eq!(
        decision.status().blocked_by()[0].reason(),
        Reason::WaitingForDeletion
    );
    assert!(decision.steps().is_empty());
    let later = now() + connect::RELEASE_AFTER;
    assert_eq!(
        decide(&observed, later).only_foreground(),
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
        o.spec
            .placement
            .runs
            .entry(0)
            .or_default()
            .insert(sink.clone());
    });
    assert!(decide(&observed, now()).steps().is_empty());
    let commit = connect::Step::CommitStartOffsets { sinks: vec![sink] };
    for object in [
        connect::Object::ConfigMap,
        connect::Object::Worker(0),
        connect::Object::Worker(1),
    ] {
        observed.spec.objects = vec![(object, facts::Presence::Drifted)];
        assert_eq!(
            decide(&observed, now()).only_foreground(),
            [commit.clone(), connect::Step::Apply(object)]
        );
    }
}

#[test]
fn a_contest_stops_no_holder_and_starts_no_second_user() {
    const NAMES: [&str; 3] = ["a", "b", "c"];
    for facts in combinations::<6>() {
        let (wants, holds) = facts.split_at(NAMES.len());
        let contenders: Vec<_> = (0..NAMES.len())
            .filter(|index| wants[*index])
            .map(|index| connect::Contender {
                source: NAMES[index],
                is_holder: holds[index],
            })
            .collect();
        let keeper = |source| connect::yields_to(source, contenders.iter().copied());
        let sources = contenders.iter().map(|it| it.source);
        let running: Vec<_> = sources.clone().filter(|it| keeper(it).is_none()).collect();
        let holders = contenders.iter().filter(|it| it.is_holder);
        let holders: Vec<_> = holders.map(|it| it.source).collect();
        if holders.is_empty() {
            assert_eq!(running.len(), contenders.len().min(1), "{contenders:?}");
        } else {
            assert_eq!(running, holders, "{contenders:?}");
        }
        let mut named = sources.filter_map(keeper);
        assert!(
            named.all(|it| running.contains(&it)),
            "a refusal names a source that does not run: {contenders:?}"
        );
    }
}

#[test]
fn a_connector_waits_only_for_a_topic_and_only_until_its_connect_has_served() {
    for [lacks_topic, has_served] in combinations() {
        let observed = a_connect(|o| {
            o.meta.last_phase = Some(if has_served {
                Phase::Degraded
            } else {
                Phase::Pending
            });
            let reason = if lacks_topic {
                Reason::TopicMissing
            } else {
                Reason::ConnectorRefused
            };
            o.spec.requested.connectors[0].refusal = Some(Cause::new(reason, text()));
            o.spec.placement.runs.clear();
        });
        let expected = if lacks_topic && !has_served {
            "Waiting"
        } else {
            "Refused"
        };
        assert_eq!(states(&observed)[0].state.as_str(), expected);
    }
}
