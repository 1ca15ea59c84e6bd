//! When a rollback is possible, what it takes along, and when its halt ends.

use chrono::TimeDelta;
use rivven_fsm::change::image_check::ImageCheck;
use rivven_fsm::change::pod_check::DryRun;
use rivven_fsm::change::{Generation, PodOptions};
use rivven_fsm::facts::{Admission, Answer, Container};

use super::case::{Case, FAILED};
use crate::common::decide::decide;
use crate::common::edit::pod_mut;
use crate::common::values::{text, waiting};
use crate::common::{State, cluster, combinations, now};
use crate::sequences::connect::a_connect;
use crate::sequences::worker_settings::{PodSettings, Record};
use crate::sequences::workers::deployed;

#[test]
fn a_rollback_has_only_the_ways_in_that_both_specs_have() {
    for flags @ [had_ingress, has_ingress, was_external, is_external] in combinations() {
        let mut case = Case::edited(|it| {
            it.network.has_ingress = has_ingress;
            it.network.has_external_access = is_external;
        });
        case.last_good().network.has_ingress = had_ingress;
        case.last_good().network.has_external_access = was_external;
        case.halt();
        let network = case.in_force().network;
        assert_eq!(network.has_ingress, had_ingress && has_ingress, "{flags:?}");
        assert_eq!(
            network.has_external_access,
            was_external && is_external,
            "{flags:?}"
        );
    }
}

#[test]
fn a_rollback_keeps_new_logins_only_if_the_earlier_pod_can_check_them() {
    for obstacles @ [lacks_proxy, is_old, by_certificate] in combinations() {
        let mut case =
            Case::edited(|it| it.logins.get_or_insert_default().by_certificate = by_certificate);
        case.last_good()
            .options
            .proxy_image
            .take_if(|_| lacks_proxy);
        if is_old {
            case.last_good().options.generation = Generation::FIRST;
        }
        case.halt();
        assert_eq!(
            case.in_force().logins.is_none(),
            obstacles.contains(&true),
            "{obstacles:?}"
        );
    }
}

#[test]
fn no_rollback_shows_aborted_records_that_are_hidden_now() {
    for flags @ [has_aborted, has_proxy, lacked_proxy, was_old] in combinations() {
        let mut case = Case::edited(|_| {});
        case.facts.has_aborted_records = has_aborted;
        case.accepted().options.proxy_image.take_if(|_| !has_proxy);
        case.last_good()
            .options
            .proxy_image
            .take_if(|_| lacked_proxy);
        if was_old {
            case.last_good().options.generation = Generation::FIRST;
        }
        let would_show = has_aborted && has_proxy && (lacked_proxy || was_old);
        assert_eq!(case.choice().can_roll_back, !would_show, "{flags:?}");
    }
}

#[test]
fn a_deleted_secret_ends_a_rollback_only_when_that_is_due_or_its_pod_fails() {
    for flags @ [is_rolled_back, backs_off, is_late, lacks_secret, has_served] in combinations() {
        let mut case = Case::edited(|_| {});
        case.lacks_reference = lacks_secret;
        case.facts.start.has_served = has_served;
        case.keep_waiting(if backs_off {
            "CreateContainerConfigError"
        } else {
            "ContainerCreating"
        });
        case.facts.now += TimeDelta::hours(is_late.into());
        if is_rolled_back {
            case.halt();
        }
        let is_due = is_late || (is_rolled_back && backs_off);
        let has_failed_too = is_rolled_back && is_late && !has_served;
        let is_given_up = (lacks_secret && is_due) || has_failed_too;
        assert_eq!(case.choice().can_roll_back, !is_given_up, "{flags:?}");
    }
}

#[test]
fn a_revert_waits_for_no_check_and_is_held_back_only_if_its_pod_is_refused() {
    for (answer, is_accepted) in [
        (DryRun::Passed, true),
        (DryRun::Failed(text()), true),
        (DryRun::Refused(text()), false),
    ] {
        let mut case = Case::edited(|_| {});
        case.world.spec.pod = case.last_good().pod;
        case.job = ImageCheck::Pending;
        case.dry_run = Box::new(move |_| answer.clone());
        assert_eq!(case.choice().admission == Admission::Accepted, is_accepted);
    }
}

#[test]
fn a_halt_is_called_that_of_an_earlier_edit_only_after_another_edit() {
    for is_edited_again in [false, true] {
        let mut case = Case::edited(|_| {});
        case.halt();
        if is_edited_again {
            case.name_missing_secret();
        }
        let notes = case.choice().notes;
        assert_eq!(
            notes.iter().any(|it| it.text().contains("an earlier edit")),
            is_edited_again
        );
    }
}

#[test]
fn a_halt_ends_once_a_new_version_has_started_whichever_spec_still_names_it() {
    for flags @ [is_upgrade, has_started, is_of_halt, is_still_requested] in combinations() {
        let version = if is_upgrade { "0.6.0" } else { "0.5.0" };
        let mut case = Case::edited(|it| version.clone_into(&mut it.candidate.requested.version));
        case.halt();
        case.keep_waiting("ContainerCreating");
        case.pod().restarts = has_started.into();
        if is_of_halt {
            FAILED.clone_into(&mut case.pod().revision);
        }
        if is_still_requested {
            *case.accepted() = case.last_good().clone();
        } else {
            case.world.spec = case.last_good().clone();
            case.name_missing_secret();
        }
        assert_eq!(
            case.choice().halt.is_none(),
            is_upgrade && has_started && is_of_halt,
            "{flags:?}"
        );
    }
}

#[test]
fn an_upgrade_can_be_taken_back_only_without_any_sign_that_a_newer_version_has_run() {
    for flags @ [reports_newer, is_of_halt, has_started] in combinations() {
        let mut case = Case::serving();
        case.halt();
        "0.6.0".clone_into(&mut case.world.requested().version);
        if let Answer::Reported { version, .. } = &mut case.world.objects.brokers[0].answer
            && reports_newer
        {
            "0.6.0".clone_into(version);
        }
        if is_of_halt {
            FAILED.clone_into(&mut case.pod().revision);
        }
        if !has_started {
            case.keep_waiting("ImagePullBackOff");
        }
        let may_have_run = reports_newer || (is_of_halt && has_started);
        assert_eq!(
            case.next_history().upgrade_from.is_none(),
            may_have_run,
            "{flags:?}"
        );
    }
}

#[test]
fn workers_without_a_pod_are_rolled_back_after_five_minutes_if_it_is_refused() {
    let settings = |number| PodSettings {
        number,
        is_refused: false,
        cannot_start: false,
        options: PodOptions::default(),
    };
    for is_refused in [false, true] {
        let observed = a_connect(|o| {
            o.spec.workers[0].pods.clear();
            o.spec.workers[0].deployment.as_mut().unwrap().refused = is_refused.then(text);
        });
        let mut record = Record {
            last_good: settings(0),
            attempt: None,
        };
        for seconds in [0, 1, 299, 300, 301] {
            let at = now() + TimeDelta::seconds(seconds);
            let (_, chosen, _) = record.choose(&settings(1), false, at);
            record.attempt = chosen.outcome(deployed(&observed), false, at).attempt;
            let (in_force, ..) = record.choose(&settings(1), false, at);
            assert_eq!(
                in_force == record.last_good,
                is_refused && seconds >= 300,
                "{seconds}"
            );
        }
    }
}

#[test]
fn a_rollback_is_due_at_the_third_crash_and_not_while_the_container_runs() {
    for (container, has_exited) in [
        (Container::Running, false),
        (waiting("ContainersNotReady"), false),
        (waiting("CrashLoopBackOff"), true),
        (Container::Terminated, true),
    ] {
        for restarts in 0..4 {
            let mut case = Case::edited(|_| {});
            // The choice notices this only when the rollback is due.
            case.lacks_reference = true;
            case.pod().ready = false;
            case.pod().container = container.clone();
            case.pod().restarts = restarts;
            let is_due = !case.choice().can_roll_back;
            assert_eq!(
                is_due,
                has_exited && restarts >= 2,
                "{container:?} {restarts}"
            );
        }
    }
}

#[test]
fn a_broker_that_still_recovers_at_its_deadline_causes_no_busy_loop() {
    let requeue = |millis| {
        let mut observed = cluster(&[State::Starting]);
        observed.objects.stateful_set.as_mut().unwrap().last_good = true;
        let pod = pod_mut(&mut observed, 0);
        pod.container = Container::Running;
        pod.created = now() - TimeDelta::milliseconds(millis);
        pod.ready_changed = Some(now());
        decide(&observed, now()).requeue().map(|it| it.as_millis())
    };
    assert_eq!(requeue(299_900), Some(100), "no watch reports the deadline");
    assert_ne!(requeue(300_000), Some(0));
}
