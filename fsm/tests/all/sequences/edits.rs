//! Any wrong edit of a cluster can be corrected, whatever other edits surround it.

use std::cell::Cell;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use rivven_fsm::status::Reason;

use super::catalog::Property::{EditsCanBeCorrected, RollbackServes};
use super::cluster::state::BROKERS;
use super::cluster::{CRASH, Cluster, RELEASED, SETTING, STORAGE, replicas, tls};
use super::connect::Connect;
use super::run::{MAX_RECONCILES, Run, Turn};
use super::search::{healthy_turn, search};
use super::world::{Event, RECONCILE, SETTLE, Script, World, minutes, rounds};

type Change = (&'static str, u32);

const WITH_TLS: Change = ("tls is toggled", 0);

const STARTS: &[Script] = &[
    &[RELEASED, SETTLE],
    &[RELEASED, SETTLE, ("proxyDisabled is toggled", 0), SETTLE],
    &[replicas(2), SETTLE],
    &[SETTLE],
    &[RELEASED, WITH_TLS, SETTLE],
    &[
        RELEASED,
        WITH_TLS,
        SETTLE,
        ("the maintenance window closes", 0),
    ],
    &[WITH_TLS, SETTLE],
];

const WRONG_OR_WAITING: &[Change] = &[
    CRASH,
    ("the version is mistyped", 0),
    ("the pod outgrows its quota", 0),
    ("the pod needs a Secret that is missing", 0),
    ("the spec names a missing Secret", 0),
    ("the spec becomes invalid", 0),
    ("the maintenance window closes", 0),
];

/// More brokers are a wrong edit for the released version.
const VALID: &[Change] = &[
    SETTING,
    STORAGE,
    ("the memory grows", 0),
    ("retention becomes shorter", 0),
    ("logins become those of kind {n}", 2),
    ("the crashing setting is removed", 0),
    NEXT_VERSION,
    replicas(2),
    replicas(3),
    replicas(5),
];

const NEXT_VERSION: Change = ("the version becomes 0.6.0", 0);

const CORRECTION: Event<Cluster> = ("the wrong settings are taken back", |w, _| {
    w.spec.pod.crashes = false;
    w.spec.pod.exceeds_quota = false;
    w.spec.pod.secret = 0;
    w.spec.candidate.prerequisites.clear();
    w.requested().problems.clear();
    w.correct_version();
    w.correct_certificate();
    if !w.is_clustered() {
        w.requested().replicas = 1;
    }
});

const WINDOW: Event<Cluster> = ("the window opens", |w, _| w.objects.spec.windows.clear());

#[derive(Clone, Debug)]
struct Edit {
    /// The served certificate expires before this edit.
    follows_expiry: bool,
    certificate: Option<u32>,
    changes: Vec<Change>,
    /// What happens before the next edit. `None`: all that can.
    turns: Option<Vec<Turn>>,
}

fn edit() -> impl Strategy<Value = Edit> {
    let changes = vec(prop_oneof![select(VALID), select(WRONG_OR_WAITING)], 1..3);
    let turn = prop_oneof![Just(Turn::Round), healthy_turn(Cluster::ACTORS.len())];
    let turns = proptest::option::weighted(0.7, vec(turn, 0..14));
    let certificate = proptest::option::weighted(0.2, 0..tls::SOURCES);
    (prop::bool::weighted(0.3), certificate, changes, turns).prop_map(
        |(follows_expiry, certificate, changes, turns)| Edit {
            follows_expiry,
            certificate,
            changes,
            turns,
        },
    )
}

/// Only a person can decide what happens to the volume of a removed broker that is requested again.
fn asks_about_removed_broker(run: &mut Run<Cluster>) -> bool {
    let world = &run.world;
    let has_returned = (0..world.objects.spec.replicas)
        .any(|n| !world.is_member(n) && world.process(n).members.is_some());
    has_returned && run.reconcile(None).status().reason() == Reason::StaleVolume
}

#[test]
fn the_last_valid_spec_alone_makes_a_cluster_ready() {
    let edits = (vec(edit(), 1..=3), vec(select(VALID), 0..2)).boxed();
    let rollbacks = Cell::new(0);
    let expiries = Cell::new(0);
    let play = |run: &mut Run<Cluster>, _, (edits, last): &(Vec<Edit>, Vec<Change>)| {
        for edit in edits {
            if edit.follows_expiry {
                run.event(&tls::EXPIRY, 0);
            }
            if let Some(source) = edit.certificate {
                run.event(&tls::SWITCH, source);
            }
            run.script(&edit.changes);
            if let Some(turns) = &edit.turns {
                for turn in turns {
                    run.turn(*turn);
                }
                continue;
            }
            run.play(None, 30);
            let world = &run.world;
            // A broker whose certificate has expired has no healthy pod to return to.
            let may_roll_back = !world.obstacles.expired.contains(&true)
                && !world.is_clustered()
                && edits.iter().all(|it| !it.changes.contains(&NEXT_VERSION));
            rollbacks
                .set(rollbacks.get() + u32::from(may_roll_back && world.history.halt.is_some()));
            run.checks
                .require_if(RollbackServes, may_roll_back, world.serves(0));
        }
        run.script(last);
        run.event(&CORRECTION, 0);
        if !run.world.is_clustered() && run.world.serves_expired(0) {
            // It is an outage, so its repair waits for no window.
            expiries.set(expiries.get() + u32::from(!run.world.objects.spec.windows.is_empty()));
            run.play(None, MAX_RECONCILES);
            run.checks.require(
                EditsCanBeCorrected,
                run.world.serves(0) && !run.world.serves_expired(0),
            );
        }
        run.event(&WINDOW, 0);
        let mut is_ready = run.play(None, MAX_RECONCILES);
        // An unready broker with an expired certificate looks like a starting one until it is overdue.
        let has_expired = (0..BROKERS).any(|n| run.world.serves_expired(n));
        if !is_ready && has_expired && run.reconcile(None).requeue().is_some() {
            run.turn(Turn::Minutes(10));
            is_ready = run.play(None, MAX_RECONCILES);
        }
        let has_ended = is_ready || asks_about_removed_broker(run);
        run.checks.require(EditsCanBeCorrected, has_ended);
    };
    search(4_000, None, STARTS, edits, play).unwrap_or_else(|trace| panic!("{trace}"));
    assert!(rollbacks.get() > 0, "no edit was rolled back");
    assert!(
        expiries.get() > 0,
        "no certificate expired outside a window"
    );
}

#[test]
fn a_correction_with_one_more_broker_heals_a_halted_rollout() {
    let mut run = Run::<Cluster>::after(&[replicas(2), SETTLE, CRASH, rounds(10), replicas(3)]);
    assert!(run.world.history.halt.is_some());
    run.event(&CORRECTION, 0);
    run.settle();
    run.assert_safe("three brokers");
}

#[test]
fn a_scale_in_can_turn_into_a_scale_out_at_any_point() {
    for count in 0..20 {
        Run::<Cluster>::after(&[SETTLE, replicas(2), rounds(count), replicas(5), SETTLE])
            .assert_safe(count);
    }
}

#[test]
fn a_broker_that_fails_while_it_waits_for_its_removal_is_repaired() {
    for mistake in [CRASH, ("the version is mistyped", 0)] {
        let eviction = ("broker {n} is evicted", 3);
        let mut run = Run::<Cluster>::after(&[
            replicas(5),
            SETTLE,
            mistake,
            replicas(2),
            eviction,
            rounds(10),
        ]);
        run.event(&CORRECTION, 0);
        run.settle();
        run.assert_safe(mistake.0);
    }
}

#[test]
fn settings_that_waited_long_for_their_cluster_are_not_halted_between_two_pods() {
    let mut run = Run::<Connect>::after(&[
        SETTLE,
        ("the cluster is stopped", 0),
        ("the pod settings change", 0),
        rounds(2),
        minutes(10),
    ]);
    run.turn(Turn::Repair);
    run.settle();
    run.assert_safe("the cluster is back");
}

#[test]
fn a_crash_is_rolled_back_at_any_point_of_the_first_expansion() {
    for count in 0..8 {
        let mut run =
            Run::<Cluster>::after(&[RELEASED, SETTLE, STORAGE, rounds(count), RECONCILE, CRASH]);
        run.play(None, 30);
        run.assert_safe(count);
        assert!(run.world.serves(0), "{count}");
    }
}

#[test]
fn a_mistyped_version_is_taken_back_at_any_point_of_a_rollout() {
    for count in 0..16 {
        let mut run = Run::<Cluster>::after(&[
            SETTLE,
            SETTING,
            rounds(count),
            ("the version is mistyped", 0),
            rounds(2),
        ]);
        run.event(&CORRECTION, 0);
        run.script(&[RECONCILE]);
        assert_eq!(
            run.world.objects.admission.outcome.refusals(),
            [],
            "{count}"
        );
    }
}

#[test]
fn a_version_that_starts_after_its_halt_cannot_be_taken_back() {
    let mut run = Run::<Cluster>::after(&[
        SETTLE,
        ("the version rises to one without an image", 0),
        rounds(10),
    ]);
    assert!(run.world.history.halt.is_some());
    run.world.obstacles.missing_version = None;
    (0..3).for_each(|_| run.react());
    run.script(&[RECONCILE, ("the version falls", 0), RECONCILE]);
    run.assert_safe("a downgrade");
    assert_ne!(run.world.objects.admission.outcome.refusals(), []);
}
