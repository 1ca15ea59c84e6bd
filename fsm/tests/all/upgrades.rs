//! A skipped release is counted from what runs, and a planned change shows no outage.

use rivven_fsm::cluster::Step;
use rivven_fsm::cluster::diagnosis::ready_brokers;
use rivven_fsm::facts::Answer;
use rivven_fsm::status::Reason::{self, DowngradeRefused, VersionSkipRefused};

use crate::common::decide::Foreground;
use crate::common::{State, cluster};
use crate::sequences::cluster::state::Fault;
use crate::sequences::cluster::{Cluster, RELEASED, SETTING, replicas};
use crate::sequences::run::Run;
use crate::sequences::world::{SETTLE, Script, rounds};

const CLOSED: (&str, u32) = ("the maintenance window closes", 0);
const STOP: (&str, u32) = ("stopped is toggled", 0);
const SILENT: (&str, u32) = ("broker {n} stops answering", 0);

/// Asks for this version, and returns why it is refused. The clusters start on 0.5.0.
fn request(run: &mut Run<Cluster>, version: &str) -> Option<Reason> {
    version.clone_into(&mut run.world.requested().version);
    run.reconcile(None);
    run.world
        .objects
        .admission
        .guard_refusals()
        .first()
        .map(|it| it.reason)
}

#[test]
fn an_upgrade_that_waits_lets_no_later_one_skip_a_release() {
    const WAITS: &[Script] = &[
        &[SETTLE, CLOSED],
        &[RELEASED, SETTLE, CLOSED],
        &[SETTLE, CLOSED, SILENT],
        &[RELEASED, SETTLE, SILENT],
        &[SETTLE, STOP, SETTLE],
        &[RELEASED, SETTLE, STOP, SETTLE],
    ];
    for start in WAITS {
        for (waiting, patched) in [("0.6.0", "0.6.1"), ("1.0.0", "1.0.1")] {
            let mut run = Run::<Cluster>::after(start);
            assert_eq!(request(&mut run, waiting), None);
            run.react();
            for (version, refusal) in [
                (waiting, None),
                (patched, None),
                ("0.7.0", Some(VersionSkipRefused)),
                ("1.1.0", Some(VersionSkipRefused)),
                ("0.4.0", Some(DowngradeRefused)),
            ] {
                assert_eq!(
                    request(&mut run.clone(), version),
                    refusal,
                    "{start:?}: {waiting}, then {version}"
                );
            }
        }
    }
}

#[test]
fn a_forced_upgrade_stays_accepted_while_it_waits_and_forces_no_other() {
    let mut run = Run::<Cluster>::after(&[SETTLE, CLOSED]);
    run.world.spec.candidate.forced_version = Some("0.8.0".to_owned());
    assert_eq!(request(&mut run, "0.8.0"), None);
    run.world.spec.candidate.forced_version = None;
    assert_eq!(request(&mut run, "0.8.0"), None);
    assert_eq!(request(&mut run, "0.7.0"), Some(VersionSkipRefused));
}

#[test]
fn the_next_upgrade_is_accepted_exactly_when_every_broker_runs_the_one_before() {
    for is_verified in [true, false] {
        let mut run = Run::<Cluster>::after(&[SETTLE]);
        run.world.processes[0].fault = (!is_verified).then_some(Fault::Silent);
        request(&mut run, "0.6.0");
        run.world.processes[0].fault = None;
        assert_eq!(run.world.history.last_good.is_some(), is_verified);
        let mut is_done = false;
        for round in 0..40 {
            run.script(&[rounds(1)]);
            let world = &run.world;
            is_done = (0..3).all(|n| world.runs(n) && world.process(n).template == world.template);
            // Without a last good spec, only a broker that answers shows that it is old.
            if !is_verified && !(0..3).all(|n| world.runs(n)) {
                continue;
            }
            let refusal = request(&mut run.clone(), "0.7.0");
            assert_eq!(refusal.is_none(), is_done, "{is_verified}, round {round}");
        }
        assert!(is_done);
    }
}

#[test]
fn a_broker_counts_with_the_version_that_it_reports_or_else_with_the_recorded_one() {
    let history = Run::<Cluster>::after(&[RELEASED, SETTLE, SETTING, SETTLE])
        .world
        .history;
    for (states, reported, oldest) in [
        ([State::Well, State::Absent], "0.1.0", None),
        ([State::Well, State::OutdatedWell], "0.1.0", Some("0.1.0")),
        ([State::Well, State::OutdatedWell], "main", Some("0.5.0")),
        (
            [State::Absent, State::OutdatedWell],
            "0.10.0",
            Some("0.5.0"),
        ),
        ([State::Silent, State::Absent], "0.1.0", Some("0.5.0")),
    ] {
        let mut seen = cluster(&states);
        for broker in &mut seen.brokers {
            if let Answer::Reported { version, .. } = &mut broker.answer {
                reported.clone_into(version);
            }
        }
        assert_eq!(
            history.oldest_version(seen.objects.stateful_set.as_ref(), &seen.brokers),
            oldest,
            "{states:?}"
        );
    }
}

#[test]
fn the_election_of_a_planned_handover_changes_neither_the_phase_nor_the_ready_brokers() {
    for change in [SETTING, replicas(3)] {
        let mut run = Run::<Cluster>::after(&[replicas(4), SETTLE, change]);
        run.world.leader = Some(3);
        let hands_over = (0..60).any(|_| {
            run.react();
            run.reconcile(None)
                .foreground()
                .any(|it| matches!(it, Step::TransferController { .. }))
        });
        assert!(hands_over, "{change:?}");
        let shown = |run: &Run<Cluster>| {
            let seen = &run.world.objects;
            (run.recorded, ready_brokers(seen, seen.meta.now))
        };
        let before = shown(&run);
        run.world.leader = None;
        for _ in 0..3 {
            run.reconcile(None);
            assert_eq!(shown(&run), before, "{change:?}");
        }
    }
}
