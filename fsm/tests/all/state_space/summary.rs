//! Tests what topics and other dependent resources may do with a cluster, for every recorded state.

use rivven_fsm::Phase;
use rivven_fsm::cluster::rebuild::Stage;
use rivven_fsm::cluster::{Observation, Partitions, Permissions, Summary};
use rivven_fsm::facts::{Container, Membership};

use crate::common::edit::pod_mut;
use crate::common::invariants::permissions::permissions;
use crate::common::{
    State, broker, claim, cluster, health, knows, members, next, now, one_partition, standalone,
};

#[test]
fn nothing_is_pruned_after_a_loss_or_while_the_state_of_the_cluster_is_unknown() {
    let (since, bytes) = (now(), 1);
    let stages = [
        (Stage::Off, true),
        (Stage::Protected, true),
        (Stage::Lost { since }, false),
        (Stage::Rebuilding { since, bytes }, false),
    ];
    for (rebuild, has_volume) in stages {
        for bits in 0..16 {
            let [is_known, are_records_gone, lost_canary, lost_in_rebuild] =
                [1, 2, 4, 8].map(|bit| bits & bit != 0);
            let it = Summary {
                permissions: is_known.then_some(Permissions {
                    is_serving: true,
                    is_safe_to_change: true,
                    are_records_gone,
                    is_stopped: false,
                }),
                lost_canary,
                rebuild,
                lost_in_rebuild,
            };
            let has_loss = !has_volume || are_records_gone || lost_canary || lost_in_rebuild;
            assert_eq!(it.allows_pruning(), is_known && !has_loss, "{it:?}");
            let is_rebuilding = matches!(rebuild, Stage::Rebuilding { .. });
            assert_eq!(it.suspends_backups(), is_rebuilding, "{it:?}");
            let is_used = it.serves() || it.needs_backups() || it.needs_restores();
            assert_eq!(is_used, is_known, "{it:?}");
        }
    }
}

/// Checks the decision from each phase of a cluster that has served.
fn assert_serves(mut observed: Observation, expected: bool) {
    for phase in [
        Phase::Ready,
        Phase::Scaling,
        Phase::Upgrading,
        Phase::Degraded,
    ] {
        observed.meta.last_phase = Some(phase);
        let decision = next(&observed, now());
        let permissions = permissions(decision.status());
        assert_eq!(permissions.allows_changes(), expected, "{observed:?}");
    }
}

#[test]
fn a_cluster_serves_if_its_members_do_whatever_an_added_broker_does() {
    let is_current = |it: &State| !matches!(it, State::OutdatedWell | State::OutdatedBroken);
    let states = || State::ALL.into_iter().filter(is_current);
    for member in states() {
        for added in states() {
            let mut observed = cluster(&[State::Well, State::Well, member, added]);
            observed.membership.partitions = one_partition(&[0, 1, 2], &[0, 1, 2], 2);
            observed.brokers[0].answer = health(true, true);
            observed.brokers[3] = broker(3, added, false, Some(claim(3, true, true)));
            for ordinal in 0..3 {
                knows(&mut observed, ordinal, members(3));
            }
            knows(&mut observed, 3, Membership::Unknown);
            assert_serves(observed, matches!(member, State::Well));
        }
    }
}

#[test]
fn a_healthy_broker_serves_however_long_a_sidecar_is_not_ready() {
    for bits in 0..8 {
        let [is_healthy, is_named, is_overdue] = [1, 2, 4].map(|bit| bits & bit != 0);
        let mut observed = cluster(&[State::Well]);
        observed.spec.capabilities = standalone();
        observed.membership.partitions = Partitions::Unreplicated;
        observed.brokers[0].answer = health(is_healthy, true);
        knows(&mut observed, 0, Membership::Alone);
        let pod = pod_mut(&mut observed, 0);
        pod.ready = false;
        pod.container = Container::Running;
        pod.ready_changed = Some(now() - chrono::Duration::hours(is_overdue.into()));
        if is_named {
            pod.hold_up("container logs is not ready".to_owned());
        }
        assert_serves(observed, is_healthy);
    }
}
