//! The first operator in a Kubernetes cluster creates objects immediately. It defers writes to
//! brokers until no earlier leader can still be writing.

use std::sync::Arc;
use std::time::Duration;

use crate::support::broker::Fleet;
use crate::support::{TOPICS, World, cluster, released, status, topic, topic_of_x, until};
use rivven_operator::process::leader::Rights;
use rivven_operator::process::untouched::untouched;
use rivven_sim::Verb;
use serde_json::json;
use tokio::time::Instant;

#[tokio::test(start_paused = true)]
async fn first_start_creates_objects_but_defers_broker_writes_until_sole_leader() {
    let mut world = World::<Fleet>::new(1);
    let alone_from = Instant::now() + Duration::from_mins(1);
    world.may_write = Arc::new(move || {
        if Instant::now() < alone_from {
            Rights::Guarded(alone_from)
        } else {
            Rights::Everything
        }
    });
    world.apply(released());
    world.apply(topic_of_x("a", &json!({})));
    world.start(|_| {});
    until(&world, "Ready", |status| status["phase"] == "Ready").await;
    while Instant::now() < alone_from {
        assert!(world.fleet.topics().is_empty(), "a broker was asked for it");
        world.pass(1).await;
    }
    world.settle().await.unwrap();
    assert_eq!(world.phase(TOPICS, "a"), "Ready", "{:#}", status(&world));
    assert!(world.fleet.topics().contains_key("a"));
    assert!(
        world
            .log()
            .writes()
            .0
            .iter()
            .all(|entry| entry.verb != Verb::Delete)
    );
}

#[tokio::test(start_paused = true)]
async fn first_start_is_detected_when_no_object_has_been_reconciled() {
    let mut world = World::<Fleet>::new(1);
    let client = world.sim.client("looking");
    let is_new = |scopes: &[Option<&str>]| {
        let scopes = scopes.iter().map(|scope| scope.map(str::to_owned));
        untouched(client.clone(), scopes.collect())
    };
    assert!(is_new(&[None]).await, "there is nothing");
    world.apply(cluster(&json!({})));
    assert!(is_new(&[None]).await, "it was made a moment ago");
    world.start(|_| {});
    until(&world, "a phase", |status| status["phase"].is_string()).await;
    assert!(!is_new(&[None]).await);
    assert!(!is_new(&[Some("other"), Some("default")]).await);
    assert!(is_new(&[Some("other")]).await, "nobody's business here");
    world.stop();
    world
        .apply(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "other" } }));
    for number in 0..30 {
        let name = format!("t{number}");
        let spec = json!({ "clusterRef": { "name": "x" } });
        let mut topic = topic(&name, &spec);
        topic["metadata"]["namespace"] = json!("other");
        world.apply(topic);
    }
    assert!(
        !is_new(&[Some("other")]).await,
        "there are more than it looks at"
    );
}
