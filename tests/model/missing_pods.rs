//! If Kubernetes does not create a pod or a volume, the status quotes its error message.

use std::time::Duration;

use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::{
    CLUSTERS, Served, TOPICS, World, change, clustered, connect, items, ready, released, status,
    topic_of_x,
};
use rivven_sim::{Behaviour, Fault, Matcher, Verb, VolumeBehaviour};
use serde_json::{Value, json};

const CLUSTER: (&str, &str) = (CLUSTERS, "x");
const QUOTA: &str = "exceeded quota: small, requested: limits.memory=2Gi, used: limits.memory=3Gi, limited: limits.memory=4Gi";

/// Polls the status every second, for up to 30 s, until it reports `reason` with `words` in its message.
async fn reported<B: Served>(
    world: &World<B>,
    (resource, name): (&str, &str),
    reason: &str,
    words: &str,
) -> Value {
    let mut status = Value::Null;
    for _ in 0..30 {
        world.pass(1).await;
        status = world.get(resource, name)["status"].take();
        let message = status["message"].as_str().unwrap_or_default();
        if status["reason"] == reason && message.contains(words) {
            return status;
        }
    }
    panic!("{reason} and {words:?} are not told: {status:#}");
}

#[tokio::test(start_paused = true)]
async fn a_quota_error_appears_in_the_cluster_status() {
    let mut world = World::<Fleet>::new(1);
    world.behave(|_| Some(Behaviour::Forbidden(QUOTA.to_owned())));
    world.apply(released());
    world.start(|_| {});
    // The error is reported immediately, although the pod may still be admitted.
    reported(&world, CLUSTER, "BrokersStarting", QUOTA).await;
    let status = reported(&world, CLUSTER, "PodRefused", QUOTA).await;
    assert_eq!(status["brokers"][0]["reason"], "PodRefused", "{status:#}");
    world.behave(|_| Some(Behaviour::Ok));
    ready(&world, 1).await.unwrap();
    let asked = |world: &World<Fleet>| {
        world
            .log()
            .only(|entry| entry.verb == Verb::List && entry.key.plural == "events")
            .0
            .len()
    };
    let before = asked(&world);
    assert!(before > 0);
    tokio::time::sleep(Duration::from_mins(10)).await;
    assert_eq!(
        asked(&world),
        before,
        "Events are read although nothing is missing"
    );
}

#[tokio::test(start_paused = true)]
async fn without_permission_to_list_events_the_status_suggests_kubectl_describe() {
    let mut world = World::<Fleet>::new(1);
    world.behave(|_| Some(Behaviour::Forbidden(QUOTA.to_owned())));
    world.apply(released());
    let lists = || Matcher {
        verb: Some(Verb::List),
        ..Matcher::plural("events")
    };
    world.start(|session| (1..=100).for_each(|nth| session.on(lists(), nth, Fault::Answer(403))));
    let command = "kubectl describe statefulset -n default rivven-x";
    reported(&world, CLUSTER, "BrokersStarting", command).await;
}

#[tokio::test(start_paused = true)]
async fn a_provisioning_error_appears_in_the_cluster_status() {
    let mut world = World::<Fleet>::new(1);
    world.sim.volumes(VolumeBehaviour::Unbound);
    world.apply(released());
    world.start(|_| {});
    let words = "storageclass.storage.k8s.io";
    reported(&world, CLUSTER, "VolumeNotBound", words).await;
    world.sim.volumes(VolumeBehaviour::Online);
    ready(&world, 1).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_quota_error_appears_in_the_status_of_a_connect_that_runs_once() {
    let mut world = World::<Fleet>::new(1);
    world.apply(released());
    world.start(|_| {});
    ready(&world, 1).await.unwrap();
    world.behave(|pod| {
        let is_worker = pod["metadata"]["annotations"]["rivven.io/connectors"].is_string();
        is_worker.then(|| Behaviour::Forbidden(QUOTA.to_owned()))
    });
    let source = json!({ "name": "import", "connector": "datagen", "topic": "t", "datagen": { "maxEvents": 7 } });
    world.apply(connect(&json!({ "sources": [source] })));
    let connect = ("rivvenconnects.rivven.io", "p");
    reported(&world, connect, "PodRefused", QUOTA).await;
}

/// Starts three brokers and changes their image to one whose pods a quota rejects.
async fn refused_change() -> World<Clustered> {
    let world = World::<Clustered>::with_ready(clustered()).await;
    let refuses = Behaviour::Forbidden(QUOTA.to_owned());
    world.sim.behave_image("localhost/large:0.1.0", refuses);
    change(&world, &json!({ "image": "localhost/large" }));
    world
}

fn is_halted(status: &Value) -> bool {
    items(&status["conditions"]).any(|condition| condition["reason"] == "RolloutHalted")
}

#[tokio::test(start_paused = true)]
async fn a_change_that_a_quota_rejects_is_rolled_back_and_all_brokers_recover() {
    let world = refused_change().await;
    for _ in 0..300 {
        let status = status(&world);
        if is_halted(&status) && status["ready"] == "3/3" {
            assert!(status.to_string().contains(QUOTA), "{status:#}");
            return;
        }
        world.pass(1).await;
    }
    panic!("{:#}", status(&world));
}

async fn with_refused_fourth_broker() -> World<Clustered> {
    let world = World::<Clustered>::with_ready(clustered()).await;
    world
        .sim
        .behave_pod("rivven-x-3", Behaviour::Forbidden(QUOTA.to_owned()));
    change(&world, &json!({ "replicas": 4 }));
    reported(&world, CLUSTER, "PodRefused", QUOTA).await;
    world
}

#[tokio::test(start_paused = true)]
async fn the_budget_follows_a_scale_out_that_is_taken_back() {
    let world = with_refused_fourth_broker().await;
    let required = || world.each("poddisruptionbudgets.policy", "/spec/minAvailable");
    assert_eq!(required(), [3]);
    change(&world, &json!({ "replicas": 3 }));
    reported(&world, CLUSTER, "AsWanted", "").await;
    assert_eq!(required(), [2]);
}

#[tokio::test(start_paused = true)]
async fn a_topic_is_created_while_an_added_broker_cannot_start() {
    let world = with_refused_fourth_broker().await;
    world.apply(topic_of_x("new", &json!({ "replicationFactor": 3 })));
    reported(&world, (TOPICS, "new"), "AsWanted", "").await;
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_quota_that_briefly_counts_the_stopped_broker_does_not_halt_the_rollout() {
        let world = refused_change().await;
        reported(&world, CLUSTER, "BrokerRestarting", QUOTA).await;
        world
            .sim
            .behave_image("localhost/large:0.1.0", Behaviour::Ok);
        ready(&world, 3).await.unwrap();
        let mut statuses = world.sim.history().into_iter().filter_map(|change| {
            let object = change.after?;
            (object["kind"] == "RivvenCluster").then(|| object["status"].clone())
        });
        assert!(!statuses.any(|status| status["conditions"].is_array() && is_halted(&status)));
    }
}
