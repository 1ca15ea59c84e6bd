//! A restore waits while a sink would deliver its records again.

use rivven_sim::{Behaviour, Fault};
use serde_json::{Value, json};

use super::{PUBLISHES, RESTORES, made, published, publishes_end, restore, shown};
use crate::level::few;
use crate::one_broker::running;
use crate::support::connects::CONNECTS;
use crate::support::{World, assert_message, assert_phase, changed, condition, connect, until};

const COPY: &str = "prices.eu-restored";

fn sink(topics: &[&str]) -> Value {
    let sink =
        json!({ "name": "log", "connector": "stdout", "consumerGroup": "g", "topics": topics });
    connect(&json!({ "sinks": [sink] }))
}

fn renamed(name: &str, dry_run: bool) -> Value {
    restore(
        &json!({ "topics": { "include": ["prices.eu"] }, "rename": { "prices.eu": name }, "dryRun": dry_run }),
    )
}

async fn with_topic() -> World {
    let world = running().await;
    world.fleet.create("prices.eu", 1);
    publishes_end(&world.sim, published(12));
    world
}

async fn finished(world: &World) {
    until(world, "restored", |_| world.phase(RESTORES, "r") == "Ready").await;
    assert_message(&shown(world), "12 records were written");
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_a_pattern_matches_waits_until_the_sink_lists_it() {
    let world = with_topic().await;
    world.apply_and_settle(sink(&["prices.*"])).await;
    for dry_run in [true, false] {
        world.apply_and_settle(renamed(COPY, dry_run)).await;
        let status = shown(&world);
        assert_phase(&status, "Pending", "SinkWouldDeliver");
        assert_message(&status, "sink log of RivvenConnect default/p");
        assert_eq!(condition(&status, "Stalled")["status"], "True");
    }
    assert_eq!(made(&world), 0);
    world.apply(sink(&["prices.*", COPY]));
    finished(&world).await;
}

#[tokio::test(start_paused = true)]
async fn a_restore_waits_for_a_running_sink_exactly_if_that_may_read_a_selected_topic() {
    let world = with_topic().await;
    world.apply_and_settle(sink(&["prices.*"])).await;
    let include = |pattern: &str| json!({ "topics": { "include": [pattern] } });
    for (spec, waits) in [
        (json!({}), true),
        (include("*.eu"), true),
        (renamed("prices.eu", false)["spec"].take(), true),
        (include("orders*"), false),
        (json!({ "topics": { "exclude": ["pri*"] } }), false),
        (json!({ "dryRun": true }), false),
    ] {
        world.apply_and_settle(restore(&spec)).await;
        assert_eq!(
            shown(&world)["reason"] == "SinkWouldDeliver",
            waits,
            "{spec}"
        );
        world.delete(RESTORES, "r");
        world.settle().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_begins_once_its_sink_is_stopped_and_then_no_longer_waits() {
    for (field, stopped) in [
        ("/spec/replicas", json!(0)),
        ("/spec/sinks/0/enabled", json!(false)),
    ] {
        let world = with_topic().await;
        publishes_end(&world.sim, Behaviour::Ok);
        world.apply_and_settle(sink(&["prices.eu"])).await;
        world.apply_and_settle(restore(&json!({}))).await;
        assert_message(
            &shown(&world),
            "sink log of RivvenConnect default/p reads prices.eu",
        );
        assert_eq!(made(&world), 0);

        let running = world.get(CONNECTS, "p")["spec"].take();
        world.edit(CONNECTS, "p", |it| {
            *it.pointer_mut(field).unwrap() = stopped;
        });
        until(&world, "a Job", |_| made(&world) == 1).await;
        world.edit(CONNECTS, "p", |it| it["spec"] = running);
        world.settle().await.unwrap();
        world.delete("jobs.batch", PUBLISHES);
        world.settle().await.unwrap();
        assert_eq!(made(&world), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_does_not_count_as_begun_and_sinks_of_other_namespaces_count() {
    let world = with_topic().await;
    world.apply_and_settle(renamed(COPY, true)).await;
    world.apply(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team" } }));
    changed(&world, json!({ "allowedNamespaces": ["team"] })).await;
    let mut of_team = sink(&["prices.*"]);
    of_team["metadata"]["namespace"] = json!("team");
    of_team["spec"]["clusterRef"]["namespace"] = json!("default");
    world.apply_and_settle(of_team).await;
    world.apply_and_settle(renamed(COPY, false)).await;
    assert_message(&shown(&world), "RivvenConnect team/p");

    // The sink runs on when the operator no longer sees it.
    let mut world = world;
    world.namespaces = vec!["default"];
    world.restart();
    world.settle().await.unwrap();
    assert_eq!(shown(&world)["reason"], "Unreadable");
    assert_eq!(made(&world), 1);
}

#[tokio::test(start_paused = true)]
async fn a_restore_that_has_begun_goes_on_with_a_new_job_but_not_under_another_name() {
    let mut world = with_topic().await;
    publishes_end(&world.sim, Behaviour::Ok);
    world.apply_and_settle(renamed(COPY, false)).await;
    world.apply_and_settle(sink(&["prices.*"])).await;
    world.restart();
    world.delete("jobs.batch", PUBLISHES);
    world.settle().await.unwrap();
    assert_phase(&shown(&world), "Provisioning", "Restoring");
    assert_eq!(made(&world), 2);

    world.apply_and_settle(renamed("prices.old", false)).await;
    assert_eq!(shown(&world)["reason"], "SinkWouldDeliver");
    assert_eq!(made(&world), 2);
}

/// Restores under a name that is refused, and then corrected. Returns the first operator's number of writes.
async fn corrected_restore(crash: Option<(u64, Fault)>) -> u64 {
    println!("crash: {crash:?}");
    let mut world = with_topic().await;
    world.apply_and_settle(sink(&["prices.*"])).await;
    world.stop();
    let session = world.start(|session| {
        if let Some((nth, fault)) = crash {
            session.on_write(nth, fault);
        }
    });
    world.apply_and_settle(renamed(COPY, false)).await;
    assert_eq!(made(&world), 0);
    world.apply(renamed("restored.prices.eu", false));
    finished(&world).await;
    world.settle().await.unwrap();
    world.delete("jobs.batch", PUBLISHES);
    world.settle().await.unwrap();
    assert_eq!((made(&world), &shown(&world)["written"]), (1, &json!(12)));
    session.writes()
}

#[tokio::test(start_paused = true)]
async fn a_restore_runs_once_whenever_the_operator_is_killed() {
    let writes = 1..=corrected_restore(None).await;
    let crashes = writes.flat_map(|nth| [(nth, Fault::CutBefore), (nth, Fault::CutAfter)]);
    for crash in few(2, crashes) {
        corrected_restore(Some(crash)).await;
    }
}
