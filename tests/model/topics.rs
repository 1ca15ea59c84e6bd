//! Topics on a released broker. The operator lists them in one request, or queries them one by one if the
//! broker's dashboard is unavailable.

use std::time::Duration;

use crate::support::broker::{Fleet, Topic, defaults};
use crate::support::cluster::Clustered;
use crate::support::connects::CONNECTS;
use crate::support::{
    CLUSTERS, EVENTS, Served, TOPICS, World, assert_in_phase, assert_phase, assert_reason, cluster,
    clustered, connect, released, topic, topic_of_x,
};
use rivven_operator::annotations::TOPIC_MARK;
use rivven_sim::Sim;
use serde_json::{Value, json};

fn status(sim: &Sim, name: &str) -> Value {
    sim.get(TOPICS, "default", name).unwrap()["status"].clone()
}

/// Waits until the topic's status has this reason.
async fn until<B: Served>(world: &World<B>, name: &str, reason: &str) {
    for _ in 0..600 {
        if world
            .find(TOPICS, name)
            .is_some_and(|topic| topic["status"]["reason"] == reason)
        {
            return;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    panic!("no {reason}: {:#}", status(&world.sim, name));
}

/// Asserts that topics are created and reported, and that the operator reverts outside changes.
async fn made_and_kept(world: &mut World<Fleet>) {
    world.start(|_| {});
    world.apply(released());
    for name in ["a", "b", "c"] {
        let spec = json!({ "partitions": 2, "config": { "retentionMs": 60_000 } });
        world.apply(topic_of_x(name, &spec));
    }
    world.settle().await.unwrap();
    for name in ["a", "b", "c"] {
        let status = status(&world.sim, name);
        assert_eq!(status["phase"], "Ready", "{status:#}");
        assert_eq!(status["partitions"], 2, "{status:#}");
        assert_eq!(
            status["replicationFactor"], 1,
            "what the dashboard says of it is a setting"
        );
    }
    let writes = world.fleet.writes();
    assert_eq!(
        writes
            .iter()
            .filter(|write| write.starts_with("create"))
            .count(),
        3,
        "{writes:?}"
    );

    // A client resets a topic's configuration directly on the broker.
    world.fleet.create("b", 2);
    tokio::time::sleep(Duration::from_mins(1)).await;
    world.settle().await.unwrap();
    let altered = world.fleet.writes().split_off(writes.len());
    assert_eq!(altered, ["alter b"], "that one, once");
    assert_eq!(status(&world.sim, "b")["phase"], "Ready");
}

#[tokio::test(start_paused = true)]
async fn a_restart_costs_two_status_writes_for_each_default_topic_and_few_warnings() {
    const COUNT: usize = 20;
    let world: World = World::with_resync(Duration::from_mins(5));
    world.apply_and_settle(released()).await;
    for nth in 0..COUNT {
        world.apply(topic_of_x(&format!("t-{nth}"), &json!({})));
    }
    world.settle().await.unwrap();

    for is_planned in [true, false] {
        let (version, calls) = (world.sim.version(), world.fleet.writes().len());
        let before = crate::support::pods(&world);
        if is_planned {
            world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("now"));
        } else {
            world.delete("pods", "rivven-x-0");
        }
        crate::support::restarted(&world, &before).await;
        world.settle().await.unwrap();

        let mut changes = world.sim.history();
        changes.retain(|it| it.version > version && it.key.plural == "rivventopics");
        let written = changes.iter().filter_map(|it| it.after.as_ref());
        let messages: Vec<_> = written.map(|it| &it["status"]["message"]).collect();
        assert!(
            (COUNT..=2 * COUNT).contains(&messages.len()),
            "planned: {is_planned}, {messages:#?}"
        );
        assert!(world.fleet.writes().len() - calls < COUNT);
    }
    assert!((1..COUNT).contains(&world.warnings("ClusterNotReady")));
}

#[tokio::test(start_paused = true)]
async fn topics_are_created_and_repaired_using_the_topic_list_of_the_broker() {
    made_and_kept(&mut World::<Fleet>::new(1)).await;
}

#[tokio::test(start_paused = true)]
async fn metrics_of_a_topic_are_removed_after_a_missed_delete_event() {
    let mut world = World::<Fleet>::new(1);
    let session = world.start(|_| {});
    world.apply(released());
    let spec = json!({ "clusterRef": { "name": "x" }, "partitions": 1 });
    world.apply(topic("stays", &spec));
    world.apply_and_settle(topic("goes", &spec)).await;
    let reported = |name: &str| world.scrape().contains(&format!("name=\"{name}\""));
    assert!(reported("goes") && reported("stays"));
    // A user removes the finalizer and deletes the object, and the operator misses both events.
    for nth in 1..=2 {
        session.drop_event(session.events() + nth);
    }
    world.edit(TOPICS, "goes", |topic| {
        topic["metadata"]["finalizers"] = json!([]);
    });
    world.delete(TOPICS, "goes");
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(reported("goes"), "nobody told");
    session.expire_watches();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(!reported("goes") && reported("stays"), "{}", world.scrape());
}

#[tokio::test(start_paused = true)]
async fn topics_are_created_and_repaired_when_the_broker_dashboard_is_disabled() {
    let mut world = World::<Fleet>::new(1);
    world.fleet.close_dashboard();
    made_and_kept(&mut world).await;
}

#[tokio::test(start_paused = true)]
async fn many_topics_take_two_writes_and_five_requests_each_and_share_an_event() {
    const MANY: usize = 50;
    let world = World::<Fleet>::with_resync(Duration::from_hours(1));
    world.apply_and_settle(released()).await;
    let (written, asked) = (world.log().writes().0.len(), world.fleet.asked());
    for nth in 0..MANY {
        world.apply(topic_of_x(&format!("t-{nth}"), &json!({})));
    }
    world.settle().await.unwrap();
    for nth in 0..MANY {
        assert_eq!(status(&world.sim, &format!("t-{nth}"))["phase"], "Ready");
    }
    let writes = world.log().writes().0.split_off(written);
    assert_eq!(
        writes.len(),
        2 * MANY,
        "the mark and the status: {writes:#?}"
    );
    // Each topic takes five requests: create, check that it is empty, configure, and two reads. Up to
    // 16 concurrent reconciles test the connection first, and three more connections need a handshake.
    let asked = world.fleet.asked() - asked;
    assert!(
        (5 * MANY..=5 * MANY + 16 + 3).contains(&asked),
        "{asked} requests"
    );

    // The operator's own writes trigger no further reconcile.
    let metrics = world.scrape();
    let looks = metrics
        .lines()
        .filter(|line| line.starts_with("rivven_operator_reconciles_total{kind=\"RivvenTopic\""));
    let looks: usize = looks
        .filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok())
        .sum();
    assert!((MANY..2 * MANY).contains(&looks), "{looks} looks");

    let about = |kind: &str| -> Vec<Value> {
        let events = world.list(EVENTS).into_iter();
        events
            .filter(|event| event["regarding"]["kind"] == kind && event["reason"] == "AsWanted")
            .collect()
    };
    assert_eq!(
        about("RivvenTopic").len(),
        10,
        "the first few are told one by one"
    );
    let together: Vec<Value> = about("RivvenCluster")
        .into_iter()
        .filter(|event| event["series"].is_object())
        .collect();
    assert_eq!(together.len(), 1, "{together:#?}");
    assert_eq!(together[0]["series"]["count"], MANY);
    assert!(
        together[0]["note"]
            .as_str()
            .unwrap()
            .contains("Provisioning -> Ready"),
        "{together:#?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_a_client_created_after_the_last_listing_is_left_unchanged() {
    let world = World::<Fleet>::with_resync(Duration::from_hours(1));
    world.apply(released());
    world.apply_and_settle(topic_of_x("a", &json!({}))).await;
    let theirs = Topic {
        partitions: 7,
        config: defaults(),
    };
    world.fleet.put("data-rivven-x-0", "b", theirs.clone());
    world.apply_and_settle(topic_of_x("b", &json!({}))).await;
    let status = status(&world.sim, "b");
    assert_phase(&status, "Pending", "TopicExists");
    assert_eq!(world.fleet.topics()["b"], theirs);
    let object = world.get(TOPICS, "b");
    assert!(
        object["metadata"]["annotations"][TOPIC_MARK.key].is_null(),
        "{object:#}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_a_client_creates_after_a_refused_creation_is_left_unchanged() {
    let world = World::<Fleet>::started();
    world.apply(released());
    world.fleet.refuse("a", true);
    world.settle().await.unwrap();
    let spec = json!({ "clusterRef": { "name": "x" }, "config": { "retentionMs": 1000 }, "deleteOnRemove": true });
    world.apply(topic("a", &spec));
    until(&world, "a", "BrokerRefused").await;
    let theirs = Topic {
        partitions: 1,
        config: defaults(),
    };
    world.fleet.put("data-rivven-x-0", "a", theirs.clone());
    until(&world, "a", "TopicExists").await;
    assert_eq!(world.fleet.topics()["a"], theirs);
    world.delete(TOPICS, "a");
    world.settle().await.unwrap();
    assert!(world.find(TOPICS, "a").is_none());
    assert_eq!(world.fleet.topics()["a"], theirs);
}

#[tokio::test(start_paused = true)]
async fn topics_do_not_wait_for_the_maintenance_window_of_their_cluster() {
    let world = World::<Fleet>::with_resync(Duration::from_hours(1));
    // The maintenance window is half a year away on the model's clock.
    let window = json!([{ "schedule": "0 2 1 7 *", "durationMinutes": 60 }]);
    world.apply(cluster(
        &json!({ "replicas": 1, "version": "0.0.22", "maintenanceWindows": window }),
    ));
    world.apply_and_settle(topic_of_x("a", &json!({}))).await;
    crate::support::changed(&world, json!({ "config": { "logLevel": "debug" } })).await;
    assert_eq!(
        crate::support::status(&world)["reason"],
        "OutsideMaintenanceWindow"
    );
    world.apply(topic_of_x("a", &json!({ "partitions": 2 })));
    world.apply_and_settle(topic_of_x("b", &json!({}))).await;
    for (name, partitions) in [("a", 2), ("b", 1)] {
        let status = status(&world.sim, name);
        assert_eq!(status["phase"], "Ready", "{status:#}");
        assert_eq!(status["partitions"], partitions, "{status:#}");
    }
}

#[tokio::test(start_paused = true)]
async fn topics_are_created_promptly_after_the_controller_leader_changes() {
    let world = World::<Clustered>::started();
    world.apply(clustered());
    crate::support::ready(&world, 3).await.unwrap();
    let brokers = crate::support::status(&world)["brokers"].clone();
    let leader = brokers
        .as_array()
        .unwrap()
        .iter()
        .find(|broker| broker["leader"] == true)
        .unwrap();
    world
        .fleet
        .post(
            leader["name"].as_str().unwrap(),
            "/api/v1/transfer-leadership",
            &json!({}),
        )
        .await;
    world.apply(topic_of_x("a", &json!({ "replicationFactor": 3 })));
    let made = tokio::time::timeout(Duration::from_mins(1), until(&world, "a", "AsWanted")).await;
    made.expect("nobody waits until the brokers are asked for another reason");
}

#[tokio::test(start_paused = true)]
async fn topic_in_a_disallowed_namespace_does_not_block_others() {
    let world = World::<Fleet>::started();
    world.apply(released());
    world.apply(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team" } }));
    for name in ["a", "b"] {
        let mut theirs = topic(
            name,
            &json!({ "clusterRef": { "name": "x", "namespace": "default" } }),
        );
        theirs["metadata"]["namespace"] = json!("team");
        world.apply(theirs);
    }
    world.settle().await.unwrap();
    assert_eq!(
        world.sim.get(TOPICS, "team", "a").unwrap()["status"]["reason"],
        "NamespaceNotAllowed"
    );
    world.apply(topic_of_x("a", &json!({})));
    world.apply(connect(
        &json!({ "sources": [{ "name": "b", "connector": "datagen", "topic": "b" }] }),
    ));
    world.settle().await.unwrap();
    assert_in_phase(&status(&world.sim, "a"), "Ready");
    assert_eq!(world.phase(CONNECTS, "p"), "Ready");
    assert_eq!(world.fleet.topics().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn topics_report_a_deleted_cluster_immediately() {
    let world = World::<Fleet>::with_resync(Duration::from_hours(1));
    world.apply(released());
    world.apply_and_settle(topic_of_x("a", &json!({}))).await;
    world.delete(CLUSTERS, "x");
    world.settle().await.unwrap();
    assert_reason(&status(&world.sim, "a"), "ClusterNotFound");
}

#[tokio::test(start_paused = true)]
async fn no_topic_is_created_on_brokers_that_the_cluster_does_not_own() {
    use crate::support::{SETS, released, topic_of_x, until_reason};
    let world: World = World::with(released()).await;
    world.edit(SETS, "rivven-x", |set| {
        set["metadata"]["ownerReferences"] = json!([]);
    });
    until_reason(&world, "NameCollision").await;
    world
        .apply_and_settle(topic_of_x("orders", &json!({})))
        .await;
    assert_reason(&status(&world.sim, "orders"), "ClusterNotReady");
}
