//! What a connect does and reports about its workers, its topics and its replication slots.

use chrono::TimeDelta;
use rivven_fsm::Phase;
use rivven_fsm::connect::{
    Answer, Assignment, FIRST_JOB, NewTopic, Runs, Slot, StaleTables, Topics, states,
};
use rivven_fsm::facts::{Container, Presence};
use rivven_fsm::reconcile::ReconcileStep;
use rivven_fsm::status::{Cause, Reason, Reason as Refusal};

use super::{for_all, reports, says};
use crate::common::decide::{Foreground, decide};
use crate::common::now;
use crate::common::values::{exit, text};
use crate::sequences::connect::a_connect;
use crate::sequences::workers::connector;

#[test]
fn a_worker_without_a_report_is_a_fault_unless_it_is_new_or_has_no_health_endpoint() {
    for_all(|[has_endpoint, has_report, is_new, is_change]| {
        let mut observed = a_connect(|it| {
            it.spec.health = has_endpoint;
            it.meta.last_phase = Some(if is_change {
                Phase::Upgrading
            } else {
                Phase::Ready
            });
            if !has_report {
                it.spec.workers[0].answer = Answer::NotAsked;
            }
            for pod in it.spec.workers.iter_mut().flat_map(|it| &mut it.pods) {
                pod.pod.ready_changed = Some(now() - TimeDelta::seconds(30 - i64::from(is_new)));
            }
        });
        observed.warnings.matched_dead_letters = Some("dead letters".to_owned());
        observed.spec.rollout.pending_tls = Some("pending TLS".to_owned());
        let (decision, is_known) = (decide(&observed, now()), has_report || !has_endpoint);
        let waiting = if is_new && is_change {
            Phase::Upgrading
        } else {
            Phase::Degraded
        };
        assert_eq!(
            decision.status().phase(),
            if is_known { Phase::Ready } else { waiting }
        );
        assert_eq!(
            states(&observed)
                .iter()
                .all(|it| it.state.as_str() == "Running"),
            is_known
        );
        assert_eq!(decision.requeue().is_some(), has_endpoint);
        // Mere advice does not distract from a problem.
        assert_eq!(
            [
                says(&decision, "dead letters"),
                says(&decision, "pending TLS")
            ],
            [is_known; 2]
        );
    });
}

#[test]
fn only_an_expired_certificate_is_blamed_for_failing_connectors() {
    for_all(|[has_expired, fails]| {
        let mut observed = a_connect(|_| {});
        if let Answer::Reported(all) = &mut observed.spec.workers[0].answer {
            for report in all.values_mut() {
                report.failing = fails;
            }
        }
        observed
            .spec
            .rollout
            .certificate
            .get_or_insert_default()
            .expires = Some(now() + TimeDelta::days(if has_expired { -1 } else { 1 }));
        let decision = decide(&observed, now());
        assert_eq!(decision.status().phase() == Phase::Degraded, fails);
        assert_eq!(
            decision.status().reason() == Reason::ConnectorFailing,
            fails && !has_expired
        );
        assert_eq!(reports(&decision, Reason::CertificateEnding), !has_expired);
    });
}

#[test]
fn only_an_exit_without_an_error_is_blamed_on_a_source_that_has_ended() {
    for code in 0..3 {
        let observed = a_connect(|it| {
            let pod = &mut it.spec.workers[0].pods[0].pod;
            (pod.ready, pod.container, pod.last_exit) =
                (false, Container::Terminated, Some(exit(code, "", "")));
        });
        assert_eq!(
            says(&decide(&observed, now()), "one of its sources ended"),
            code == 0
        );
    }
}

#[test]
fn a_ban_stops_every_worker_except_the_finished_job_of_a_completed_source() {
    for_all(|[is_job, has_pod, is_completed]| {
        let mut observed = a_connect(|it| it.spec.cluster = rivven_fsm::facts::Cluster::NotAllowed);
        observed.spec.workers.truncate(1);
        observed.spec.workers[0].index = if is_job { FIRST_JOB } else { 0 };
        observed.spec.workers[0].pods.truncate(has_pod.into());
        for connector in &mut observed.spec.requested.connectors {
            connector.completed = is_completed;
        }
        assert_eq!(
            decide(&observed, now()).steps().is_empty(),
            is_job && is_completed && !has_pod
        );
    });
}

#[test]
fn a_topic_is_created_if_missing_or_refused_by_the_broker_but_not_in_the_first_seconds() {
    for_all(|[is_missing, was_refused, is_new, has_drift]| {
        let topic = NewTopic {
            topic: text(),
            partitions: 1,
            replication: 1,
        };
        let mut observed = a_connect(|_| {});
        observed.spec.topics = Topics::Known {
            missing: Vec::from_iter(is_missing.then(|| topic.clone())),
            again: vec![topic],
        };
        let reason = if was_refused {
            Refusal::BrokerRefused
        } else {
            Refusal::InvalidSpec
        };
        observed.spec.requested.connectors[0].refusal = Some(Cause::new(reason, text()));
        if has_drift {
            observed.spec.objects[0].1 = Presence::Drifted;
        }
        observed.created = Some(now() - TimeDelta::seconds(3 - i64::from(is_new)));
        let decision = decide(&observed, now());
        let is_due = is_missing || was_refused && !has_drift;
        assert_eq!(
            decision.foreground().any(|it| it.name() == "CreateTopic"),
            is_due && !is_new
        );
        assert_eq!(
            decision.steps().is_empty(),
            if is_due { is_new } else { !has_drift }
        );
    });
}

#[test]
fn a_connector_that_depends_on_the_secret_of_its_worker_moves_last() {
    let all = ["a", "b", "c"].map(connector);
    for kept in &all {
        let mut it = Assignment::default();
        (it.replicas, it.is_edited, it.kept) = (3, true, [kept.clone()].into());
        it.current = Runs::from([(0, all.clone().into())]);
        assert_eq!(
            it.place(all.iter().map(|id| (id, false)), &it.current, false)
                .runs[&0],
            it.kept
        );
    }
}

#[test]
fn an_unread_slot_is_remembered_until_that_use_of_it_is_confirmed() {
    let slot =
        |location: &str, generation| Slot::new(location.to_owned(), text(), text(), generation);
    for_all(|[is_read, is_confirmed]| {
        let read = [slot("other", 3)]
            .into_iter()
            .chain(is_read.then(|| slot("a", 3)));
        let confirmed = if is_confirmed { "a-1, a-2" } else { "a-1" };
        let record = Slot::record(&[slot("a", 2)], read.collect(), confirmed);
        let expected = (is_read || !is_confirmed).then(|| ("a-2".to_owned(), is_read));
        assert_eq!(record.get(1).map(|it| (it.id(), it.is_read)), expected);
    });
}

#[test]
fn a_newcomer_takes_no_slot_and_another_namespace_stops_no_reader() {
    for_all(|[is_read, is_younger]| {
        let mut own = Slot::new(text(), text(), text(), 1);
        own.is_read = is_read;
        assert!(
            [true, false]
                .iter()
                .all(|shares| Slot::yields(None, *shares, is_younger))
        );
        assert_eq!(Slot::yields(Some(&own), true, is_younger), is_younger);
        assert_eq!(Slot::yields(Some(&own), false, is_younger), !is_read);
    });
}

#[test]
fn stale_tables_are_listed_up_to_a_limit_and_only_a_running_source_clears_them() {
    let mut observed = a_connect(|_| {});
    for count in 0..7 {
        assert!(StaleTables::is_conclusive(count, true));
        assert_eq!(StaleTables::is_conclusive(count, false), count > 0);
        assert_eq!(
            says(&decide(&observed, now()), "status.connectors has more"),
            count > 4
        );
        observed.warnings.stale_tables.add_finding(text());
    }
}
