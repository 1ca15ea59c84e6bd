//! Every guard refuses its own cases and passes the others, and its refusal reaches the outcome.
//! `cargo xtask guards` shows what breaks without it.

use std::collections::BTreeSet;

use crate::common::backups::a_backup;
use crate::common::decide::{Observed, decide, plan_rollout};
use crate::common::edit::pod_mut;
use crate::common::restores::a_restore;
use crate::common::situations::*;
use crate::common::topics::a_topic;
use crate::common::values::{foreign, ready_cluster, secret, text};
use crate::common::{
    State, assert_contains, cluster, clustered, knows, members, now, one_move, one_partition,
    requested, standalone, steps_of,
};
use crate::sequences::connect::a_connect;
use rivven_fsm::change::pod_check::DryRun;
use rivven_fsm::cluster::admission::{self, Candidate};
use rivven_fsm::cluster::plan::rollout::{ROLLOUT_GUARDS, Restart, RolloutGuard};
use rivven_fsm::cluster::plan::{Plan, PlanContext, formation, scaling};
use rivven_fsm::cluster::successor::{self, NextPod};
use rivven_fsm::cluster::{Capabilities, Observation, Partitions, Step};
use rivven_fsm::facts::{Admission, Answer, Membership, version};
use rivven_fsm::reconcile::Guard;
use rivven_fsm::status::{Cause, ConditionType, Finding, Reason};
use rivven_fsm::{backup, connect, restore, topic};

/// The common interface of all guard types. `O` is the input that a guard checks.
trait AnyGuard<O> {
    fn reason(&self) -> Reason;
    fn refusal(&self, case: &O) -> Option<Cause>;
}

impl<O> AnyGuard<O> for Guard<O> {
    fn reason(&self) -> Reason {
        self.reason
    }

    fn refusal(&self, case: &O) -> Option<Cause> {
        self.check(case)
    }
}

impl AnyGuard<Observation> for RolloutGuard {
    fn reason(&self) -> Reason {
        self.reason
    }

    fn refusal(&self, case: &Observation) -> Option<Cause> {
        let facts = PlanContext::new(case);
        let next = Restart::next(&facts)?;
        let mut guards = next.cause()?.guards();
        guards.find(|it| it.reason == self.reason)?.check(&next)
    }
}

/// Checks that each guard has a case that only it refuses, and that the outcome of that case is blocked with the
/// guard's reason. `obstacles` returns what blocks an outcome.
fn assert_every_guard_matters<O>(
    guards: &[impl AnyGuard<O>],
    cases: &[(Reason, O)],
    passing: &O,
    obstacles: impl Fn(&O) -> Vec<Cause>,
) {
    let known: BTreeSet<Reason> = guards.iter().map(AnyGuard::reason).collect();
    assert_eq!(known.len(), guards.len(), "one guard, one reason");
    let tested: BTreeSet<Reason> = cases.iter().map(|(reason, _)| *reason).collect();
    assert_eq!(
        known, tested,
        "every guard needs a case, and every case a guard"
    );
    assert_eq!(obstacles(passing), []);
    let mut reported = BTreeSet::new();
    for guard in guards {
        let own = guard.reason();
        assert_eq!(guard.refusal(passing), None, "{own} refuses what is well");
        for (reason, case) in cases {
            let refusal = guard.refusal(case);
            assert_eq!(
                refusal.as_ref().map(|it| it.message.len() > 10),
                (own == *reason).then_some(true),
                "only {reason} must refuse its case, with a message: {own} gives {refusal:?}"
            );
            if refusal.is_some_and(|it| {
                obstacles(case)
                    .iter()
                    .any(|other| other.reason == it.reason)
            }) {
                reported.insert(own);
            }
        }
    }
    assert_eq!(reported, known, "a guard changes no outcome");
}

fn obstacles_of_plan(plan: Plan) -> Vec<Cause> {
    match plan {
        Plan::Wait { on, .. } => on,
        Plan::Stalled(blocked) => vec![blocked],
        _ => Vec::new(),
    }
}

fn obstacles_of_decision(observed: &impl Observed) -> Vec<Cause> {
    let decision = decide(observed, now());
    let is_refusal = |finding: &&Finding| {
        finding
            .condition()
            .is_some_and(|it| it.kind == ConditionType::SpecAccepted && it.needs_attention())
    };
    decision
        .findings()
        .iter()
        .filter(is_refusal)
        .map(|it| Cause::new(it.reason(), it.text()))
        .collect()
}

fn candidate(change: impl FnOnce(&mut Candidate)) -> Candidate {
    let mut candidate = Candidate {
        accepted: Some(requested(1, "0.0.22")),
        provisioned_bytes: Some(1 << 30),
        ..Candidate::first(requested(1, "0.0.22"), standalone())
    };
    change(&mut candidate);
    candidate
}

fn problems() -> Vec<String> {
    vec!["a field has a wrong value".to_owned()]
}

fn upgrade(from: &str, to: &str) -> Candidate {
    candidate(|c| {
        c.accepted = Some(requested(1, from));
        to.clone_into(&mut c.requested.version);
    })
}

/// A change from a version that has no safeguards to lose.
fn version(requested: &str) -> Candidate {
    upgrade("0.0.21", requested)
}

/// A cluster of `from` brokers whose spec requests `to`.
fn scaled(from: u32, to: u32, change: impl FnOnce(&mut Candidate)) -> Candidate {
    candidate(|c| {
        c.capabilities = Capabilities {
            tls: false,
            auth: false,
            ..clustered()
        };
        c.clusters = true;
        c.requested.replicas = to;
        c.accepted = Some(requested(from, "0.0.22"));
        c.partitions = on(&[]);
        change(c);
    })
}

#[test]
fn every_guard_on_a_spec_changes_a_decision() {
    let cases = [
        (
            Reason::InvalidSpec,
            candidate(|c| c.requested.problems = problems()),
        ),
        (
            Reason::NotAllowedByInstallation,
            candidate(|c| c.not_allowed = problems()),
        ),
        (
            Reason::BrokerCannotCluster,
            candidate(|c| {
                (c.capabilities, c.requested.replicas, c.accepted) = (standalone(), 3, None);
            }),
        ),
        (
            Reason::BrokerCannotServeTls,
            candidate(|c| {
                (c.capabilities, c.accepted) = (standalone(), None);
                (c.capabilities.clustering, c.requested.tls) = (true, true);
            }),
        ),
        (
            Reason::BrokerCannotAuthenticate,
            candidate(|c| (c.capabilities, c.requested.auth) = (standalone(), true)),
        ),
        (
            Reason::BrokerCannotAuthenticate,
            candidate(|c| {
                (c.requested.auth, c.requested.token, c.capabilities.auth) = (true, true, true);
            }),
        ),
        (
            Reason::NotSupportedByOperator,
            candidate(|c| c.requested.unsupported = problems()),
        ),
        (
            Reason::CertificateInvalid,
            candidate(|c| c.certificate_problem = Some("Secret x has no tls.crt".to_owned())),
        ),
        (
            Reason::CertificateNotTrusted,
            candidate(|c| c.certificate_divides = Some("unknown issuer".to_owned())),
        ),
        (
            Reason::TlsSwitchRefused,
            candidate(|c| {
                (c.capabilities, c.clusters, c.requested.tls) = (clustered(), true, true);
            }),
        ),
        (
            Reason::PrerequisiteMissing,
            candidate(|c| c.prerequisites = secret(Some(false))),
        ),
        (
            Reason::PrerequisiteMissing,
            candidate(|c| c.prerequisites = secret(None)),
        ),
        (
            Reason::StorageShrinkRefused,
            candidate(|c| c.requested.storage_bytes = 1),
        ),
        (
            Reason::StorageClassChangeRefused,
            candidate(|c| c.requested.storage_class = "fast".to_owned()),
        ),
        (
            Reason::ScaleRefused,
            scaled(5, 2, |c| c.partitions = on(&[&[0, 1], &[0, 3, 4]])),
        ),
        (
            Reason::ScaleRefused,
            scaled(3, 2, |c| c.partitions = Partitions::Unknown { why: text() }),
        ),
        (
            Reason::ScaleRefused,
            scaled(3, 2, |c| c.partitions = Partitions::Unreplicated),
        ),
        (
            Reason::ScaleRefused,
            scaled(3, 1, |c| c.capabilities.clustering = false),
        ),
        (Reason::ScaleRefused, scaled(1, 3, |c| c.clusters = false)),
        (Reason::ScaleRefused, scaled(1, 1, |c| c.clusters = false)),
        (Reason::DowngradeRefused, version("v0.0.20")),
        (Reason::VersionUntested, upgrade("0.0.22", "0.0.99")),
        (Reason::VersionUntested, upgrade("v0.0.22", "0.1.0")),
        (Reason::VersionUntested, upgrade("0.0.22", "main")),
        (Reason::VersionUntested, upgrade("latest", "0.0.99-rc.1")),
        (Reason::VersionSkipRefused, version("0.2.0")),
        (Reason::VersionSkipRefused, version("1.1.0")),
        (Reason::VersionSkipRefused, version("2.0.0")),
        (
            Reason::RolloutHalted,
            candidate(|c| c.halted = Some("broker 2 did not come back".to_owned())),
        ),
    ];
    assert_every_guard_matters(admission::GUARD_TABLE, &cases, &candidate(|_| {}), |it| {
        admission::admit(it).refusals().to_vec()
    });
    for (reason, mut case) in cases {
        case.accepted = None;
        assert!(
            !matches!(admission::admit(&case), Admission::Kept(_)),
            "{reason}: nothing to keep"
        );
    }
}

#[test]
fn admission_guards_accept_valid_specs() {
    let alone = || Capabilities {
        clustering: false,
        ..clustered()
    };
    let forced = |requested, forced: &str| Candidate {
        forced_version: Some(forced.to_owned()),
        ..upgrade("0.0.22", requested)
    };
    let passes = [
        candidate(|c| c.prerequisites = secret(Some(true))),
        candidate(|c| c.accepted = None),
        version("0.0.99"),
        version("0.0.100"),
        upgrade("latest", "0.0.22"),
        upgrade("latest", "main"),
        forced("0.0.99", "0.0.99"),
        // The new version supports clustering, and the broker keeps running standalone.
        Candidate {
            capabilities: alone(),
            ..version("latest")
        },
        candidate(|c| (c.requested.replicas, c.accepted, c.capabilities) = (3, None, clustered())),
        Candidate {
            capabilities: alone(),
            ..version("0.1.0")
        },
        version("1.0.0"),
        // An expansion, and the revert of an expansion that was never provisioned.
        candidate(|c| c.requested.storage_bytes = 2 << 30),
        candidate(|c| {
            c.accepted
                .iter_mut()
                .for_each(|accepted| accepted.storage_bytes = 9 << 30);
        }),
        // The annotation forces exactly this version.
        forced("0.0.1", "0.0.1"),
        forced("0.5.0", "0.5.0"),
        scaled(3, 5, |c| c.partitions = Partitions::Unknown { why: text() }),
        scaled(5, 3, |c| c.partitions = on(&[&[0, 1, 2], &[2, 3, 4]])),
        scaled(5, 3, |c| {
            c.partitions = on(&[&[0, 1, 2, 4]]);
            c.moves = one_move(4, 2, 3);
        }),
        scaled(3, 1, |_| {}),
        scaled(1, 3, |_| {}),
    ];
    let other = forced("0.5.0", "0.4.0");
    assert!(matches!(admission::admit(&other), Admission::Kept(_)));
    for passing in &passes {
        assert_eq!(
            admission::admit(passing),
            Admission::Accepted,
            "{passing:?}"
        );
    }
    println!("specs accepted: {}", passes.len());
}

#[test]
fn refused_scale_in_names_the_partitions_and_the_minimum() {
    let refused = scaled(5, 2, |c| {
        c.partitions = on(&[&[0, 1], &[0, 3, 4], &[1, 2, 3, 4]]);
    });
    let refusals = admission::admit(&refused);
    let message = &refusals.refusals()[0].message;
    for part in ["orders/1", "orders/2", "minimum is 4"] {
        assert_contains(message, part);
    }
    assert!(!message.contains("orders/0"), "{message}");
}

#[test]
fn versions_are_compared_as_numbers() {
    let keys = [
        ("0.1.0", Some([0, 1, 0])),
        ("v0.10.2", Some([0, 10, 2])),
        ("latest", None),
        ("0.1", None),
        ("0.1.0-rc.1", None),
        ("0.1.0.0", None),
        ("", None),
        ("sha256:12", None),
    ];
    for (version, key) in keys {
        assert_eq!(version::version_key(version), key, "{version}");
    }
}

#[test]
fn every_guard_on_a_restart_changes_a_decision() {
    use State::{
        Absent, CrashLoop, OutdatedBroken as Broken, OutdatedWell as Old, Silent, Starting,
        Terminating, Unasked, Well,
    };
    let unheard = |o: &mut Observation| {
        o.brokers[0].answer = Answer::Missing { why: text() };
    };
    let cases = vec![
        (Reason::Paused, upgrading(|o| o.spec.paused = true)),
        (
            Reason::BrokerRestarting,
            upgrading(|o| {
                pod_mut(o, 0).terminating = true;
            }),
        ),
        (Reason::BrokerSilent, upgrading(unheard)),
        (
            Reason::TokenRefused,
            upgrading(|o| {
                o.brokers[0].answer = Answer::TokenRefused { remedy: text() };
            }),
        ),
        (
            Reason::BrokerNotReady,
            upgrading(|o| {
                o.brokers[0].answer = crate::common::electing();
            }),
        ),
        (Reason::AnotherBrokerDown, cluster(&[Old, Absent, Well])),
        (Reason::AnotherBrokerDown, cluster(&[Old, Silent, Well])),
        (Reason::AnotherBrokerDown, cluster(&[Old, Unasked, Well])),
        (Reason::AnotherBrokerDown, cluster(&[Old, CrashLoop, Well])),
        (
            Reason::PartitionsUnknown,
            upgrading(|o| o.membership.partitions = Partitions::Unknown { why: text() }),
        ),
        (
            Reason::LoginRefused,
            upgrading(|o| o.membership.partitions = Partitions::AccessDenied { why: text() }),
        ),
        (Reason::BrokersStarting, cluster(&[Broken, Starting, Well])),
        (Reason::BrokersStarting, cluster(&[Broken, Absent, Well])),
        (
            Reason::BrokersStarting,
            cluster(&[Broken, Terminating, Well]),
        ),
        (
            Reason::RolloutHalted,
            upgrading(|o| {
                o.admission.outcome = kept(rivven_fsm::status::Reason::RolloutHalted);
            }),
        ),
        (Reason::BrokerSettling, settled(9)),
        (
            Reason::OutsideMaintenanceWindow,
            upgrading(|o| o.spec.windows = vec![nightly(now(), 1)]),
        ),
        (
            Reason::OutsideMaintenanceWindow,
            upgrading(|o| o.spec.windows = vec![never()]),
        ),
        (Reason::ReplicaOutOfSync, partitions(&[0, 1])),
        (Reason::ReplicaOutOfSync, partitions(&[1])),
        (Reason::ReplicaOutOfSync, partitions(&[])),
    ];
    // The broker itself may be out of sync: its restart may be what repairs it.
    assert!(matches!(
        plan_rollout(&partitions(&[1, 2])),
        Plan::Act { .. }
    ));
    let passing = partitions(&[0, 1, 2]);
    assert!(matches!(plan_rollout(&passing), Plan::Act { .. }));
    assert!(matches!(plan_rollout(&settled(10)), Plan::Act { .. }));
    assert_every_guard_matters(ROLLOUT_GUARDS, &cases, &passing, |o| {
        obstacles_of_plan(plan_rollout(o))
    });
}

#[test]
fn every_guard_on_a_bootstrap_changes_a_decision() {
    let strangers = || Membership::Of {
        voters: [0].into(),
        learners: [].into(),
        foreign: vec!["rivven-other-1".to_owned()],
    };
    let cases = vec![
        (
            Reason::BrokersStarting,
            unformed(|o| o.brokers[2].answer = Answer::NotAsked),
        ),
        (
            Reason::BrokersStarting,
            unformed(|o| o.brokers[1].answer = Answer::Missing { why: text() }),
        ),
        (Reason::BrokersStarting, unformed(|o| drop(o.brokers.pop()))),
        (Reason::Forming, unformed(|o| knows(o, 1, members(3)))),
        (
            Reason::MembershipLost,
            unformed(|o| o.membership.formed = true),
        ),
    ];
    let passing = unformed(|_| {});
    assert!(
        matches!(formation::plan(&passing), Plan::Act { ref steps, .. } if steps[..] == [Step::Bootstrap { founder: 0 }])
    );
    assert_every_guard_matters(&formation::GUARD_TABLE[1..], &cases, &passing, |o| {
        obstacles_of_plan(formation::plan(o))
    });

    // A broker on another cluster's volume also reports members. Without the guard, the operator would
    // wait for the cluster to form instead of reporting that volume.
    let stale = unformed(|o| knows(o, 1, strangers()));
    assert!(
        matches!(formation::plan(&stale), Plan::Stalled(blocked) if Reason::StaleVolume == blocked.reason)
    );
}

/// Makes a healthy, desired broker outdated.
fn outdated(o: &mut Observation) {
    crate::common::OLD.clone_into(&mut pod_mut(o, 1).revision);
}

#[test]
fn every_guard_on_scaling_changes_a_decision() {
    let down = |o: &mut Observation, ordinal| pod_mut(o, ordinal).ready = false;
    let cases = vec![
        (
            Reason::MembershipDiffers,
            shrinking(|o| knows(o, 1, members(4))),
        ),
        (Reason::AnotherBrokerDown, shrinking(|o| down(o, 1))),
        (Reason::AnotherBrokerDown, shrinking(|o| down(o, 3))),
        (Reason::RevisionOutdated, shrinking(outdated)),
        (
            Reason::PartitionsUnknown,
            shrinking(|o| o.membership.partitions = Partitions::Unknown { why: text() }),
        ),
        (
            Reason::PartitionsUnknown,
            shrinking(|o| o.membership.partitions = Partitions::Unreplicated),
        ),
        (
            Reason::ReplicaOutOfSync,
            shrinking(|o| o.membership.partitions = one_partition(&[0, 1], &[0], 1)),
        ),
    ];
    let passing = shrinking(|_| {});
    let leaves = [Step::ChangeVoters {
        voters: vec![0, 1, 2, 3],
    }];
    assert_eq!(steps_of(scaling::plan_in(&passing, now())), leaves);
    assert_every_guard_matters(scaling::GUARD_TABLE, &cases, &passing, |o| {
        obstacles_of_plan(scaling::plan_in(o, now()))
    });

    // The broker to remove may be down. It is then removed before an upgrade, because the upgrade may be
    // waiting for that broker.
    for mended in [
        shrinking(|o| down(o, 4)),
        shrinking(|o| {
            down(o, 4);
            outdated(o);
        }),
    ] {
        assert_eq!(steps_of(scaling::plan_in(&mended, now())), leaves);
    }
}

#[test]
fn every_guard_on_a_topic_changes_a_decision() {
    let cases = [
        (
            Reason::InvalidSpec,
            a_topic(|o| o.requested.problems = problems()),
        ),
        (
            Reason::BrokerCannotReplicate,
            a_topic(|o| (o.requested.replication, o.reported) = (2, topic::Reported::Absent)),
        ),
        (
            Reason::NotEnoughBrokers,
            a_topic(|o| {
                o.cluster = ready_cluster(3);
                (o.requested.replication, o.reported) = (4, topic::Reported::Absent);
            }),
        ),
        (
            Reason::TopicConflict,
            a_topic(|o| o.owners.other_owner = Some("ns/older".to_owned())),
        ),
        (
            Reason::TopicExists,
            a_topic(|o| o.owners.owned_on_cluster = None),
        ),
        (
            Reason::AdoptionNotAllowed,
            a_topic(|o| (o.owners.owned_on_cluster, o.adopt, o.adoptable) = (None, true, false)),
        ),
        (
            Reason::Unreadable,
            a_topic(|o| {
                (o.owners.owned_on_cluster, o.adopt, o.unread) =
                    (None, true, Some("namespace lost".to_owned()));
            }),
        ),
        (
            Reason::TopicExists,
            a_topic(|o| o.owners.owned_on_cluster = Some("gone".to_owned())),
        ),
        (
            Reason::PartitionShrinkRefused,
            a_topic(|o| o.requested.partitions = 2),
        ),
        (
            Reason::ReplicationChangeRefused,
            a_topic(|o| {
                o.cluster = ready_cluster(3);
                o.requested.replication = 2;
            }),
        ),
    ];
    let passing = a_topic(|_| {});
    assert_eq!(Reason::AsWanted, decide(&passing, now()).status().reason());
    assert_every_guard_matters(topic::GUARD_TABLE, &cases, &passing, obstacles_of_decision);
}

#[test]
fn every_guard_on_the_next_pod_holds_the_stop() {
    let cases = [
        (Some(text()), DryRun::Passed),
        (None, DryRun::Refused(text())),
        (None, DryRun::Failed(text())),
    ];
    let cases = cases.map(|(certificate_problem, dry_run)| {
        let next = NextPod {
            certificate_problem,
            dry_run,
        };
        (Reason::EvictionHeld, next)
    });
    assert_every_guard_matters(
        successor::GUARD_TABLE,
        &cases,
        &NextPod::default(),
        |next| {
            Vec::from_iter(
                next.refusal()
                    .map(|why| Cause::new(rivven_fsm::status::Reason::EvictionHeld, why)),
            )
        },
    );
}

#[test]
fn every_list_of_guards_has_a_test() {
    let sources = crate::common::sources::modules().into_iter();
    let current = sources.filter(|(module, _)| !module.starts_with("compat/"));
    let lists = current.map(|(_, source)| {
        source.matches("pub const GUARD_TABLE:").count()
            + source.matches("pub const ROLLOUT_GUARDS:").count()
    });
    let tests = include_str!("guards.rs").matches("\nfn every_guard_on_");
    assert_eq!(lists.sum::<usize>(), tests.count());
}

#[test]
fn every_guard_on_a_connect_changes_a_decision() {
    let cases = [
        (
            Reason::InvalidSpec,
            a_connect(|o| o.spec.requested.problems = problems()),
        ),
        (
            Reason::NotAllowedByInstallation,
            a_connect(|o| o.spec.requested.not_allowed = problems()),
        ),
        (
            Reason::NotSupportedByOperator,
            a_connect(|o| o.spec.requested.unsupported = problems()),
        ),
        (
            Reason::PrerequisiteMissing,
            a_connect(|o| o.spec.prerequisites = secret(Some(false))),
        ),
        (
            Reason::PrerequisiteMissing,
            a_connect(|o| o.spec.prerequisites = secret(None)),
        ),
        (
            Reason::NameCollision,
            a_connect(|o| o.spec.objects[0].1 = foreign()),
        ),
    ];
    let passing = a_connect(|_| {});
    assert_eq!(Reason::AsWanted, decide(&passing, now()).status().reason());
    assert_every_guard_matters(
        connect::GUARD_TABLE,
        &cases.map(|(reason, case)| (reason, case.spec)),
        &passing.spec,
        |spec| obstacles_of_decision(&a_connect(|o| o.spec = spec.clone())),
    );
}

#[test]
fn every_guard_on_a_backup_changes_a_decision() {
    let cases = [
        (
            Reason::InvalidSpec,
            a_backup(|o| o.requested.problems = problems()),
        ),
        (
            Reason::NotSupportedByOperator,
            a_backup(|o| o.requested.unsupported = problems()),
        ),
        (
            Reason::PrerequisiteMissing,
            a_backup(|o| o.prerequisites = secret(Some(false))),
        ),
        (
            Reason::NameCollision,
            a_backup(|o| o.objects[0].1 = foreign()),
        ),
    ];
    assert_every_guard_matters(
        backup::GUARD_TABLE,
        &cases,
        &a_backup(|_| {}),
        obstacles_of_decision,
    );
}

#[test]
fn every_guard_on_a_restore_changes_a_decision() {
    let cases = [
        (
            Reason::InvalidSpec,
            a_restore(|o| o.requested.problems = problems()),
        ),
        (
            Reason::NotSupportedByOperator,
            a_restore(|o| o.requested.unsupported = problems()),
        ),
        (
            Reason::PrerequisiteMissing,
            a_restore(|o| o.prerequisites = secret(Some(false))),
        ),
        (
            Reason::NameCollision,
            a_restore(|o| o.job = Some(foreign())),
        ),
        (
            Reason::SinkWouldDeliver,
            a_restore(|o| (o.job, o.sinks.matching) = (None, problems())),
        ),
        (
            Reason::Unreadable,
            a_restore(|o| (o.job, o.sinks.unknown) = (None, problems().pop())),
        ),
    ];
    assert_every_guard_matters(
        restore::GUARD_TABLE,
        &cases,
        &a_restore(|_| {}),
        obstacles_of_decision,
    );
}
