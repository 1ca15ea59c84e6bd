//! What the live read before a destructive step costs, how long it counts, and how its failure is reported.

use std::ops::Range;
use std::time::Duration;

use rivven_sim::{Fault, Matcher, Session, Verb, View};
use serde_json::json;

use crate::support::{
    TOPICS, World, assert_message, change, cluster, pods, released, restarted, status, topic_of_x,
    until, until_reason,
};

/// Returns a broker with so many topics, each of which keeps a record for ten seconds.
async fn with_topics(count: usize) -> (World, Session) {
    let mut world: World = World::new(1);
    world.resync = Duration::from_secs(30);
    let session = world.start(|_| {});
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
    (world, session)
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

fn add_expired_records(world: &World, topics: Range<usize>) {
    for nth in topics {
        world.fleet.publish(&format!("t{nth}"), 0, 1, None);
    }
    world.sim.advance(Duration::from_hours(1));
}

async fn expire(world: &World, topics: Range<usize>) {
    add_expired_records(world, topics);
    world.pass(31).await;
}

/// Returns how many of these topics have records.
fn kept(world: &World, topics: Range<usize>) -> usize {
    topics
        .filter(|nth| world.fleet.stored(&format!("t{nth}"), 0) > 0)
        .count()
}

fn raise_limit(world: &World, topic: &str) {
    let spec = json!({ "config": { "retentionMs": 604_800_000 } });
    world.change("RivvenTopic", topic, &spec);
}

/// Returns once retention has begun to delete in so many topics, at no more than two a second.
async fn while_deleting(count: usize) -> (World, Session) {
    let (world, session) = with_topics(count).await;
    world.fleet.slow_down("default", Duration::from_millis(500));
    add_expired_records(&world, 0..count);
    until(&world, "a deletion", |_| kept(&world, 0..count) < count).await;
    (world, session)
}

#[tokio::test(start_paused = true)]
async fn a_pause_counts_before_each_topic() {
    let (world, _) = while_deleting(6).await;
    change(&world, &json!({ "paused": true }));
    let before = kept(&world, 0..6);
    world.pass(20).await;
    assert!(kept(&world, 0..6) + 1 >= before, "only one was under way");

    change(&world, &json!({ "paused": false }));
    until(&world, "the other deletions", |_| kept(&world, 0..6) == 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_raised_limit_counts_before_each_topic() {
    let (world, _) = while_deleting(6).await;
    raise_limit(&world, "t4");
    until(&world, "the last deletion", |_| kept(&world, 5..6) == 0).await;
    assert_eq!((kept(&world, 0..4), kept(&world, 4..5)), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_long_run_of_retention_finds_a_pause_that_the_watch_has_missed() {
    let (world, session) = while_deleting(30).await;
    session.view(View::OneAt("rivvenclusters", world.sim.version()));
    change(&world, &json!({ "paused": true }));
    world.pass(12).await;
    let before = kept(&world, 0..30);
    world.pass(20).await;
    assert!(before > 0);
    assert_eq!(kept(&world, 0..30), before);
}

#[tokio::test(start_paused = true)]
async fn retention_neither_trusts_the_old_list_of_a_step_nor_waits_again_for_it() {
    let (world, session) = with_topics(103).await;
    add_expired_records(&world, 0..30);
    until(&world, "the first list", |_| kept(&world, 0..30) == 0).await;
    expire(&world, 0..30).await;
    world.delete(TOPICS, "t102");
    world.pass(2).await;
    assert_eq!(kept(&world, 0..30), 30, "retention waits for its turn");

    session.view(View::OneAt("rivventopics", world.sim.version()));
    raise_limit(&world, "t0");
    world.pass(30).await;
    assert_eq!((kept(&world, 0..1), kept(&world, 1..30)), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn few_topics_are_read_by_name_and_many_share_a_list() {
    let (world, _) = with_topics(110).await;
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
    for (code, failures) in [(500, 12), (403, 8)] {
        let mut world: World = World::new(1);
        let session = world.start(|_| {});
        world.apply_and_settle(released()).await;
        let (before, healthy) = (pods(&world), status(&world));
        let lists = Matcher {
            verb: Some(Verb::List),
            ..Matcher::plural("persistentvolumeclaims")
        };
        (1..=failures).for_each(|nth| session.on(lists.clone(), nth, Fault::Answer(code)));
        world.annotate("pods", "rivven-x-0", "rivven.io/restart", Some("true"));
        if code == 403 {
            world.pass(2).await;
        } else {
            world.pass(55).await;
            assert_eq!(status(&world), healthy);
            until_reason(&world, "StepFailed").await;
        }
        assert_message(
            &status(&world),
            "RestartPod failed: the operator must first read PersistentVolumeClaim",
        );
        assert_eq!(pods(&world), before);
        world.pass(240).await;
        restarted(&world, &before).await;
    }
}

#[tokio::test(start_paused = true)]
async fn retention_reports_a_failed_live_read_after_a_minute() {
    let (world, session) = with_topics(1).await;
    let reads = Matcher {
        verb: Some(Verb::Get),
        ..Matcher::plural("rivventopics")
    };
    (1..=100).for_each(|nth| session.on(reads.clone(), nth, Fault::Answer(500)));
    add_expired_records(&world, 0..1);
    let is_reported = || status(&world).to_string().contains("must first read");
    until(&world, "a read", |_| reads_of_topics(&world).0 > 0).await;
    world.pass(55).await;
    assert!(!is_reported());
    until(&world, "the report", |_| is_reported()).await;
    assert_eq!(kept(&world, 0..1), 1);
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn retention_finishes_on_a_slow_broker_while_steps_keep_listing() {
        let (world, _) = with_topics(130).await;
        // Finding the expired records then takes minutes, and deleting them needs several live reads.
        world.fleet.slow_down("default", Duration::from_millis(500));
        add_expired_records(&world, 0..100);
        for nth in 102..130 {
            world.delete(TOPICS, &format!("t{nth}"));
            world.pass(40).await;
            if kept(&world, 0..100) == 0 {
                return;
            }
        }
        panic!("{} topics have expired records", kept(&world, 0..100));
    }
}
