//! When a broker restarts, for the combinations of causes that no golden trace has.

use std::time::Duration;

use chrono::TimeDelta;
use rivven_fsm::cluster::Step;
use rivven_fsm::cluster::canary::{Probe, Topic};
use rivven_fsm::facts::{Answer, Container};
use rivven_fsm::status::Reason;

use super::{Case, for_all, says};
use crate::common::decide::Foreground;
use crate::common::edit::{pod_mut, set_mut};
use crate::common::situations::{nightly, on};
use crate::common::values::text;
use crate::common::{OLD, State, electing, now};
use crate::sequences::cluster::{CRASH, Cluster, RELEASED};
use crate::sequences::run::Run;
use crate::sequences::world::{SETTLE, rounds};

impl Case {
    fn restarted_broker(&self) -> Option<u32> {
        self.decide().foreground().find_map(|step| match step {
            Step::RestartPod { ordinal, .. } => Some(*ordinal),
            _ => None,
        })
    }

    fn probe_canary(&mut self, is_write_refused: bool) {
        self.seen.recovery.canary.recorded.created = true;
        self.seen.recovery.canary.probe = Some(Probe {
            container: text(),
            started_at: now(),
            topic: Topic::Found,
            refusal: is_write_refused.then(text),
        });
    }
}

#[test]
fn a_pod_is_replaced_after_an_io_error_unless_that_cannot_help() {
    for_all(|[has_error, is_full, is_paused, is_replacement]| {
        let mut case = Case::released(State::Well);
        (case.seen.spec.windows, case.seen.spec.paused) = (vec![nightly(now(), 5)], is_paused);
        let disk = case.seen.storage.disk.get_or_insert_default();
        (disk.io_error, disk.is_full) = (has_error.then(text), is_full);
        case.seen.recovery.canary.recorded.replaced_pod = is_replacement.then(text);
        let is_due = has_error && !is_full && !is_paused && !is_replacement;
        assert_eq!(case.restarted_broker().is_some(), is_due);
        assert_eq!(!case.decide().status().plan().is_empty(), is_due);
    });
}

#[test]
fn a_failed_write_skips_the_window_whether_the_proxy_or_the_canary_reports_it() {
    for_all(|[has_error, is_write_refused]| {
        let mut case = Case::released(State::OutdatedWell);
        case.seen.spec.windows = vec![nightly(now(), 5)];
        let disk = case.seen.storage.disk.get_or_insert_default();
        // A full disk keeps the pod from being replaced for the error itself.
        (disk.io_error, disk.is_full) = (has_error.then(text), true);
        case.probe_canary(is_write_refused);
        assert_eq!(
            case.restarted_broker().is_some(),
            has_error || is_write_refused
        );
    });
}

#[test]
fn a_replacement_is_forgotten_after_ten_minutes_without_a_fault() {
    for_all(|[is_recent, is_silent, has_error, is_write_refused]| {
        let mut case = Case::released(if is_silent {
            State::Silent
        } else {
            State::Well
        });
        let ready_for = TimeDelta::minutes(10) - TimeDelta::seconds(is_recent.into());
        pod_mut(&mut case.seen, 0).ready_changed = Some(now() - ready_for);
        case.seen.storage.disk.get_or_insert_default().io_error = has_error.then(text);
        case.probe_canary(is_write_refused);
        case.seen.recovery.canary.recorded.replaced_pod = Some(text());
        let forgets =
            |step: &Step| matches!(step, Step::RecordCanary(it) if it.replaced_pod.is_none());
        assert_eq!(
            case.decide().foreground().any(forgets),
            !(is_recent || is_silent || has_error || is_write_refused)
        );
    });
}

#[test]
fn a_broker_frees_its_disk_from_its_twentieth_hour_on() {
    for_all(|[is_younger]| {
        let mut case = Case::released(State::Well);
        case.seen.spec.windows = vec![nightly(now(), 0)];
        case.seen.spec.windows[0].frees_disk = true;
        let age = TimeDelta::hours(20) - TimeDelta::seconds(is_younger.into());
        pod_mut(&mut case.seen, 0).created = now() - age;
        assert_eq!(case.restarted_broker().is_some(), !is_younger);
    });
}

#[test]
fn a_broker_hands_over_early_only_if_nothing_but_the_readiness_of_another_is_late() {
    for_all(|[is_unhealthy, must_settle, is_window_closed]| {
        let mut case = Case::of(&[State::OutdatedWell, State::Well, State::Well]);
        let seen = &mut case.seen;
        seen.membership.partitions = on(&[&[0, 1, 2]]);
        pod_mut(seen, 1).ready = false;
        if is_unhealthy {
            seen.brokers[1].answer = electing();
        }
        seen.spec.min_ready = Duration::from_secs(must_settle.into());
        seen.spec
            .windows
            .extend(is_window_closed.then(|| nightly(now(), 5)));
        let elects = |step: &Step| matches!(step, Step::ElectLeaders { .. });
        assert_eq!(
            case.decide().foreground().any(elects),
            !(is_unhealthy || must_settle || is_window_closed)
        );
    });
}

#[test]
fn a_held_mount_ends_the_rollout_but_not_the_restart_of_another_broker_with_now() {
    for_all(|[is_urgent]| {
        let mut case = Case::of(&[State::OutdatedWell, State::OutdatedWell, State::Well]);
        case.seen
            .storage
            .expansions
            .entry(1)
            .or_default()
            .node_error = Some(text());
        case.seen
            .rollout
            .urgent_restarts
            .extend(is_urgent.then_some(0));
        assert_eq!(case.restarted_broker(), is_urgent.then_some(0));
    });
}

#[test]
fn no_serving_broker_restarts_while_a_voter_that_is_being_removed_is_silent() {
    for_all(|[is_silent]| {
        let mut case = Case::of(&[State::Well; 4]);
        OLD.clone_into(&mut pod_mut(&mut case.seen, 0).revision);
        case.seen.spec.replicas = 3;
        case.seen.brokers.swap(2, 3);
        (case.seen.brokers[2].ordinal, case.seen.brokers[3].ordinal) = (2, 3);
        if is_silent {
            case.seen.brokers[3].answer = Answer::Missing { why: text() };
        }
        assert_eq!(case.restarted_broker(), (!is_silent).then_some(0));
    });
}

#[test]
fn the_rollback_is_announced_only_while_the_new_pod_of_the_only_broker_fails() {
    let run = Run::<Cluster>::after(&[RELEASED, SETTLE, CRASH, rounds(2)]);
    let unverified = run.world.objects.rollout.unverified;
    for_all(
        |[is_old, is_ready, is_stopping, has_no_fault, grows, shrinks]| {
            let mut case = Case::released(State::Starting);
            case.seen.rollout.unverified.clone_from(&unverified);
            case.seen.spec.replicas += u32::from(grows);
            set_mut(&mut case.seen).replicas += u32::from(shrinks);
            let pod = pod_mut(&mut case.seen, 0);
            (pod.ready, pod.terminating) = (is_ready, is_stopping);
            (pod.container, pod.restarts) = (Container::Running, (!has_no_fault).into());
            if is_old {
                OLD.clone_into(&mut pod.revision);
            }
            assert_eq!(
                says(&case.decide(), "the operator rolls back"),
                !(is_old || is_ready || is_stopping || has_no_fault || grows || shrinks)
            );
        },
    );
}

#[test]
fn a_halt_names_the_log_of_a_pod_only_if_no_rollback_deletes_that_pod() {
    for_all(|[is_single]| {
        let case = if is_single {
            Case::released(State::CrashLoop)
        } else {
            Case::of(&[State::CrashLoop, State::OutdatedWell, State::OutdatedWell])
        };
        let decision = case.decide();
        let halt = decision.foreground().find_map(|step| match step {
            Step::HaltRollout { message, .. } => Some(message),
            _ => None,
        });
        assert_eq!(halt.map(|it| it.contains("kubectl logs")), Some(!is_single));
    });
}

#[test]
fn a_closed_window_wakes_the_operator_when_it_opens() {
    let mut case = Case::released(State::OutdatedWell);
    case.seen.spec.windows = vec![nightly(now(), 5)];
    let decision = case.decide();
    assert_eq!(decision.status().reason(), Reason::OutsideMaintenanceWindow);
    assert_eq!(decision.requeue(), Some(Duration::from_hours(5)));
}
