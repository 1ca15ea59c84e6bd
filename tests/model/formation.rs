//! Three real brokers in the model's pods form a cluster exactly once, despite any failure.

use std::collections::BTreeMap;

use crate::level::{assert_enough, cases};
use crate::support::cluster::{CALL_FAULTS, Clustered};
use crate::support::play::differ_nowhere;
use crate::support::{CLUSTERS, World, assert_message, clustered};
use rivven_sim::{Fault, Key, Session, Verb, View};
use serde_json::Value;

const POD: &str = "rivven-x-1";

struct Played {
    end: BTreeMap<String, Value>,
    writes: u64,
    calls: u64,
    events: u64,
    /// How often each object was created, changed and deleted. Status writes are excluded, because they
    /// depend on what happened during the run.
    counts: BTreeMap<(Key, Verb), usize>,
}

/// Creates a cluster of three brokers and waits until it is idle.
async fn play(plan: impl FnOnce(&World<Clustered>, &Session)) -> Result<Played, String> {
    let mut world = World::<Clustered>::new(1);
    let session = world.start(|_| {});
    plan(&world, &session);
    world.apply(clustered());
    let mut settled = world.settle().await;
    if settled.is_ok() {
        // API servers close every watch after some minutes, and the relist recovers missed events.
        session.expire_watches();
        settled = world.settle().await;
    }
    let phase = world.phase(CLUSTERS, "x");
    let object = world.find(CLUSTERS, "x").unwrap_or_default();
    settled.map_err(|why| format!("{why}\n{:#}", object["status"]))?;
    if phase != "Ready" {
        return Err(format!("ends {phase:?}: {:#}", object["status"]));
    }
    let begun = world.fleet.begun();
    if begun != 1 {
        return Err(format!("made one cluster {begun} times"));
    }
    let log = world.log().writes();
    let counts = log.only(|entry| entry.subresource != "status").counts();
    let (writes, calls, events) = (log.0.len() as u64, world.fleet.calls(), session.events());
    Ok(Played {
        end: world.end(),
        writes,
        calls,
        events,
        counts,
    })
}

fn same(reference: &Played, run: Result<Played, String>, what: &str) {
    let run = run.unwrap_or_else(|why| panic!("{what}: {why}"));
    differ_nowhere(&reference.end, &run.end, what);
    // Each object must be written as often as without faults (oracle 5).
    assert_eq!(
        reference.counts, run.counts,
        "{what}: how often each object was written"
    );
}

/// Asserts that one cluster was formed, that nothing was deleted, and that the objects match the
/// reference run.
fn ended_as(reference: &Played, world: &World<Clustered>, what: &str) {
    assert_eq!(world.fleet.begun(), 1, "{what}");
    let deleted = world
        .log()
        .effective()
        .only(|entry| entry.verb == Verb::Delete);
    assert_eq!(deleted.lines(), Vec::<String>::new(), "{what}");
    let end = world.end();
    for (key, expected) in &reference.end {
        let differs = || {
            format!(
                "{what}: {key}\n{:#}\n{:#}",
                expected["status"], end[key]["status"]
            )
        };
        assert!(end.get(key) == Some(expected), "{}", differs());
    }
}

#[tokio::test(start_paused = true)]
async fn formation_waits_for_a_broker_that_starts_late() {
    let mut world = World::<Clustered>::new(1);
    world.fleet.hold(POD, true);
    world.start(|_| {});
    world.apply_and_settle(clustered()).await;
    let status = world.get(CLUSTERS, "x")["status"].take();
    assert_eq!(status["phase"], "Provisioning", "{status:#}");
    assert_message(&status, "broker 1 has not answered yet");
    assert_eq!(world.fleet.begun(), 0, "nobody is left out");
    world.fleet.hold(POD, false);
    let ready = async {
        while world.phase(CLUSTERS, "x") != "Ready" {
            world.settle().await.unwrap();
        }
    };
    tokio::time::timeout(std::time::Duration::from_mins(10), ready)
        .await
        .unwrap();
    assert_eq!(world.fleet.begun(), 1);
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn crash_at_any_write_forms_one_cluster() {
        let reference = play(|_, _| {}).await.unwrap();
        let mut plans = 0;
        for nth in cases(1..=reference.writes) {
            for fault in [Fault::CutBefore, Fault::CutAfter, Fault::LoseReply] {
                let what = format!("{fault:?} at write {nth}");
                let run = play(|_, session| session.on_write(nth, fault)).await;
                same(&reference, run, &what);
                plans += 1;
            }
        }
        println!(
            "formation, oracles 1 and 5: {} writes, plans: {plans}",
            reference.writes
        );
        assert_enough(plans, 30);
    }

    #[tokio::test(start_paused = true)]
    async fn crash_or_a_lost_reply_at_any_call_forms_one_cluster() {
        let reference = play(|_, _| {}).await.unwrap();
        let mut plans = 0;
        for nth in cases(1..=reference.calls) {
            for fault in CALL_FAULTS {
                let what = format!("{fault:?} at call {nth}");
                let run = play(|world, session| world.fleet.on_call(session, nth, fault)).await;
                same(&reference, run, &what);
                plans += 1;
            }
        }
        println!(
            "formation, oracles 2 and 5: {} calls, plans: {plans}",
            reference.calls
        );
        assert_enough(plans, 4);
    }

    #[tokio::test(start_paused = true)]
    async fn stale_reads_do_not_repeat_or_undo_formation() {
        let reference = play(|_, _| {}).await.unwrap();
        let mut plans = 0;
        for behind in [1, 2, 3, 5, 8, 13, 21, 34] {
            let mut world = World::<Clustered>::new(1);
            let session = world.start(|session| session.view(View::Behind(behind)));
            world.apply_and_settle(clustered()).await;
            session.view(View::Latest);
            session.expire_watches();
            world.settle().await.unwrap();
            ended_as(&reference, &world, &format!("{behind} versions behind"));
            plans += 1;
        }
        // A restarted operator may reach an API server that has not caught up.
        let mut world = World::<Clustered>::with(clustered()).await;
        let now = world.sim.version();
        for step in 1..=24 {
            let then = now * step / 24;
            world.stop();
            let session = world.start(|session| session.view(View::At(then)));
            // The operator cannot become idle here, because every write that it retries is rejected.
            tokio::time::sleep(std::time::Duration::from_secs(20)).await;
            ended_as(&reference, &world, &format!("at version {then} of {now}"));
            session.view(View::Latest);
            session.expire_watches();
            world.settle().await.unwrap();
            ended_as(
                &reference,
                &world,
                &format!("back from version {then} of {now}"),
            );
            plans += 1;
        }
        println!("formation, oracle 3: plans: {plans}");
    }

    #[tokio::test(start_paused = true)]
    async fn formation_converges_after_any_lost_watch_event() {
        let reference = play(|_, _| {}).await.unwrap();
        let mut plans = 0;
        for nth in cases(1..=reference.events) {
            let what = format!("event {nth} lost");
            let run = play(|_, session| session.drop_event(nth)).await;
            same(&reference, run, &what);
            plans += 1;
        }
        println!("formation, oracles 4 and 5: plans: {plans}");
        assert_enough(plans, 20);
    }

    #[tokio::test(start_paused = true)]
    async fn idle_cluster_causes_no_writes_and_recovers_from_restarts() {
        let mut world = World::<Clustered>::new(1);
        let mut session = world.start(|_| {});
        world.apply_and_settle(clustered()).await;
        let whole = world.end();
        let mut plans = 0;
        for round in 0..3 {
            for ordinal in 0..3 {
                let pod = format!("rivven-x-{ordinal}");
                match round {
                    0 => world.sim.restart_containers("default", &pod),
                    1 => world.delete("pods", &pod),
                    _ => {
                        world.stop();
                        world.sim.restart_containers("default", &pod);
                        session = world.start(|_| {});
                    }
                }
                let degraded = async {
                    while world.phase(CLUSTERS, "x") != "Degraded" {
                        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
                    }
                };
                if round < 2 {
                    tokio::time::timeout(std::time::Duration::from_secs(2), degraded)
                        .await
                        .expect("seen within 2 s");
                }
                world.settle().await.unwrap();
                let restarts = |world: &BTreeMap<String, Value>| {
                    let mut world = world.clone();
                    for broker in world
                        .values_mut()
                        .filter_map(|o| o.pointer_mut("/status/brokers")?.as_array_mut())
                        .flatten()
                    {
                        broker["restarts"] = Value::Null;
                    }
                    world.retain(|key, _| !key.starts_with("pods"));
                    world
                };
                assert_eq!(
                    restarts(&world.end()),
                    restarts(&whole),
                    "{pod}, round {round}"
                );
                assert_eq!(world.fleet.begun(), 1, "never formed again");
                let before = world.log().writes().0.len();
                for _ in 0..3 {
                    session.expire_watches();
                    world.settle().await.unwrap();
                }
                let after = world.log().writes();
                assert_eq!(
                    after.0.len(),
                    before,
                    "written at rest: {:?}",
                    after.lines().last()
                );
                plans += 1;
            }
        }
        println!("formation, oracle 6: plans: {plans}");
    }
}
