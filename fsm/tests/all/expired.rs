//! A ready broker that serves an expired certificate answers nobody, so it restarts like one that is down.

use rivven_fsm::cluster::Step;
use rivven_fsm::facts::Presence;

use crate::common::decide::Foreground;
use crate::common::edit::{claim_mut, pod_mut, set_mut};
use crate::common::situations::never;
use crate::common::{OLD, State, WANTED, cluster, combinations, next, now, standalone};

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
        seen.spec.capabilities = standalone();
        seen.spec.windows = vec![never()];
        let expired = if is_another_pod {
            "another pod"
        } else {
            "pod-0"
        };
        seen.security.tls.expired_pods.insert(expired.to_owned());
        seen.security.tls.next_pod_can_serve = !next_has_expired;
        pod_mut(&mut seen, 0).revision = String::from(if is_current { WANTED } else { OLD });
        pod_mut(&mut seen, 0).terminating = is_terminating;
        set_mut(&mut seen)
            .update_revision
            .take_if(|_| lacks_revision);
        claim_mut(&mut seen, 0).deleting = is_claim_deleted;
        seen.spec.paused = is_paused;
        for (_, presence) in seen.objects.compared.iter_mut().filter(|_| is_drifted) {
            *presence = Presence::Drifted;
        }
        let decision = next(&seen, now());
        let restarts = decision
            .foreground()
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
    seen.spec.replicas = 2;
    OLD.clone_into(&mut pod_mut(&mut seen, 2).revision);
    seen.security.tls.expired_pods.insert("pod-2".to_owned());
    seen.security.tls.next_pod_can_serve = true;
    let steps = next(&seen, now()).only_foreground();
    assert!(
        matches!(steps[..], [Step::RestartPod { ordinal: 2, .. }]),
        "{steps:?}"
    );
}
