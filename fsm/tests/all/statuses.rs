//! What the status says when several things are wrong at once.

use chrono::TimeDelta;
use rivven_fsm::facts::{Admission, Pod};
use rivven_fsm::reconcile::Meta;
use rivven_fsm::status::{Cause, ConditionType, Ignored, Reason, Status};
use rivven_fsm::{Phase, backup, cluster, connect};

use crate::common::backups::{a_backup, saved};
use crate::common::values::exit;
use crate::common::{State, now, pod};
use crate::sequences::connect::with_sources;
use crate::sequences::workers::connector;

fn meta() -> Meta {
    Meta {
        namespace: "shop".into(),
        name: "orders".into(),
        now: now(),
        ..Meta::default()
    }
}

/// A cluster with a warning, whose spec is refused with this `text`.
fn refused_cluster(text: &str, losses: &[String]) -> Status {
    let refusal = Cause::new(rivven_fsm::status::Reason::StorageShrinkRefused, text);
    let mut observed = crate::common::cluster(&[State::Well]);
    observed.admission.outcome = Admission::Kept(vec![refusal]);
    observed.recovery.losses = losses.to_vec();
    observed.sidecars.connection_limit = Some("many".to_owned());
    cluster::decide(&observed).status().clone()
}

#[test]
fn a_refusal_is_the_whole_message_so_that_its_action_comes_last() {
    assert_eq!(
        refused_cluster("the error is `a; b, but c`: set it back", &[]).message(),
        "the error is `a; b, but c`: set it back"
    );
}

#[test]
fn a_loss_leads_a_refusal() {
    let status = refused_cluster("too small", &["a minute".to_owned()]);
    assert_eq!(status.reason(), Reason::RecordsLost);
    assert_eq!(
        status.message(),
        "records may be missing, and none expire until you acknowledge that; too small; \
         1 of 1 broker ready; warnings: ConnectionLimitReached; see the condition RecordsLost"
    );
    let stalled = status.condition(ConditionType::Stalled).unwrap();
    assert_eq!(stalled.reason, Reason::StorageShrinkRefused);
}

#[test]
fn an_ignored_setting_is_no_warning_unless_it_is_a_protection() {
    let status = |ignored: Option<Ignored>| {
        let mut observed = crate::common::cluster(&[State::Absent]);
        observed.spec.paused = true;
        observed.meta.ignored = Vec::from_iter(ignored);
        cluster::decide(&observed).status().clone()
    };
    let protection = status(Ignored::protection(["a"], "b"));
    assert!(
        protection.message().contains("warnings: ProtectionOff"),
        "{protection:?}"
    );
    let advice = status(Ignored::advice(["a"], "b"));
    assert_eq!(advice.message(), status(None).message());
    assert!(advice.condition(ConditionType::SettingsApplied).is_some());
}

/// An attempt that began an hour ago, and has ended with this `code` some `minutes` ago.
fn failed_attempt(code: i32, minutes: i64) -> Pod {
    let mut attempt = pod(0, "", false);
    attempt.created = now() - TimeDelta::hours(1);
    attempt.ready_changed = Some(now() - TimeDelta::minutes(minutes));
    attempt.last_exit = Some(exit(code, "Error", &"ä".repeat(5000)));
    attempt
}

/// A broker whose new pod became ready three minutes ago.
fn restarted_broker() -> Pod {
    let mut broker = pod(0, "", true);
    broker.created = now() - TimeDelta::minutes(4);
    broker.ready_changed = Some(now() - TimeDelta::minutes(3));
    broker
}

fn failed_backup(attempt: Pod, observed: &backup::Observation) -> Status {
    let mut observed = observed.clone();
    observed.runs.failed = Some(attempt);
    backup::decide(&observed).status().clone()
}

#[test]
fn a_failing_backup_still_reports_lost_records_however_long_its_error_is() {
    let observed = a_backup(|it| it.archive.protected = vec!["p1".to_owned()]);
    let status = failed_backup(failed_attempt(1, 0), &observed);
    assert_eq!(status.reason(), Reason::BackupFailed);
    assert!(status.message().chars().count() < 4096);
    assert!(status.message().ends_with("rivven.io/confirm-loss=p1"));
    let loss = status.condition(ConditionType::RecordsPresent).unwrap();
    assert_eq!(loss.reason, Reason::RecordsGone);
}

#[test]
fn the_first_run_of_a_backup_has_no_new_gaps() {
    for (recorded, new_gaps) in [(None, 0), (Some(saved(10, 1)), 2)] {
        let observed =
            a_backup(|it| (it.runs.recorded, it.runs.unrecorded) = (recorded, Some(saved(10, 3))));
        assert_eq!(observed.runs.last().unwrap().new_gaps, new_gaps);
    }
}

#[test]
fn the_first_run_after_a_rebuild_has_no_new_gaps() {
    let observed = a_backup(|it| {
        (it.runs.recorded, it.runs.unrecorded) = (Some(saved(10, 1)), Some(saved(10, 3)));
        it.runs.follows_rebuild = true;
    });
    assert_eq!(backup::decide(&observed).status().phase(), Phase::Ready);
}

#[test]
fn a_restart_excuses_only_an_attempt_that_it_can_explain() {
    let mut observed = a_backup(|_| {});
    observed.archive_job.jobs.retries = Some(true);
    observed.archive_job.newest_broker = Some(restarted_broker());
    let phase = |code, minutes| failed_backup(failed_attempt(code, minutes), &observed).phase();
    assert_eq!(phase(1, 4), Phase::Ready);
    assert_eq!(
        phase(1, 30),
        Phase::Degraded,
        "it failed before the restart"
    );
    assert_eq!(
        phase(1, 0),
        Phase::Degraded,
        "it failed when the broker was back"
    );
    assert_eq!(
        phase(3, 4),
        Phase::Degraded,
        "the archive is another cluster's"
    );
    assert_eq!(phase(137, 4), Phase::Degraded, "it was killed");
}

#[test]
fn a_restart_excuses_only_a_connector_that_it_can_explain() {
    let mut run = with_sources(1, &["a"]);
    run.settle();
    let mut observed = run.world.workers.o;
    let id = connector("a");
    let report = connect::Report {
        errors: 1,
        last_error: None,
        failing: true,
    };
    observed.spec.workers[0].answer = connect::Answer::Reported([(id.clone(), report)].into());
    observed.spec.workers[0].pods[0].pod.created = now() - TimeDelta::hours(1);
    let status = |recorded, minutes, has_other_cause| {
        let mut observed = observed.clone();
        observed.meta = Meta {
            last_phase: Some(recorded),
            ..meta()
        };
        observed.newest_broker = Some(restarted_broker());
        let error = observed.last_errors.entry(id.clone()).or_default();
        error.at = Some(now() - TimeDelta::minutes(minutes));
        error.has_other_cause = has_other_cause;
        let decision = connect::decide(&observed);
        (
            decision.status().phase(),
            decision.status().reason().as_str(),
        )
    };
    let failing = (Phase::Degraded, "ConnectorFailing");
    // A rebuild has made the connect Degraded, and a planned restart has not.
    for (recorded, phase) in [
        (Phase::Ready, Phase::Upgrading),
        (Phase::Degraded, Phase::Degraded),
    ] {
        assert_eq!(status(recorded, 3, false), (phase, "WorkersStarting"));
        assert_eq!(status(recorded, 0, false), failing, "it still fails");
        assert_eq!(status(recorded, 3, true), failing);
    }
}
