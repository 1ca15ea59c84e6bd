//! The forecast of `kubectl rivven plan` equals what a cluster then does without faults.

use std::time::Duration;

use rivven_fsm::cluster::Step;
use rivven_fsm::cluster::forecast::{Event, Forecast, simulate};
use rivven_fsm::reconcile::ReconcileStep;
use rivven_fsm::status::ConditionType;

use super::catalog::Property::ForecastComesTrue;
use super::cluster::{Cluster, EARLIER_SET, RELEASED, SETTING, STORAGE, replicas};
use super::run::{MAX_RECONCILES, Run};
use super::world::{SETTLE, Script, minutes, rounds};
use crate::common::decide::Foreground;

const STOP: (&str, u32) = ("stopped is toggled", 0);

const CHANGES: &[Script] = &[
    &[],
    &[RELEASED],
    &[SETTLE, SETTING],
    &[SETTLE, STORAGE, SETTING],
    &[SETTLE, ("the memory grows", 0), rounds(1)],
    &[SETTLE, ("a restart of broker {n} is requested", 1)],
    &[SETTLE, replicas(5)],
    &[SETTLE, replicas(4), SETTING],
    &[replicas(5), SETTLE, replicas(3)],
    &[SETTLE, STOP],
    &[SETTLE, STOP, SETTLE, STOP],
    &[SETTLE, ("the object is deleted with its volumes", 0)],
    &[RELEASED, SETTLE, SETTING],
    &[RELEASED, SETTLE, STORAGE],
    &[RELEASED, ("proxyDisabled is toggled", 0), SETTLE, STORAGE],
    &[RELEASED, SETTLE, EARLIER_SET],
];

fn forecast(run: &mut Run<Cluster>) -> Forecast {
    // The world learns what its brokers can do only at the end of its first observation.
    run.world.observe(&mut run.checks);
    let mut seen = run.world.observe(&mut run.checks);
    seen.meta.last_phase = run.recorded;
    simulate(&seen)
}

/// Describes the steps that brokers or clients notice, without the uids that no forecast knows.
fn noticed(step: &Step) -> Option<(&'static str, u64)> {
    let on = match step {
        Step::RestartPod { ordinal, .. }
        | Step::ResizePod { ordinal, .. }
        | Step::AddLearner { ordinal } => (*ordinal).into(),
        Step::Scale { replicas, .. } => (*replicas).into(),
        Step::ExpandVolume { bytes, .. } => *bytes,
        Step::ChangeVoters { voters } => voters.len() as u64,
        Step::Bootstrap { .. }
        | Step::TransferController { .. }
        | Step::OrphanStatefulSet { .. }
        | Step::DeleteStatefulSet { .. }
        | Step::DeleteVolume { .. }
        | Step::RemoveFinalizer => 0,
        _ => return None,
    };
    Some((step.name(), on))
}

fn play(run: &mut Run<Cluster>) {
    let predicted = forecast(run);
    let has_plan = run.world.objects.objects.stateful_set.is_some();
    let (mut done, mut plan, mut has_downtime) = (Vec::new(), None, false);
    for _ in 0..MAX_RECONCILES {
        run.checks.forecast = plan.is_none();
        let decision = run.reconcile(None);
        let status = decision.status();
        plan.get_or_insert_with(|| status.plan().to_vec());
        done.extend(decision.foreground().filter_map(noticed));
        has_downtime |= status.condition(ConditionType::DowntimeExpected).is_some();
        if run.is_gone || status.is_finished() && decision.steps().is_empty() {
            break;
        }
        run.react();
    }
    let steps = predicted.events.iter().filter_map(|event| match event {
        Event::Step(step) => noticed(step),
        Event::Create(_) => None,
        Event::Wait(..) => Some(("a long wait", 0)),
    });
    let steps: Vec<_> = steps.collect();
    let checks = &mut run.checks;
    checks.detail = format!("predicted {steps:?}, done {done:?}, plan {plan:?}");
    checks.require(ForecastComesTrue, steps == done);
    checks.require(
        ForecastComesTrue,
        Some(predicted.end.status().phase()) == run.recorded,
    );
    checks.require(
        ForecastComesTrue,
        predicted.downtime.is_empty() != has_downtime,
    );
    done.retain(|it| {
        has_plan
            && [
                "RestartPod",
                "ResizePod",
                "ExpandVolume",
                "OrphanStatefulSet",
            ]
            .contains(&it.0)
    });
    checks.require(
        ForecastComesTrue,
        plan.iter()
            .flatten()
            .map(|it| it.step)
            .eq(done.iter().map(|it| it.0)),
    );
}

#[test]
fn the_forecast_comes_true_from_any_point_of_a_change() {
    for change in CHANGES {
        let mut run = Run::<Cluster>::after(change);
        for count in 0..30 {
            // Only a StatefulSet says which pods are outdated, and there is none while it is recreated.
            let world = &run.world;
            let is_outdated = world.process(0).template != world.template;
            if world.objects.objects.stateful_set.is_some() || !is_outdated {
                let mut rest = run.clone();
                play(&mut rest);
                rest.assert_safe(format_args!("{change:?} after {count} rounds"));
            }
            run.script(&[rounds(1)]);
        }
    }
}

#[test]
fn the_forecast_names_the_time_at_which_a_waiting_restart_runs() {
    let mut run = Run::<Cluster>::after(&[
        RELEASED,
        SETTLE,
        ("the maintenance window closes", 0),
        SETTING,
        rounds(2),
    ]);
    let events = forecast(&mut run).events;
    let [Event::Wait(until, _), Event::Step(Step::RestartPod { .. })] = events[..] else {
        panic!("{events:?}");
    };
    run.script(&[minutes(12 * 60 - 1)]);
    assert_eq!(run.reconcile(None).steps(), []);
    let at = run.world.objects.meta.now;
    assert!((at..at + Duration::from_mins(1)).contains(&until));
    run.script(&[minutes(1)]);
    assert!(run.reconcile(None).foreground().any(Step::is_disruptive));
}
