//! Which containers a pod gets, and what changes while its spec is refused.

use rivven_fsm::change::image_check::ImageCheck;
use rivven_fsm::change::pod_check::DryRun;
use rivven_fsm::change::{Generation, Revision};
use rivven_fsm::facts::Admission;
use rivven_fsm::status::Reason;

use super::case::Case;
use crate::common::values::{exit, text};
use crate::common::{OLD, combinations};
use crate::sequences::cluster::spec::Spec;

/// Whether the pod has its trimmer, check, proxy and launcher.
fn parts(spec: &Spec) -> [bool; 4] {
    let it = spec.template(0);
    [
        it.trimmer.is_some(),
        it.check.is_some(),
        it.proxy.is_some(),
        it.has_launcher,
    ]
}

#[test]
fn a_pod_loses_a_refused_trimmer_or_launcher_and_never_its_check_or_proxy() {
    for refused @ [trimmer, check, proxy, launcher] in combinations() {
        for asked @ [asks_for_trimmer, asks_for_proxy] in combinations() {
            let mut case = Case::serving();
            case.facts.image = Some("2");
            case.world.spec.pod.setting += 1;
            case.world.spec.asks_for_trimmer = asks_for_trimmer;
            case.world.spec.logins = asks_for_proxy.then(Default::default);
            case.dry_run = Box::new(move |spec| {
                if parts(spec)
                    .into_iter()
                    .zip(refused)
                    .any(|(has, is_refused)| has && is_refused)
                {
                    DryRun::Refused(text())
                } else {
                    DryRun::Passed
                }
            });
            if (trimmer && asks_for_trimmer) || check || proxy {
                assert_ne!(
                    case.choice().admission,
                    Admission::Accepted,
                    "{refused:?} {asked:?}"
                );
            } else {
                let expected = [!trimmer, true, true, !launcher];
                assert_eq!(parts(&case.in_force()), expected, "{refused:?} {asked:?}");
            }
        }
    }
}

#[test]
fn a_broker_gets_a_new_pod_unasked_only_if_it_is_killed_at_its_start_and_lacks_the_newest_trimmer()
{
    for flags @ [is_killed, has_old_generation, has_old_image, is_refused] in combinations() {
        let mut case = Case::serving();
        case.keep_waiting("CrashLoopBackOff");
        case.pod().last_exit = Some(exit(1, if is_killed { "OOMKilled" } else { "Error" }, ""));
        // Any new template would bring the launcher back.
        case.accepted().options.omits_launcher = true;
        if has_old_generation {
            case.accepted().options.generation = Generation::FIRST;
        }
        if has_old_image {
            case.facts.image = Some("2");
        }
        if is_refused {
            case.name_missing_secret();
        }
        let options = case.in_force().options;
        if is_killed && (has_old_generation || has_old_image) {
            assert_eq!(options.generation, Generation::NEWEST, "{flags:?}");
            assert_eq!(
                options.trimmer_image.as_deref(),
                case.facts.image,
                "{flags:?}"
            );
        } else {
            assert_eq!(options, case.accepted().options, "{flags:?}");
        }
    }
}

#[test]
fn a_template_without_a_safeguard_lasts_for_one_pod() {
    for flags @ [lacks_proxy, is_recorded, is_replaced, is_terminating] in combinations() {
        let mut case = Case::serving();
        let uid = case.pod().uid.clone();
        let options = &mut case.accepted().options;
        if lacks_proxy {
            options.proxy_image = None;
        } else {
            options.check_image = None;
        }
        options.unprotected_pod = is_recorded.then(|| uid.clone());
        if is_replaced {
            case.keep_waiting("");
            case.pod().uid = "next".to_owned();
        }
        case.pod().terminating = is_terminating;
        let in_force = case.in_force();
        let is_over = is_recorded && (is_replaced || is_terminating);
        assert_eq!(in_force.lacks_safeguard(), !is_over, "{flags:?}");
        let expected = (!is_terminating && !is_over).then(|| case.pod().uid.clone());
        assert_eq!(in_force.options.unprotected_pod, expected, "{flags:?}");
    }
}

#[test]
fn a_pod_that_has_served_without_a_safeguard_while_the_operator_was_down_keeps_its_template() {
    for flags @ [is_ready, has_served] in combinations() {
        let mut case = Case::serving();
        let options = &mut case.accepted().options;
        (options.check_image, options.unprotected_pod) = (None, Some("earlier".to_owned()));
        (case.pod().ready, case.facts.start.has_served) = (is_ready, has_served);
        let lacks_safeguard = case.in_force().lacks_safeguard();
        assert_eq!(lacks_safeguard, is_ready || has_served, "{flags:?}");
    }
}

#[test]
fn a_dry_run_without_an_answer_costs_a_part_only_while_no_pod_exists() {
    for lacks_pod in [false, true] {
        let mut case = Case::serving();
        (case.facts.image, case.facts.lacks_pod) = (Some("2"), lacks_pod);
        case.world.spec.pod.setting += 1;
        case.dry_run = Box::new(|spec| match parts(spec) {
            [true, ..] => DryRun::Refused(text()),
            [.., true] => DryRun::Failed(text()),
            _ => DryRun::Passed,
        });
        assert_eq!(case.choice().admission == Admission::Accepted, lacks_pod);
    }
}

#[test]
fn the_check_is_skipped_only_for_the_named_pod_while_that_does_not_start() {
    for conditions @ [is_named, is_down] in combinations() {
        let mut case = Case::serving();
        if is_down {
            case.keep_waiting("PodInitializing");
        }
        case.pod().uid = "held".to_owned();
        case.facts.skips_check_of = Some(if is_named { "held" } else { "earlier" });
        let has_check = case.in_force().options.check_image.is_some();
        assert_eq!(has_check, conditions != [true; 2], "{conditions:?}");
    }
}

#[test]
fn the_proxy_follows_its_switch_in_both_directions() {
    for flags @ [was_disabled, is_disabled] in combinations() {
        let mut case = Case::serving();
        case.accepted().pod.disables_proxy = was_disabled;
        case.accepted()
            .options
            .proxy_image
            .take_if(|_| was_disabled);
        case.world.spec.pod.disables_proxy = is_disabled;
        assert_eq!(
            case.in_force().options.proxy_image.is_none(),
            is_disabled,
            "{flags:?}"
        );
    }
}

#[test]
fn no_part_of_a_refused_spec_changes_the_pod_or_opens_a_window_for_an_earlier_edit() {
    for flags @ [awaits_restart, changes_pod] in combinations() {
        let mut case = Case::serving();
        case.name_missing_secret();
        case.world.spec.schedule = 1;
        case.world.spec.pod.has_metrics = changes_pod;
        if awaits_restart {
            OLD.clone_into(&mut case.pod().revision);
        }
        let in_force = case.in_force();
        assert!(
            Some(in_force.template(0)) == case.world.template,
            "{flags:?}"
        );
        assert_eq!(in_force.schedule == 0, awaits_restart, "{flags:?}");
    }
}

#[test]
fn a_requested_restart_waits_only_for_the_check_of_a_pod_that_it_alone_would_bring() {
    for conditions @ [has_new_operator, is_checking, has_same_spec] in combinations() {
        let mut case = Case::serving();
        case.world.restarts += 1;
        case.world.spec.pod.setting += u32::from(!has_same_spec);
        if has_new_operator {
            case.facts.image = Some("2");
        }
        if is_checking {
            case.job = ImageCheck::Pending;
        }
        assert_eq!(
            case.choice().holds_restart,
            conditions == [true; 3],
            "{conditions:?}"
        );
    }
}

#[test]
fn an_edit_waits_for_the_check_of_exactly_what_is_new_and_not_skipped() {
    for flags @ [has_new_setting, has_new_image, skips_pod, skips_image] in combinations() {
        let mut case = Case::serving();
        case.job = ImageCheck::Pending;
        case.world.spec.retention += 1;
        case.world.spec.pod.setting += u32::from(has_new_setting);
        if has_new_image {
            "0.6.0".clone_into(&mut case.world.requested().version);
        }
        case.facts.skips_pod_check = skips_pod;
        case.facts.skipped_image = skips_image.then_some("0.6.0");
        let expected = if has_new_image && !skips_image {
            Some(Reason::CheckingImage)
        } else {
            ((has_new_setting || has_new_image) && !skips_pod).then_some(Reason::CheckingPod)
        };
        let admission = case.choice().admission;
        assert_eq!(
            admission.refusals().first().map(|it| it.reason),
            expected,
            "{flags:?}"
        );
    }
}

#[test]
fn a_spec_is_held_by_its_check_only_if_no_guard_refuses_it() {
    for flags @ [is_refused, is_halted, fails_dry_run, awaits_job] in combinations() {
        let mut case = Case::edited(|_| {});
        case.world.spec.pod.setting += 1;
        if is_refused {
            case.name_missing_secret();
        }
        if is_halted {
            case.halt();
        }
        if fails_dry_run {
            case.dry_run = Box::new(|_| DryRun::Refused(text()));
        }
        if awaits_job {
            case.job = ImageCheck::Pending;
        }
        let is_held = (fails_dry_run || awaits_job) && !is_refused && !is_halted;
        assert_eq!(case.choice().is_held_by_check(), is_held, "{flags:?}");
    }
}
