//! Tests what topics and other dependent resources may do with a cluster, for every recorded state.

use rivven_fsm::cluster::members::serving_members;
use rivven_fsm::cluster::rebuild::Stage;
use rivven_fsm::cluster::{Container, Membership, Observation, Partitions, Summary};
use rivven_fsm::{Phase, Reason};

use crate::common::edit::pod_mut;
use crate::common::invariants::permissions::permissions;
use crate::common::{
    State, broker, claim, cluster, health, knows, members, next, now, one_partition, phases,
    standalone,
};

fn check(it: &Summary) {
    let holds = |holds: bool, rule: &str| assert!(holds, "{rule}: {it:?}");
    let is = |reason| it.reason == Some(reason);
    let is_gone = is(Reason::RecordsGone) || is(Reason::MembershipLost);
    let has_volume = matches!(it.rebuild, Stage::Off | Stage::Protected);
    holds(
        it.allows_pruning() == (has_volume && !is_gone && !it.lost_canary && !it.lost_in_rebuild),
        "each sign of a loss stops pruning, and nothing else does",
    );
    holds(
        it.suspends_backups()
            == (is(Reason::Stopped) || matches!(it.rebuild, Stage::Rebuilding { .. })),
        "only a stop or a rebuild suspends backups",
    );
    holds(
        !it.needs_backups() || !it.allows_pruning() || is(Reason::WritesRefused),
        "the backup of a broker without records prunes nothing",
    );
    holds(
        it.needs_restores() == is(Reason::RecordsGone),
        "a failed cluster takes a restore only if its records are gone",
    );
    let is_outage = is_gone
        || [
            Reason::WritesRefused,
            Reason::VolumeLost,
            Reason::Rebuilding,
            Reason::VolumeClaimDeleted,
            Reason::Stopped,
        ]
        .into_iter()
        .any(is);
    let takes_clients = it.all_ready || it.members_serve;
    match it.phase {
        Some(Phase::Ready) => holds(it.serves(), "a Ready cluster serves"),
        Some(Phase::Upgrading | Phase::Scaling) if is(Reason::OutsideMaintenanceWindow) => {
            holds(
                it.serves() == takes_clients,
                "a closed window blocks no other kind",
            );
        }
        Some(Phase::Upgrading | Phase::Scaling | Phase::Degraded)
            if takes_clients && !is_outage => {}
        _ => holds(!it.serves(), "a cluster with an outage does not serve"),
    }
}

#[test]
fn no_backup_is_pruned_after_data_loss_and_no_failed_cluster_counts_as_serving() {
    let (since, bytes, mut it) = (now(), 1, Summary::default());
    for phase in phases() {
        for reason in Reason::ALL.iter().copied().map(Some).chain([None]) {
            for stage in [
                Stage::Off,
                Stage::Protected,
                Stage::Lost { since },
                Stage::Rebuilding { since, bytes },
            ] {
                for bits in 0..16 {
                    (it.phase, it.reason, it.rebuild) = (phase, reason, stage);
                    [
                        it.all_ready,
                        it.lost_canary,
                        it.lost_in_rebuild,
                        it.members_serve,
                    ] = [1, 2, 4, 8].map(|bit| bits & bit != 0);
                    check(&it);
                }
            }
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
        observed.recorded = Some(phase);
        let decision = next(&observed, now());
        let mut summary = Summary::default();
        summary.permissions = Some(permissions(decision.status()));
        assert_eq!(summary.serves(), expected, "{summary:?}: {observed:?}");

        // A status of an earlier release has no permissions.
        summary.permissions = None;
        summary.phase = Some(decision.status().phase());
        summary.reason = Reason::ALL
            .iter()
            .copied()
            .find(|it| decision.status().reason() == *it);
        summary.members_serve = serving_members(&observed) > 0;
        assert_eq!(summary.serves(), expected, "{summary:?}: {observed:?}");
    }
}

#[test]
fn a_cluster_serves_if_its_members_do_whatever_an_added_broker_does() {
    let is_current = |it: &State| !matches!(it, State::OutdatedWell | State::OutdatedBroken);
    let states = || State::ALL.into_iter().filter(is_current);
    for member in states() {
        for added in states() {
            let mut observed = cluster(&[State::Well, State::Well, member, added]);
            observed.partitions = one_partition(&[0, 1, 2], &[0, 1, 2], 2);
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
        observed.capabilities = standalone();
        observed.partitions = Partitions::Unreplicated;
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
