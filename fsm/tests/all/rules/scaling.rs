//! What scaling does with the brokers and volumes that an earlier change has left behind.

use rivven_fsm::cluster::plan::{Plan, formation, scaling};
use rivven_fsm::cluster::{Observation, Partitions, ReclaimPolicy, Step};
use rivven_fsm::facts::{Answer, Membership};
use rivven_fsm::status::Reason;

use super::for_all;
use crate::common::edit::{claim_mut, set_mut};
use crate::common::situations::{on, shrinking};
use crate::common::{
    State, assert_contains, broker, cluster, electing, knows, members, now, one_move,
    one_partition, partition, steps_of,
};

/// Brokers 0 to 2 run and broker 2 leads. A fourth is desired, and has a claim but no pod.
fn with_stopped_fourth(is_member: bool) -> Observation {
    let mut seen = cluster(&[State::Well, State::Well, State::Well, State::Absent]);
    set_mut(&mut seen).replicas = 3;
    (seen.membership.partitions, seen.spec.scale_in) = (on(&[&[0, 1]]), ReclaimPolicy::Retain);
    for ordinal in 0..3 {
        knows(&mut seen, ordinal, members(3 + u32::from(is_member)));
    }
    if let Answer::Reported { leader, .. } = &mut seen.brokers[2].answer {
        *leader = true;
    }
    seen
}

fn scales_to(seen: &Observation) -> Option<u32> {
    match steps_of(scaling::plan_out(seen))[..] {
        [Step::Scale { replicas, .. }] => Some(replicas),
        _ => None,
    }
}

#[test]
fn a_new_broker_starts_on_a_leftover_volume_only_after_its_adoption() {
    for_all(|[is_ours, is_emptied, adopts]| {
        let mut seen = with_stopped_fourth(false);
        seen.spec.adopt_volumes = adopts;
        let claim = claim_mut(&mut seen, 3);
        (claim.ours, claim.empty_since) = (is_ours, is_emptied.then(now));
        let is_leftover = !is_ours || is_emptied;
        assert_eq!(scales_to(&seen), (!is_leftover).then_some(4));
        assert_eq!(
            matches!(scaling::plan_out(&seen), Plan::Stalled(_)),
            is_leftover && !adopts
        );
    });
}

#[test]
fn a_stopped_member_that_is_not_desired_starts_again_only_on_its_own_volume() {
    for_all(|[has_claim, is_ours, is_deleting]| {
        let mut seen = with_stopped_fourth(true);
        seen.spec.replicas = 3;
        let claim = claim_mut(&mut seen, 3);
        (claim.ours, claim.deleting) = (is_ours, is_deleting);
        seen.brokers[3].claim.take_if(|_| !has_claim);
        let starts = has_claim && is_ours && !is_deleting;
        assert_eq!(scales_to(&seen), starts.then_some(4));
        assert_eq!(scaling::plan_out(&seen) == Plan::Done, !starts);
    });
}

#[test]
fn without_a_leader_a_desired_broker_starts_if_it_was_running_or_all_were_stopped() {
    for_all(|[has_claim, is_emptied, are_all_stopped]| {
        let mut seen = cluster(&[State::Absent, State::Absent]);
        set_mut(&mut seen).replicas = (!are_all_stopped).into();
        claim_mut(&mut seen, 1).empty_since = is_emptied.then(now);
        seen.brokers[1].claim.take_if(|_| !has_claim);
        let belongs = if has_claim {
            !is_emptied
        } else {
            are_all_stopped
        };
        assert_eq!(scales_to(&seen) == Some(2), belongs);
    });
}

#[test]
fn a_removed_broker_that_still_knows_the_members_joins_only_after_an_adoption() {
    for_all(|[knows_members, adopts]| {
        let mut seen = with_stopped_fourth(false);
        set_mut(&mut seen).replicas = 4;
        seen.brokers[3] = broker(3, State::Well, false, None);
        seen.spec.adopt_volumes = adopts;
        if !knows_members {
            knows(&mut seen, 3, Membership::Unknown);
        }
        assert_eq!(
            steps_of(scaling::plan_out(&seen)) == [Step::AddLearner { ordinal: 3 }],
            !knows_members || adopts
        );
    });
}

#[test]
fn no_broker_that_is_to_be_removed_takes_over_the_controller() {
    let mut seen = shrinking(|_| {});
    for broker in &mut seen.brokers {
        if let Answer::Reported {
            leader, membership, ..
        } = &mut broker.answer
        {
            *leader = broker.ordinal == 4;
            *membership = Membership::Of {
                voters: [3, 4].into(),
                learners: [].into(),
                foreign: Vec::new(),
            };
        }
    }
    let cause = scaling::plan_in(&seen, now()).cause();
    assert_contains(&format!("{cause:?}"), "no other broker could lead");
}

#[test]
fn a_recorded_move_begins_only_while_the_other_partitions_are_in_sync() {
    for_all(|[is_moved_behind, is_other_behind]| {
        let mut seen = cluster(&[State::Well; 3]);
        let in_sync = |is_behind| if is_behind { &[0][..] } else { &[0, 1] };
        let moved = partition(0, &[0, 1], in_sync(is_moved_behind), 1);
        let other = partition(1, &[0, 1], in_sync(is_other_behind), 1);
        (seen.membership.partitions, seen.membership.moves) =
            (Partitions::Known([moved, other].into()), one_move(1, 2, 2));
        let plan = scaling::plan_out(&seen);
        assert_eq!(matches!(plan, Plan::Act { .. }), !is_other_behind);
        // While the moved partition catches up, the move itself is reported.
        assert_eq!(
            plan.cause().map(|it| it.reason) == Some(Reason::ReplicaOutOfSync),
            is_other_behind && !is_moved_behind
        );
    });
}

#[test]
fn a_recorded_move_between_two_regular_replicas_is_dropped() {
    let mut seen = cluster(&[State::Well; 3]);
    (seen.membership.partitions, seen.membership.moves) =
        (one_partition(&[0, 1], &[0, 1], 1), one_move(0, 1, 2));
    let moves = Vec::new();
    assert_eq!(
        steps_of(scaling::plan_out(&seen)),
        [Step::RecordMoves { moves }]
    );
}

#[test]
fn a_cluster_without_a_leader_names_the_broker_that_is_no_voter() {
    let mut seen = cluster(&[State::Well, State::Well]);
    seen.brokers[1].answer = electing();
    for ordinal in 0..2 {
        knows(&mut seen, ordinal, members(1));
    }
    let cause = formation::plan(&seen).cause();
    assert_contains(&format!("{cause:?}"), "broker 1 is not a voter");
}

#[test]
fn a_rebalancing_records_at_most_sixteen_moves() {
    let mut seen = cluster(&[State::Well; 3]);
    (seen.membership.partitions, seen.spec.rebalance) = (on(&[&[0_u32][..]; 60]), true);
    let decision = rivven_fsm::cluster::decide(&seen);
    assert!(matches!(decision.steps(), [Step::RecordMoves { moves }] if moves.len() == 16));
}
