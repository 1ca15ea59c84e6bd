//! The advice after a loss names the most complete copy first.

use rivven_fsm::Phase;
use rivven_fsm::cluster::canary::{Canary, Probe, Topic};
use rivven_fsm::cluster::rebuild::{Mode, Stage};
use rivven_fsm::cluster::{Input, Observation, Operations, Partitions};
use rivven_fsm::recovery::Request;
use rivven_fsm::status::{Reason, Status};

use crate::common::decide::decide_input;
use crate::common::{State, assert_contains, cluster, combinations, now, standalone};

fn single() -> Observation {
    let mut seen = cluster(&[State::Well]);
    (seen.capabilities, seen.partitions) = (standalone(), Partitions::Unreplicated);
    seen
}

/// The canary after the broker has started on each of these volumes.
fn after(starts: &[(&str, Topic)]) -> Canary {
    let mut canary = Canary::default();
    for (volume, topic) in starts {
        canary.recorded = canary.state();
        canary.volume = Some((*volume).to_owned());
        canary.probe = Some(Probe {
            container: "c".to_owned(),
            started_at: now(),
            topic: topic.clone(),
            refusal: None,
        });
    }
    canary
}

fn status(seen: &Observation, stage: Stage, canary: &Canary) -> Status {
    let mut operations = Operations::default();
    operations.rebuild.stage = stage;
    operations.rebuild.mode = (stage != Stage::Off).then_some(Mode::OnRequest);
    "b".clone_into(&mut operations.rebuild.backup);
    operations.rebuild.creates_placeholders = stage != Stage::Off;
    decide_input(&Input::new(seen, &operations, Some(canary), now()))
        .status()
        .clone()
}

fn flags(status: &Status) -> Vec<&str> {
    status
        .message()
        .split([' ', ';'])
        .filter(|it| it.starts_with("--") && !["--rename", "--overwrite"].contains(it))
        .collect()
}

#[test]
fn the_old_volume_comes_first_then_the_journal_and_a_restore_point_last() {
    for [is_emptied, has_journal, is_prepared] in combinations() {
        let last = if is_emptied { "old" } else { "new" };
        let mut canary = after(&[
            ("replaced", Topic::Found),
            ("old", Topic::Found),
            (last, Topic::Missing),
        ]);
        canary.restore_point = Some(("b".to_owned(), "POINT".to_owned()));
        canary.saved_until = has_journal.then(|| ("b".to_owned(), now()));
        let status = status(
            &single(),
            if is_prepared {
                Stage::Protected
            } else {
                Stage::Off
            },
            &canary,
        );
        let expected = [
            (!is_emptied, "--volume"),
            (has_journal && is_prepared, "--from-backup"),
            (has_journal, "--until"),
            (!has_journal, "--point"),
        ];
        let expected: Vec<_> = expected.iter().filter(|it| it.0).map(|it| it.1).collect();
        assert_eq!(flags(&status), expected, "{}", status.message());
        assert_eq!(status.message().contains("--volume old;"), !is_emptied);
    }
}

#[test]
fn a_lost_claim_leads_to_its_volume_unless_a_recovery_is_replacing_that() {
    for [is_paused, is_recovering] in combinations() {
        let mut canary = after(&[
            ("old", Topic::Found),
            ("other", Topic::Unknown { why: String::new() }),
        ]);
        (canary.recorded, canary.probe, canary.volume) = (canary.state(), None, None);
        canary.recovery = is_recovering.then(|| Request::of_backup(Some("TIME".to_owned())));
        let mut seen = single();
        (
            seen.brokers[0].pod,
            seen.brokers[0].claim,
            seen.stateful_set,
            seen.paused,
        ) = (None, None, None, is_paused);
        let status = status(&seen, Stage::Lost { since: now() }, &canary);
        let expected = if is_recovering {
            ["--from-backup", "--until"]
        } else {
            ["--volume", "--from-backup"]
        };
        assert_eq!(flags(&status), expected, "{}", status.message());
        assert_eq!(
            status.message().contains("PersistentVolume old"),
            !is_recovering
        );
    }
}

#[test]
fn a_deleted_claim_leads_to_the_command_that_keeps_its_volume() {
    let mut seen = single();
    seen.brokers[0]
        .claim
        .iter_mut()
        .for_each(|it| it.deleting = true);
    let status = status(&seen, Stage::Off, &after(&[("old", Topic::Found)]));
    assert_contains(status.message(), "--volume old");
}

#[test]
fn only_a_cluster_without_the_volume_of_its_predecessor_has_started_empty() {
    for [is_refused, is_accepted, is_unconfirmed, is_recovering] in combinations() {
        let topic = if is_unconfirmed {
            Topic::Missing
        } else {
            Topic::Found
        };
        let mut canary = after(&[("new", Topic::Found), ("new", topic)]);
        canary.other_topic = is_unconfirmed.then(|| "other".to_owned());
        canary.predecessors_backup = is_refused.then(|| "b".to_owned());
        canary.recorded.accepted_at = is_accepted.then(now);
        canary.recovery = is_recovering.then(Request::default);
        let status = status(&single(), Stage::Off, &canary);
        let is_empty = is_refused && !is_accepted && !is_unconfirmed && !is_recovering;
        assert_eq!(
            status.reason() == Reason::ArchiveOwnedByAnotherCluster,
            is_empty
        );
        assert_eq!(status.message().contains("before any take-over"), is_empty);
        assert_eq!(status.message().contains("has not finished"), is_recovering);
    }
}

#[test]
fn no_volume_is_called_the_most_complete_copy_without_evidence() {
    let mut canary = after(&[("old", Topic::Found), ("new", Topic::Missing)]);
    canary.is_best_copy_unknown = true;
    let message = status(&single(), Stage::Off, &canary).message().to_owned();
    assert_contains(&message, "PersistentVolume old last had the records");

    let mut canary = after(&[("old", Topic::Found)]);
    (canary.recorded, canary.probe, canary.volume) = (canary.state(), None, None);
    canary.is_best_copy_unknown = true;
    let mut seen = single();
    (
        seen.brokers[0].pod,
        seen.brokers[0].claim,
        seen.stateful_set,
    ) = (None, None, None);
    let status = status(&seen, Stage::Lost { since: now() }, &canary);
    assert_contains(
        status.message(),
        "compare the copies: kubectl rivven recover",
    );
    assert!(flags(&status).is_empty(), "{}", status.message());
}

#[test]
fn the_pause_of_a_recovery_is_ended_only_by_a_command_that_checks_the_claim() {
    for can_abandon in [false, true] {
        let (mut canary, mut seen) = (after(&[("old", Topic::Found)]), single());
        (canary.recovery, canary.can_abandon_recovery) = (Some(Request::default()), can_abandon);
        seen.paused = true;
        let status = status(&seen, Stage::Protected, &canary);
        assert_eq!(flags(&status), ["--from-backup"], "{}", status.message());
        assert_eq!(
            status.message().contains("kubectl rivven resume"),
            can_abandon
        );
    }
}

#[test]
fn a_new_cluster_is_not_ready_while_its_first_stateful_set_is_replaced() {
    for is_deleting in [false, true] {
        let mut seen = single();
        seen.recorded = Some(Phase::Provisioning);
        seen.stateful_set.as_mut().unwrap().deleting = is_deleting;
        let status = status(&seen, Stage::Protected, &after(&[("new", Topic::Found)]));
        assert_eq!(status.phase() == Phase::Ready, !is_deleting);
    }
}
