//! What a cluster reports and polls while it is paused, stopped, refused or unreachable.

use chrono::TimeDelta;
use rivven_fsm::Phase;
use rivven_fsm::cluster::canary::{Canary, Probe, Topic};
use rivven_fsm::cluster::plan::objects;
use rivven_fsm::cluster::plan::storage::Mounts;
use rivven_fsm::cluster::successor::NextPod;
use rivven_fsm::cluster::{
    Certificate, Deletion, GuardedDisk, LiveBudget, Object, ReclaimPolicy, Step, Trimmer,
};
use rivven_fsm::facts::{Admission, Presence};
use rivven_fsm::status::{Cause, ConditionType, Reason, Reason as Refusal};

use super::{Case, for_all, reports, says};
use crate::common::decide::Foreground;
use crate::common::edit::{claim_mut, pod_mut, set_mut};
use crate::common::situations::kept;
use crate::common::values::text;
use crate::common::{State, now, pod};

#[test]
fn a_refusal_is_polled_exactly_if_no_watch_reports_its_end() {
    for (reason, is_polled) in [
        (Refusal::InvalidSpec, false),
        (Refusal::DowngradeRefused, false),
        (Refusal::PrerequisiteMissing, true),
        (Refusal::CheckingImage, true),
        (Refusal::CertificateInvalid, true),
    ] {
        for_all(|[is_stopped, is_first]| {
            let mut case = Case::released(if is_stopped {
                State::Absent
            } else {
                State::Well
            });
            (case.seen.spec.stopped, case.seen.admission.outcome) = (is_stopped, kept(reason));
            set_mut(&mut case.seen).replicas = (!is_stopped).into();
            if is_first {
                case.seen.admission.outcome = Admission::Refused(vec![Cause::new(reason, text())]);
            }
            assert_eq!(case.decide().requeue().is_some(), is_polled, "{reason}");
        });
    }
}

#[test]
fn a_paused_cluster_is_ready_while_its_broker_runs_and_says_what_the_pause_holds_back() {
    for_all(|[runs, has_set, has_edit, has_served]| {
        let mut case = Case::released(if runs { State::Well } else { State::Absent });
        case.seen.spec.paused = true;
        case.seen.meta.last_phase = Some(if has_served {
            Phase::Ready
        } else {
            Phase::Provisioning
        });
        set_mut(&mut case.seen).replicas = runs.into();
        case.seen.objects.stateful_set.take_if(|_| !has_set);
        case.seen.spec.storage_bytes += u64::from(has_edit);
        let decision = case.decide();
        assert_eq!(decision.status().phase() == Phase::Ready, runs && has_set);
        assert_eq!(
            says(&decision, "changes are not applied"),
            runs && has_set && has_edit
        );
        assert_eq!(
            says(&decision, "no broker runs"),
            !runs && (has_set || has_served)
        );
    });
}

#[test]
fn an_expired_certificate_is_an_outage_unless_the_broker_has_another_fault() {
    for state in [State::Well, State::Silent, State::CrashLoop] {
        for_all(|[has_expired, pod_has_expired, is_next_refused]| {
            let mut case = Case::released(state);
            set_mut(&mut case.seen).last_good = false;
            case.seen.security.certificate = Some(Certificate {
                awaited: None,
                ends_soon: true,
            });
            case.seen.security.served.get_or_insert_default().expires =
                Some(now() + TimeDelta::days(if has_expired { -1 } else { 1 }));
            case.seen
                .security
                .tls
                .expired_pods
                .extend(pod_has_expired.then(text));
            if is_next_refused {
                case.seen.admission.outcome = kept(Refusal::CertificateNotTrusted);
            }
            let (decision, is_over) = (case.decide(), has_expired || pod_has_expired);
            assert_eq!(
                says(&decision, "new clients cannot connect"),
                is_over && state != State::CrashLoop
            );
            assert_eq!(
                says(&decision, "UTC; renew it"),
                is_over || !is_next_refused
            );
            assert!(!says(&decision, "within two weeks"), "the date says more");
        });
    }
}

#[test]
fn the_first_fault_is_reported_unless_it_is_only_a_slow_start() {
    let faults = [
        (State::Starting, Reason::BrokerNotBack),
        (State::CrashLoop, Reason::CrashLoop),
        (State::ImagePull, Reason::ImagePullFailed),
    ];
    for (first, second) in (0..9).map(|n| (faults[n % 3], faults[n / 3])) {
        let mut case = Case::of(&[first.0, second.0, State::Well]);
        (0..2).for_each(|n| pod_mut(&mut case.seen, n).created -= TimeDelta::hours(1));
        let expected = if first.0 == State::Starting {
            second
        } else {
            first
        };
        assert_eq!(case.decide().status().reason(), expected.1);
    }
}

#[test]
fn a_starting_broker_counts_as_failed_only_after_it_has_served_and_is_left_to_the_watch() {
    for_all(|[has_served, is_silent]| {
        let mut case = Case::released(if is_silent {
            State::Silent
        } else {
            State::Starting
        });
        set_mut(&mut case.seen).last_good = false;
        case.seen.meta.last_phase = Some(if has_served {
            Phase::Ready
        } else {
            Phase::Provisioning
        });
        let decision = case.decide();
        assert_eq!(
            decision.status().reason() == Reason::BrokerNotReady,
            has_served && !is_silent
        );
        assert_eq!(decision.requeue().is_some(), is_silent);
    });
}

#[test]
fn a_silent_broker_restarts_only_alone_on_request_and_with_its_checked_edit() {
    for_all(
        |[
            is_asked,
            is_urgent,
            changes_version,
            is_checking,
            has_other,
            wants_other,
            grows,
        ]| {
            let mut case = Case::released(if is_asked {
                State::Silent
            } else {
                State::Unasked
            });
            pod_mut(&mut case.seen, 0).restart_asked = true;
            case.seen
                .rollout
                .urgent_restarts
                .extend(is_urgent.then_some(0));
            case.seen.rollout.changes_version = changes_version;
            set_mut(&mut case.seen).replicas += u32::from(has_other);
            case.seen.spec.replicas += u32::from(wants_other);
            case.seen.spec.storage_bytes += u64::from(grows);
            if is_checking {
                case.seen.admission.outcome = kept(Refusal::CheckingPod);
            }
            let decision = case.decide();
            let restarts = is_asked
                && is_urgent
                && !(changes_version || is_checking || has_other || wants_other);
            assert_eq!(decision.foreground().any(Step::is_disruptive), restarts);
        },
    );
}

#[test]
fn only_a_known_error_of_a_serving_broker_closes_the_budget() {
    for_all(|[serves, has_error, are_events_unreadable]| {
        let mut case = Case::released(if serves { State::Well } else { State::Starting });
        let report = case.seen.storage.expansions.entry(0).or_default();
        (report.node_error, report.unreadable_events) =
            (has_error.then(text), are_events_unreadable.then(text));
        assert_eq!(Mounts::of(&case.seen).close_budget(), serves && has_error);
    });
}

#[test]
fn a_budget_protects_no_mount_whose_broker_could_lose_records() {
    for_all(|[is_refused, is_guarded]| {
        let mut observed = Case::released(State::Well).seen;
        observed.storage.expansions.entry(0).or_default().node_error = Some(text());
        observed.storage.disk = is_guarded.then(GuardedDisk::default);
        // Only the probe shows the refusal, which is not recorded yet.
        observed.recovery.canary.probe = Some(Probe {
            container: text(),
            started_at: now(),
            topic: Topic::Found,
            refusal: is_refused.then(text),
        });
        let is_protected = is_guarded || !is_refused;
        assert_eq!(Mounts::of(&observed).close_budget(), is_protected);
        let closed = LiveBudget {
            is_closed: true,
            blocks_drains: false,
        };
        assert_eq!(closed.is_bypassed(&observed, 0), is_protected);
    });
}

#[test]
fn a_next_pod_that_cannot_start_holds_only_a_stop_after_which_the_broker_should_return() {
    for_all(|[is_stopped, is_deleted, grows]| {
        let mut case = Case::released(State::Well);
        pod_mut(&mut case.seen, 0).held = Some(text());
        case.seen.spec.stopped = is_stopped;
        case.seen.deletion = is_deleted.then(|| Deletion {
            requested_at: now(),
            reclaim: ReclaimPolicy::Retain,
        });
        case.seen.spec.storage_bytes += u64::from(grows);
        let (decision, is_held) = (case.decide(), grows && !is_stopped && !is_deleted);
        assert_eq!(
            decision
                .foreground()
                .any(|it| NextPod::is_needed(&case.seen, it)),
            is_held
        );
        assert_eq!(reports(&decision, Reason::EvictionHeld), is_held);
    });
}

#[test]
fn only_the_replacement_of_the_stateful_set_is_no_fault_while_an_object_is_deleted() {
    for_all(|[is_set, is_expansion]| {
        let mut case = Case::released(State::Well);
        let phase = if is_expansion {
            Phase::Scaling
        } else {
            Phase::Upgrading
        };
        case.seen.meta.last_phase = Some(phase);
        set_mut(&mut case.seen).deleting = is_set;
        case.seen.objects.compared = vec![(
            if is_set {
                Object::StatefulSet
            } else {
                Object::ConfigMap
            },
            Presence::Deleting,
        )];
        assert_eq!(
            case.decide().status().phase(),
            if is_set { phase } else { Phase::Degraded }
        );
    });
}

#[test]
fn a_claim_is_marked_exactly_while_its_volume_may_have_aborted_records() {
    for_all(|[is_marked, has_transactions, has_ranges]| {
        let mut case = Case::released(State::Well);
        case.seen.sidecars.has_aborted_records = is_marked;
        let proxy = case.seen.sidecars.proxy.get_or_insert_default();
        proxy.has_transactions = has_transactions;
        proxy.aborted.get_or_insert_default().count = has_ranges.into();
        let mark = match case.decide().steps() {
            [Step::RecordAborted { has_aborted, .. }] => *has_aborted,
            _ => is_marked,
        };
        assert_eq!(mark, has_transactions || has_ranges);
    });
}

#[test]
fn the_volume_of_another_cluster_is_a_loss_only_for_a_cluster_that_has_had_its_own() {
    for_all(|[has_had_own, is_of_another]| {
        let mut case = Case::released(State::Well);
        case.seen.recovery.canary.recorded.created = has_had_own;
        case.seen.recovery.canary.other_topic = is_of_another.then(|| "other-canary".to_owned());
        case.seen.recovery.canary.probe = Some(Probe {
            container: text(),
            started_at: now(),
            topic: Topic::Missing,
            refusal: None,
        });
        let decision = case.decide();
        assert_eq!(reports(&decision, Reason::RecordsGone), has_had_own);
        assert_eq!(
            says(&decision, "other-canary"),
            has_had_own && is_of_another
        );
        assert_eq!(
            case.seen.recovery.canary.state().accepted_at.is_some(),
            is_of_another && !has_had_own
        );
    });
}

#[test]
fn the_canary_of_an_earlier_cluster_is_recorded_just_before_its_volume_is_adopted() {
    for_all(|[adopts]| {
        let mut case = Case::released(State::Absent);
        (case.seen.objects.stateful_set, case.seen.spec.adopt_volumes) = (None, adopts);
        claim_mut(&mut case.seen, 0).ours = false;
        case.seen.recovery.canary.inheritable = Some(text());
        let decision = case.decide();
        let first = decision.foreground().next();
        assert_eq!(
            matches!(first, Some(Step::RecordCanary(it)) if it.created && it.inherited_from.is_some()),
            adopts
        );
    });
}

#[test]
fn refused_writes_also_name_the_change_that_may_end_them() {
    for_all(|[grows]| {
        let mut case = Case::released(State::Well);
        case.seen.storage.disk.get_or_insert_default().is_full = true;
        case.seen.spec.storage_bytes <<= u32::from(grows);
        let decision = case.decide();
        assert_eq!(says(&decision, "to 2Gi"), grows);
        assert!(
            decision
                .findings()
                .iter()
                .all(|it| !it.text().contains("broker ready"))
        );
        assert_eq!(
            decision
                .status()
                .condition(ConditionType::Progressing)
                .unwrap()
                .status,
            grows.into()
        );
    });
}

#[test]
fn brokers_start_without_a_refused_object_only_if_that_opens_them_to_nobody() {
    for object in Object::ALL {
        for is_unused_policy in [false, true] {
            let is_budget = object == Object::PodDisruptionBudget;
            let is_harmless = is_budget || object == Object::NetworkPolicy && is_unused_policy;
            assert_eq!(
                objects::is_optional(object, is_unused_policy),
                is_harmless,
                "{object:?}"
            );
            if !is_harmless {
                continue;
            }
            let mut case = Case::released(State::Absent);
            case.seen.objects.stateful_set = None;
            case.seen.objects.compared = vec![
                (object, Presence::Refused { why: text() }),
                (Object::StatefulSet, Presence::Missing),
            ];
            let decision = case.decide();
            assert_eq!(decision.steps(), [Step::Apply(Object::StatefulSet)]);
            assert_eq!(reports(&decision, Reason::BudgetRefused), is_budget);
        }
    }
}

#[test]
fn a_trimmer_that_has_not_started_is_reported_from_the_end_of_its_time_on() {
    for (seconds, is_reported) in [(119, false), (120, true)] {
        let mut case = Case::released(State::Well);
        let mut trimmer = pod(0, "", false);
        trimmer.created = now() - TimeDelta::seconds(seconds);
        case.seen.sidecars.trimmer = Some(Trimmer::Container(Box::new(trimmer)));
        assert_eq!(reports(&case.decide(), Reason::WalNotTrimmed), is_reported);
    }
}

#[test]
fn no_restart_is_planned_while_the_revision_of_a_new_stateful_set_is_unknown() {
    let mut case = Case::released(State::OutdatedWell);
    assert_eq!(case.decide().status().plan().len(), 1);
    case.seen.objects.stateful_set = None;
    case.seen.objects.compared = vec![(Object::StatefulSet, Presence::Missing)];
    assert_eq!(case.decide().status().plan(), []);
}

#[test]
fn no_expansion_is_planned_during_a_deletion_or_without_a_stateful_set() {
    for_all(|[is_deleted, has_set]| {
        let mut case = Case::released(State::Well);
        case.seen.spec.storage_bytes *= 2;
        case.seen.deletion = is_deleted.then(|| Deletion {
            requested_at: now(),
            reclaim: ReclaimPolicy::Retain,
        });
        if !has_set {
            case.seen.objects.stateful_set = None;
            case.seen.objects.compared = vec![(Object::StatefulSet, Presence::Missing)];
        }
        let is_planned = !case.decide().status().plan().is_empty();
        assert_eq!(is_planned, has_set && !is_deleted);
    });
}

#[test]
fn a_recovery_ends_with_the_first_probe_that_gets_an_answer() {
    for (topic, is_recovering) in [
        (Topic::Unknown { why: text() }, true),
        (Topic::Found, false),
        (Topic::Missing, false),
        (Topic::Deleted, false),
    ] {
        let mut canary = Canary::default();
        canary.recorded.is_recovering = true;
        canary.probe = Some(Probe {
            container: text(),
            started_at: now(),
            topic,
            refusal: None,
        });
        assert_eq!(canary.state().is_recovering, is_recovering, "{canary:?}");
    }
}

#[test]
fn foreign_scaling_is_undone_and_announces_no_outage() {
    let mut case = Case::released(State::Well);
    case.seen.recovery.canary.recorded.created = true;
    set_mut(&mut case.seen).replicas = 3;
    let decision = case.decide();
    let undoes = |step: &Step| matches!(step, Step::Scale { replicas: 1, .. });
    assert!(decision.foreground().any(undoes));
    let mut findings = decision.findings().iter();
    let warning = findings.find(|it| it.reason() == Reason::BrokerCannotCluster);
    assert!(!warning.unwrap().ends_in_outage());
}

#[test]
fn a_new_broker_without_a_stateful_set_serves_only_on_the_clusters_own_claim() {
    for (is_own, reason) in [(true, Reason::AsWanted), (false, Reason::NameCollision)] {
        let mut case = Case::released(State::Well);
        case.seen.meta.last_phase = Some(Phase::Provisioning);
        case.seen.objects.stateful_set = None;
        claim_mut(&mut case.seen, 0).ours = is_own;
        let decision = case.decide();
        let serving = decision.status().condition(ConditionType::Serving).unwrap();
        assert_eq!((serving.status, serving.reason), (is_own.into(), reason));
    }
}
