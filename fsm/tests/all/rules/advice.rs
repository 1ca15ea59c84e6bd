//! A cluster advises only what can help, and names what the user needs for it.

use rivven_contract::disk::{Limited, TopicSize};
use rivven_fsm::cluster::rebuild::{Mode, Stage};
use rivven_fsm::cluster::{Restore, canary};
use rivven_fsm::facts::{Figures, Outdated};
use rivven_fsm::retention::{Enforcement, Scope};
use rivven_fsm::status::Reason;

use super::{Case, for_all, reports, says};
use crate::common::edit::{claim_mut, pod_mut, set_mut};
use crate::common::values::{exit, text};
use crate::common::{State, now, pod};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

fn enforcement(scope: Option<Scope>, segment_bytes: u64) -> Enforcement {
    Enforcement {
        is_turned_off: false,
        scope,
        segment_bytes,
        volume_bytes: 16 * GIB,
        fewest_bytes: None,
        failure: None,
    }
}

fn full_disk(topic: &str, change: impl FnOnce(&mut TopicSize)) -> Case {
    let (mut case, mut files) = (Case::released(State::Well), TopicSize::default());
    topic.clone_into(&mut files.topic);
    change(&mut files);
    let disk = case.seen.storage.disk.get_or_insert_default();
    (disk.is_full, disk.contents.largest) = (true, vec![files]);
    disk.figures = Some(Figures {
        used: 16 * GIB,
        capacity: 16 * GIB,
        percent: 100,
    });
    case
}

#[test]
fn a_full_disk_advises_only_a_deletion_that_frees_space_with_all_that_it_needs() {
    for topic in ["orders", "_internal", &canary::topic("uid")] {
        for_all(
            |[
                is_compacted,
                is_deleted,
                has_closed,
                has_last,
                is_on,
                is_restored,
                has_loss,
            ]| {
                let mut case = full_disk(topic, |it| {
                    (it.compacted, it.deleted) = (is_compacted, is_deleted);
                    (it.closed_bytes, it.closable_bytes) =
                        (64 * MIB + u64::from(has_closed), has_last.into());
                });
                case.seen.retention.enforcement =
                    Some(enforcement(is_on.then_some(Scope::All), MIB));
                case.seen.retention.kept_records = is_restored.into();
                case.seen.recovery.losses.extend(has_loss.then(text));
                let (decision, frees) = (case.decide(), has_closed || has_last);
                let expires = frees && topic == "orders" && !is_compacted && !is_deleted;
                assert_eq!(says(&decision, "shorten the retention of topic"), expires);
                assert_eq!(
                    says(&decision, "for the deleted topic"),
                    frees && is_deleted
                );
                assert_eq!(
                    says(&decision, "that holds back retention"),
                    expires && is_on && (is_restored || has_loss)
                );
            },
        );
    }
}

#[test]
fn the_size_of_a_large_topic_is_rounded_so_that_writes_do_not_change_the_status() {
    for (bytes, shown) in [
        (MIB - 1, None),
        (MIB, Some("1Mi")),
        (5 * MIB + 9, Some("5Mi")),
        (10 * GIB + MIB, Some("10Gi")),
    ] {
        let decision = full_disk("orders", |it| it.bytes = bytes).decide();
        assert_eq!(says(&decision, "largest topics"), shown.is_some());
        assert!(shown.is_none_or(|it| says(&decision, &format!("orders ({it})"))));
    }
}

#[test]
fn topics_whose_compaction_lacks_the_same_share_one_advice_that_is_enough_for_all() {
    use rivven_contract::disk::Cause::{AbandonedCopy, Memory, Space, Unknown};
    let needs = [
        ([(AbandonedCopy, 0); 2], "kubectl rivven restart x"),
        ([(Memory, 200 * MIB), (Memory, MIB)], "memory to 384Mi"),
        ([(Space, MIB), (Space, 70 * MIB)], "192Mi are free"),
        ([(Unknown, 0); 2], "kubectl logs"),
    ];
    for_all::<5>(|[is_withheld, present @ ..]| {
        let mut case = Case::released(State::Well);
        let limits = &mut case
            .seen
            .storage
            .disk
            .get_or_insert_default()
            .compaction_limits;
        for ((pair, _), _) in needs.iter().zip(present).filter(|it| it.1) {
            for (topic, (cause, bytes)) in ["a", "b"].into_iter().zip(*pair) {
                limits.push(Limited {
                    topic: topic.to_owned(),
                    cause,
                    withheld: is_withheld,
                    needed_memory_bytes: if cause == Memory { bytes } else { GIB },
                    needed_free_bytes: if cause == Space { bytes } else { GIB },
                });
            }
        }
        let decision = case.decide();
        assert_eq!(needs.map(|(_, advice)| says(&decision, advice)), present);
        assert_eq!(says(&decision, "topics a, b "), present.contains(&true));
        assert_eq!(
            reports(&decision, Reason::CompactionWithheld),
            is_withheld && present.contains(&true)
        );
    });
}

#[test]
fn a_crash_is_blamed_on_compaction_or_on_clustering_only_where_that_can_be_its_cause() {
    for_all(|[crashes, is_killed, compacts, is_clustered, is_formed]| {
        let state = if crashes {
            State::CrashLoop
        } else {
            State::Starting
        };
        let mut case = if is_clustered {
            Case::of(&[state; 3])
        } else {
            Case::released(state)
        };
        case.seen.membership.formed = is_formed;
        set_mut(&mut case.seen).last_good = false;
        if is_killed && crashes {
            pod_mut(&mut case.seen, 0).last_exit = Some(exit(137, "OOMKilled", ""));
        }
        case.seen
            .sidecars
            .unguarded_compactions
            .extend(compacts.then(text));
        case.seen.admission.single_broker_edit = Some("replicas: 1".to_owned());
        let decision = case.decide();
        assert_eq!(
            says(&decision, "above the largest partition"),
            crashes && is_killed && compacts
        );
        assert_eq!(
            says(&decision, "replicas: 1"),
            crashes && !is_killed && is_clustered && !is_formed
        );
    });
}

#[test]
fn an_outdated_pod_names_its_risks_and_unguarded_compaction_refers_only_to_those() {
    for_all(|[has_risk, has_old_image]| {
        let mut case = Case::released(State::Well);
        set_mut(&mut case.seen).outdated = Some(Outdated {
            risks: Vec::from_iter(has_risk.then_some("a risk")),
            restart: text(),
        });
        case.seen.rollout.outdated_image = has_old_image.then(|| "old:1".to_owned());
        case.seen.sidecars.unguarded_compactions = (0..6).map(|it| it.to_string()).collect();
        let decision = case.decide();
        assert_eq!(
            [says(&decision, "a risk"), says(&decision, "old:1")],
            [has_risk, has_old_image]
        );
        assert_eq!(
            says(&decision, "disk; see the condition RestartAdvised"),
            has_risk
        );
        assert!(says(&decision, "3, 4 and others"));
    });
}

#[test]
fn segments_are_too_large_if_the_last_ones_can_take_half_of_the_volume() {
    for (partitions, largest) in [(1, GIB), (8, GIB), (16, GIB / 2), (64, GIB / 8)] {
        for_all(|[is_larger, has_failed]| {
            let mut case = Case::released(State::Well);
            case.seen.retention.partitions = partitions;
            case.seen.retention.enforcement = Some(Enforcement {
                failure: has_failed.then(text),
                ..enforcement(Some(Scope::Managed), largest + u64::from(is_larger))
            });
            let decision = case.decide();
            let is_advised = is_larger && !has_failed;
            assert_eq!(reports(&decision, Reason::ExpiryFailed), has_failed);
            assert_eq!(
                says(&decision, &format!("logSegmentBytes to {}", largest / 4)),
                is_advised
            );
            assert_eq!(
                says(&decision, "partitions on volumes"),
                is_advised && partitions > 8
            );
        });
    }
}

#[test]
fn a_failed_rebuild_advises_a_larger_volume_only_if_that_was_full() {
    for code in 1..=7 {
        let mut case = Case::released(State::Absent);
        let mut failed = pod(0, "", false);
        failed.last_exit = Some(exit(code, "Error", ""));
        case.seen.objects.stateful_set = None;
        case.seen.recovery.restore = Some(Restore::Writing {
            done: None,
            failed: Some(failed.into()),
            running: None,
        });
        case.seen.recovery.rebuild.mode = Some(Mode::OnRequest);
        case.seen.recovery.rebuild.stage = Stage::Rebuilding {
            since: now(),
            bytes: GIB,
        };
        let decision = case.decide();
        crate::common::assert_status(
            &decision,
            rivven_fsm::Phase::Degraded,
            Reason::RestoreFailed,
        );
        assert_eq!(says(&decision, "storage.size above"), code == 7);
        assert_eq!(
            says(&decision, "another attempt follows"),
            code < 3,
            "{code}"
        );
    }
}

#[test]
fn an_unscheduled_pod_is_blamed_on_its_volume_only_if_the_scheduler_or_the_claim_says_so() {
    for_all(|[names_claim, is_not_found, is_bound, is_overdue]| {
        let mut case = Case::released(State::Unschedulable);
        let what = if names_claim {
            "persistentvolumeclaim"
        } else {
            "node"
        };
        let state = if is_not_found { "not found" } else { "is busy" };
        pod_mut(&mut case.seen, 0)
            .unschedulable
            .as_mut()
            .unwrap()
            .message = format!("{what} {state}");
        claim_mut(&mut case.seen, 0).bound = is_bound;
        case.seen
            .storage
            .provisioning
            .overdue
            .extend(is_overdue.then(|| (text(), text())));
        let expected = if is_overdue || names_claim && !is_bound {
            Reason::VolumeNotBound
        } else if names_claim && is_not_found {
            Reason::PrerequisiteMissing
        } else {
            Reason::Unschedulable
        };
        assert_eq!(case.decide().status().reason(), expected);
    });
}
