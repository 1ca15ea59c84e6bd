//! External access: the operator creates and deletes Services and the Ingress to match the spec and the
//! brokers, and changes nothing else.

use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::{
    CLAIMS, Served, World, assert_in_phase, assert_phase, assert_reason, changed, cluster,
    clustered, pods, status,
};
use rivven_sim::{Fault, Matcher, Verb};
use serde_json::{Value, json};

const INGRESSES: &str = "ingresses.networking.k8s.io";

fn balanced() -> Value {
    json!({ "type": "LoadBalancer", "withoutLogin": true, "annotations": { "lb.example/internal": "true", "lb.example/pool": "a" } })
}

async fn serving<B: Served>(spec: &Value) -> World<B> {
    let world = World::<B>::with(cluster(spec)).await;
    assert_in_phase(&status(&world), "Ready");
    world
}

fn service<B: Served>(world: &World<B>, ordinal: u32) -> Option<Value> {
    world.find("services", &format!("rivven-x-{ordinal}-ext"))
}

#[tokio::test(start_paused = true)]
async fn external_access_is_enabled_changed_and_disabled_without_a_restart() {
    let world = serving::<Fleet>(&json!({ "replicas": 1 })).await;
    let before = pods(&world);
    let writes = world.log().writes().effective().0.len();
    changed(&world, json!({ "externalAccess": balanced() })).await;
    let made = service(&world, 0).unwrap();
    assert_eq!(
        made["spec"]["selector"]["statefulset.kubernetes.io/pod-name"],
        "rivven-x-0"
    );
    assert_eq!(made["spec"]["ports"][0]["port"], 9292);
    assert_eq!(
        made["spec"]["ports"].as_array().unwrap().len(),
        1,
        "the client port and no other"
    );
    // The Service has no address yet. The status reports that, and the cluster is still Ready.
    let reported = status(&world);
    assert_phase(&reported, "Ready", "AsWanted");
    assert_eq!(
        reported["blockedBy"][0]["reason"], "ExternalAddressPending",
        "{reported:#}"
    );
    assert_eq!(
        reported["brokers"][0]["blockedBy"][0]["reason"],
        "ExternalAddressPending"
    );
    assert!(reported["brokers"][0]["external"].is_null(), "{reported:#}");

    // A load balancer controller assigns an address and adds its own annotation.
    world.edit("services", "rivven-x-0-ext", |service| {
        service["status"] = json!({ "loadBalancer": { "ingress": [{ "ip": "198.51.100.7" }] } });
        service["metadata"]["annotations"]["lb.example/given-by"] = json!("a");
    });
    world.settle().await.unwrap();
    let reported = status(&world);
    assert_eq!(
        reported["brokers"][0]["external"],
        json!(["198.51.100.7:9292"]),
        "{reported:#}"
    );
    assert!(reported["blockedBy"].is_null(), "{reported:#}");

    // An annotation that is removed from the spec is removed from the Service. Foreign ones stay.
    changed(
        &world,
        json!({ "externalAccess": { "annotations": { "lb.example/pool": null } } }),
    )
    .await;
    let annotations = service(&world, 0).unwrap()["metadata"]["annotations"].clone();
    assert!(annotations["lb.example/pool"].is_null(), "{annotations}");
    assert_eq!(
        (
            &annotations["lb.example/internal"],
            &annotations["lb.example/given-by"]
        ),
        (&json!("true"), &json!("a"))
    );

    changed(&world, json!({ "externalAccess": { "type": "NodePort" } })).await;
    let port = service(&world, 0).unwrap()["spec"]["ports"][0]["nodePort"].clone();
    assert_eq!(
        status(&world)["brokers"][0]["external"],
        json!([format!("192.0.2.1:{port}")]),
        "the node it runs on"
    );

    changed(&world, json!({ "externalAccess": null })).await;
    assert_eq!(service(&world, 0), None);
    let reported = status(&world);
    assert_eq!(
        (&reported["phase"], &reported["brokers"][0]["external"]),
        (&json!("Ready"), &Value::Null)
    );
    assert_eq!(pods(&world), before, "no broker was restarted");
    let log = world.log().writes().effective();
    let of_objects = log.only(|entry| {
        matches!(
            entry.key.plural.as_str(),
            "services" | "statefulsets" | "configmaps"
        )
    });
    let last = of_objects.0.len();
    println!(
        "{} writes, {last} of them to objects since the start",
        log.0.len() - writes
    );
    assert_eq!(deletions(&world), 1);
}

fn deletions(world: &World) -> usize {
    world.log().only(|entry| entry.verb == Verb::Delete).0.len()
}

#[tokio::test(start_paused = true)]
async fn an_ingress_follows_the_spec_and_keeps_its_assigned_class() {
    let world = serving::<Fleet>(&json!({ "replicas": 1, "metrics": { "enabled": false } })).await;
    changed(
        &world,
        json!({ "ingress": { "host": "x.example", "tlsSecretName": "x-tls" } }),
    )
    .await;
    let ingress = || world.find(INGRESSES, "rivven-x");
    let backend =
        ingress().unwrap()["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"].clone();
    assert_eq!(
        backend,
        json!({ "name": "rivven-x", "port": { "number": 9090 } })
    );
    let paths = ingress().unwrap()["spec"]["rules"][0]["http"]["paths"].take();
    let is_routed = |path: &str| {
        paths.as_array().unwrap().iter().any(|it| {
            let routed = it["path"].as_str().unwrap();
            routed == path || it["pathType"] == "Prefix" && path.starts_with(routed)
        })
    };
    assert!(
        ["/", "/dashboard/data", "/proxy/ready"]
            .into_iter()
            .all(is_routed)
    );
    // These show the names of topics and users without the token.
    assert!(!["/health", "/metrics"].into_iter().any(is_routed));
    let ports = world.get("services", "rivven-x")["spec"]["ports"].clone();
    assert_eq!(
        (&ports[1]["port"], &ports[1]["name"]),
        (&json!(9090), &json!("api")),
        "reached, and not scraped"
    );
    world.edit(INGRESSES, "rivven-x", |o| {
        o["spec"]["ingressClassName"] = json!("the-default");
    });
    changed(&world, json!({ "ingress": { "host": "y.example" } })).await;
    let spec = ingress().unwrap()["spec"].clone();
    assert_eq!(
        (&spec["rules"][0]["host"], &spec["ingressClassName"]),
        (&json!("y.example"), &json!("the-default"))
    );
    changed(&world, json!({ "ingress": null })).await;
    assert_eq!(
        (ingress(), status(&world)["phase"].clone()),
        (None, json!("Ready"))
    );
}

#[tokio::test(start_paused = true)]
async fn foreign_service_is_reported_and_left_unchanged() {
    let world = serving::<Fleet>(&json!({ "replicas": 1 })).await;
    // One Service has a name that the operator will need, and the other has forged operator labels.
    let foreign = |name: &str, labels: Value| {
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": { "name": name, "namespace": "default", "labels": labels },
            "spec": { "ports": [{ "port": 1 }] },
        })
    };
    let forged =
        json!({ "app.kubernetes.io/managed-by": "rivven-operator", "rivven.io/cluster": "x" });
    world.apply(foreign("rivven-x-0-ext", json!({})));
    world.apply(foreign("rivven-x-5-ext", forged));
    let there = || [service(&world, 0).unwrap(), service(&world, 5).unwrap()];
    let before = there();
    changed(&world, json!({ "externalAccess": balanced() })).await;
    assert_reason(&status(&world), "NameCollision");
    changed(&world, json!({ "externalAccess": null })).await;
    assert_in_phase(&status(&world), "Ready");
    assert_eq!(there(), before);
    assert_eq!(deletions(&world), 0);
}

#[tokio::test(start_paused = true)]
async fn forbidden_ingress_is_reported_and_does_not_block_brokers() {
    let mut world = World::<Clustered>::new(1);
    let session = world.start(|_| {});
    world.apply_and_settle(clustered()).await;
    let ingresses = || Matcher {
        verb: Some(Verb::Create),
        ..Matcher::plural("ingresses")
    };
    (1..=1000).for_each(|nth| session.on(ingresses(), nth, Fault::Answer(403)));
    changed(
        &world,
        json!({ "ingress": { "host": "x.example" }, "storage": { "size": "20Gi" } }),
    )
    .await;
    let sizes = world
        .list(CLAIMS)
        .into_iter()
        .map(|claim| claim["status"]["capacity"]["storage"].clone());
    assert_eq!(sizes.collect::<Vec<_>>(), vec![json!("20Gi"); 3]);
    let reported = status(&world);
    assert_phase(&reported, "Degraded", "StepFailed");
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn external_services_follow_scaling_and_are_deleted_after_their_brokers() {
        let spec = json!({ "replicas": 3, "version": "0.1.0", "externalAccess": { "type": "NodePort", "withoutLogin": true } });
        let world = serving::<Clustered>(&spec).await;
        changed(&world, json!({ "replicas": 4 })).await;
        assert!((0..4).all(|ordinal| service(&world, ordinal).is_some()));
        assert_in_phase(&status(&world), "Ready");
        changed(&world, json!({ "replicas": 3 })).await;
        assert_eq!(
            (service(&world, 3), status(&world)["phase"].clone()),
            (None, json!("Ready"))
        );
        assert!((0..3).all(|ordinal| service(&world, ordinal).is_some()));
        let history = world.sim.history();
        let gone = |resource: &str, name: &str| {
            let key = world.sim.key(resource, "default", name);
            history
                .iter()
                .filter(|change| change.key == key && change.after.is_none())
                .map(|change| change.version)
                .max()
        };
        assert!(
            gone("pods", "rivven-x-3") < gone("services", "rivven-x-3-ext"),
            "the broker first"
        );
    }
}
