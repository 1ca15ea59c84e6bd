//! Three real brokers in the model's pods restart one at a time, in order and after handing over
//! leadership, despite any failure.

use std::collections::BTreeMap;

use crate::level::{assert_enough, cases};
use crate::support::cluster::{CALL_FAULTS, Clustered};
use crate::support::play::differ_nowhere;
use crate::support::{
    CLUSTERS, SETS, TOPICS, World, as_wanted, assert_phase, assert_reason, change, cluster,
    clustered, items, status, topic, until, until_reason,
};
use rivven_sim::{Behaviour, Fault, Key, Matcher, Session, Verb};
use serde_json::{Value, json};

const PODS: [&str; 3] = ["rivven-x-0", "rivven-x-1", "rivven-x-2"];

/// Returns an idle cluster of three brokers, with a topic that is replicated to all of them.
async fn serving() -> (World<Clustered>, Session) {
    let mut world = World::<Clustered>::new(1);
    let session = world.start(|_| {});
    world.apply_and_settle(clustered()).await;
    let config = json!({ "minInsyncReplicas": 2 });
    let spec = json!({ "clusterRef": { "name": "x" }, "partitions": 4, "replicationFactor": 3, "config": config });
    world.apply_and_settle(topic("orders", &spec)).await;
    assert_eq!(world.phase(TOPICS, "orders"), "Ready");
    (world, session)
}

/// Returns the pods that were successfully evicted, in order.
fn evicted(world: &World<Clustered>, since: usize) -> Vec<String> {
    let log = world.log().effective();
    let evictions = log
        .0
        .iter()
        .skip(since)
        .filter(|entry| entry.subresource == "eviction");
    evictions.map(|entry| entry.key.name.clone()).collect()
}

struct Played {
    end: BTreeMap<String, Value>,
    writes: u64,
    calls: u64,
    counts: BTreeMap<(Key, Verb), usize>,
}

/// Rolls out another log level to an idle cluster.
async fn roll(plan: impl FnOnce(&World<Clustered>, &Session)) -> Result<Played, String> {
    let (world, session) = serving().await;
    let (before, calls) = (world.log().effective().0.len(), world.fleet.calls());
    let requests = world.log().writes().0.len();
    plan(&world, &session);
    change(&world, &json!({ "config": { "logLevel": "debug" } }));
    world
        .settle()
        .await
        .map_err(|why| format!("{why}\n{:#}", status(&world)))?;
    if status(&world)["phase"] != "Ready" {
        return Err(format!("ends {:#}", status(&world)));
    }
    let restarts = evicted(&world, before);
    if restarts.len() != 3 {
        return Err(format!("restarted {restarts:?}"));
    }
    let log = world.log().effective();
    let since = rivven_sim::Log(log.0[before..].to_vec()).writes();
    let counts = since.only(|entry| entry.subresource != "status").counts();
    let writes = (world.log().writes().0.len() - requests) as u64;
    Ok(Played {
        end: world.end(),
        writes,
        calls: world.fleet.calls() - calls,
        counts,
    })
}

/// Compares end states and write counts. The restart order may differ, because any broker may lead.
fn same(reference: &Played, run: Result<Played, String>, what: &str) {
    let run = run.unwrap_or_else(|why| panic!("{what}: {why}"));
    differ_nowhere(&reference.end, &run.end, what);
    // Each object must be written as often as without faults (oracle 5).
    assert_eq!(
        reference.counts, run.counts,
        "{what}: how often each object was written"
    );
}

#[tokio::test(start_paused = true)]
async fn the_status_shows_all_brokers_ready_before_each_restart_and_never_two_unready() {
    let (world, _session) = serving().await;
    let since = world.sim.history().len();
    change(&world, &json!({ "config": { "logLevel": "debug" } }));
    world.settle().await.unwrap();
    as_wanted(&world).await;
    let history = world.sim.history();
    let objects = history[since..].iter().filter_map(|it| it.after.as_ref());
    let mut restarts = Vec::new();
    for object in objects.filter(|it| it["kind"] == "RivvenCluster") {
        let status = &object["status"];
        assert!(status["readyReplicas"].as_u64() >= Some(2), "{status:#}");
        if status["reason"] == "RevisionOutdated" {
            assert_eq!(status["ready"], "3/3");
            restarts.push(&status["message"]);
        }
    }
    // The demo prints a row only once, so the messages must differ.
    restarts.dedup();
    assert_eq!(restarts.len(), 3, "{restarts:?}");
}

/// Uses a custom build, whose clustering support is declared only by the capabilities annotation.
#[tokio::test(start_paused = true)]
async fn removing_the_clustering_capability_does_not_restart_members() {
    let world = World::<Clustered>::started();
    let mut own = cluster(&json!({ "replicas": 3, "version": "0.0.22" }));
    let able = "clustering=true,dns_addresses=true,partition_metadata=true,health_split=true";
    own["metadata"]["annotations"] = json!({ "rivven.io/capabilities": able });
    world.apply_and_settle(own).await;
    assert_reason(&status(&world), "AsWanted");
    let seen = |world: &World<Clustered>| {
        let set = world.get(SETS, "rivven-x");
        (
            set["spec"]["template"].clone(),
            PODS.map(|pod| world.uid("pods", pod)),
        )
    };
    let before = seen(&world);
    world.annotate(CLUSTERS, "x", "rivven.io/capabilities", None);
    world.settle().await.unwrap();
    assert_phase(&status(&world), "Ready", "BrokerCannotCluster");
    assert_eq!(seen(&world), before, "restarted as what they are not");
}

#[tokio::test(start_paused = true)]
async fn a_stopping_broker_is_listed_once_in_blocked_by() {
    let (world, _) = serving().await;
    for pod in PODS {
        world.edit("pods", pod, |pod| {
            pod["metadata"]["finalizers"] = json!(["example.com/hold"]);
        });
    }
    change(&world, &json!({ "config": { "logLevel": "debug" } }));
    let is_stopping = |entry: &&Value| {
        let message = entry["message"].as_str();
        message.is_some_and(|message| message.ends_with("is stopping"))
    };
    until(&world, "stopping", |status| is_stopping(&status)).await;
    let now = status(&world);
    let brokers = now["brokers"].as_array().unwrap();
    for listed in [&now, brokers.iter().find(is_stopping).unwrap()] {
        let blocked_by = listed["blockedBy"].as_array().unwrap();
        assert_eq!(
            blocked_by.iter().filter(is_stopping).count(),
            1,
            "{listed:#}"
        );
    }
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn crash_at_any_write_rolls_each_broker_once() {
        let reference = roll(|_, _| {}).await.unwrap();
        let mut plans = 0;
        for nth in cases(1..=reference.writes) {
            let fault = [Fault::CutBefore, Fault::CutAfter, Fault::LoseReply]
                [usize::try_from(nth).unwrap() % 3];
            let what = format!("{fault:?} at write {nth}");
            let run = roll(|_, session| session.on_write(nth, fault)).await;
            same(&reference, run, &what);
            plans += 1;
        }
        println!(
            "rollout, oracles 1 and 5: {} writes, plans: {plans}",
            reference.writes
        );
        assert_enough(plans, 15);
    }

    #[tokio::test(start_paused = true)]
    async fn crash_or_a_lost_reply_at_any_call_rolls_each_broker_once() {
        let reference = roll(|_, _| {}).await.unwrap();
        let mut plans = 0;
        for nth in cases(1..=reference.calls) {
            let fault = CALL_FAULTS[usize::try_from(nth).unwrap() % CALL_FAULTS.len()];
            let what = format!("{fault:?} at call {nth}");
            let run = roll(|world, session| {
                world
                    .fleet
                    .on_call(session, world.fleet.calls() + nth, fault);
            })
            .await;
            same(&reference, run, &what);
            plans += 1;
        }
        println!(
            "rollout, oracles 2 and 5: {} calls, plans: {plans}",
            reference.calls
        );
        assert_enough(plans, 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_broken_image_halts_the_rollout_and_reverting_it_recovers() {
        let (world, _) = serving().await;
        world.sim.behave_image(
            "localhost/broken:0.1.0",
            Behaviour::CrashLoop("no such option --frobnicate".to_owned()),
        );
        let before: Vec<String> = PODS.iter().map(|pod| world.uid("pods", pod)).collect();
        let set = |world: &World<Clustered>| world.get(SETS, "rivven-x");
        let template = set(&world)["spec"]["template"].clone();
        let since = world.log().effective().0.len();
        change(&world, &json!({ "image": "localhost/broken" }));
        let halted = async {
            while items(&status(&world)["conditions"]).all(|c| c["reason"] != "RolloutHalted") {
                world.pass(1).await;
            }
        };
        tokio::time::timeout(std::time::Duration::from_mins(10), halted)
            .await
            .expect("halted");
        world.pass(120).await;
        let one = evicted(&world, since);
        assert_eq!(
            one.len(),
            1,
            "a broken first broker takes no second one down: {one:?}"
        );
        let now = status(&world);
        assert_eq!(now["phase"], "Degraded", "{now:#}");
        assert!(
            now["message"].as_str().unwrap().contains("frobnicate"),
            "its last words: {now:#}"
        );
        assert_eq!(
            set(&world)["spec"]["template"],
            template,
            "the last proven template"
        );
        let broken = world.uid("pods", &one[0]);

        // A pod that is recreated outside of the rollout uses the last working template. The halt remains.
        world.delete("pods", &one[0]);
        world.settle().await.unwrap();
        let now = status(&world);
        assert_phase(&now, "Ready", "RolloutHalted");
        assert_ne!(world.uid("pods", &one[0]), broken);

        // A new value of the annotation retries the rollout. Afterwards the spec is reverted.
        world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("again"));
        let two = async {
            while evicted(&world, since).len() < 2 || status(&world)["phase"] != "Degraded" {
                world.pass(1).await;
            }
        };
        tokio::time::timeout(std::time::Duration::from_mins(10), two)
            .await
            .expect("tried again");
        world.edit(CLUSTERS, "x", |x| {
            // Only an empty value withdraws the restart, which would otherwise replace the other brokers too.
            x["metadata"]["annotations"]["rivven.io/restarted-at"] = json!("");
            x["spec"]["image"] = json!("ghcr.io/hupe1980/rivven");
            x["metadata"]["generation"] = json!(x["metadata"]["generation"].as_i64().unwrap() + 1);
        });
        world.settle().await.unwrap();
        let now = status(&world);
        assert_phase(&now, "Ready", "AsWanted");
        assert_eq!(set(&world)["spec"]["template"], template);
        assert!(
            set(&world)["metadata"]["annotations"]
                .get("rivven.io/halted")
                .is_none(),
            "nothing is halted any more"
        );
        let untouched = PODS
            .iter()
            .zip(&before)
            .filter(|(pod, before)| world.uid("pods", pod) == **before)
            .count();
        assert_eq!(untouched, 2, "only one broker was ever touched");
    }

    #[tokio::test(start_paused = true)]
    async fn an_annotation_restarts_one_broker_or_all() {
        let (world, _) = serving().await;
        let since = world.log().effective().0.len();
        world.annotate("pods", "rivven-x-1", "rivven.io/restart", Some("true"));
        world.settle().await.unwrap();
        assert_eq!(evicted(&world, since), ["rivven-x-1"]);
        assert_eq!(status(&world)["phase"], "Ready");
        world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("2026-03-01"));
        world.settle().await.unwrap();
        assert_eq!(evicted(&world, since).len(), 4);
        assert_eq!(status(&world)["phase"], "Ready");
    }

    #[tokio::test(start_paused = true)]
    async fn restarts_wait_until_the_maintenance_window_opens() {
        let (world, _) = serving().await;
        let since = world.log().effective().0.len();
        let opens = world.sim.now() + chrono::Duration::minutes(10);
        let window =
            json!([{ "schedule": opens.format("%M %H * * *").to_string(), "durationMinutes": 60 }]);
        change(
            &world,
            &json!({ "maintenanceWindows": window, "config": { "logLevel": "debug" } }),
        );
        let waits = async {
            while status(&world)["reason"] != "OutsideMaintenanceWindow" {
                world.pass(1).await;
            }
        };
        tokio::time::timeout(std::time::Duration::from_mins(5), waits)
            .await
            .expect("waits");
        assert!(evicted(&world, since).is_empty());
        let now = status(&world);
        assert_eq!(
            now["plan"].as_array().unwrap().len(),
            3,
            "what will come: {now:#}"
        );
        let blocked = items(&now["brokers"])
            .filter(|b| b["blockedBy"].is_array())
            .count();
        assert_eq!(blocked, 1, "who waits: {now:#}");
        world.sim.advance(std::time::Duration::from_mins(10));
        tokio::time::sleep(std::time::Duration::from_mins(10)).await;
        world.settle().await.unwrap();
        assert_eq!(evicted(&world, since).len(), 3);
        assert_eq!(status(&world)["phase"], "Ready");
    }

    #[tokio::test(start_paused = true)]
    async fn a_foreign_disruption_budget_is_reported_and_respected() {
        let (world, _) = serving().await;
        let since = world.log().effective().0.len();
        let budget = json!({ "minAvailable": 3, "selector": { "matchLabels": { "rivven.io/cluster": "x" } } });
        world.apply(json!({
            "apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
            "metadata": { "name": "theirs", "namespace": "default" }, "spec": budget,
        }));
        change(&world, &json!({ "config": { "logLevel": "debug" } }));
        until_reason(&world, "EvictionHeld").await;
        assert_eq!(status(&world)["phase"], "Upgrading");
        assert!(evicted(&world, since).is_empty(), "the budget is kept");
        world.delete("poddisruptionbudgets.policy", "theirs");
        as_wanted(&world).await;
        assert_eq!(evicted(&world, since).len(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_that_keeps_failing_is_reported_once_and_retried_with_back_off() {
        let reported = async |failures: u64| {
            let (world, session) = serving().await;
            let since = world.log().effective().0.len();
            let evictions = || Matcher {
                subresource: Some("eviction".to_owned()),
                ..Matcher::plural("pods")
            };
            (1..=failures).for_each(|nth| session.on(evictions(), nth, Fault::Answer(500)));
            let began = tokio::time::Instant::now();
            change(&world, &json!({ "config": { "logLevel": "debug" } }));
            until(&world, "the first step", |_| {
                !evicted(&world, since).is_empty()
            })
            .await;
            let log = world.log().effective();
            let statuses = log.0[since..]
                .iter()
                .filter(|entry| entry.key.plural == "rivvenclusters")
                .count();
            let took = began.elapsed();
            until(&world, "as wanted", |status| {
                status["reason"] == "AsWanted" && evicted(&world, since).len() == 3
            })
            .await;
            (statuses, took)
        };
        let (quiet, quick) = reported(0).await;
        let (statuses, took) = reported(6).await;
        println!(
            "six refusals of one step: {statuses} statuses in {took:?} until it is done; without them {quiet} in {quick:?}"
        );
        assert!(statuses <= quiet + 4, "told once");
        assert!(
            took >= quick + std::time::Duration::from_secs(10),
            "tried with back-off"
        );
    }

    /// A drain can delete the pod between the observation and the eviction.
    #[tokio::test(start_paused = true)]
    async fn an_eviction_that_finds_no_pod_is_not_reported_as_a_failure() {
        let warnings = async |code| {
            let (world, session) = serving().await;
            let since = world.log().effective().0.len();
            let evictions = Matcher {
                subresource: Some("eviction".to_owned()),
                ..Matcher::plural("pods")
            };
            session.on(evictions, 1, Fault::Answer(code));
            change(&world, &json!({ "config": { "logLevel": "debug" } }));
            until(&world, "an eviction", |_| {
                !evicted(&world, since).is_empty()
            })
            .await;
            world.warnings("StepFailed")
        };
        assert!(warnings(500).await > 0);
        assert_eq!(warnings(404).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn each_broker_is_restarted_once_and_the_writes_are_counted() {
        let run = roll(|_, _| {}).await.unwrap();
        let lines: Vec<String> = run
            .counts
            .iter()
            .map(|((key, verb), times)| format!("{} {} {verb:?} {times}", key.plural, key.name))
            .collect();
        insta::assert_snapshot!(lines.join("\n"));
        println!(
            "a rollout of three brokers: {} writes without statuses: {}",
            lines.len(),
            run.counts.values().sum::<usize>()
        );
    }
}
