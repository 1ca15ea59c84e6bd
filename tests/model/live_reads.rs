//! What the live read before a destructive step costs, and how its failure is reported.

use std::time::Duration;

use rivven_sim::{Fault, Matcher, Verb};
use serde_json::json;

use crate::support::{
    TOPICS, World, assert_message, cluster, pods, released, restarted, status, topic_of_x,
    until_reason,
};

/// Returns a broker with so many topics, each of which keeps a record for ten seconds.
async fn with_topics(count: usize) -> World {
    let world = World::with_resync(Duration::from_secs(30));
    let storage = json!({ "deleteExpired": "ManagedTopics" });
    world
        .apply_and_settle(cluster(
            &json!({ "replicas": 1, "version": "0.0.22", "storage": storage }),
        ))
        .await;
    let spec =
        json!({ "partitions": 1, "deleteOnRemove": true, "config": { "retentionMs": 10_000 } });
    for nth in 0..count {
        world.apply(topic_of_x(&format!("t{nth}"), &spec));
    }
    world.pass(40).await;
    world
}

/// Returns the numbers of reads by name and of lists, since the first list of the watch.
fn reads_of_topics(world: &World) -> (usize, usize) {
    let count = |verb| {
        world
            .log()
            .only(|it| it.verb == verb && it.key.plural == "rivventopics")
            .0
            .len()
    };
    (count(Verb::Get), count(Verb::List) - 1)
}

async fn expire(world: &World, topics: std::ops::Range<usize>) {
    for nth in topics {
        world.fleet.publish(&format!("t{nth}"), 0, 1, None);
    }
    world.sim.advance(Duration::from_hours(1));
    world.pass(31).await;
}

#[tokio::test(start_paused = true)]
async fn few_topics_are_read_by_name_and_many_share_a_list() {
    let world = with_topics(110).await;
    let is_empty = || world.fleet.read("t0", 0).0.is_empty();
    expire(&world, 0..0).await;
    assert_eq!(reads_of_topics(&world), (0, 0), "nothing has expired");
    expire(&world, 0..2).await;
    assert_eq!((reads_of_topics(&world), is_empty()), ((2, 0), true));
    expire(&world, 0..30).await;
    assert_eq!((reads_of_topics(&world), is_empty()), ((2, 1), true));
    expire(&world, 0..30).await;
    assert_eq!(
        (reads_of_topics(&world), is_empty()),
        ((2, 1), false),
        "a minute has not passed"
    );
    world.pass(31).await;
    assert_eq!((reads_of_topics(&world), is_empty()), ((2, 2), true));

    for nth in 0..8 {
        world.delete(TOPICS, &format!("t{nth}"));
    }
    world.pass(2).await;
    assert_eq!(world.list(TOPICS).len(), 102);
    assert!(
        reads_of_topics(&world).1 <= 4,
        "{:?}",
        reads_of_topics(&world)
    );
}

#[tokio::test(start_paused = true)]
async fn a_step_waits_for_its_live_read_and_the_status_says_what_cannot_be_read() {
    let mut world: World = World::new(1);
    let session = world.start(|_| {});
    world.apply_and_settle(released()).await;
    let before = pods(&world);
    let lists = Matcher {
        verb: Some(Verb::List),
        ..Matcher::plural("persistentvolumeclaims")
    };
    (1..=4).for_each(|nth| session.on(lists.clone(), nth, Fault::Answer(500)));
    world.annotate("pods", "rivven-x-0", "rivven.io/restart", Some("true"));
    until_reason(&world, "StepFailed").await;
    assert_message(
        &status(&world),
        "RestartPod failed: the operator must first read PersistentVolumeClaim",
    );
    assert_eq!(pods(&world), before);
    restarted(&world, &before).await;
}
