//! Tests the steps that are planned for a cluster in specific situations, such as a rollout.

use crate::common::decide::{Foreground, decide, next_to_restart, plan_rollout};
use crate::common::edit::{claim_mut, pod_mut, set_mut, with};
use crate::common::situations::*;
use crate::common::values::{text, waiting};
use crate::common::{
    State, assert_contains, assert_status, cluster, electing, knows, members, now, one_move,
    one_partition, partition, standalone, steps_of,
};
use chrono::Duration;
use rivven_fsm::Phase;
use rivven_fsm::cluster::diagnosis::ready_brokers;
use rivven_fsm::cluster::plan::{Plan, formation, scaling};
use rivven_fsm::cluster::{
    Certificate, Deletion, Leadership, Object, Observation, Partition, Partitions, ReclaimPolicy,
    Step,
};
use rivven_fsm::facts::{Answer, Broker, Container, External, Membership, MissingPod, Presence};
use rivven_fsm::reconcile::ReconcileStep;
use rivven_fsm::status::{ConditionStatus, ConditionType, Reason};

fn halts(o: &Observation) -> bool {
    matches!(steps_of(plan_rollout(o))[..], [Step::HaltRollout { .. }])
}

fn restart(ordinal: u32) -> Step {
    let uid = format!("pod-{ordinal}");
    Step::RestartPod { ordinal, uid }
}

#[test]
fn rollout_waits_during_leader_election() {
    // Broker 2 was restarted and is catching up. Then the leader is lost, and all brokers report that
    // they are unhealthy.
    let observed = rolling(
        &[State::OutdatedWell, State::OutdatedWell, State::Well],
        |o| {
            o.membership.partitions = one_partition(&[0, 1, 2], &[0, 1], 2);
            o.brokers
                .iter_mut()
                .for_each(|broker| broker.answer = electing());
        },
    );
    let Plan::Wait { on: blocked, .. } = plan_rollout(&observed) else {
        panic!("{:?}", plan_rollout(&observed))
    };
    assert!(
        blocked
            .iter()
            .any(|blocked| Reason::BrokerNotReady == blocked.reason),
        "{blocked:?}"
    );
    assert!(
        decide(&observed, now()).requeue().is_some(),
        "no watch tells that a leader is there"
    );
}

#[test]
fn briefly_unready_old_pod_does_not_halt_the_rollout() {
    let unready = |minutes: i64| {
        rolling(
            &[State::OutdatedWell, State::OutdatedWell, State::Starting],
            |o| {
                let pod = pod_mut(o, 2);
                pod.created = now() - Duration::days(9);
                pod.ready_changed = Some(now() - Duration::minutes(minutes));
            },
        )
    };
    assert!(!halts(&unready(1)));
    assert!(halts(&unready(11)));
}

/// A failed pod can still have the condition `Ready`.
#[test]
fn failed_pod_is_unavailable_and_blocks_other_restarts() {
    let observed = upgrading(|o| {
        let pod = pod_mut(o, 2);
        pod.failed = Some("Evicted".to_owned());
    });
    assert!(!observed.is_available(2));
    assert!(
        matches!(plan_rollout(&observed), Plan::Wait { .. }),
        "{:?}",
        plan_rollout(&observed)
    );
}

#[test]
fn broker_start_or_stop_timeout_is_reported() {
    let starts = rolling(&[State::Well, State::Well, State::Starting], |o| {
        let pod = pod_mut(o, 2);
        (pod.created, pod.ready_changed) = (now() - Duration::minutes(11), None);
        pod.container = waiting("ContainerCreating");
        o.meta.last_phase = Some(Phase::Upgrading);
    });
    let decision = decide(&starts, now());
    assert_status(&decision, Phase::Degraded, Reason::BrokerNotBack);
    assert_contains(decision.status().message(), "ContainerCreating");
    let stops = |minutes| {
        let observed = rolling(&[State::Well, State::Well, State::Terminating], |o| {
            pod_mut(o, 2).gone_by = Some(now() - Duration::minutes(minutes));
            o.meta.last_phase = Some(Phase::Upgrading);
        });
        decide(&observed, now())
    };
    assert_status(&stops(0), Phase::Upgrading, Reason::BrokerRestarting);
    assert_status(&stops(2), Phase::Degraded, Reason::BrokerNotStopped);
    // All brokers wait because all volumes are new. That cause is reported, not the timeout.
    let lost = rolling(&[State::Starting; 3], |o| {
        for broker in &mut o.brokers {
            broker.pod.as_mut().unwrap().created = now() - Duration::hours(1);
            broker.answer = crate::common::health(false, false);
        }
        (0..3).for_each(|ordinal| knows(o, ordinal, Membership::Unknown));
    });
    assert_eq!(
        decide(&lost, now()).status().reason(),
        Reason::MembershipLost
    );
    // Two brokers are late because of the third, so its fault is reported.
    let late = rolling(&[State::Starting, State::Starting, State::ImagePull], |o| {
        o.brokers
            .iter_mut()
            .filter_map(|b| b.pod.as_mut())
            .for_each(|pod| pod.created = now() - Duration::hours(1));
    });
    assert_eq!(
        decide(&late, now()).status().reason(),
        Reason::ImagePullFailed
    );
}

#[test]
fn running_broker_that_has_not_responded_is_not_stopped_for_expansion() {
    let grows = |answer: Option<Answer>| {
        let observed = rolling(&[State::Well], |o| {
            o.spec.capabilities.online_growth_when_full = false;
            o.spec.storage_bytes = 2 << 30;
            if let Some(answer) = answer {
                o.brokers[0].answer = answer;
            }
        });
        decide(&observed, now())
    };
    assert!(matches!(
        grows(None).only_foreground()[..],
        [Step::TryExpansion { .. }, Step::Scale { replicas: 0, .. }]
    ));
    let silent = grows(Some(Answer::Missing { why: text() }));
    assert_status(&silent, Phase::Scaling, Reason::BrokerSilent);
    assert_eq!(silent.only_foreground(), []);
}

#[test]
fn pending_external_access_does_not_block_broker_changes() {
    let observed = rolling(&[State::Well; 3], |o| {
        o.objects
            .compared
            .push((Object::Ingress, Presence::Missing));
        o.spec.storage_bytes = 2 << 30;
    });
    let steps = decide(&observed, now()).only_foreground();
    assert!(
        matches!(steps.first(), Some(Step::ExpandVolume { .. })),
        "{steps:?}"
    );
    assert_eq!(steps.last(), Some(&Step::Apply(Object::Ingress)));
    // Drift in any other object blocks the change, because a restarted broker would use that object.
    let observed = rolling(&[State::Well; 3], |o| {
        o.objects
            .compared
            .push((Object::Ingress, Presence::Missing));
        o.objects.compared[1].1 = Presence::Drifted;
        o.spec.storage_bytes = 2 << 30;
    });
    assert!(
        decide(&observed, now())
            .only_foreground()
            .iter()
            .all(|step| matches!(step, Step::Apply(_)))
    );
}

#[test]
fn unavailable_service_monitor_does_not_block_the_rollout() {
    let with = |objects: &[(Object, Presence)]| {
        let observed = upgrading(|o| {
            o.objects.compared.extend_from_slice(objects);
        });
        decide(&observed, now())
    };
    let unknown = Presence::Unknown { why: text() };
    let decision = with(&[(Object::ServiceMonitor, unknown)]);
    assert!(!decision.steps().is_empty());
    assert_eq!(decision.only_foreground(), with(&[]).only_foreground());
    let condition = decision
        .status()
        .condition(ConditionType::Monitored)
        .unwrap();
    assert_eq!(
        (condition.status, condition.reason),
        (ConditionStatus::False, Reason::NoServiceMonitors)
    );
}

/// The StatefulSet is not updated before the certificate is issued, but the Ingress is still created.
#[test]
fn rollout_waits_for_the_certificate() {
    let observed = upgrading(|o| {
        o.security.certificate = Some(Certificate {
            awaited: Some("cert-manager has not issued it".to_owned()),
            ends_soon: false,
        });
        let template = o
            .objects
            .compared
            .iter_mut()
            .find(|(object, _)| *object == Object::StatefulSet);
        template.unwrap().1 = Presence::Drifted;
        o.objects
            .compared
            .push((Object::Ingress, Presence::Missing));
    });
    assert_eq!(
        decide(&observed, now()).only_foreground(),
        [Step::Apply(Object::Ingress)]
    );
}

#[test]
fn cluster_is_marked_formed_even_if_members_differ_from_the_spec() {
    for knew in [1, 2, 5] {
        let mut observed = rolling(&[State::Well; 3], |o| o.membership.formed = false);
        for ordinal in 0..3 {
            let shown = if ordinal < knew {
                members(knew)
            } else {
                Membership::Unknown
            };
            knows(&mut observed, ordinal, shown);
        }
        if knew < 3 {
            // The leader must be a voter.
            observed.brokers[0].answer = crate::common::health(true, true);
            knows(&mut observed, 0, members(knew));
            observed.brokers[2].answer = crate::common::health(false, false);
            knows(&mut observed, 2, Membership::Unknown);
        }
        assert_eq!(
            steps_of(formation::plan(&observed)),
            [Step::MarkFormed],
            "{knew} members"
        );
    }
}

/// Broker 1 is surplus but is the leader. Its report decides the membership, so that report is also
/// checked for members of another cluster.
#[test]
fn cluster_is_not_marked_formed_while_the_leader_reports_a_foreign_member() {
    let led_by_a_leaving_one = |foreign: &[&str]| {
        let mut observed = rolling(&[State::Well; 2], |o| {
            (o.membership.formed, o.spec.replicas) = (false, 1);
        });
        for ordinal in 0..2 {
            let foreign = if ordinal == 1 { foreign } else { &[] };
            let foreign = foreign.iter().map(|node| (*node).to_owned()).collect();
            knows(
                &mut observed,
                ordinal,
                Membership::Of {
                    voters: [0, 1].into(),
                    learners: [].into(),
                    foreign,
                },
            );
        }
        formation::plan(&observed)
    };
    let Plan::Stalled(blocked) = led_by_a_leaving_one(&["rivven-other-1"]) else {
        panic!()
    };
    assert_eq!(Reason::StaleVolume, blocked.reason);
    assert!(
        blocked.message.contains("broker 1") && blocked.message.contains("rivven-other-1"),
        "{}",
        blocked.message
    );
    assert!(
        matches!(led_by_a_leaving_one(&[]), Plan::Act { steps, .. } if steps == [Step::MarkFormed])
    );
}

#[test]
fn time_based_guards_requeue_when_they_expire_and_do_not_block_repairs() {
    use State::{OutdatedBroken as Broken, Well};
    let wait = |o: &Observation| match plan_rollout(o) {
        Plan::Wait {
            requeue_after: again,
            ..
        } => again.map(|wait| wait.as_secs()),
        other => panic!("{other:?}"),
    };
    assert_eq!(wait(&settled(3)), Some(7));
    let mut closed = upgrading(|o| {
        o.spec.windows = vec![nightly(now(), 3), never()];
    });
    assert_eq!(wait(&closed), Some(3 * 3600));
    let decision = decide(&closed, now());
    assert_status(
        &decision,
        Phase::Upgrading,
        Reason::OutsideMaintenanceWindow,
    );
    assert_contains(decision.status().message(), "opens at");
    closed.meta.now += chrono::Duration::hours(3);
    assert!(matches!(plan_rollout(&closed), Plan::Act { .. }), "open");
    let broken = rolling(&[Broken, Well, Well], |o| {
        (o.spec.windows, o.spec.min_ready) = (vec![never()], std::time::Duration::from_hours(10));
    });
    assert!(
        matches!(plan_rollout(&broken), Plan::Act { .. }),
        "healing waits for neither"
    );
}

#[test]
fn a_broker_transfers_its_leadership_before_it_restarts() {
    use State::{OutdatedWell as Old, Well};
    let led_by = |leaders: [u32; 3]| {
        let led = |(id, leader)| Partition {
            leader: Some(leader),
            ..partition(id, &[0, 1, 2], &[0, 1, 2], 2)
        };
        Partitions::Known((0..).zip(leaders).map(led).collect())
    };
    let mut observed = rolling(&[Well, Well, Old], |o| {
        o.membership.partitions = led_by([2, 2, 0]);
    });
    let elect = |partition, to| Leadership {
        topic: "orders".into(),
        partition,
        to,
    };
    let steps = steps_of(plan_rollout(&observed));
    // Each partition goes to the broker that leads the fewest.
    let leaders = vec![elect(0, 1), elect(1, 0)];
    let election = [Step::ElectLeaders { leaders }];
    assert_eq!(steps, election);
    // Leadership transfer starts once the previous broker reports healthy, before its pod is ready. The
    // next restart waits until that pod is ready.
    let notices = |o: &mut Observation, ready| pod_mut(o, 1).ready = ready;
    notices(&mut observed, false);
    assert_eq!(steps_of(plan_rollout(&observed)), election);
    observed.membership.partitions = led_by([1, 0, 0]);
    assert_eq!(
        steps_of(plan_rollout(&observed)),
        [Step::TransferController { to: 0 }]
    );
    observed.brokers[2].answer = crate::common::health(true, false);
    observed.brokers[0].answer = crate::common::health(true, true);
    assert!(matches!(plan_rollout(&observed), Plan::Wait { .. }));
    notices(&mut observed, true);
    assert_eq!(steps_of(plan_rollout(&observed)), [restart(2)]);
    assert_eq!(decide(&observed, now()).status().plan().len(), 1);
}

#[test]
fn rollout_halts_only_if_a_broker_fails_on_the_new_revision() {
    use State::{CrashLoop, ImagePull, OutdatedWell as Old, Starting, Well};
    for broken in [CrashLoop, ImagePull] {
        let halts_if = |change: fn(&mut Observation)| halts(&rolling(&[Old, Old, broken], change));
        assert!(halts_if(|_| {}), "{broken:?}");
        assert!(
            !halts(&cluster(&[Well, Well, broken])),
            "nobody is left to be spared"
        );
        assert!(!halts_if(|o| set_mut(o).last_good = false));
        assert!(!halts_if(
            |o| o.admission.outcome = kept(rivven_fsm::status::Reason::RolloutHalted)
        ));
        assert!(!halts_if(|o| o.spec.paused = true));
    }
    let starting = |minutes: i64| {
        rolling(&[Old, Old, Starting], |o| {
            pod_mut(o, 2).created = now() - chrono::Duration::minutes(minutes);
        })
    };
    assert!(!halts(&starting(9)), "it may still come");
    assert!(halts(&starting(11)), "too long");
    let pulled = rolling(&[Old, Old, ImagePull], |o| {
        pod_mut(o, 2).container = waiting("ErrImagePull");
    });
    assert!(!halts(&pulled), "the kubelet tries again");
    let why = || "exceeded quota".to_owned();
    let absent = |missing| {
        rolling(&[Old, Old, State::Absent], |o| {
            o.brokers[2].missing = missing;
        })
    };
    assert!(
        halts(&absent(MissingPod::Refused { why: why() })),
        "the pod of the new revision may not be made"
    );
    assert!(
        !halts(&absent(MissingPod::Delayed { why: why() }))
            && !halts(&absent(MissingPod::Expected))
    );
}

#[test]
fn requested_restart_runs_even_in_a_halted_rollout() {
    use State::Well;
    let mut observed = rolling(&[Well, Well, Well], |o| {
        pod_mut(o, 1).restart_asked = true;
    });
    assert_eq!(steps_of(plan_rollout(&observed)), [restart(1)]);
    observed = upgrading(|o| {
        pod_mut(o, 1).restart_asked = true;
    });
    observed.admission.outcome = kept(rivven_fsm::status::Reason::RolloutHalted);
    assert_eq!(steps_of(plan_rollout(&observed)), [restart(1)]);
}

#[test]
fn blocked_eviction_is_retried_and_reported() {
    let words = "the budget of somebody else allows none";
    let held = |o: &mut Observation| pod_mut(o, 0).held = Some(words.to_owned());
    let decision = decide(&upgrading(held), now());
    assert_status(&decision, Phase::Upgrading, Reason::EvictionHeld);
    assert_contains(decision.status().message(), words);
    assert_eq!(decision.only_foreground(), [restart(0)]);
}

#[test]
fn load_balancer_without_an_address_is_reported_and_blocks_nothing() {
    let mut observed = cluster(&[State::Well; 3]);
    let external = |balanced, addresses: &[&str]| {
        let addresses = addresses.iter().map(ToString::to_string).collect();
        Some(External {
            addresses,
            balanced,
        })
    };
    observed.brokers[0].external = external(true, &["lb.example:9292"]);
    observed.brokers[1].external = external(true, &[]);
    observed.brokers[2].external = external(false, &[]);
    let decision = decide(&observed, now());
    assert_status(&decision, Phase::Ready, Reason::AsWanted);
    assert_eq!(
        (decision.only_foreground(), decision.requeue()),
        (Vec::new(), None),
        "a watch tells"
    );
    let waits: Vec<_> = decision
        .status()
        .blocked_by()
        .iter()
        .map(|b| (b.reason(), b.on()))
        .collect();
    assert_eq!(waits, [(Reason::ExternalAddressPending, Some("1"))]);
}

#[test]
fn external_services_are_applied_last_and_deleted_when_surplus() {
    let mut observed = cluster(&[State::Well; 3]);
    let unwanted = Presence::Surplus {
        uid: "service-3".to_owned(),
    };
    observed.objects.compared[0].1 = Presence::Drifted;
    observed
        .objects
        .compared
        .push((Object::ExternalService(0), Presence::Missing));
    observed
        .objects
        .compared
        .push((Object::ExternalService(3), unwanted));
    let delete = Step::DeleteObject {
        object: Object::ExternalService(3),
        uid: "service-3".to_owned(),
    };
    let steps = [
        Step::Apply(Object::AuthSecret),
        Step::Apply(Object::ExternalService(0)),
        delete,
    ];
    assert_eq!(decide(&observed, now()).only_foreground(), steps);
    observed.objects.compared[1].1 = Presence::Foreign {
        owner: "somebody".to_owned(),
    };
    let held = decide(&observed, now());
    assert_eq!(
        (held.status().reason(), held.only_foreground()),
        (Reason::NameCollision, Vec::new())
    );
}

#[test]
fn cluster_with_a_refused_spec_stays_ready_and_reports_the_refusal() {
    let mut observed = cluster(&[State::Well; 3]);
    observed.admission.outcome = kept(rivven_fsm::status::Reason::StorageShrinkRefused);
    let decision = decide(&observed, now());
    assert_status(&decision, Phase::Ready, Reason::StorageShrinkRefused);
    assert_eq!(
        decision.status().message(),
        observed.admission.outcome.refusals()[0].message
    );
}

#[test]
fn scale_in_never_drops_the_last_in_sync_replica() {
    let down = |o: &mut Observation| pod_mut(o, 4).ready = false;
    let only = |in_sync: &[u32]| Partitions::Known([partition(7, &[0, 4], in_sync, 1)].into());
    let stuck = shrinking(|o| {
        down(o);
        o.membership.partitions = only(&[4]);
        claim_mut(o, 4).empty_since = None;
    });
    // With the other replica out of sync, no move starts. With no other replica, the partition is
    // reported.
    assert!(matches!(scaling::plan_in(&stuck, now()), Plan::Wait { .. }));
    let alone = Partitions::Known([partition(7, &[4], &[4], 1)].into());
    let stuck = with(stuck, |it| it.membership.partitions = alone);
    let plan = scaling::plan_in(&stuck, now());
    assert!(
        matches!(&plan, Plan::Stalled(why) if Reason::LastReplica == why.reason && why.message.contains("orders/7")),
        "{plan:?}"
    );
    let other = with(stuck, |it| it.membership.partitions = only(&[0]));
    assert!(
        matches!(scaling::plan_in(&other, now()), Plan::Act { steps, .. } if steps[0].name() == "NoteMoves")
    );
}

/// Plans a scale-in with one recorded replica move. `note` is `(from, to, copies)`.
fn moving(replicas: &[u32], in_sync: &[u32], note: (u32, u32, u32)) -> Vec<Step> {
    let (from, to, copies) = note;
    steps_of(scaling::plan_out(&shrinking(|o| {
        o.membership.partitions = one_partition(replicas, in_sync, 2);
        o.membership.moves = one_move(from, to, copies);
    })))
}

#[test]
fn reassignment_adds_a_replica_before_dropping_one_and_is_cleared_if_obsolete() {
    let reassign = |replicas: &[u32]| {
        let replicas = replicas.to_vec();
        vec![Step::Reassign {
            topic: "orders".to_owned(),
            partition: 0,
            replicas,
        }]
    };
    let cleared = vec![Step::RecordMoves { moves: Vec::new() }];
    let note = (4, 1, 3);
    assert_eq!(
        moving(&[0, 2, 4], &[0, 2, 4], note),
        reassign(&[0, 2, 4, 1])
    );
    assert_eq!(moving(&[0, 2, 4, 1], &[0, 2, 4], note), []);
    assert_eq!(
        moving(&[0, 2, 4, 1], &[0, 2, 4, 1], note),
        reassign(&[0, 2, 1])
    );
    assert_eq!(
        moving(&[0, 2, 4, 1], &[0, 2, 1], note),
        reassign(&[0, 2, 1]),
        "the one that goes may be behind"
    );
    assert_eq!(moving(&[0, 2, 1], &[0], note), [], "the followers catch up");
    assert_eq!(moving(&[0, 2, 1], &[0, 2, 1], note), cleared);
    // The recorded move is cleared if neither replica is extra, if neither broker has a replica, if the
    // target is being removed, or if too few replicas would remain.
    assert_eq!(moving(&[0, 1, 4], &[0, 1, 4], note), cleared);
    assert_eq!(moving(&[0, 2, 3], &[0, 2, 3], note), cleared);
    assert_eq!(moving(&[0, 2, 4], &[0, 2, 4], (4, 3, 3)), cleared);
    assert_eq!(moving(&[4, 1], &[4, 1], (4, 1, 1)), []);
    // A move to a broker that is being removed is rolled back.
    assert_eq!(
        moving(&[0, 1, 2, 3], &[0, 1, 2, 3], (2, 3, 3)),
        reassign(&[0, 1, 2])
    );
}

#[test]
fn no_replica_moves_unless_an_available_broker_can_lead_its_partition() {
    for (leader, moves) in [(None, false), (Some(4), false), (Some(0), true)] {
        let plan = scaling::plan_out(&shrinking(|o| {
            let led = Partition {
                leader,
                ..partition(0, &[0, 2, 4], &[0, 2, 4], 2)
            };
            o.membership.partitions = Partitions::Known([led].into());
            o.membership.moves = one_move(4, 1, 3);
            pod_mut(o, 4).ready = false;
        }));
        if !moves {
            assert_contains(
                &plan.cause().unwrap().message,
                "once an available broker can lead them",
            );
        }
        assert_eq!(!steps_of(plan).is_empty(), moves, "{leader:?}");
    }
}

#[test]
fn standalone_brokers_are_not_bootstrapped() {
    let alone = unformed(|o| o.spec.capabilities = standalone());
    assert_eq!(formation::plan(&alone), Plan::Done);
}

#[test]
fn a_broken_outdated_broker_restarts_even_while_another_broker_is_down() {
    use State::{CrashLoop, OutdatedBroken, OutdatedWell};
    let mut observed = cluster(&[OutdatedBroken, CrashLoop, OutdatedWell]);
    observed.objects.stateful_set.as_mut().unwrap().last_good = false;
    assert_eq!(steps_of(plan_rollout(&observed)), [restart(0)]);
}

#[test]
fn single_container_exit_is_not_reported_as_a_crash_loop() {
    let mut observed = cluster(&[State::CrashLoop, State::Well, State::Well]);
    assert_eq!(
        decide(&observed, now()).status().reason(),
        Reason::CrashLoop
    );
    pod_mut(&mut observed, 0).container = Container::Terminated;
    let decision = decide(&observed, now());
    assert_eq!(decision.status().reason(), Reason::BrokerExited);
    assert_contains(decision.status().message(), "no such option");
}

#[test]
fn a_broken_broker_restarts_first_and_the_leader_last() {
    use State::{OutdatedBroken, OutdatedWell};
    let mut observed = cluster(&[OutdatedWell, OutdatedBroken, OutdatedWell]);
    let mut order = Vec::new();
    while let Some(ordinal) = next_to_restart(&observed) {
        order.push(ordinal);
        pod_mut(&mut observed, ordinal).revision = crate::common::WANTED.to_owned();
    }
    assert_eq!(order, [1, 0, 2]);
}

#[test]
fn outdated_object_is_reapplied_without_a_status_change() {
    let mut observed = cluster(&[State::Well; 3]);
    let before = decide(&observed, now());
    observed.objects.compared[1].1 = Presence::Stale;
    let decision = decide(&observed, now());
    assert_eq!(
        decision.only_foreground(),
        [Step::Apply(observed.objects.compared[1].0)]
    );
    assert_eq!(
        (decision.status().phase(), decision.status().conditions()),
        (before.status().phase(), before.status().conditions())
    );
    observed.spec.paused = true;
    assert_eq!(decide(&observed, now()).only_foreground(), []);
}

fn certified(change: impl FnOnce(&mut Certificate)) -> Observation {
    let mut certificate = Certificate::default();
    change(&mut certificate);
    rolling(&[State::Well; 3], |o| {
        o.security.certificate = Some(certificate);
    })
}

#[test]
fn no_broker_starts_before_its_certificate_is_issued() {
    let mut new =
        certified(|certificate| certificate.awaited = Some("Secret t does not exist".to_owned()));
    (
        new.meta.last_phase,
        new.objects.stateful_set,
        new.membership.formed,
    ) = (Some(Phase::Pending), None, false);
    new.brokers = (0..3).map(Broker::unseen).collect();
    new.objects
        .compared
        .iter_mut()
        .for_each(|(_, presence)| *presence = Presence::Missing);
    let applied = decide(&new, now()).only_foreground();
    let needs_it =
        |step: &Step| matches!(step, Step::Apply(Object::StatefulSet | Object::ConfigMap));
    assert!(
        !applied.is_empty() && !applied.iter().any(needs_it),
        "{applied:?}"
    );
    for (object, presence) in &mut new.objects.compared {
        if !matches!(object, Object::StatefulSet | Object::ConfigMap) {
            *presence = Presence::Current;
        }
    }
    let waits = decide(&new, now());
    assert_status(&waits, Phase::Pending, Reason::CertificateNotIssued);
    assert!(waits.steps().is_empty() && waits.requeue().is_some());
    new.security.certificate = Some(Certificate::default());
    assert!(decide(&new, now()).only_foreground().iter().any(needs_it));
}

#[test]
fn expiring_certificate_is_reported_and_the_cluster_stays_ready() {
    let reported = |observed: &Observation| {
        let decision = decide(observed, now());
        assert_eq!(decision.status().phase(), Phase::Ready);
        let found = decision
            .status()
            .condition(ConditionType::CertificateValid)
            .cloned();
        found.map(|condition| (condition.status, condition.reason))
    };
    assert_eq!(reported(&rolling(&[State::Well; 3], |_| {})), None);
    assert_eq!(
        reported(&certified(|_| {})),
        Some((ConditionStatus::True, Reason::AsWanted))
    );
    let ending = certified(|certificate| certificate.ends_soon = true);
    assert_eq!(
        reported(&ending),
        Some((ConditionStatus::False, Reason::CertificateEnding))
    );
    let refused = with(ending, |it| {
        it.admission.outcome = kept(rivven_fsm::status::Reason::CertificateInvalid);
    });
    assert_eq!(
        reported(&refused),
        Some((ConditionStatus::False, Reason::CertificateInvalid))
    );
}

#[test]
fn without_a_leader_a_scale_in_waits_only_if_a_surplus_broker_runs() {
    for replicas in 1..=4 {
        let mut observed = with(cluster(&[State::Well; 3]), |it| it.spec.replicas = replicas);
        for broker in &mut observed.brokers {
            broker.answer = electing();
        }
        let waits = matches!(scaling::plan_in(&observed, now()), Plan::Wait { .. });
        assert_eq!(waits, replicas < 3, "{replicas}");
    }
}

#[test]
fn a_deletion_goes_on_only_when_the_restore_job_is_gone() {
    for reclaim in [ReclaimPolicy::Retain, ReclaimPolicy::Delete] {
        for (job, is_deleted, goes_on) in [
            (Presence::Surplus { uid: text() }, true, false),
            (Presence::Deleting, false, false),
            (Presence::Missing, false, true),
        ] {
            let mut observed = cluster(&[State::Well]);
            observed.deletion = Some(Deletion {
                requested_at: now(),
                reclaim,
            });
            observed.objects.compared.push((Object::RestoreJob, job));
            let steps = decide(&observed, now()).only_foreground();
            let delete = Step::DeleteObject {
                object: Object::RestoreJob,
                uid: text(),
            };
            assert_eq!(steps.contains(&delete), is_deleted, "{steps:?}");
            assert_eq!(steps.iter().any(|it| it.stops(0)), goes_on, "{steps:?}");
        }
    }
}

#[test]
fn only_the_election_of_a_planned_change_leaves_the_brokers_ready() {
    for (phase, answer, ready) in [
        (Phase::Upgrading, electing(), 3),
        (Phase::Upgrading, crate::common::health(false, false), 0),
        (Phase::Scaling, electing(), 3),
        (Phase::Ready, electing(), 0),
    ] {
        let mut observed = upgrading(|o| o.meta.last_phase = Some(phase));
        for broker in &mut observed.brokers {
            broker.answer = answer.clone();
        }
        assert_eq!(ready_brokers(&observed, now()), ready);
    }
}
