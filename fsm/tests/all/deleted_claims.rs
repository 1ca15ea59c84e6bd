//! When the volume claim of a running broker is deleted, the operator never stops that broker, and
//! reports the danger at once.

use std::collections::BTreeSet;

use crate::common::decide::{Foreground, decide};
use crate::common::edit::{claim_mut, pod_mut, set_mut};
use crate::common::situations::{rolling, shrinking};
use crate::common::{State, assert_contains, cluster as brokers, cluster_holds, now, standalone};
use rivven_fsm::Phase;
use rivven_fsm::cluster::{Deletion, Observation, ReclaimPolicy, Step};
use rivven_fsm::reconcile::ReconcileStep;
use rivven_fsm::status::{ConditionType, Reason};

/// A single broker with the capabilities of the released broker version.
fn alone(state: State, change: impl FnOnce(&mut Observation)) -> Observation {
    rolling(&[state], |o| {
        o.spec.capabilities = standalone();
        change(o);
    })
}

fn deleted(states: &[State], reclaim: ReclaimPolicy) -> Observation {
    rolling(states, |o| {
        o.deletion = Some(Deletion {
            requested_at: now(),
            reclaim,
        });
    })
}

/// Every situation in which the operator stops a broker.
fn stops() -> Vec<(&'static str, Observation)> {
    let mut left_by_its_set = deleted(&[State::Well], ReclaimPolicy::Retain);
    left_by_its_set.objects.stateful_set = None;
    pod_mut(&mut left_by_its_set, 0).orphan = true;
    vec![
        ("rollout", brokers(&[State::OutdatedWell])),
        ("healing", brokers(&[State::OutdatedBroken])),
        (
            "restart on request",
            rolling(&[State::Well], |o| {
                pod_mut(o, 0).restart_asked = true;
            }),
        ),
        (
            "growth of a stopped broker's volume",
            alone(State::Well, |o| o.spec.storage_bytes = 2 << 30),
        ),
        (
            "replacement of the StatefulSet",
            rolling(&[State::Well; 3], |o| {
                set_mut(o).claim_bytes = 1;
            }),
        ),
        (
            "scaling in of brokers that are no cluster",
            alone(State::Well, |o| o.spec.replicas = 0),
        ),
        (
            "deletion of a cluster whose volumes stay",
            deleted(&[State::Well], ReclaimPolicy::Retain),
        ),
        ("the same without its StatefulSet", left_by_its_set),
    ]
}

fn stopping(o: &Observation) -> Vec<Step> {
    let stops = |step: &Step| {
        o.brokers
            .iter()
            .any(|b| b.pod.is_some() && step.stops(b.ordinal))
    };
    decide(o, now())
        .only_foreground()
        .into_iter()
        .filter(stops)
        .collect()
}

#[test]
fn no_planner_stops_a_broker_whose_claim_is_deleted() {
    let mut kinds = BTreeSet::new();
    for (what, mut o) in stops() {
        let steps = stopping(&o);
        assert!(
            !steps.is_empty(),
            "{what}: nothing stops a broker, so this case proves nothing"
        );
        kinds.extend(steps.iter().map(Step::name));
        claim_mut(&mut o, 0).deleting = true;
        assert_eq!(stopping(&o), [], "{what}");
        let decision = decide(&o, now());
        cluster_holds(&o, &decision).unwrap();
        assert_eq!(
            decision.status().reason(),
            Reason::VolumeClaimDeleted,
            "{what}: {decision:#?}"
        );
        assert_contains(
            decision.status().message(),
            "data-rivven-x-0 (PersistentVolume pvc-0)",
        );
        let phase = if o.deletion.is_some() {
            Phase::Terminating
        } else {
            Phase::Degraded
        };
        assert_eq!(decision.status().phase(), phase, "{what}");
        let progressing = decision
            .status()
            .condition(ConditionType::Progressing)
            .map(|condition| condition.status);
        assert_eq!(
            progressing,
            Some((!decision.steps().is_empty()).into()),
            "{what}: nothing goes on"
        );
    }
    let all = [
        "DeletePod",
        "DeleteStatefulSet",
        "OrphanStatefulSet",
        "RestartPod",
        "Scale",
    ];
    assert_eq!(
        kinds,
        all.into(),
        "every step that stops a broker has a case"
    );
}

#[test]
fn deleted_claim_is_reported_without_a_pending_rollout() {
    for recorded in crate::common::phases().filter(|phase| *phase != Some(Phase::Terminating)) {
        let mut o = rolling(&[State::Well], |o| o.meta.last_phase = recorded);
        claim_mut(&mut o, 0).deleting = true;
        let decision = decide(&o, now());
        assert_eq!(
            decision.status().reason(),
            Reason::VolumeClaimDeleted,
            "{recorded:?}: {decision:#?}"
        );
    }
}

#[test]
fn broker_with_a_deleted_claim_stops_on_scale_in_or_cluster_deletion() {
    let mut with_its_cluster = deleted(&[State::Well], ReclaimPolicy::Delete);
    claim_mut(&mut with_its_cluster, 0).deleting = true;
    assert_eq!(
        stopping(&with_its_cluster).len(),
        1,
        "the cluster is deleted with its volumes"
    );

    // Broker 4 was drained and has left the cluster.
    let mut emptied = shrinking(|o| {
        for ordinal in 0..5 {
            crate::common::knows(o, ordinal, crate::common::members(4));
        }
    });
    claim_mut(&mut emptied, 4).deleting = true;
    assert!(
        matches!(stopping(&emptied)[..], [Step::Scale { replicas: 4, .. }]),
        "{:?}",
        stopping(&emptied)
    );
}
