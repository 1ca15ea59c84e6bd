//! What a status and the Events say, for any kind.

use std::time::Duration;

use rivven_fsm::cluster::{Object, Step};
use rivven_fsm::reconcile::{Decision, JobStep, ReconcileStep};
use rivven_fsm::status::{ConditionType, Ignored, Reason};
use rivven_fsm::{Kind, Phase, topic};

use super::{Case, for_all, says};
use crate::common::decide::decide;
use crate::common::situations::kept;
use crate::common::topics::a_topic;
use crate::common::values::{ready_cluster, text};
use crate::common::{State, now, phases};

#[test]
fn every_reason_is_read_back_from_its_code() {
    for reason in Reason::ALL {
        assert_eq!(Reason::from_code(reason.as_str()), Some(*reason));
    }
    assert_eq!(Reason::from_code("OfNewerOperator"), None);
}

#[test]
fn a_panic_is_reported_in_every_phase_of_every_kind() {
    for kind in Kind::ALL {
        for recorded in phases() {
            let decision = Decision::<Step>::panicked(kind, recorded);
            assert_eq!(decision.status().reason(), Reason::ReconcilePanicked);
            assert!(kind.table().allows(recorded, decision.status().phase()));
            assert_ne!(decision.status().phase(), Phase::Ready);
        }
    }
}

#[test]
fn an_override_without_effect_is_reported_only_while_its_guard_holds() {
    for_all(|[is_override, is_held]| {
        let mut case = Case::released(State::Well);
        let guards: &[Reason] = if is_override {
            &[Reason::DowngradeRefused]
        } else {
            &[]
        };
        case.seen
            .admission
            .ignored
            .extend(Ignored::advice(["one", "two"], text()).map(|it| it.while_held_by(guards)));
        if is_held {
            case.seen.admission.outcome = kept(rivven_fsm::status::Reason::DowngradeRefused);
        }
        assert_eq!(
            says(&case.decide(), "one, two need"),
            is_held || !is_override
        );
    });
}

#[test]
fn a_long_error_is_cut_only_if_the_message_has_no_room_for_it() {
    for length in [2_000, 9_000] {
        let mut case = Case::released(State::Well);
        case.seen.recovery.rebuild.unreadable_node = Some("x".repeat(length));
        case.seen.recovery.incomplete_restore = Some("y".repeat(length / 4));
        let decision = case.decide();
        let message = decision.status().message();
        assert!(message.len() < 4096);
        assert_eq!(message.contains('…'), length > 4096);
    }
}

#[test]
fn a_condition_that_reports_a_problem_leaves_out_the_good_news() {
    let mut case = Case::released(State::Well);
    case.seen.security.certificate = Some(rivven_fsm::cluster::Certificate::default());
    case.seen.security.served.get_or_insert_default().problem = Some(text());
    assert_eq!(
        case.decide()
            .status()
            .condition(ConditionType::CertificateValid)
            .unwrap()
            .message,
        text()
    );
}

#[test]
fn deletions_get_an_event_and_routine_steps_do_not() {
    let (name, uid) = (text, text);
    for (deletion, routine) in [
        (
            topic::Step::DeleteTopic.policy(),
            topic::Step::Grow { partitions: 1 }.policy(),
        ),
        (
            Step::DeleteStatefulSet { uid: uid() }.policy(),
            Step::RecordCanary(rivven_fsm::cluster::canary::State::default()).policy(),
        ),
        (
            Step::Job(JobStep::DeleteJob {
                job: name(),
                uid: uid(),
            })
            .policy(),
            rivven_fsm::backup::Step::AuthorizePod {
                pod: name(),
                uid: uid(),
            }
            .policy(),
        ),
    ] {
        assert!(
            deletion.reports_success && !routine.reports_success,
            "{deletion:?}"
        );
    }
}

#[test]
fn only_the_back_off_of_external_access_lets_polls_go_on_and_none_becomes_a_busy_loop() {
    for_all(|[is_external, is_poll]| {
        let step = Step::Apply(if is_external {
            Object::Ingress
        } else {
            Object::ConfigMap
        });
        let (backoff, requeue) = (Duration::from_mins(1), Duration::from_secs(is_poll.into()));
        let expected = if is_external && is_poll {
            requeue
        } else {
            backoff
        };
        assert_eq!(step.policy().retry_after(backoff, Some(requeue)), expected);
    });
}

#[test]
fn a_setting_that_the_broker_ignores_and_forgets_changes_no_topic() {
    for brokers in [1, 3] {
        let mut seen = a_topic(|it| it.cluster = ready_cluster(brokers));
        seen.requested
            .config
            .insert("compression.type".to_owned(), text());
        assert_eq!(decide(&seen, now()).steps().is_empty(), brokers == 1);
    }
}

#[test]
fn a_condition_gets_a_warning_event_unless_correct_use_causes_it_too() {
    for_all(|[awaits_first_backup]| {
        let mut case = Case::released(State::Well);
        let rebuild = &mut case.seen.recovery.rebuild;
        (rebuild.backup_problem, rebuild.awaits_backup) = (Some(text()), awaits_first_backup);
        let decision = case.decide();
        let with_event = decision.status().conditions_with_event();
        let kinds: Vec<_> = with_event.map(|it| it.kind).collect();
        let expected = (!awaits_first_backup).then_some(ConditionType::RebuildPossible);
        assert_eq!(kinds, Vec::from_iter(expected));
    });
}
