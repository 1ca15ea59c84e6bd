//! Real brokers in the model's pods are scaled out and in, and keep every record despite any failure.

use std::collections::BTreeMap;

use crate::level::{assert_enough, cases};
use crate::support::cluster::{CALL_FAULTS, Clustered};
use crate::support::play::differ_nowhere;
use crate::support::records::{RECORDS, TOPIC, fill, lost, partitions};
use crate::support::{
    CLAIMS, CLUSTERS, EVENTS, SETS, World, assert_condition, assert_phase, budget, change, cluster,
    condition, ready, status, text,
};
use rivven_operator::broker::{BrokerAddress, Brokers, Token};
use rivven_protocol::{PartitionMetadata, Request};
use rivven_sim::{Entry, Fault, Key, Session, Verb};
use serde_json::{Value, json};

/// The broker count of the scenario that runs with every fault: one broker is added, and one of two
/// partitions moves.
const MOST: u32 = 4;
const PARTITIONS: u32 = 2;

fn of(replicas: u32, rebalance: bool) -> Value {
    cluster(&json!({ "replicas": replicas, "version": "0.1.0", "rebalance": rebalance }))
}

fn scale(world: &World<Clustered>, replicas: u32) {
    change(world, &json!({ "replicas": replicas }));
}

/// Returns how many replicas each broker holds.
fn loads(partitions: &[PartitionMetadata]) -> BTreeMap<String, usize> {
    let mut loads = BTreeMap::new();
    for replica in partitions.iter().flat_map(|partition| &partition.replicas) {
        *loads.entry(replica.clone()).or_default() += 1;
    }
    loads
}

fn pods(world: &World<Clustered>, resource: &str) -> Vec<String> {
    let names = world.list(resource).into_iter();
    names
        .map(|object| text(&object["metadata"]["name"]))
        .collect()
}

/// Leaves out the writes that depend on what happened during the run.
fn is_counted(entry: &Entry) -> bool {
    entry.subresource != "status" && !budget::is_update(entry)
}

struct Played {
    end: BTreeMap<String, Value>,
    /// The number of counted writes during scaling.
    changes: usize,
    writes: u64,
    calls: u64,
    before: (u64, u64),
    /// How often each object was created, changed and deleted.
    counts: BTreeMap<(Key, Verb), usize>,
    lost: usize,
}

/// Scales three brokers with records out to `most`, and back to three.
async fn out_and_in(
    most: u32,
    count: u32,
    plan: impl FnOnce(&World<Clustered>, &Session),
) -> Result<Played, String> {
    let mut world = World::<Clustered>::new(1);
    let session = world.start(|_| {});
    world.apply(of(3, true));
    ready(&world, 3).await?;
    fill(&world, count).await;
    let changes =
        |world: &World<Clustered>| world.log().writes().effective().only(is_counted).0.len();
    let until_then = changes(&world);
    let before = (world.log().writes().0.len() as u64, world.fleet.calls());
    let version = world.sim.version();
    plan(&world, &session);
    scale(&world, most);
    ready(&world, most).await?;
    let required = world.each("poddisruptionbudgets.policy", "/spec/minAvailable");
    if required != [most - 1] {
        return Err(format!(
            "the budget requires {required:?} of {most} brokers"
        ));
    }
    let spread = loads(&partitions(&world).await);
    let least = spread.values().min().copied().unwrap_or(0);
    if spread.len() != most as usize || spread.values().any(|replicas| *replicas > least + 1) {
        return Err(format!("not even: {spread:?}"));
    }
    let missing = lost(&world).await;
    scale(&world, 3);
    ready(&world, 3).await?;
    let partitions = partitions(&world).await;
    if partitions
        .iter()
        .any(|p| p.replicas.len() != 3 || p.isr.len() != 3)
    {
        return Err(format!("three replicas each: {partitions:?}"));
    }
    if pods(&world, "pods").len() != 3 || pods(&world, CLAIMS).len() != 3 {
        return Err(format!(
            "{:?} {:?}",
            pods(&world, "pods"),
            pods(&world, CLAIMS)
        ));
    }
    let lost = missing + lost(&world).await;
    if world.fleet.begun() != 1 {
        return Err(format!("made one cluster {} times", world.fleet.begun()));
    }
    let log = world.log().writes();
    let counts = log.only(is_counted).counts();
    let (writes, calls) = (log.0.len() as u64, world.fleet.calls());
    budget::check_changes(&world.sim, version, calls - before.1)?;
    let changes = changes(&world) - until_then;
    Ok(Played {
        end: world.end(),
        changes,
        writes,
        calls,
        before,
        counts,
        lost,
    })
}

fn same(reference: &Played, run: Result<Played, String>, what: &str) {
    let run = run.unwrap_or_else(|why| panic!("{what}: {why}"));
    differ_nowhere(&reference.end, &run.end, what);
    assert_eq!(run.lost, 0, "{what}: records lost");
    // Each object must be written as often as without faults (oracle 5).
    assert_eq!(
        reference.counts, run.counts,
        "{what}: how often each object was written"
    );
}

async fn crash_at_any_write(fault: Fault) {
    let reference = out_and_in(MOST, PARTITIONS, |_, _| {}).await.unwrap();
    let mut plans = 0;
    for nth in cases(reference.before.0 + 1..=reference.writes) {
        let what = format!("{fault:?} at write {nth}");
        let run = out_and_in(MOST, PARTITIONS, |_, session| session.on_write(nth, fault)).await;
        same(&reference, run, &what);
        plans += 1;
    }
    println!(
        "scaling, oracles 1 and 5: {fault:?}: {} writes, plans: {plans}",
        reference.writes - reference.before.0
    );
    assert_enough(plans, 20);
}

#[tokio::test(start_paused = true)]
async fn scaling_below_the_replication_factor_is_refused_and_names_the_partitions() {
    let world = World::<Clustered>::with_ready(of(3, false)).await;
    fill(&world, 2).await;
    let before = world
        .log()
        .writes()
        .only(|entry| entry.subresource != "status")
        .0
        .len();
    scale(&world, 2);
    ready(&world, 3).await.unwrap();
    let refused = condition(&status(&world), "SpecAccepted");
    assert_condition(&refused, "False", "ScaleRefused");
    let message = refused["message"].as_str().unwrap();
    for part in ["orders/0", "orders/1", "minimum is 3"] {
        assert!(message.contains(part), "{message}");
    }
    let requested = world.get(CLUSTERS, "x");
    assert_eq!(
        (
            &requested["spec"]["replicas"],
            &requested["status"]["ready"]
        ),
        (&json!(2), &json!("3/3"))
    );
    let written = world
        .log()
        .writes()
        .only(|entry| entry.subresource != "status")
        .0
        .len();
    assert_eq!(written, before, "nothing but the status is written");
    scale(&world, 3);
    ready(&world, 3).await.unwrap();
    assert_eq!(condition(&status(&world), "SpecAccepted")["status"], "True");
    assert_eq!(lost(&world).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_was_just_created_prevents_scaling_below_its_replicas() {
    let world = World::<Clustered>::started();
    world.apply(of(3, false));
    // The operator has just cached the partitions, while the cluster was formed.
    ready(&world, 3).await.unwrap();
    let create = Request::CreateTopic {
        name: TOPIC.to_owned(),
        partitions: Some(1),
    };
    world.fleet.client("rivven-x-0", create).await.unwrap();
    scale(&world, 2);
    ready(&world, 3).await.unwrap();
    assert_eq!(
        condition(&status(&world), "SpecAccepted")["reason"],
        "ScaleRefused"
    );
    let marks = world.get(CLAIMS, "data-rivven-x-2");
    assert!(
        !marks["metadata"]["annotations"]
            .to_string()
            .contains("empty"),
        "{marks}"
    );
}

/// Sequences of replica counts, each with the seconds until the next count is applied.
const MINDS: [&[(u32, u64)]; 6] = [
    &[(5, 3), (4, 0)],
    &[(5, 200), (3, 4), (5, 0)],
    &[(5, 200), (3, 9), (5, 0)],
    &[(5, 200), (3, 14), (5, 12), (4, 0)],
    &[(4, 2), (3, 1), (5, 0)],
    &[(5, 200), (3, 20), (4, 5), (3, 0)],
];

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn scaling_from_three_to_five_and_back_loses_no_record() {
        let began = std::time::Instant::now();
        let played = out_and_in(5, 6, |_, _| {}).await.unwrap();
        println!(
            "3 to 5 to 3: {} records, {} lost, {} writes, {} of them counted, {} calls, {:?}",
            RECORDS,
            played.lost,
            played.writes - played.before.0,
            played.changes,
            played.calls - played.before.1,
            began.elapsed()
        );
        assert_eq!(played.lost, 0);
        // Scaling out takes 7 writes: apply the ConfigMap and StatefulSet, scale, record and clear the
        // moves, and mark both objects as working. Scaling in takes the same 4 object writes. Each removed
        // broker takes 5: record and clear the moves, annotate its claim, scale, and delete the claim.
        assert_eq!(played.changes, 7 + 4 + 2 * 5);
    }

    #[tokio::test(start_paused = true)]
    async fn crash_before_any_write_ends_with_the_same_brokers_and_every_record() {
        crash_at_any_write(Fault::CutBefore).await;
    }

    #[tokio::test(start_paused = true)]
    async fn crash_after_any_write_ends_with_the_same_brokers_and_every_record() {
        crash_at_any_write(Fault::CutAfter).await;
    }

    #[tokio::test(start_paused = true)]
    async fn lost_reply_at_any_write_ends_with_the_same_brokers_and_every_record() {
        crash_at_any_write(Fault::LoseReply).await;
    }

    #[tokio::test(start_paused = true)]
    async fn crash_or_a_lost_reply_at_any_call_ends_with_the_same_brokers_and_every_record() {
        let reference = out_and_in(MOST, PARTITIONS, |_, _| {}).await.unwrap();
        let mut plans = 0;
        for nth in cases(reference.before.1 + 1..=reference.calls) {
            for fault in CALL_FAULTS {
                let what = format!("{fault:?} at call {nth}");
                let run = out_and_in(MOST, PARTITIONS, |world, session| {
                    world.fleet.on_call(session, nth, fault);
                })
                .await;
                same(&reference, run, &what);
                plans += 1;
            }
        }
        println!(
            "scaling, oracles 2 and 5: {} calls, plans: {plans}",
            reference.calls - reference.before.1
        );
        assert_enough(plans, 28);
    }

    #[tokio::test(start_paused = true)]
    async fn scaling_from_one_to_three_and_back_loses_no_record() {
        let world = World::<Clustered>::with_ready(of(1, false)).await;
        fill(&world, 3).await;
        scale(&world, 3);
        ready(&world, 3).await.unwrap();
        assert_eq!(
            loads(&partitions(&world).await).len(),
            1,
            "without rebalance, replicas stay where they are"
        );
        scale(&world, 1);
        ready(&world, 1).await.unwrap();
        assert_eq!((lost(&world).await, world.fleet.begun()), (0, 1));
        assert_eq!(
            (pods(&world, "pods").len(), pods(&world, CLAIMS).len()),
            (1, 1)
        );
        println!("1 to 3 to 1: {RECORDS} records, 0 lost");
    }

    #[tokio::test(start_paused = true)]
    async fn scaling_that_is_changed_midway_converges_to_the_last_spec() {
        for minds in MINDS {
            let world = World::<Clustered>::with_ready(of(3, true)).await;
            fill(&world, 6).await;
            for (replicas, seconds) in minds {
                scale(&world, *replicas);
                world.pass(*seconds).await;
            }
            let wanted = minds.last().unwrap().0;
            ready(&world, wanted)
                .await
                .unwrap_or_else(|why| panic!("{minds:?}: {why}"));
            let partitions = partitions(&world).await;
            assert!(
                partitions
                    .iter()
                    .all(|p| p.replicas.len() == 3 && p.isr.len() == 3),
                "{minds:?}: {partitions:?}"
            );
            assert_eq!(pods(&world, CLAIMS).len(), wanted as usize, "{minds:?}");
            assert_eq!(
                (lost(&world).await, world.fleet.begun()),
                (0, 1),
                "{minds:?}"
            );
        }
        println!("changes of mind: plans: {}", MINDS.len());
    }

    #[tokio::test(start_paused = true)]
    async fn a_retained_volume_is_reused_only_after_adoption() {
        let world = World::<Clustered>::started();
        let mut keeping = of(4, false);
        keeping["spec"]["storage"]["scaleInPolicy"] = json!("Retain");
        world.apply(keeping);
        ready(&world, 4).await.unwrap();
        fill(&world, 4).await;
        scale(&world, 3);
        ready(&world, 3).await.unwrap();
        let claims = pods(&world, CLAIMS);
        assert_eq!(claims.len(), 4, "{claims:?}");
        scale(&world, 4);
        world.settle().await.unwrap();
        let status = status(&world);
        assert_phase(&status, "Degraded", "StaleVolume");
        assert_eq!(pods(&world, "pods").len(), 3, "nothing starts on it");
        world.apply(json!({
            "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenCluster",
            "metadata": { "name": "x", "annotations": { "rivven.io/adopt-volumes": "true" } },
        }));
        ready(&world, 4).await.unwrap();
        assert_eq!(lost(&world).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_manually_scaled_stateful_set_is_scaled_back() {
        let world = World::<Clustered>::with_ready(of(3, false)).await;
        fill(&world, 3).await;
        for by_hand in [2, 5, 1, 0] {
            world.apply(json!({
                "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": { "name": "rivven-x" },
                "spec": { "replicas": by_hand },
            }));
            ready(&world, 3)
                .await
                .unwrap_or_else(|why| panic!("{by_hand}: {why}"));
            let set = world.get(SETS, "rivven-x");
            assert_eq!(set["spec"]["replicas"], 3, "{by_hand}");
            assert_eq!(
                (lost(&world).await, world.fleet.begun()),
                (0, 1),
                "{by_hand}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_transfers_leadership_before_it_is_removed() {
        let world = World::<Clustered>::with_ready(of(4, false)).await;
        fill(&world, 2).await;
        let brokers = Brokers::new(world.fleet.access());
        let secret = world.get("secrets", "rivven-x-auth");
        let token: k8s_openapi::ByteString =
            serde_json::from_value(secret["data"]["token"].clone()).unwrap();
        let token = Token::new(std::str::from_utf8(&token.0).unwrap()).unwrap();
        let address = |pod: &str| BrokerAddress {
            namespace: "default".to_owned(),
            host: pod.to_owned(),
            pod: pod.to_owned(),
            client_port: 9292,
            api_port: 9090,
            tls: None,
            logins: Vec::new(),
        };
        for pod in world.fleet.running() {
            // The current leader accepts the request, and the others reject it.
            let (from, to) = (address(&pod), address("rivven-x-3"));
            drop(brokers.hand_over_controller(&from, &token, &to).await);
        }
        let calls = world.fleet.calls();
        scale(&world, 3);
        ready(&world, 3).await.unwrap();
        let reported = world.list(EVENTS);
        let handed = reported.iter().any(|event| {
            event["note"]
                .as_str()
                .is_some_and(|note| note.contains("hands over"))
        });
        assert!(
            handed,
            "{} calls: {reported:#?}",
            world.fleet.calls() - calls
        );
        assert_eq!((lost(&world).await, pods(&world, CLAIMS).len()), (0, 3));
    }
}
