//! An idle operator writes nothing, and restores the same state after each disturbance (oracle 6).
//!
//! The end state does not depend on the order in which the controllers run (oracle 12). Some
//! operations make no mutating call to a broker, so no such call can fail (oracle 2).

use std::time::Duration;

use rivven_sim::Sim;
use rivven_test_support::seed::seed;
use serde_json::{Value, json};

use crate::level::sampled;
use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::connects::active_twice;
use crate::support::play::{
    ALONE, CLUSTERED, CONNECT, CONNECTS_CHANGE, Operation, Played, ROLLOUT, Stocked, TOPIC,
    TOPICS_CHANGE, but_for_restarts, differ_nowhere,
};
use crate::support::{CLAIMS, CLUSTERS, SETS};

/// A named disturbance of an idle object.
type Disturbance = (&'static str, fn(&Sim));

const DISTURBANCES: [Disturbance; 10] = [
    ("the first pod is deleted", |sim| {
        drop(sim.delete("pods", "default", "rivven-x-0", &json!({})));
    }),
    ("the first broker ends", |sim| {
        sim.restart_containers("default", "rivven-x-0");
    }),
    ("the configuration is deleted", |sim| {
        drop(sim.delete("configmaps", "default", "rivven-x-config", &json!({})));
    }),
    ("the configuration is another", |sim| {
        sim.edit("configmaps", "default", "rivven-x-config", |o| {
            o["data"]["rivven.yaml"] = json!("nonsense");
        });
    }),
    ("a Service is deleted", |sim| {
        drop(sim.delete("services", "default", "rivven-x", &json!({})));
    }),
    ("the budget lets more go", |sim| {
        sim.edit(
            "poddisruptionbudgets.policy",
            "default",
            "rivven-x-pdb",
            |o| {
                // The API server refuses a budget with both.
                o["spec"].as_object_mut().unwrap().remove("minAvailable");
                o["spec"]["maxUnavailable"] = json!(3);
            },
        );
    }),
    ("the policy is deleted", |sim| {
        drop(sim.delete(
            "networkpolicies.networking.k8s.io",
            "default",
            "rivven-x",
            &json!({}),
        ));
    }),
    ("the number of brokers is another", |sim| {
        sim.apply(json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": { "name": "rivven-x" }, "spec": { "replicas": 5 },
        }));
    }),
    ("the hash is taken off", |sim| {
        sim.edit(SETS, "default", "rivven-x", |o| {
            o["metadata"]["annotations"]
                .as_object_mut()
                .unwrap()
                .remove("rivven.io/desired-hash");
        });
    }),
    ("the status is erased", |sim| {
        sim.edit(CLUSTERS, "default", "x", |o| {
            o["status"] = json!({});
        });
    }),
];

/// Disturbances of a RivvenConnect, its first worker and the objects that it owns.
const TO_CONNECTS: [Disturbance; 10] = [
    ("a worker's pod is deleted", |sim| {
        let of_worker = |pod: &Value| pod["metadata"]["labels"]["rivven.io/worker"] == "0";
        let pod = sim.list("pods").into_iter().find(of_worker).unwrap();
        sim.delete(
            "pods",
            "default",
            pod["metadata"]["name"].as_str().unwrap(),
            &json!({}),
        )
        .unwrap();
    }),
    ("a Deployment is deleted", |sim| {
        drop(sim.delete("deployments.apps", "default", WORKER, &json!({})));
    }),
    ("a Deployment is another", |sim| {
        sim.edit("deployments.apps", "default", WORKER, |o| {
            o["spec"]["template"]["spec"]["containers"][0]["image"] = json!("no");
        });
    }),
    ("more pods are asked for", |sim| {
        sim.apply(json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": WORKER }, "spec": { "replicas": 3 },
        }));
    }),
    ("what has ended is deleted", |sim| {
        drop(sim.delete("jobs.batch", "default", "rivven-connect-p-w100", &json!({})));
    }),
    ("the ledger is deleted", |sim| {
        drop(sim.delete(
            "configmaps",
            "default",
            "rivven-connect-p-config",
            &json!({}),
        ));
    }),
    ("the ledger is nonsense", |sim| {
        sim.edit("configmaps", "default", "rivven-connect-p-config", |o| {
            o["metadata"]["annotations"] =
                json!({ "rivven.io/placement": "{", "rivven.io/unwatched": "x,,7" });
        });
    }),
    ("the Service is deleted", |sim| {
        drop(sim.delete("services", "default", WORKER, &json!({})));
    }),
    ("the Secrets of workers are deleted", |sim| {
        for secret in sim
            .list("secrets")
            .iter()
            .filter(|o| o["metadata"]["labels"]["rivven.io/connect"] == "p")
        {
            sim.delete(
                "secrets",
                "default",
                secret["metadata"]["name"].as_str().unwrap(),
                &json!({}),
            )
            .unwrap();
        }
    }),
    ("the status is erased", |sim| {
        sim.edit(CONNECT.1, "default", CONNECT.2, |o| o["status"] = json!({}));
    }),
];
const WORKER: &str = "rivven-connect-p";

const TO_TOPICS: [Disturbance; 3] = [
    ("the broker starts anew and forgets", |sim| {
        sim.restart_containers("default", "rivven-x-0");
    }),
    ("the finalizer is taken off", |sim| {
        sim.edit(TOPIC.1, "default", TOPIC.2, |o| {
            o["metadata"]["finalizers"] = json!([]);
        });
    }),
    ("the status is erased", |sim| {
        sim.edit(TOPIC.1, "default", TOPIC.2, |o| o["status"] = json!({}));
    }),
];

async fn rests<B: Stocked>(operation: &Operation) {
    let Played {
        world,
        session,
        end,
        ..
    } = operation.play::<B>(1, |_, _| {}).await.unwrap();
    let silent = async |what: &str| {
        let before = world.log().writes().0.len();
        for _ in 0..3 {
            session.expire_watches();
            operation
                .done(&world)
                .await
                .unwrap_or_else(|why| panic!("{}, {what}: {why}", operation.name));
        }
        let writes = world.log().writes();
        assert_eq!(
            writes.0.len(),
            before,
            "{}, {what}: written at rest: {:?}",
            operation.name,
            writes.lines().last()
        );
    };
    silent("at first").await;
    let disturbances = match operation.of {
        _ if (operation.change)().is_none() => &[],
        CONNECT => &TO_CONNECTS[..],
        TOPIC => &TO_TOPICS,
        _ => &DISTURBANCES,
    };
    let disturbances = sampled(disturbances);
    for (what, disturb) in &disturbances {
        let version = world.sim.version();
        disturb(&world.sim);
        if operation.of == CONNECT {
            // The operator does not watch Secrets, but reads them again periodically.
            tokio::time::sleep(Duration::from_mins(6)).await;
        }
        operation
            .done(&world)
            .await
            .unwrap_or_else(|why| panic!("{}, {what}: {why}", operation.name));
        // The operator keeps the claim of a broker that a user added by scaling the StatefulSet, because
        // its contents are unknown. The user must delete it.
        for key in world.end().into_keys().filter(|key| !end.contains_key(key)) {
            if let Some(claim) = key.strip_prefix("persistentvolumeclaims default/") {
                world.delete(CLAIMS, claim);
            }
        }
        operation
            .done(&world)
            .await
            .unwrap_or_else(|why| panic!("{}, {what}: {why}", operation.name));
        differ_nowhere(
            &but_for_restarts(end.clone()),
            &but_for_restarts(world.end()),
            &format!("{}, {what}", operation.name),
        );
        silent(what).await;
        assert_eq!(
            active_twice(&world.sim, version),
            None,
            "{}, {what}",
            operation.name
        );
    }
    println!(
        "{}, oracle 6: plans: {}",
        operation.name,
        disturbances.len() + 1
    );
}

async fn in_any_order<B: Stocked>(operation: &Operation, orders: u32) {
    let first = seed(orders);
    let reference: Played<B> = operation.play(first, |_, _| {}).await.unwrap();
    let mut plans = 0;
    for seed in first + 1..=first + u64::from(orders) {
        let what = format!("{}, seed {seed}", operation.name);
        let run: Played<B> = operation
            .play(seed, |_, _| {})
            .await
            .unwrap_or_else(|why| panic!("{what}: {why}"));
        differ_nowhere(&reference.end, &run.end, &what);
        assert_eq!(reference.counts, run.counts, "{what}");
        plans += 1;
    }
    println!("{}, oracle 12: plans: {plans}", operation.name);
}

#[tokio::test(start_paused = true)]
async fn volume_expansion_and_deletion_make_no_mutating_broker_call() {
    for operation in &CLUSTERED[3..] {
        let calls = operation
            .play::<Clustered>(1, |_, _| {})
            .await
            .unwrap()
            .calls;
        println!(
            "{}, oracle 2: calls that change something at a broker: {calls}",
            operation.name
        );
        assert_eq!(
            calls, 0,
            "each is to be cut and lost in turn, as in tests/model/scaling.rs"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn operator_idles_and_repairs_drift_after_a_rollout_of_the_only_broker() {
    rests::<Fleet>(&ROLLOUT).await;
}

#[tokio::test(start_paused = true)]
async fn the_order_of_the_controllers_does_not_affect_a_rollout_of_the_only_broker() {
    in_any_order::<Fleet>(&ROLLOUT, 1).await;
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn operator_idles_and_repairs_drift_after_a_rollout_or_volume_expansion() {
        rests::<Clustered>(&CLUSTERED[0]).await;
        rests::<Clustered>(&CLUSTERED[3]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn operator_idles_and_repairs_drift_after_scaling_or_deletion() {
        for operation in [&CLUSTERED[1], &CLUSTERED[2], &CLUSTERED[4]] {
            rests::<Clustered>(operation).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn operator_idles_and_repairs_drift_with_a_released_broker() {
        for operation in &ALONE[1..] {
            rests::<Fleet>(operation).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn operator_idles_and_repairs_drift_of_connects() {
        for operation in &CONNECTS_CHANGE[1..] {
            rests::<Fleet>(operation).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn operator_idles_and_repairs_drift_of_topics() {
        for operation in &TOPICS_CHANGE {
            rests::<Fleet>(operation).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_order_of_the_controllers_does_not_affect_the_final_state() {
        for operation in &CLUSTERED {
            in_any_order::<Clustered>(operation, 1).await;
        }
        for operation in &ALONE {
            in_any_order::<Fleet>(operation, 8).await;
        }
        for operation in CONNECTS_CHANGE.iter().chain(&TOPICS_CHANGE) {
            in_any_order::<Fleet>(operation, 3).await;
        }
    }
}
