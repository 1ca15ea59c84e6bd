//! Stopping and resizing, in every state of the brokers.

use rivven_fsm::Phase;
use rivven_fsm::cluster::{PodResize, Step};
use rivven_fsm::facts::Presence;
use rivven_fsm::status::Reason;

use super::{every_broker_state, presences};
use crate::common::decide::Foreground;
use crate::common::edit::claim_mut;
use crate::common::{State, assert_status, cluster, next, now, phases};

#[test]
fn brokers_stop_only_if_the_spec_sets_stopped_and_are_resized_only_if_healthy() {
    every_broker_state(2, |states| {
        let recorded = phases().filter(|phase| *phase != Some(Phase::Terminating));
        for (recorded, objects) in
            recorded.flat_map(|phase| presences().map(|class| (phase, class)))
        {
            for bits in 0..32 {
                let [stopped, paused, same_template, resizes, claim_deleted] =
                    [1, 2, 4, 8, 16].map(|bit| bits & bit != 0);
                let mut seen = cluster(states);
                (
                    seen.meta.last_phase,
                    seen.spec.paused,
                    seen.objects.compared[5].1,
                ) = (recorded, paused, objects.clone());
                claim_mut(&mut seen, 0).deleting = claim_deleted;
                (seen.spec.stopped, seen.rollout.same_template) = (stopped, same_template);
                seen.rollout
                    .resizes
                    .extend(resizes.then_some((0, PodResize::Needed)));

                let decision = next(&seen, now());
                let at_risk =
                    claim_deleted && !matches!(states[0], State::Absent | State::Terminating);
                assert_eq!(decision.status().illegal_transition(), None, "{seen:#?}");
                if stopped && !paused && !at_risk {
                    assert_status(&decision, Phase::Pending, Reason::Stopped);
                    assert!(matches!(
                        decision.only_foreground()[..],
                        [Step::Scale { replicas: 0, .. }]
                    ));
                } else if let [Step::ResizePod { .. }] = decision.only_foreground()[..] {
                    assert!(
                        resizes
                            && !paused
                            && objects == Presence::Current
                            && states == [State::Well; 2],
                        "{seen:#?}"
                    );
                } else {
                    assert_eq!(
                        decision.only_foreground(),
                        next(&seen, now()).only_foreground(),
                        "{seen:#?}"
                    );
                }
                assert!(
                    decision.status().phase() != Phase::Ready
                        || (seen.is_available(0) && seen.is_available(1))
                );
            }
        }
    });
}
