//! The choice of a broker's containers, in orders of events that generated sequences hardly reach.

use crate::sequences::cluster::{Cluster, RELEASED, SETTING, UPGRADE};
use crate::sequences::run::{Run, Turn};
use crate::sequences::world::{SETTLE, minutes, rounds};

const EVICTION: (&str, u32) = ("broker {n} is evicted", 0);

#[test]
fn a_broker_that_recovers_after_its_halt_keeps_its_pod() {
    let mut run = Run::<Cluster>::after(&[RELEASED, SETTLE, SETTING]);
    run.turn(Turn::Operator);
    run.script(&[("broker {n} keeps crashing", 0)]);
    (0..6).for_each(|_| run.turn(Turn::Round));
    run.turn(Turn::Minutes(10));
    // This reconcile records the halt, and the next one would write the last good template.
    run.turn(Turn::Operator);
    assert!(run.world.history.halt.is_some());
    run.script(&[UPGRADE]);
    let created = run.world.pods_created;
    run.world.processes[0].fault = None;
    (0..2).for_each(|_| run.react());
    run.settle();
    run.assert_safe("a recovery after the halt");
    assert_eq!(run.world.pods_created, created);
}

#[test]
fn a_dry_run_without_an_answer_costs_no_container() {
    let mut run = Run::<Cluster>::after(&[RELEASED, SETTLE, UPGRADE, SETTING]);
    run.world.obstacles.failing_dry_run = Some(0);
    run.turn(Turn::Round);
    run.world.obstacles.failing_dry_run = None;
    run.settle();
    run.assert_safe("a failed dry run");
    assert!(run.world.template.unwrap().trimmer.is_some());
}

#[test]
fn an_omitted_trimmer_returns_when_the_spec_asks_for_it() {
    let mut run = Run::<Cluster>::after(&[RELEASED, SETTLE]);
    let accepted = run.world.history.accepted.as_mut().unwrap();
    accepted.options.trimmer_image = None;
    for is_asked in [false, true] {
        run.world.spec.asks_for_trimmer = is_asked;
        run.reconcile(None);
        assert_eq!(run.world.template.unwrap().trimmer.is_some(), is_asked);
    }
}

#[test]
fn the_broker_serves_without_a_launcher_that_cannot_run() {
    for restart in [SETTING, EVICTION] {
        let mut run = Run::<Cluster>::after(&[RELEASED, SETTLE]);
        let began = run.world.objects.meta.now;
        run.script(&[("the launcher cannot run", 0), restart, SETTLE]);
        run.assert_safe(restart.0);
        let pod = run.world.template.unwrap();
        assert!(pod.proxy.is_some() && !pod.has_launcher);
        assert!((run.world.objects.meta.now - began).num_minutes() < 3);
    }
}

#[test]
fn the_broker_waits_for_its_proxy_and_its_check() {
    for obstacle in [
        "a quota leaves no room for the proxy",
        "no node has room for the proxy",
        "the operator's image cannot be pulled",
    ] {
        let mut run = Run::<Cluster>::after(&[RELEASED, SETTLE, (obstacle, 0), EVICTION]);
        run.script(&[rounds(4), minutes(10), rounds(4)]);
        run.assert_safe(obstacle);
        let pod = run.world.template.unwrap();
        assert!(pod.proxy.is_some() && pod.check.is_some(), "{obstacle}");
        assert!(!run.world.serves(0), "{obstacle}");
    }
}
