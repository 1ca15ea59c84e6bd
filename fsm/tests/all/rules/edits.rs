//! What an edit of a connect waits for, and what goes on meanwhile.

use std::collections::BTreeSet;

use chrono::TimeDelta;
use rivven_fsm::Phase;
use rivven_fsm::access::PolicySync;
use rivven_fsm::change::image_check::ImageCheck;
use rivven_fsm::connect::choice::{
    Backlog, Change, Checks, ConnectorFacts, Inputs, PatternTimes, Refusals, Selection, Settings,
    Spec, SpecState, Starts, Transport, Verdict, check_and_choose,
};
use rivven_fsm::connect::{Chosen, Connector, Hold, Role, Step, Subscription, Topics, Unvalidated};
use rivven_fsm::facts::Presence;
use rivven_fsm::status::{Cause, ConditionType, Reason, Reason as Refusal};

use super::{for_all, reports, says};
use crate::common::decide::{Foreground, decide};
use crate::common::now;
use crate::common::values::{stopped, text, waiting};
use crate::sequences::at_once;
use crate::sequences::connect::a_connect;
use crate::sequences::workers::{connector, deployed};

/// Gives the same answers about the connector `a` each time.
#[derive(Default)]
struct Answers {
    invalid: Vec<Spec>,
    refused: Vec<(Settings, Refusal)>,
}

impl Checks for Answers {
    async fn transport(&mut self, _: &Selection) -> Transport {
        Transport::default()
    }

    async fn refusals(&mut self, selection: &Selection) -> Option<Refusals> {
        let refused = self
            .refused
            .iter()
            .filter(|it| it.0 == selection.settings(&connector("a")));
        Some(
            refused
                .map(|it| (connector("a"), Cause::new(it.1, text())))
                .collect(),
        )
    }

    async fn validation(&mut self, _: &BTreeSet<Connector>) -> Verdict {
        Ok(Refusals::new())
    }

    async fn observe(&mut self, selection: &Selection) -> SpecState {
        let problem = self.invalid.contains(&selection.spec).then(text);
        SpecState::of(
            &a_connect(|it| it.spec.requested.problems.extend(problem)).spec,
            false,
        )
    }

    async fn backlog(&mut self, _: &[(Connector, Settings)]) -> Backlog {
        Backlog::Delivered
    }
}

fn edit<'a>(accepted: Option<Subscription<'a>>, requested: Option<Subscription<'a>>) -> Inputs<'a> {
    let (mut inputs, mut it) = (Inputs::default(), ConnectorFacts::default());
    (it.change, it.accepted, it.requested) = (Change::Edited, accepted, requested);
    inputs.connectors.insert(connector("a"), it);
    (inputs.replicas, inputs.accepted_replicas) = (1, Some(1));
    inputs
}

#[test]
fn a_refused_spec_gives_way_only_to_an_accepted_one_that_still_works() {
    for_all(|[is_refused, is_accepted_refused]| {
        let mut answers = Answers::default();
        answers
            .invalid
            .extend(is_refused.then_some(Spec::Requested));
        answers
            .invalid
            .extend(is_accepted_refused.then_some(Spec::Accepted));
        let choice = at_once(check_and_choose(&edit(None, None), &mut answers));
        assert_eq!(
            choice.in_force.spec == Spec::Accepted,
            is_refused && !is_accepted_refused
        );
    });
}

#[test]
fn a_refused_connector_says_that_it_keeps_its_settings_and_stops_only_if_those_are_invalid() {
    for of_requested in [Refusal::InvalidSpec, Refusal::Unreadable] {
        for of_accepted in [None, Some(Refusal::InvalidSpec), Some(Refusal::Unreadable)] {
            let mut answers = Answers::default();
            answers.refused.push((Settings::Requested, of_requested));
            answers
                .refused
                .extend(of_accepted.map(|it| (Settings::Accepted, it)));
            let selection = at_once(check_and_choose(&edit(None, None), &mut answers)).in_force;
            assert_eq!(
                selection.runs(&connector("a")),
                of_accepted != Some(Refusal::InvalidSpec)
            );
            let mut observed = a_connect(|_| {});
            observed.spec.requested.connectors[0].refusal = selection.refusal(&connector("a"));
            observed.spec.unreadable = selection.unreadable();
            assert_eq!(
                says(&decide(&observed, now()), "keeps its last accepted"),
                of_accepted.is_none()
            );
        }
    }
}

#[test]
fn the_time_of_an_old_pattern_is_kept_while_a_sink_of_its_group_has_yet_to_start() {
    let (old, new) = (["old*".to_owned()], [text()]);
    for_all(|[is_placed, is_refused, is_of_next_group]| {
        let inputs = edit(
            Some(Subscription::new("last", &new, None)),
            Some(Subscription::new("next", &new, None)),
        );
        let mut answers = Answers::default();
        answers
            .refused
            .extend(is_refused.then_some((Settings::Requested, Refusal::InvalidSpec)));
        let selection = at_once(check_and_choose(&inputs, &mut answers)).in_force;
        let mut stored = PatternTimes::default();
        stored.add_since_creation(Subscription::new(
            if is_of_next_group { "next" } else { "last" },
            &old,
            None,
        ));
        let observed = a_connect(|it| it.spec.placement.runs.retain(|_, _| is_placed));
        let waits = if is_of_next_group {
            is_refused || !is_placed
        } else {
            is_refused && !is_placed
        };
        assert_eq!(
            Starts::new(
                &stored,
                &inputs,
                &selection,
                &observed.spec.cluster,
                &observed.spec.placement.runs,
                now(),
                now()
            )
            .next
                == stored,
            waits
        );
    });
}

#[test]
fn a_move_waits_for_everything_except_the_topic_of_a_sink() {
    for_all(|[is_sink, lacks_topic, is_silent, is_checking]| {
        let mut observed = a_connect(|_| {});
        let it = &mut observed.spec.requested.connectors[0];
        it.id.role = if is_sink { Role::Sink } else { Role::Source };
        it.refusal = Some(Cause::new(
            if lacks_topic {
                Refusal::TopicMissing
            } else {
                Refusal::InvalidSpec
            },
            text(),
        ));
        if is_silent {
            observed.spec.topics = Topics::Unknown { why: text() };
        }
        observed.spec.rollout.refusal =
            is_checking.then(|| Cause::new(Refusal::CheckingPod, text()));
        assert_eq!(
            Hold::of_target(&observed.spec).is_none(),
            is_sink && lacks_topic && !is_silent && !is_checking
        );
    });
}

#[test]
fn a_failed_read_is_always_reported_and_hides_no_other_obstacle() {
    for_all(|[is_stopped, is_invalid]| {
        let mut observed = a_connect(|_| {});
        observed
            .spec
            .requested
            .problems
            .extend(is_invalid.then(text));
        if is_stopped {
            observed.spec.cluster = stopped();
        }
        observed.spec.unreadable = Some("a failed read".to_owned());
        let decision = decide(&observed, now());
        assert!(says(&decision, "a failed read"));
        assert_eq!(
            decision.status().reason() == Reason::Unreadable,
            !is_stopped && !is_invalid
        );
    });
}

#[test]
fn a_held_edit_is_an_upgrade_only_while_healthy_sinks_drain_and_hides_no_warning() {
    for_all(|[drains, has_fault]| {
        let mut observed = a_connect(|it| it.spec.unmonitored = true);
        observed.spec.workers[0].pods[0].pod.ready = !has_fault;
        observed.edit.hold = Some(if drains {
            Hold::Draining {
                why: text(),
                generation: 1,
            }
        } else {
            Hold::Target(stopped())
        });
        let decision = decide(&observed, now());
        assert_eq!(
            decision.status().phase() == Phase::Upgrading,
            drains && !has_fault
        );
        assert_eq!(
            decision
                .status()
                .condition(ConditionType::ConnectorsAccepted),
            None
        );
        assert!(reports(&decision, Reason::NoServiceMonitors));
    });
}

#[test]
fn a_worker_with_a_forbidden_connector_stops_if_it_cannot_be_rendered_without_it() {
    for_all(|[lacks_login, is_invalid, is_silent]| {
        let mut observed = a_connect(|_| {});
        observed.edit.must_stop.insert(connector("a"));
        observed
            .spec
            .requested
            .problems
            .extend(is_invalid.then(text));
        if lacks_login {
            observed.login = PolicySync::LeftOut;
        }
        if is_silent {
            observed.spec.topics = Topics::NotAsked;
        }
        let stops = decide(&observed, now())
            .foreground()
            .filter(|it| matches!(it, Step::DeleteWorker { .. }))
            .count();
        assert_eq!(stops, usize::from(lacks_login || is_invalid || is_silent));
    });
}

#[test]
fn the_check_of_a_pod_holds_other_changes_only_to_protect_workers_that_may_go_on() {
    for_all(|[is_halted, must_stop, has_change, runs]| {
        let mut observed = a_connect(|_| {});
        observed.spec.rollout.refusal = Some(Cause::new(
            if is_halted {
                Refusal::RolloutHalted
            } else {
                Refusal::CheckingPod
            },
            text(),
        ));
        observed
            .edit
            .must_stop
            .extend(must_stop.then(|| connector("a")));
        if has_change {
            observed.spec.objects[0].1 = Presence::Drifted;
        }
        for worker in &mut observed.spec.workers {
            worker.pods[0].pod.ready = runs;
        }
        let decision = decide(&observed, now());
        assert_eq!(
            !decision.steps().is_empty(),
            has_change && (is_halted || must_stop || !runs)
        );
        assert_eq!(
            decision.status().phase() == Phase::Ready,
            runs && !has_change
        );
    });
}

#[test]
fn there_is_no_way_back_from_a_new_image_once_one_worker_has_started() {
    for_all(|[has_new_image, first, second]| {
        let mut observed = a_connect(|_| {});
        for (worker, _) in observed
            .spec
            .workers
            .iter_mut()
            .zip([first, second])
            .filter(|it| !it.1)
        {
            let pod = &mut worker.pods[0].pod;
            (pod.ready, pod.container) = (false, waiting("ImagePullBackOff"));
        }
        let is_final = if has_new_image {
            first || second
        } else {
            first && second
        };
        assert_eq!(
            Chosen::default()
                .outcome(deployed(&observed), has_new_image, now())
                .is_verified,
            is_final
        );
    });
}

#[test]
fn a_validation_without_a_result_is_repeated_or_refused_in_bounded_time() {
    for seconds in [0, 30, 31, 179, 180] {
        let of = |job| Unvalidated::of(&job, now() - TimeDelta::seconds(seconds), now());
        assert_eq!(of(ImageCheck::Passed) == Unvalidated::Repeat, seconds > 30);
        assert_eq!(of(ImageCheck::Pending) == Unvalidated::Wait, seconds < 180);
    }
}
