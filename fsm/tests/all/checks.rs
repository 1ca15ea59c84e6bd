//! Enumerates the answers of the checks that precede a new pod.

use chrono::TimeDelta;
use rivven_fsm::change::image_check::ImageCheck;
use rivven_fsm::change::pod_check::{DryRun, PodCheck};
use rivven_fsm::change::{
    Feature, Generation, PodOptions, Room, Trial, has_missed_start, version_check,
};
use rivven_fsm::facts::{Admission, Container, Pod, Unschedulable};
use rivven_fsm::status::{Cause, Reason};

use crate::common::values::{exit, text, waiting};
use crate::common::{combinations, now, pod};

fn waiting_pod(reason: &str) -> Pod {
    Pod {
        container: waiting(reason),
        ..pod(0, "", false)
    }
}

fn unschedulable(minutes: i64) -> Pod {
    let unschedulable = Unschedulable {
        message: "Insufficient memory".to_owned(),
        since: now() - TimeDelta::minutes(minutes),
    };
    Pod {
        unschedulable: Some(unschedulable),
        ..pod(0, "", false)
    }
}

fn job(pod: Pod) -> ImageCheck {
    ImageCheck::Started(Box::new(pod))
}

#[test]
fn a_pod_passes_only_if_it_is_admitted_and_its_job_shows_no_fault() {
    use Reason::{CheckingPod, NoNodeFits, PodCheckFailed};
    for (state, field, of_job) in [
        (ImageCheck::Passed, "env", None),
        (ImageCheck::Blocked { why: text() }, "env", None),
        (job(pod(0, "", true)), "env", None),
        (ImageCheck::Pending, "env", Some(CheckingPod)),
        (
            job(waiting_pod("CreateContainerConfigError")),
            "env",
            Some(PodCheckFailed),
        ),
        (job(pod(0, "", false)), "env", Some(CheckingPod)),
        (job(unschedulable(1)), "env", Some(CheckingPod)),
        (job(unschedulable(0)), "resources", Some(CheckingPod)),
        (job(unschedulable(1)), "resources", Some(NoNodeFits)),
    ] {
        for (dry_run, expected) in [
            (DryRun::Passed, of_job),
            (DryRun::Failed(text()), Some(CheckingPod)),
            (DryRun::Refused(text()), Some(PodCheckFailed)),
        ] {
            let check = PodCheck {
                fields: vec![field.to_owned()],
                dry_run,
                job: Some(state.clone()),
                ..PodCheck::default()
            };
            let refusal = check.refusal(now());
            assert_eq!(refusal.as_ref().map(|it| it.reason), expected, "{check:?}");
            assert!(refusal.is_none_or(|it| it.message.starts_with(field)));
        }
    }
}

#[test]
fn the_version_of_an_allowed_image_is_awaited_while_its_job_may_answer() {
    let just_ready = Pod {
        ready_changed: Some(now()),
        ..pod(0, "", true)
    };
    for (state, may_answer) in [
        (ImageCheck::Pending, true),
        (job(pod(0, "", false)), true),
        (job(just_ready), true),
        (job(pod(0, "", true)), false),
        (job(waiting_pod("ImagePullBackOff")), false),
        (ImageCheck::Passed, false),
    ] {
        for minutes in 0..7 {
            let is_awaited =
                version_check::is_awaited(&state, now() - TimeDelta::minutes(minutes), now());
            assert_eq!(
                is_awaited,
                may_answer && minutes < 5,
                "{state:?} after {minutes} minutes"
            );
        }
    }
    let may_ask =
        |reason| version_check::may_ask(&Admission::Refused(vec![Cause::new(reason, text())]));
    assert!(may_ask(Reason::PrerequisiteMissing) && !may_ask(Reason::NotAllowedByInstallation));
}

#[test]
fn a_job_without_room_tries_the_node_of_the_broker_again_every_five_minutes() {
    let mut trial = Trial::default();
    for minute in 0..20 {
        let at = now() + TimeDelta::minutes(minute);
        trial.is_unschedulable = true;
        let room = trial.next(at);
        assert_eq!(room == Room::OwnNode, minute % 6 == 0, "{minute}");
        trial.live = Some(room);
        trial.is_unschedulable = false;
        assert_eq!(
            trial.next(at + TimeDelta::hours(1)),
            room,
            "a scheduled Job stays"
        );
    }
}

#[test]
fn a_clock_that_was_ahead_does_not_delay_the_next_try_of_the_node_of_the_broker() {
    let mut trial = Trial {
        own_node_full_at: Some(now() + TimeDelta::days(30)),
        ..Trial::default()
    };
    assert_eq!(trial.next(now()), Room::OwnNode);
}

#[test]
fn a_generation_has_the_features_of_its_release_and_no_later_ones() {
    use Feature::{
        DiskGuard, KeepsApart, Launcher, ProducerIds, SkipsReplay, Trimmer, VolumeCheck,
        Workarounds,
    };
    let released = [
        SkipsReplay,
        KeepsApart,
        Trimmer,
        ProducerIds,
        VolumeCheck,
        Workarounds,
        Launcher,
        DiskGuard,
    ];
    for (index, generation) in Generation::all().enumerate() {
        for (position, feature) in released.into_iter().enumerate() {
            assert_eq!(
                generation.has(feature),
                position < index,
                "{generation:?} {feature:?}"
            );
        }
        assert!(
            generation
                .later()
                .map(|it| it.0)
                .eq(Generation::all().skip(index + 1))
        );
        assert_eq!(generation.is_first(), index == 0);
        let options = PodOptions {
            generation,
            ..PodOptions::default()
        };
        assert!(!options.is_of_a_newer_operator());
    }
}

#[test]
fn only_a_container_that_is_down_after_a_kill_counts_as_killed_at_its_start() {
    for (container, is_down, is_backing_off) in [
        (Container::Running, false, false),
        (Container::Terminated, true, false),
        (waiting("CrashLoopBackOff"), true, true),
        (waiting("ContainersNotReady"), false, false),
    ] {
        for (last_exit, is_killed) in [
            (None, false),
            (Some(exit(1, "Error", "")), false),
            (Some(exit(137, "Error", "")), is_backing_off),
            (Some(exit(137, "OOMKilled", "")), true),
        ] {
            for (ready, terminating) in [(false, false), (true, false), (false, true)] {
                let pod = Pod {
                    container: container.clone(),
                    last_exit: last_exit.clone(),
                    terminating,
                    ..pod(0, "", ready)
                };
                let expected = is_down && is_killed && !ready && !terminating;
                assert_eq!(pod.is_killed_at_start(), expected, "{pod:?}");
            }
        }
    }
}

#[test]
fn a_start_is_missed_after_five_minutes_and_a_running_broker_gets_ten() {
    for (container, restarts, limit) in [
        (Container::Unreported, 0, 300),
        (waiting("ContainerCreating"), 0, 300),
        (waiting("CrashLoopBackOff"), 1, 300),
        (Container::Running, 0, 601),
    ] {
        for excuses @ [ready, terminating, is_early] in combinations() {
            let pod = Pod {
                container: container.clone(),
                restarts,
                terminating,
                ..pod(0, "", ready)
            };
            let at = pod.created + TimeDelta::seconds(limit - i64::from(is_early));
            assert_eq!(
                has_missed_start(&pod, at),
                !excuses.contains(&true),
                "{pod:?} {at}"
            );
        }
    }
}

#[test]
fn an_image_passes_if_it_exits_with_0_or_stays_ready_for_ten_seconds() {
    for code in [None, Some(0), Some(1)] {
        for conditions @ [runs, is_ready, has_lasted] in combinations() {
            let check = job(Pod {
                container: if runs {
                    Container::Running
                } else {
                    Container::Terminated
                },
                ready_changed: Some(now() - TimeDelta::seconds(9 + i64::from(has_lasted))),
                last_exit: code.map(|it| exit(it, "", "")),
                ..pod(0, "", is_ready)
            });
            assert_eq!(
                check.refusal("image", now()).is_none(),
                code == Some(0) || conditions == [true; 3],
                "{check:?}"
            );
        }
    }
}
