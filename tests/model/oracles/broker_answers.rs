//! A nonsensical response from a broker never leads to a harmful step (oracle 19).

use rivven_sim::Verb;

use crate::level::few;
use crate::support::broker::{Fleet, NONSENSE, Nonsense};
use crate::support::cluster::Clustered;
use crate::support::play::{CLUSTERED, Operation, TOPICS_CHANGE, but_for_restarts, differ_nowhere};
use crate::support::{CLAIMS, SETS, Served, World, condition, until};

/// The HTTP paths and client protocol requests that the operator queries before it restarts a broker.
const QUESTIONS: [&str; 8] = [
    "/health",
    "/metrics",
    "/membership",
    "/api/v1/metadata/linearizable",
    "Handshake",
    "Ping",
    "GetClusterMetadata",
    "DescribeTopicConfigs",
];

/// What the operator asks a released broker that has just started.
const TO_THE_ONLY_BROKER: [&str; 7] = [
    "/health",
    "/metrics",
    "/dashboard/data",
    "Handshake",
    "GetMetadata",
    "DescribeTopicConfigs",
    "Publish",
];

/// Returns the harmful writes: evictions, deletions, and patches that scale the StatefulSet.
fn hurt<B: Served>(world: &World<B>, since: usize) -> Vec<String> {
    let log = world.log().effective();
    let hurts = |entry: &&rivven_sim::Entry| {
        entry.subresource == "eviction"
            || entry.verb == Verb::Delete
            || entry.verb == Verb::Patch && entry.key.plural == "statefulsets"
    };
    log.0[since..]
        .iter()
        .filter(hurts)
        .map(ToString::to_string)
        .collect()
}

async fn fails_closed(operation: &Operation, questions: &[&'static str]) {
    let (world, _) = operation.before::<Clustered>(1).await.unwrap();
    let (since, calls) = (world.log().effective().0.len(), world.fleet.calls());
    let mut before = (questions[0], NONSENSE[0]);
    world.fleet.garble(&[before]);
    operation.act(&world);
    let mut plans = 0;
    for question in questions {
        for nonsense in NONSENSE {
            // A valid response may still be cached when the next query fails, so garble both for a while.
            world.fleet.garble(&[before, (question, nonsense)]);
            world.pass(3).await;
            before = (question, nonsense);
            world.fleet.garble(&[before]);
            world.pass(12).await;
            assert_eq!(
                hurt(&world, since),
                Vec::<String>::new(),
                "{}: {question} answers {nonsense:?}",
                operation.name
            );
            assert_eq!(
                world.fleet.calls(),
                calls,
                "{}: {question} answers {nonsense:?}",
                operation.name
            );
            plans += 1;
        }
    }
    world.fleet.garble(&[]);
    operation
        .done(&world)
        .await
        .unwrap_or_else(|why| panic!("{}: afterwards: {why}", operation.name));
    println!("{}, oracle 19: plans: {plans}", operation.name);
}

/// Asserts that `follows` stays false while brokers respond to `request` with nonsense.
async fn nothing_follows(
    operation: &Operation,
    request: &'static str,
    follows: impl Fn(&World<Clustered>) -> bool,
) {
    for nonsense in NONSENSE {
        let (world, _) = operation.before::<Clustered>(1).await.unwrap();
        world.fleet.garble(&[(request, nonsense)]);
        operation.act(&world);
        world
            .pass(if nonsense == Nonsense::Silence {
                60
            } else {
                30
            })
            .await;
        assert!(
            !follows(&world),
            "{}: {request} answers {nonsense:?}: {:?}",
            operation.name,
            hurt(&world, 0)
        );
        world.fleet.garble(&[]);
        operation
            .done(&world)
            .await
            .unwrap_or_else(|why| panic!("{}: afterwards: {why}", operation.name));
    }
    println!(
        "{}, {request}, oracle 19: plans: {}",
        operation.name,
        NONSENSE.len()
    );
}

fn scaled(world: &World<Clustered>) -> bool {
    world.get(SETS, "rivven-x")["spec"]["replicas"] != 4 || world.list(CLAIMS).len() != 4
}

#[tokio::test(start_paused = true)]
async fn nonsense_from_the_only_broker_stops_nothing_and_is_not_taken_for_a_loss() {
    let operation = &TOPICS_CHANGE[0];
    let played = operation.play::<Fleet>(1, |_, _| {}).await.unwrap();
    let world = &played.world;
    let since = world.log().effective().0.len();
    let all = TO_THE_ONLY_BROKER
        .into_iter()
        .flat_map(|question| NONSENSE.map(|nonsense| (question, nonsense)));
    // A refused write is a real answer, which is reported until a restart. `one_broker` tests that.
    let all = all.filter(|plan| *plan != ("Publish", Nonsense::Refusal));
    let plans = few(2, all);
    for &(question, nonsense) in &plans {
        let what = format!("{question} answers {nonsense:?}");
        world.fleet.garble(question, nonsense);
        // After a restart, the operator asks again for what it has cached.
        world.sim.restart_containers("default", "rivven-x-0");
        world.pass(60).await;
        assert!(world.fleet.stop_garbling() > 0, "{what}: never asked");
        until(world, "retention that works again", |it| {
            condition(it, "RetentionEnforced")["status"] == "True"
        })
        .await;
        operation
            .done(world)
            .await
            .unwrap_or_else(|why| panic!("{what}: {why}"));
        assert_eq!(hurt(world, since), Vec::<String>::new(), "{what}");
        assert_eq!(world.warnings("RecordsGone"), 0, "{what}");
        differ_nowhere(
            &but_for_restarts(played.end.clone()),
            &but_for_restarts(world.end()),
            &what,
        );
    }
    println!("the only broker, oracle 19: plans: {}", plans.len());
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn no_broker_is_restarted_after_nonsensical_responses() {
        fails_closed(&CLUSTERED[0], &QUESTIONS).await;
    }

    #[tokio::test(start_paused = true)]
    async fn no_broker_is_removed_after_nonsensical_responses() {
        fails_closed(&CLUSTERED[2], &QUESTIONS).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_is_not_removed_until_its_replicas_have_moved() {
        nothing_follows(&CLUSTERED[2], "/api/v1/propose", scaled).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_is_not_removed_until_it_has_left_the_membership() {
        nothing_follows(&CLUSTERED[2], "/api/v1/change-membership", scaled).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_is_not_restarted_until_it_has_transferred_leadership() {
        let all = |world: &World<Clustered>| {
            hurt(world, 0)
                .iter()
                .filter(|line| line.contains("eviction"))
                .count()
                > 2
        };
        nothing_follows(&CLUSTERED[0], "/api/v1/transfer-leadership", all).await;
    }
}
