//! The end of a scaling is no fault, and hides none.

use chrono::TimeDelta;
use rivven_fsm::Phase::{Degraded, Ready, Scaling};
use rivven_fsm::cluster::Observation;

use crate::common::decide::decide;
use crate::common::{State, WANTED, cluster, knows, members, now, one_partition, pod};

#[test]
fn a_new_voter_may_be_late_but_a_failure_beside_it_is_degraded() {
    let phase = |change: fn(&mut Observation)| {
        let mut seen = cluster(&[State::Well; 4]);
        (seen.meta.last_phase, seen.brokers[3].pod) = (Some(Scaling), Some(pod(3, WANTED, false)));
        change(&mut seen);
        decide(&seen, seen.meta.now).status().phase()
    };
    assert_eq!(phase(|_| {}), Scaling);
    assert_eq!(phase(|it| it.meta.last_phase = Some(Ready)), Degraded);
    assert_eq!(phase(|it| it.brokers[0].pod = None), Degraded);
    assert_eq!(
        phase(|it| it.membership.partitions = one_partition(&[0], &[], 1)),
        Degraded
    );
}

#[test]
fn members_that_keep_disagreeing_are_degraded() {
    let mut seen = cluster(&[State::Well; 4]);
    seen.meta.last_phase = Some(Scaling);
    knows(&mut seen, 0, members(3));
    assert_eq!(decide(&seen, now()).status().phase(), Scaling);
    seen.meta.now += TimeDelta::minutes(10);
    assert_eq!(decide(&seen, seen.meta.now).status().phase(), Degraded);
}
