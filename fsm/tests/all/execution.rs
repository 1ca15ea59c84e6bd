//! Tests which steps may run after a failed step, and which steps need an uncached read.

use rivven_fsm::cluster::{Object, Step};
use rivven_fsm::reconcile::ReconcileStep;
use rivven_fsm::{backup, connect, restore};

#[test]
fn a_rejected_expansion_stops_no_broker_and_blocks_nothing_else() {
    let scale = |replicas| Step::Scale {
        uid: String::new(),
        replicas,
    };
    assert!(!scale(0).policy().runs_after_rejection);
    assert!(scale(1).policy().runs_after_rejection);
    assert!(Step::Apply(Object::ConfigMap).policy().runs_after_rejection);
}

#[test]
fn after_a_failed_step_the_ingress_is_applied_but_the_stateful_set_is_not() {
    assert!(Step::Apply(Object::Ingress).policy().runs_after_failure);
    assert!(!Step::Apply(Object::StatefulSet).policy().runs_after_failure);
}

#[test]
fn no_worker_starts_without_its_topics_and_start_offsets() {
    let start = connect::Step::Apply(connect::Object::Worker(0));
    assert!(!start.policy().runs_after_rejection && !start.policy().runs_after_failure);
}

#[test]
fn steps_that_must_not_run_twice_require_an_uncached_read() {
    assert!(
        connect::Step::Apply(connect::Object::Worker(0))
            .policy()
            .needs_live_read
    );
    assert!(
        backup::Step::Apply(backup::Object::Job)
            .policy()
            .needs_live_read
    );
    assert!(restore::Step::Apply.policy().needs_live_read);
    assert!(
        backup::Step::Apply(backup::Object::CronJob)
            .policy()
            .needs_live_read
    );
    assert!(
        !connect::Step::Apply(connect::Object::Service)
            .policy()
            .needs_live_read
    );
}
