//! Injected faults have their documented effect, and records acknowledged before, during and after a
//! fault are kept.

use crate::support::wire::{Load, missing, progress};
use crate::support::{ALL, Cluster, http, topic};
use rivven_protocol::{Request, Response};
use rivven_test_support::wait::until;
use rivven_test_support::wire::publish;
use serde_json::{Value, json};

const FULL: &str = "I/O error: No space left on device (os error 28)";

async fn formed() -> Cluster {
    Cluster::formed(3, |config| config.test_faults = true).await
}

async fn order(on: &Cluster, name: &str, order: Value) {
    assert_eq!(
        on.post(name, "/test/faults", order).await,
        (200, json!({ "success": true }))
    );
}

/// Proposes a command that does nothing.
async fn noop(on: &Cluster, name: &str, status: u16) -> Value {
    on.call(name, "propose", &json!({ "command": "Noop" }), status)
        .await
}

#[tokio::test(start_paused = true)]
async fn fault_injection_requires_the_token_and_must_be_enabled() {
    let cluster = formed().await;
    let at = cluster.addresses("b0").api;
    let clear = json!({ "clear": true });
    let without_token = http(at, "POST", "/test/faults", None, Some(clear.clone()));
    assert_eq!(without_token.await.0, 401);
    let unknown = cluster.post("b0", "/test/faults", json!({ "lag": 5 }));
    assert_eq!(unknown.await.0, 422);
    order(&cluster, "b0", clear.clone()).await;
    let cluster = Cluster::formed(1, |_| {}).await;
    assert_eq!(cluster.post("b0", "/test/faults", clear).await.0, 404);
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_lags_leaves_the_in_sync_set_and_comes_back() {
    let cluster = formed().await;
    cluster.propose(topic("t", 2, &[ALL])).await;
    cluster.in_sync("b0", ALL).await;
    let load = Load::start(&cluster.links, "t", 0);
    for end in [json!({ "lag_ms": 0 }), json!({ "clear": true })] {
        order(&cluster, "b1", json!({ "lag_ms": 3_600_000 })).await;
        cluster.in_sync("b0", &["b0", "b2"]).await;
        load.progress().await;
        order(&cluster, "b1", end).await;
        cluster.in_sync("b0", ALL).await;
    }
    assert_eq!(
        missing(&load.stop(), &cluster.links.read_all("t", 0).await),
        0
    );
}

#[tokio::test(start_paused = true)]
async fn a_call_takes_effect_even_if_its_reply_is_lost() {
    let lose = |reply: &str| json!({ "lose_reply": reply, "times": 1 });
    let mut cluster = Cluster::adjusted(|config| config.test_faults = true);
    for name in ALL {
        cluster.start(name).await;
    }
    order(&cluster, "b0", lose("/api/v1/bootstrap")).await;
    assert_eq!(cluster.bootstrap("b0").await.0, 0);
    cluster.all_ready().await;
    assert_eq!(cluster.bootstrap("b0").await.0, 500, "once");

    let leader = cluster.leader().await;
    order(&cluster, &leader, lose("CreateTopic")).await;
    let create = topic("t", 1, &[&["b0"]]);
    let command = json!({ "command": create });
    cluster.call(&leader, "propose", &command, 0).await;
    let again = cluster.propose(create).await;
    assert_eq!(
        again,
        json!({ "Error": { "message": "Topic t already exists" } })
    );

    cluster.in_sync("b0", &["b0"]).await;
    order(&cluster, "b0", lose("Publish")).await;
    cluster.links.refusal("b0", publish("t", 0, "one")).await;
    assert_eq!(cluster.links.publish("t", 0, b"two").await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_refused_call_has_no_effect_and_fails_the_requested_number_of_times() {
    let cluster = formed().await;
    let leader = cluster.leader().await;
    let refused = json!({ "error": "refused on demand", "code": 503 });
    order(&cluster, &leader, json!({ "refuse": "Noop", "times": 2 })).await;
    order(&cluster, &leader, json!({ "refuse": "/health" })).await;
    for _ in 0..2 {
        assert_eq!(noop(&cluster, &leader, 503).await, refused);
        assert_eq!(
            cluster.get(&leader, "/health").await,
            (503, refused.clone())
        );
    }
    assert_eq!(noop(&cluster, &leader, 200).await["response"], "Success");
    let once = json!({ "clear": true, "refuse": "ListTopics", "times": 1 });
    order(&cluster, &leader, once).await;
    assert_eq!(cluster.get(&leader, "/health").await.0, 200);
    let refusal = cluster.links.refusal(&leader, Request::ListTopics).await;
    assert_eq!(refusal, "UNAVAILABLE: refused on demand");
    assert!(matches!(
        cluster.links.ask(&leader, Request::ListTopics).await,
        Ok(Response::Topics { .. })
    ));
}

/// The disk fills on the Raft leader, which also leads a partition. The other brokers take over what
/// they can, and the broker recovers with every record that it acknowledged.
#[tokio::test(start_paused = true)]
async fn a_full_disk_acknowledges_nothing_and_loses_nothing() {
    let mut cluster = formed().await;
    let full = cluster.leader().await;
    let others: Vec<&str> = ALL.iter().copied().filter(|name| *name != full).collect();
    let (led, followed) = ([&full, others[0], others[1]], [others[0], &full, others[1]]);
    cluster.propose(topic("t", 2, &[&led, &followed])).await;
    let loads = [0, 1].map(|partition| Load::start(&cluster.links, "t", partition));
    progress(&loads).await;
    order(&cluster, &full, json!({ "disk_full": true })).await;
    let create = Request::CreateTopic {
        name: "u".to_owned(),
        partitions: None,
    };
    for request in [publish("t", 0, "no"), create.clone()] {
        assert_eq!(cluster.links.refusal(&full, request).await, FULL);
    }
    let refusal = noop(&cluster, &full, 500).await;
    assert_eq!(refusal, json!({ "error": FULL, "code": 500 }));
    // The other brokers form a quorum. A partition that the full broker only follows stays writable.
    until("written by the others", async || {
        cluster.links.ask(others[0], create.clone()).await.ok()
    })
    .await;
    loads[1].progress().await;
    let stuck = loads[0].count();
    loads[1].progress().await;
    assert_eq!(loads[0].count(), stuck);

    order(&cluster, &full, json!({ "disk_full": false })).await;
    progress(&loads).await;
    cluster.leader().await;
    cluster.in_sync(others[0], ALL).await;

    // A full disk does not block shutdown, and still holds all acknowledged records.
    order(&cluster, &full, json!({ "disk_full": true })).await;
    cluster.stop(&full).await;
    progress(&loads).await;
    for other in &others {
        cluster.kill(other).await;
    }
    for name in ALL {
        cluster.start(name).await;
    }
    cluster.all_ready().await;
    for (load, partition) in loads.into_iter().zip(0..) {
        load.progress().await;
        let acknowledged = load.stop();
        assert_eq!(
            missing(&acknowledged, &cluster.links.read_all("t", partition).await),
            0
        );
    }
}
