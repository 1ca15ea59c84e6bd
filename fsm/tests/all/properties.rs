//! Property tests on arbitrary observations, with any text, unusual times and surplus brokers.

use crate::common::decide::Foreground;
use crate::common::edit::with;
use crate::common::invariants::failures_hold;
use crate::common::values::{exit, text};
use crate::common::{self, now, refusal};
use chrono::{DateTime, Duration, Utc};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use rivven_fsm::cluster::plan::PlanContext;
use rivven_fsm::cluster::plan::rollout::Restart;
use rivven_fsm::cluster::{
    AutoExpand, Certificate, Deletion, ELSEWHERE, Exposure, Move, Object, Observation, Partition,
    Partitions, ReclaimPolicy, Restore, Restored, diagnosis,
};
use rivven_fsm::facts::{
    self, Admission, Answer, Broker, Claim, Container, External, Figures, Membership, MissingPod,
    Pod, Presence, RejectedRequest, Resize, StatefulSet, Unschedulable, Usage, version,
};
use rivven_fsm::{Kind, Phase};

fn check<S: Strategy>(strategy: S, test: impl Fn(S::Value) -> Result<(), TestCaseError>) {
    if let Err(error) = crate::runner(crate::seed::sample(8_000)).run(&strategy, test) {
        panic!("{error}");
    }
}

fn ago(seconds: impl Into<i64>) -> DateTime<Utc> {
    now() - Duration::seconds(seconds.into())
}

fn policy() -> impl Strategy<Value = ReclaimPolicy> {
    prop_oneof![Just(ReclaimPolicy::Delete), Just(ReclaimPolicy::Retain)]
}

fn revision() -> impl Strategy<Value = String> {
    proptest::sample::select(vec!["old", "new", ""]).prop_map(ToOwned::to_owned)
}

fn container() -> impl Strategy<Value = Container> {
    let reason = proptest::sample::select(vec![
        "CrashLoopBackOff",
        "ErrImagePull",
        "ImagePullBackOff",
        "CreateContainerConfigError",
        "ContainerCreating",
        "",
        "NeverSeenBefore",
    ]);
    prop_oneof![
        Just(Container::Unreported),
        Just(Container::Running),
        Just(Container::Terminated),
        (reason, ".{0,20}").prop_map(|(reason, message)| Container::Waiting {
            reason: reason.to_owned(),
            message
        }),
    ]
}

prop_compose! {
    fn pod()(
        uid in "[a-z0-9-]{0,8}",
        revision in revision(),
        ready in prop::bool::weighted(0.7),
        terminating in prop::bool::weighted(0.1),
        unschedulable in option::weighted(0.1, (".{0,20}", -100_000..100_000_i64)),
        failed in option::weighted(0.1, ".{0,10}"),
        container in container(),
        restarts in any::<u32>(),
        last_exit in option::weighted(0.3, (any::<i32>(), "Error|OOMKilled|Completed", ".{0,20}")),
    ) -> Pod {
        Pod {
            uid,
            revision,
            ready,
            ready_changed: ready.then(|| ago(restarts % 60)),
            created: ago(restarts % 1_000),
            restart_asked: restarts % 7 == 0,
            held: (restarts % 11 == 0).then(text),
            orphan: restarts % 3 == 0,
            terminating,
            gone_by: terminating.then(|| ago(restarts % 100)),
            unschedulable: unschedulable.map(|(message, seconds)| Unschedulable {
                message,
                since: ago(seconds),
            }),
            failed,
            container,
            restarts,
            last_exit: last_exit.map(|(code, reason, log)| exit(code, &reason, &log)),
        }
    }
}

fn membership() -> impl Strategy<Value = Membership> {
    let some = || prop::collection::btree_set(0..6_u32, 0..6);
    let of = (
        some(),
        prop::collection::btree_set(0..6_u32, 0..2),
        vec("[a-z]{1,3}", 0..2),
    )
        .prop_map(|(voters, learners, foreign)| Membership::Of {
            voters,
            learners,
            foreign,
        });
    let all = (1..6_u32).prop_map(crate::common::members);
    prop_oneof![1 => Just(Membership::Alone), 2 => Just(Membership::Unknown), 2 => of, 4 => all]
}

fn answer() -> impl Strategy<Value = Answer> {
    prop_oneof![
        1 => Just(Answer::NotAsked),
        1 => ".{0,10}".prop_map(|why| Answer::Missing { why }),
        1 => ".{0,10}".prop_map(|remedy| Answer::TokenRefused { remedy }),
        6 => (prop::bool::weighted(0.8), any::<bool>(), ".{0,6}", ".{0,6}", any::<bool>(), membership()).prop_map(
            |(healthy, lasts, version, node_id, leader, membership)| Answer::Reported {
                healthy,
                down: !healthy && lasts,
                version,
                node_id,
                leader,
                membership,
            }
        ),
    ]
}

fn claim() -> impl Strategy<Value = Claim> {
    (
        "[a-z0-9-]{1,8}",
        "[a-z0-9]{1,8}",
        prop::bool::weighted(0.8),
        any::<bool>(),
        prop::bool::weighted(0.1),
        any::<u64>(),
        option::weighted(0.3, -10..10_i64),
    )
        .prop_map(
            |(name, uid, ours, bound, deleting, requested, empty)| Claim {
                name,
                uid,
                ours,
                bound,
                volume: None,
                deleting,
                application: None,
                requested,
                asked: Some(requested).filter(|requested| requested % 3 == 0),
                asked_at: (requested % 5 == 0).then(now),
                resize: match requested % 5 {
                    0 => Resize::Failed { why: text() },
                    1 => Resize::FileSystem,
                    2 => Resize::Failing { why: text() },
                    _ => Resize::NotReported,
                },
                refused: (requested % 11 == 0).then(|| RejectedRequest {
                    message: "exceeded quota".to_owned(),
                    retry: requested % 2 == 0,
                }),
                capacity: bound.then_some(if requested % 4 == 0 {
                    requested
                } else {
                    requested / 2
                }),
                empty_since: empty.map(ago),
                usage: match requested % 6 {
                    0 => Usage::Unknown { why: text() },
                    1 | 2 => {
                        let (used, capacity) = (requested / 3, requested / 2);
                        Usage::Known(Figures {
                            used,
                            capacity,
                            percent: facts::percent(used, capacity, None),
                        })
                    }
                    _ => Usage::NotRead,
                },
                grows_to: (requested % 9 == 0).then_some(requested / 4),
            },
        )
}

/// Makes claim names unique, and removes the response of a broker without a pod.
fn numbered(ordinal: u32, broker: Broker) -> Broker {
    let claim = broker.claim.map(|claim| Claim {
        name: format!("{}-{ordinal}", claim.name),
        ..claim
    });
    let answer = if broker.pod.is_some() {
        broker.answer
    } else {
        Answer::NotAsked
    };
    Broker {
        ordinal,
        claim,
        answer,
        ..broker
    }
}

fn broker() -> impl Strategy<Value = Broker> {
    let external =
        (vec("[a-z]{1,5}:9292", 0..2), any::<bool>()).prop_map(|(addresses, balanced)| External {
            addresses,
            balanced,
        });
    let why = "exceeded quota".to_owned();
    let missing = [
        MissingPod::Expected,
        MissingPod::Delayed { why: why.clone() },
        MissingPod::Refused { why },
    ];
    let missing = proptest::sample::select(missing.to_vec());
    let parts = (
        option::weighted(0.9, pod()),
        missing,
        answer(),
        option::weighted(0.9, claim()),
        option::of(external),
    );
    parts.prop_map(|(pod, missing, answer, claim, external)| Broker {
        ordinal: 0,
        pod,
        missing,
        answer,
        claim,
        external,
    })
}

fn presence() -> impl Strategy<Value = Presence> {
    prop_oneof![
        40 => Just(Presence::Current),
        2 => Just(Presence::Missing),
        2 => Just(Presence::Drifted),
        2 => Just(Presence::Stale),
        1 => Just(Presence::Deleting),
        2 => "[a-z]{1,3}".prop_map(|uid| Presence::Surplus { uid }),
        1 => ".{0,10}".prop_map(|owner| Presence::Foreign { owner }),
        1 => ".{0,10}".prop_map(|why| Presence::Unknown { why }),
    ]
}

fn restore() -> impl Strategy<Value = Restore> {
    let restored =
        (".{0,5}", any::<u64>()).prop_map(|(point, records)| Restored { point, records });
    let writing = (
        option::of(restored),
        option::weighted(0.2, pod()),
        option::of(pod()),
    )
        .prop_map(|(done, failed, running)| Restore::Writing {
            done,
            failed: failed.map(Box::new),
            running: running.map(Box::new),
        });
    prop_oneof![
        Just(Restore::Wanted),
        Just(Restore::Outdated),
        Just(Restore::Abandoned),
        writing,
    ]
}

fn partitions() -> impl Strategy<Value = Partitions> {
    let brokers =
        proptest::sample::subsequence(vec![0, 1, 2, 3, 4, 5, ELSEWHERE], 0..5).prop_shuffle();
    let partition = (
        "[a-z]{0,3}",
        any::<u32>(),
        option::weighted(0.9, 0..7_u32),
        brokers,
        0..5_usize,
        0..4_u32,
    )
        .prop_map(
            |(topic, id, leader, replicas, behind, min_in_sync)| Partition {
                topic: topic.into(),
                id,
                leader,
                in_sync: replicas
                    .iter()
                    .skip(behind.saturating_sub(2))
                    .copied()
                    .collect(),
                replicas,
                min_in_sync,
            },
        );
    prop_oneof![
        2 => Just(Partitions::Unreplicated),
        1 => ".{0,10}".prop_map(|why| Partitions::Unknown { why }),
        1 => ".{0,10}".prop_map(|why| Partitions::AccessDenied { why }),
        4 => vec(partition, 0..6).prop_map(|all| Partitions::Known(all.into())),
    ]
}

/// A recorded replica move, which may be valid, obsolete or forged.
fn moved() -> impl Strategy<Value = Move> {
    ("[a-z]{0,3}", 0..4_u32, 0..7_u32, 0..7_u32, 0..5_u32).prop_map(
        |(topic, partition, from, to, copies)| Move {
            topic: topic.into(),
            partition,
            from,
            to,
            copies,
        },
    )
}

/// Optional objects, which depend on the spec.
const OUTSIDE: [Object; 3] = [
    Object::ExternalService(0),
    Object::ExternalService(7),
    Object::Ingress,
];

prop_compose! {
    fn stateful_set()(
        update_revision in option::weighted(0.9, revision()),
        replicas in 0..7_u32,
        deleting in prop::bool::weighted(0.1),
    ) -> StatefulSet {
        StatefulSet {
            uid: "set".to_owned(),
            replicas,
            update_revision,
            claim_bytes: 1 << 30,
            last_good: replicas % 2 == 0,
            outdated: None,
            deleting,
            foreign_finalizers: Vec::new(),
        }
    }
}

prop_compose! {
    fn observation()(
        recorded in option::of(proptest::sample::select(Phase::ALL.to_vec())),
        deletion in option::weighted(0.2, (policy(), -100_000..100_000_i64)),
        finalizer in prop::bool::weighted(0.9),
        paused in prop::bool::weighted(0.1),
        [adopt_volumes, formed, rebalance] in any::<[bool; 3]>(),
        admission in prop_oneof![
            6 => Just(Admission::Accepted),
            1 => Just(Admission::Kept(vec![refusal()])),
            1 => Just(Admission::Refused(vec![refusal(), refusal()])),
        ],
        objects in vec(presence(), Object::ALL.len() + OUTSIDE.len()),
        stateful_set in option::weighted(0.9, stateful_set()),
        brokers in vec(broker(), 0..7),
        replicas in 0..6_u32,
        dependents in vec("[a-z]{1,5}", 0..3),
        partitions in partitions().boxed(),
        moves in vec(moved(), 0..4),
        scale_in in policy(),
        restore in option::weighted(0.2, restore()).boxed(),
    ) -> Observation {
        with(common::cluster(&[]), |edited| { edited.spec.min_ready = std::time::Duration::from_secs(30); edited.meta.last_phase = recorded; edited.deletion = deletion.map(|(reclaim, seconds)| Deletion {
                requested_at: ago(seconds),
                reclaim,
            }); edited.finalizer = finalizer; edited.spec.paused = paused; edited.spec.adopt_volumes = adopt_volumes; edited.security.exposure = adopt_volumes.then_some(Exposure::Outside); edited.admission.outcome = admission; edited.security.certificate = (replicas % 2 == 0).then(|| Certificate {
                awaited: (recorded == Some(Phase::Pending)).then(text),
                ends_soon: rebalance,
            }); edited.objects.compared = Object::ALL.into_iter().chain(OUTSIDE).zip(objects).collect(); edited.objects.stateful_set = stateful_set; edited.recovery.restore = restore; edited.brokers = (0..).zip(brokers).map(|(ordinal, it)| numbered(ordinal, it)).collect(); edited.spec.replicas = replicas; edited.spec.auto_expand = rebalance.then_some(AutoExpand {
                at_percent: 80,
                max_bytes: 1 << 62,
            }); edited.objects.dependents = dependents; edited.membership.partitions = partitions; edited.membership.formed = formed; edited.membership.moves = moves; edited.spec.rebalance = rebalance; edited.spec.scale_in = scale_in; })
    }
}

#[test]
fn any_observed_cluster_state_leads_to_a_safe_decision() {
    check(observation(), |o| {
        let decision = common::next(&o, now());
        prop_assert_eq!(&decision, &common::next(&o, now()));
        crate::common::cluster_holds(&o, &decision).map_err(TestCaseError::fail)?;
        let erased = common::next(&with(o, |it| it.meta.last_phase = None), now());
        prop_assert_eq!(decision.only_foreground(), erased.only_foreground());
        prop_assert_eq!(
            decision.requeue().is_some() || erased.requeue().is_some(),
            erased.requeue().is_some()
        );
        Ok(())
    });
}

#[test]
fn surplus_brokers_affect_neither_the_order_nor_the_guards_of_the_rollout() {
    let next_restart = |o: &Observation| {
        let facts = PlanContext::new(o);
        let next = Restart::next(&facts)?;
        let refusals = next.cause()?.guards().filter_map(|it| it.check(&next));
        Some((next.broker.ordinal, refusals.collect::<Vec<_>>()))
    };
    check(observation(), |mut o| {
        let wanted = o.spec.replicas as usize;
        let with = next_restart(&o);
        o.brokers.truncate(wanted);
        prop_assert_eq!(with, next_restart(&o));
        Ok(())
    });
}

#[test]
fn a_failed_step_is_reported_by_a_valid_status_that_hides_nothing() {
    check((observation(), ".{0,20}"), |(o, error)| {
        let decision = common::next(&o, now());
        failures_hold(Kind::Cluster, o.deletion.is_some(), &decision, &error)
            .map_err(TestCaseError::fail)
    });
}

#[test]
fn diagnosis_of_an_unavailable_broker_always_names_it() {
    check((broker(), 0..100_u32), |(broker, ordinal)| {
        let broker = Broker { ordinal, ..broker };
        match diagnosis::diagnose(&broker, now()) {
            diagnosis::Health::Available => prop_assert!(broker.pod.is_some_and(|pod| pod.is_up())),
            diagnosis::Health::Starting(_, message) | diagnosis::Health::Faulty(_, message) => {
                prop_assert!(message.contains(&ordinal.to_string()));
            }
        }
        Ok(())
    });
}

#[test]
fn version_parsing_never_panics_and_round_trips() {
    check(".{0,20}", |text| {
        let _ = version::version_key(&text);
        Ok(())
    });
    check(any::<[u64; 3]>(), |[a, b, c]| {
        prop_assert_eq!(
            version::version_key(&format!("{a}.{b}.{c}")),
            Some([a, b, c])
        );
        Ok(())
    });
}

#[test]
fn phase_changes_reach_their_target_by_allowed_transitions_or_are_refused() {
    let mut pairs = 0;
    for kind in Kind::ALL {
        let table = kind.table();
        for from in crate::common::phases() {
            assert_eq!(
                table.next_hop(from, Phase::Terminating),
                Ok(Phase::Terminating)
            );
            for target in Phase::ALL {
                pairs += 1;
                let mut at = from;
                let mut hops = 0;
                while at != Some(target) {
                    match table.next_hop(at, target) {
                        Ok(next) => {
                            assert!(table.allows(at, next), "{kind}: {at:?} to {next}");
                            assert_ne!(
                                at,
                                Some(next),
                                "{kind}: a hop that stays on the way to {target}"
                            );
                            at = Some(next);
                        }
                        Err(refused) => {
                            assert_eq!(
                                (refused.kind, refused.from, refused.to),
                                (kind, at, target)
                            );
                            assert!(!table.allows(at, target));
                            break;
                        }
                    }
                    hops += 1;
                    assert!(
                        hops <= Phase::ALL.len(),
                        "{kind}: {from:?} to {target} goes round"
                    );
                }
            }
        }
        for target in Phase::ALL
            .into_iter()
            .filter(|target| *target != Phase::Terminating)
        {
            assert!(
                table.next_hop(Some(Phase::Terminating), target).is_err(),
                "{kind}: a way out of Terminating"
            );
        }
    }
    println!("transition tables: pairs: {pairs}");
    assert_eq!(pairs, Kind::ALL.len() * 8 * 7);
}

#[test]
fn every_transition_is_listed_once_and_every_phase_is_reachable() {
    for kind in Kind::ALL {
        let table = kind.table();
        for (index, edge) in table.edges.iter().enumerate() {
            assert!(!edge.when.is_empty());
            assert_ne!(
                edge.to,
                Phase::Terminating,
                "{kind}: Terminating is part of every table"
            );
            assert!(
                table.edges[index + 1..]
                    .iter()
                    .all(|other| (other.from, other.to) != (edge.from, edge.to)),
                "{kind}: {edge:?} twice"
            );
        }
        let never: Vec<_> = Phase::ALL
            .into_iter()
            .filter(|target| table.next_hop(None, *target).is_err())
            .collect();
        // Backups and restores run as Jobs, which are never scaled or upgraded.
        let expected: &[Phase] = match kind {
            Kind::Backup | Kind::Restore => &[Phase::Scaling, Phase::Upgrading],
            Kind::User => &[Phase::Scaling],
            Kind::Cluster | Kind::Connect | Kind::Topic => &[],
        };
        assert_eq!(never, expected, "{kind}: what cannot be reached");
    }
}
