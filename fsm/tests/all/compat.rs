//! The functions of earlier releases agree with the current ones. No other test of this crate may call them.
#![allow(deprecated, reason = "these are the tests of `compat`")]

use std::collections::BTreeMap;

use rivven_fsm::cluster::canary::Canary;
use rivven_fsm::cluster::plan::{formation, rollout, scaling};
use rivven_fsm::cluster::{Admission, Candidate, Operations, Plan, Presence, admission};
use rivven_fsm::connect::{Connector, Runs, place, worker_of};
use rivven_fsm::reconcile::{self, AnyStep, HasRules};
use rivven_fsm::retention::Losses;
use rivven_fsm::{
    Decision, Reason, StepRules, backup, cluster, connect, later, restore, status, topic, user,
};

use crate::common::backups::a_backup;
use crate::common::decide::{decide, next_to_restart, plan_rollout};
use crate::common::restores::a_restore;
use crate::common::situations::{nightly, shrinking, unformed, upgrading};
use crate::common::topics::a_topic;
use crate::common::values::text;
use crate::common::{self, State, now, phases, requested, standalone};
use crate::sequences::connect::a_connect;
use crate::sequences::pipeline::with_wider_pattern;
use crate::sequences::workers::connector;
use crate::state_space::{clusters, every_broker_state};

#[track_caller]
fn assert_same_status<S>(released: &Decision<S>, current: &status::Status) {
    assert_eq!(current.phase(), released.phase);
    assert_eq!(current.reason(), released.reason);
    assert_eq!(current.illegal_transition(), released.illegal_transition);
    assert_eq!(
        current.is_finished(),
        status::Status::from(released).is_finished()
    );
    assert_eq!(current.blocked_by().len(), released.blocked_by.len());
    assert_eq!(current.plan(), released.plan);
    for condition in &released.conditions {
        let found = current.condition(condition.kind).map(|it| it.status);
        assert_eq!(found, Some(condition.status), "{condition:?}");
    }
}

#[track_caller]
fn assert_agree<S: HasRules + StepRules>(released: &Decision<S>, current: &reconcile::Decision<S>) {
    assert_same_status(released, current.status());
    assert_eq!(released.requeue, current.requeue());
    assert_eq!(S::is_transient(released), current.is_transient());
    assert!(current.own_steps().eq(&released.steps));
    for step in &released.steps {
        let failed = current.status_after_failure(&AnyStep::Own(step.clone()), "refused");
        assert_same_status(&step.failed(released, "refused"), &failed);
        let rules = step.rules();
        assert_eq!(step.needs_live_read(), rules.needs_live_read);
        assert_eq!(step.runs_after_failure(), rules.runs_after_failure);
        assert_eq!(step.runs_after_rejection(), rules.runs_after_rejection);
    }
}

#[test]
fn the_released_decision_for_a_cluster_agrees_with_the_current_one() {
    every_broker_state(2, |states| {
        for recorded in phases() {
            let mut seen = common::cluster(states);
            seen.recorded = recorded;
            let current = decide(&seen, now());
            let released = cluster::decide_with_canary(&seen, &Canary::default(), now());
            assert_agree(&released, &current);
            assert_eq!(cluster::decide(&seen, now()).steps, released.steps);
            let next = cluster::decide_next(&seen, &Operations::default(), now());
            assert_eq!(next.steps, released.steps);
        }
    });
}

#[test]
fn the_released_decisions_for_the_other_kinds_agree_with_the_current_ones() {
    for cluster in clusters() {
        let mut seen = a_topic(|o| o.cluster = cluster.clone());
        seen.requested.partitions += 1;
        assert_agree(&topic::decide(&seen, now()), &decide(&seen, now()));

        let mut seen = a_connect(|o| o.cluster = cluster.clone());
        seen.objects[0].1 = Presence::Drifted;
        assert_agree(&connect::decide(&seen, now()), &decide(&seen, now()));

        let mut seen = a_backup(|o| o.cluster = cluster.clone());
        seen.objects[0].1 = Presence::Drifted;
        assert_agree(&backup::decide(&seen, now()), &decide(&seen, now()));

        let mut seen = a_restore(|o| o.cluster = cluster.clone());
        seen.job = Some(Presence::Missing);
        assert_agree(&restore::decide(&seen, now()), &decide(&seen, now()));

        let seen = user::Observation::new(text(), cluster);
        assert_agree(&user::decide(&seen, now()), &decide(&seen, now()));
    }
}

#[test]
fn the_released_rollout_agrees_with_the_current_one_if_only_the_observation_is_known() {
    for first in State::ALL {
        for second in State::ALL {
            let mut seen = common::cluster(&[first, second, State::OutdatedWell]);
            seen.windows = vec![nightly(now(), 5)];
            assert_eq!(
                rollout::plan(&seen),
                plan_rollout(&seen),
                "{first:?} {second:?}"
            );
            let next = rollout::NextRestart::of(&seen);
            assert_eq!(next.map(|it| it.broker.ordinal), next_to_restart(&seen));
        }
    }
}

#[test]
fn a_released_planner_obeys_the_guards_of_its_caller() {
    let acts = |plan| matches!(plan, Plan::Act { .. });
    let seen = upgrading(|o| o.paused = true);
    assert_eq!(
        rollout::plan_with(rollout::GUARDS, &seen),
        rollout::plan(&seen)
    );
    assert!(acts(rollout::plan_with(&[], &seen)));

    let seen = unformed(|o| o.formed = true);
    assert_eq!(
        formation::plan_with(formation::GUARDS, &seen),
        formation::plan(&seen)
    );
    assert!(acts(formation::plan_with(&[], &seen)));

    let seen = shrinking(|o| o.brokers[1].pod = None);
    assert_eq!(
        scaling::plan_in_with(scaling::GUARDS, &seen, now()),
        scaling::plan_in(&seen, now())
    );
    assert!(acts(scaling::plan_in_with(&[], &seen, now())));

    let three = Candidate::first(requested(3, "0.0.22"), standalone());
    assert_eq!(
        admission::admit_with(admission::GUARDS, &three),
        admission::admit(&three)
    );
    assert_eq!(admission::admit_with(&[], &three), Admission::Accepted);
}

#[test]
fn a_released_decision_obeys_the_guards_of_its_caller() {
    let seen = a_topic(|o| o.requested.problems.push(text()));
    assert_ne!(
        topic::decide_with(&[], &seen, now()),
        topic::decide(&seen, now())
    );
    let seen = a_connect(|o| o.requested.problems.push(text()));
    assert_ne!(
        connect::decide_with(&[], &seen, now()),
        connect::decide(&seen, now())
    );
    let seen = a_backup(|o| o.requested.problems.push(text()));
    assert_ne!(
        backup::decide_with(&[], &seen, now()),
        backup::decide(&seen, now())
    );
    let seen = a_restore(|o| o.requested.problems.push(text()));
    assert_ne!(
        restore::decide_with(&[], &seen, now()),
        restore::decide(&seen, now())
    );
}

#[test]
fn a_loss_can_be_added_to_a_released_decision() {
    let mut losses = Losses::default();
    losses.add(("s", "orders"), (0, 25), 20);
    let decision = losses.report(connect::decide(&a_connect(|_| {}), now()));
    assert_eq!(decision.reason, Reason::UndeliveredRecordsDeleted);
}

#[test]
fn the_released_list_of_reasons_is_complete() {
    let current = status::Reason::ALL.iter().map(|it| it.as_str());
    assert!(later::all_reasons().map(|it| it.code).eq(current));
}

#[test]
fn adding_a_worker_moves_connectors_only_to_the_new_worker() {
    let all: Vec<Connector> = (0..200).map(|nth| connector(&format!("c{nth}"))).collect();
    for workers in 1..20 {
        let mut used = BTreeMap::<u32, usize>::new();
        for id in &all {
            let (now, then) = (worker_of(id, workers), worker_of(id, workers + 1));
            assert!(now.is_some_and(|worker| worker < workers));
            assert!(
                now == then || then == Some(workers),
                "{id} moved between old workers"
            );
            *used.entry(now.unwrap_or_default()).or_default() += 1;
        }
        let fair = all.len() / workers as usize;
        assert!(
            used.values().all(|count| *count <= 2 * fair + 4),
            "{workers}: {used:?}"
        );
    }
    assert_eq!(worker_of(&all[0], 0), None);
    let placed = place([(&all[0], false)], 5, &Runs::new(), false);
    assert!(placed.runs.into_keys().eq(worker_of(&all[0], 5)));
}

#[test]
fn a_stale_config_map_counts_as_drifted_where_its_write_needs_offsets() {
    for (brokers, expected) in [(1, Presence::Drifted), (3, Presence::Stale)] {
        let mut view = with_wider_pattern(brokers);
        view.observed.objects[0].1 = Presence::Stale;
        view.starts.require_offsets(&mut view.observed);
        assert_eq!(view.observed.objects[0].1, expected);
    }
}
