//! A ready broker that serves an expired certificate answers nobody, so it restarts like one that is down.

use rivven_fsm::cluster::{Operations, Presence, Step};

use crate::common::decide::{OwnSteps, next_during};
use crate::common::edit::{claim_mut, pod_mut, set_mut};
use crate::common::situations::never;
use crate::common::{OLD, State, WANTED, cluster, combinations, now, standalone};

#[test]
fn a_broker_with_an_expired_certificate_restarts_outside_its_window_only_if_that_is_safe_and_helps()
{
    for obstacles @ [
        is_another_pod,
        next_has_expired,
        is_current,
        is_terminating,
        lacks_revision,
        is_claim_deleted,
        is_paused,
        is_drifted,
    ] in combinations()
    {
        let mut seen = cluster(&[State::Silent]);
        seen.capabilities = standalone();
        seen.windows = vec![never()];
        let mut operations = Operations::default();
        let expired = if is_another_pod {
            "another pod"
        } else {
            "pod-0"
        };
        operations.tls.expired_pods.insert(expired.to_owned());
        operations.tls.next_pod_can_serve = !next_has_expired;
        pod_mut(&mut seen, 0).revision = String::from(if is_current { WANTED } else { OLD });
        pod_mut(&mut seen, 0).terminating = is_terminating;
        set_mut(&mut seen)
            .update_revision
            .take_if(|_| lacks_revision);
        claim_mut(&mut seen, 0).deleting = is_claim_deleted;
        seen.paused = is_paused;
        for (_, presence) in seen.objects.iter_mut().filter(|_| is_drifted) {
            *presence = Presence::Drifted;
        }
        let decision = next_during(&seen, &operations, now());
        let restarts = decision
            .own_steps()
            .any(|it| matches!(it, Step::RestartPod { .. }));
        assert_eq!(
            restarts,
            !obstacles.contains(&true),
            "{obstacles:?}: {decision:#?}"
        );
    }
}

#[test]
fn a_broker_that_waits_for_its_removal_is_replaced_too() {
    let mut seen = cluster(&[State::Well, State::Well, State::Silent]);
    seen.replicas = 2;
    OLD.clone_into(&mut pod_mut(&mut seen, 2).revision);
    let mut operations = Operations::default();
    operations.tls.expired_pods.insert("pod-2".to_owned());
    operations.tls.next_pod_can_serve = true;
    let steps = next_during(&seen, &operations, now()).own();
    assert!(
        matches!(steps[..], [Step::RestartPod { ordinal: 2, .. }]),
        "{steps:?}"
    );
}
