//! The advice after a loss names the most complete copy first.

use rivven_fsm::cluster::canary::{Canary, Probe, Topic};
use rivven_fsm::cluster::rebuild::{Mode, Stage};
use rivven_fsm::cluster::{Observation, Partitions, Recovery};
use rivven_fsm::recovery::Request;
use rivven_fsm::status::{Reason, Status};

use crate::common::{State, assert_contains, cluster, combinations, now, standalone};

fn single() -> Observation {
    let mut seen = cluster(&[State::Well]);
    (seen.spec.capabilities, seen.membership.partitions) = (standalone(), Partitions::Unreplicated);
    seen
}

/// What is known after the broker has started on each of these volumes.
fn after(starts: &[(&str, Topic)]) -> Recovery {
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
    Recovery {
        canary,
        ..Recovery::default()
    }
}

fn status(seen: &Observation, stage: Stage, known: &Recovery) -> Status {
    let mut seen = seen.clone();
    seen.recovery = known.clone();
    seen.recovery.rebuild.stage = stage;
    seen.recovery.rebuild.mode = (stage != Stage::Off).then_some(Mode::OnRequest);
    "b".clone_into(&mut seen.recovery.rebuild.backup);
    seen.recovery.rebuild.creates_placeholders = stage != Stage::Off;
    rivven_fsm::cluster::decide(&seen).status().clone()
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
        let mut known = after(&[
            ("replaced", Topic::Found),
            ("old", Topic::Found),
            (last, Topic::Missing),
        ]);
        known.copies.restore_point = Some(("b".to_owned(), "POINT".to_owned()));
        known.copies.saved_until = has_journal.then(|| ("b".to_owned(), now()));
        let status = status(
            &single(),
            if is_prepared {
                Stage::Protected
            } else {
                Stage::Off
            },
            &known,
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
        let mut known = after(&[
            ("old", Topic::Found),
            ("other", Topic::Unknown { why: String::new() }),
        ]);
        (
            known.canary.recorded,
            known.canary.probe,
            known.canary.volume,
        ) = (known.canary.state(), None, None);
        known.request = is_recovering.then(|| Request::of_backup(Some("TIME".to_owned())));
        let mut seen = single();
        (
            seen.brokers[0].pod,
            seen.brokers[0].claim,
            seen.objects.stateful_set,
            seen.spec.paused,
        ) = (None, None, None, is_paused);
        let status = status(&seen, Stage::Lost { since: now() }, &known);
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
        let mut known = after(&[("new", Topic::Found), ("new", topic)]);
        known.canary.other_topic = is_unconfirmed.then(|| "other".to_owned());
        known.copies.predecessors_backup = is_refused.then(|| "b".to_owned());
        known.canary.recorded.accepted_at = is_accepted.then(now);
        known.request = is_recovering.then(Request::default);
        let status = status(&single(), Stage::Off, &known);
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
    let mut known = after(&[("old", Topic::Found), ("new", Topic::Missing)]);
    known.copies.is_best_copy_unknown = true;
    let message = status(&single(), Stage::Off, &known).message().to_owned();
    assert_contains(&message, "PersistentVolume old last had the records");

    let mut known = after(&[("old", Topic::Found)]);
    (
        known.canary.recorded,
        known.canary.probe,
        known.canary.volume,
    ) = (known.canary.state(), None, None);
    known.copies.is_best_copy_unknown = true;
    let mut seen = single();
    (
        seen.brokers[0].pod,
        seen.brokers[0].claim,
        seen.objects.stateful_set,
    ) = (None, None, None);
    let status = status(&seen, Stage::Lost { since: now() }, &known);
    assert_contains(
        status.message(),
        "compare the copies: kubectl rivven recover",
    );
    assert!(flags(&status).is_empty(), "{}", status.message());
}

#[test]
fn the_pause_of_a_recovery_is_ended_only_by_a_command_that_checks_the_claim() {
    for can_abandon in [false, true] {
        let (mut known, mut seen) = (after(&[("old", Topic::Found)]), single());
        (known.request, known.can_abandon) = (Some(Request::default()), can_abandon);
        seen.spec.paused = true;
        let status = status(&seen, Stage::Protected, &known);
        assert_eq!(flags(&status), ["--from-backup"], "{}", status.message());
        assert_eq!(
            status.message().contains("kubectl rivven resume"),
            can_abandon
        );
    }
}
