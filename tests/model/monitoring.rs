//! The metrics and the `ServiceMonitor` of a cluster.

use std::time::Duration;

use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::{
    Served, World, assert_condition, assert_message, changed, cluster, clustered, items, ready,
    released, status, topic, topic_of_x,
};
use rivven_sim::Kind;
use serde_json::{Value, json};

const MONITORS: &str = "servicemonitors.monitoring.coreos.com";

/// Returns the series whose names start with `name`.
fn shown<B: Served>(world: &World<B>, name: &str) -> Vec<String> {
    world
        .scrape()
        .lines()
        .filter(|line| line.starts_with(name))
        .map(str::to_owned)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn broker_and_lag_metrics_are_exported_and_removed_with_the_cluster() {
    let world = World::<Fleet>::started();
    world.apply(released());
    world.apply(topic_of_x("orders", &json!({})));
    ready(&world, 1).await.unwrap();
    world.fleet.create("events", 2);
    world.fleet.publish("events", 0, 3, None);
    world.fleet.publish("events", 1, 300, None);
    world.fleet.commit("billing", "events", 0, 1);
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_eq!(
        shown(&world, "rivven_broker_ready{"),
        [r#"rivven_broker_ready{namespace="default",name="x",broker="0"} 1"#]
    );
    assert_eq!(
        shown(&world, "rivven_consumer_"),
        [
            r#"rivven_consumer_lag_records{namespace="default",name="x",group="billing"} 302"#,
            r#"rivven_consumer_topic_lag_records{namespace="default",name="x",group="billing",topic="events"} 302"#,
            r#"rivven_consumer_topic_committed_offsets{namespace="default",name="x",group="billing",topic="events"} 1"#,
        ]
    );
    assert!(
        shown(&world, "rivven_cluster_partitions").is_empty(),
        "nobody told of any"
    );
    for resource in [
        "rivventopics.rivven.io/orders",
        "rivvenclusters.rivven.io/x",
    ] {
        let (resource, name) = resource.split_once('/').unwrap();
        world.delete(resource, name);
        world.settle().await.unwrap();
    }
    let left: Vec<String> = shown(&world, "rivven_")
        .into_iter()
        .filter(|line| line.contains(r#"name="x""#))
        .collect();
    assert!(left.is_empty(), "{left:#?}");
}

#[tokio::test(start_paused = true)]
async fn the_largest_lags_cost_one_request_for_each_group_and_end_with_the_broker() {
    let world = World::<Fleet>::with_ready(released()).await;
    for records in 1..=110 {
        let topic = format!("t{records}");
        world.fleet.create(&topic, 3);
        world.fleet.publish(&topic, 2, records, None);
        for group in 0..20 {
            world.fleet.commit(&format!("g{group}"), &topic, 0, 0);
        }
    }
    let before = world.fleet.asked();
    tokio::time::sleep(Duration::from_secs(46)).await;
    let requests = world.fleet.asked() - before;
    assert!((20..60).contains(&requests), "{requests}");
    let pairs = shown(&world, "rivven_consumer_topic_lag_records{");
    assert_eq!(pairs.len(), 1000);
    assert!(pairs[999].ends_with(" 61"), "{}", pairs[999]);
    let groups = shown(&world, "rivven_consumer_lag_records{");
    assert_eq!(groups.iter().filter(|it| it.ends_with(" 6105")).count(), 20);

    world.fleet.down(true);
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_eq!(shown(&world, "rivven_consumer_"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_sink_that_never_ran_has_lag_and_a_paused_cluster_has_a_severity() {
    let world = World::<Fleet>::with_ready(released()).await;
    for topic in ["orders", "cdc.users", "other"] {
        world.fleet.create(topic, 1);
        world.fleet.publish(topic, 0, 5, None);
    }
    let sink = json!({ "name": "out", "connector": "stdout", "topics": ["orders", "cdc.*"], "consumerGroup": "out", "startOffset": "earliest" });
    world.apply(json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenConnect",
        "metadata": { "name": "flow", "namespace": "default" },
        "spec": { "clusterRef": { "name": "x" }, "replicas": 0, "sinks": [sink] },
    }));
    changed(&world, json!({ "paused": true })).await;
    tokio::time::sleep(Duration::from_mins(1)).await;
    for series in [
        r#"rivven_consumer_lag_records{namespace="default",name="x",group="out"} 10"#,
        r#"rivven_broker_restarts{namespace="default",name="x",broker="0"} 0"#,
        r#"rivven_operator_reason{kind="RivvenCluster",namespace="default",name="x",reason="Paused",severity="warning"} 1"#,
        r#"rivven_operator_object_cluster{kind="RivvenConnect",namespace="default",name="flow",cluster_namespace="default",cluster_name="x"} 1"#,
    ] {
        assert_eq!(shown(&world, series), [series], "{}", world.scrape());
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_monitor_is_created_updated_and_deleted_with_the_spec() {
    let mut world = World::<Fleet>::new(1);
    let monitors = Kind {
        status: false,
        ..Kind::custom(
            "monitoring.coreos.com",
            "v1",
            "servicemonitors",
            "ServiceMonitor",
        )
    };
    world.sim.serve(monitors);
    world.start(|_| {});
    let labels = json!({ "release": "prometheus", "team": "a" });
    let metrics = json!({ "serviceMonitor": true, "serviceMonitorLabels": labels });
    world.apply(cluster(
        &json!({ "replicas": 1, "version": "0.0.22", "metrics": metrics }),
    ));
    ready(&world, 1).await.unwrap();
    world.settle().await.unwrap();
    let monitor = || world.find(MONITORS, "rivven-x");
    assert_eq!(
        monitor().unwrap()["metadata"]["labels"]["release"],
        "prometheus"
    );
    let pods = || world.each("pods", "/metadata/uid");
    let before = (pods(), world.log().0.len());
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_eq!(
        world.log().0.len(),
        before.1,
        "nobody looks for it all the time: {:?}",
        world.log().lines().last()
    );

    // A foreign label is kept, and a label that is removed from the spec is removed.
    world.edit(MONITORS, "rivven-x", |o| {
        o["metadata"]["labels"]["foreign"] = json!("b");
    });
    changed(
        &world,
        json!({ "metrics": { "serviceMonitorLabels": { "team": null }, "scrapeInterval": "1m" } }),
    )
    .await;
    let updated = monitor().unwrap();
    let labels = &updated["metadata"]["labels"];
    assert_eq!(
        (&labels["team"], &labels["foreign"]),
        (&Value::Null, &json!("b"))
    );
    assert_eq!(updated["spec"]["endpoints"][0]["interval"], "1m");

    for wanted in [false, true] {
        changed(&world, json!({ "metrics": { "serviceMonitor": wanted } })).await;
        assert_eq!(monitor().is_some(), wanted);
    }
    assert_eq!(
        (&status(&world)["phase"], pods()),
        (&json!("Ready"), before.0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_missing_service_monitor_crd_is_reported_and_the_cluster_is_ready() {
    let world = World::<Fleet>::started();
    let metrics = json!({ "serviceMonitor": true });
    world.apply(cluster(
        &json!({ "replicas": 1, "version": "0.0.22", "metrics": metrics }),
    ));
    ready(&world, 1).await.unwrap();
    world.settle().await.unwrap();
    let reported = status(&world);
    let monitored = items(&reported["conditions"])
        .find(|c| c["type"] == "Monitored")
        .unwrap();
    assert_condition(monitored, "False", "NoServiceMonitors");
    assert_message(monitored, "ServiceMonitor");
    assert_eq!(reported["phase"], "Ready", "{reported:#}");
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn partition_metrics_are_exported_for_a_replicated_cluster() {
        let world = World::<Clustered>::with_ready(clustered()).await;
        let spec =
            json!({ "clusterRef": { "name": "x" }, "partitions": 4, "replicationFactor": 3 });
        world.apply_and_settle(topic("orders", &spec)).await;
        // The operator caches the brokers' reports for five minutes while the cluster is idle.
        tokio::time::sleep(Duration::from_mins(6)).await;
        let counts = [
            "partitions{",
            "partitions_offline{",
            "partitions_under_replicated{",
        ];
        let counts = counts.map(|name| shown(&world, &format!("rivven_cluster_{name}")));
        let series = [("", 4), ("_offline", 0), ("_under_replicated", 0)];
        let series = series.map(|(of, count)| {
            vec![format!(
                r#"rivven_cluster_partitions{of}{{namespace="default",name="x"}} {count}"#
            )]
        });
        assert_eq!(counts, series);
    }
}
