//! Which clients may connect to brokers that require no login, and how the status reports that.

use crate::generations::{ALONE, upgraded};
use crate::support::broker::Fleet;
use crate::support::{
    World, assert_condition, assert_phase, change, changed, cluster, condition, pods, replace,
    status, text,
};
use rivven_test_support::certificates::Ca;
use rivven_test_support::commits::leads_to;
use serde_json::{Value, json};

fn policy(world: &World<Fleet>) -> Value {
    world.get("networkpolicies.networking.k8s.io", "rivven-x")["spec"].take()
}

/// Returns the peers that may reach the client port, or null if all may.
fn clients(world: &World<Fleet>) -> Value {
    let rule = policy(world)["ingress"][0].take();
    assert_eq!(rule["ports"][0]["port"], 9292);
    rule["from"].clone()
}

/// Returns the reason of the `ClientsRestricted` condition, which warns that access is too open.
fn reported(world: &World<Fleet>) -> Option<String> {
    let status = status(world);
    let conditions = status["conditions"].as_array().unwrap();
    let found = conditions
        .iter()
        .find(|condition| condition["type"] == "ClientsRestricted")?;
    assert_eq!(found["status"], "False");
    Some(text(&found["reason"]))
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_admits_clients_only_from_its_own_and_the_listed_namespaces() {
    let world = World::<Fleet>::started();
    let file = cluster(&json!({ "replicas": 1, "allowedNamespaces": ["team"] }));
    world.apply_and_settle(file.clone()).await;
    let closed = clients(&world);
    let namespace = |peer: &Value| {
        let labels = &peer["namespaceSelector"]["matchLabels"];
        labels["kubernetes.io/metadata.name"].clone()
    };
    assert_eq!(closed[0], json!({ "podSelector": {} }), "its own");
    assert_eq!(namespace(&closed[2]), "team");
    assert_eq!(closed.as_array().unwrap().len(), 3, "and the operator");
    assert_eq!(reported(&world), None);

    // The cluster keeps its initial client restriction after it loses its annotations.
    replace(&world, &file).await;
    world.settle().await.unwrap();
    assert_eq!(clients(&world), closed);

    let named = json!({ "externalAccess": { "type": "NodePort" }, "networkPolicy": { "clientsFrom": ["team"] } });
    changed(&world, named).await;
    assert_blocked(&world);
    // External clients have no namespace to select.
    let meant = json!({ "type": "NodePort", "withoutLogin": true });
    let anybody = json!({ "networkPolicy": { "clientsFrom": null }, "externalAccess": meant });
    changed(&world, anybody).await;
    assert_eq!((clients(&world), reported(&world)), (Value::Null, None));

    // A disabled policy selects no pod, so only other policies apply.
    let off = json!({ "externalAccess": null, "networkPolicy": { "enabled": false } });
    changed(&world, off).await;
    let pods = policy(&world)["podSelector"].take();
    let key = pods["matchExpressions"][0]["key"].as_str().unwrap();
    assert_eq!(pods["matchExpressions"][0]["operator"], "DoesNotExist");
    assert!(pods["matchLabels"][key].is_string(), "{pods:#}");
}

#[tokio::test(start_paused = true)]
async fn an_older_cluster_admits_only_the_listed_namespaces_too() {
    let world = upgraded::<Fleet>(ALONE).await;
    assert_eq!(
        clients(&world).as_array().unwrap().len(),
        2,
        "its own and the operator"
    );

    let anywhere = json!({ "networkPolicy": { "enabled": true, "clientsFrom": ["*"] } });
    changed(&world, anywhere).await;
    assert_eq!(clients(&world)[2], json!({ "namespaceSelector": {} }));
    assert_eq!(reported(&world), None, "it is meant");
}

/// Returns true if the external Service selects the broker.
fn leads_to_broker(world: &World<Fleet>) -> bool {
    let service = world.get("services", "rivven-x-0-ext");
    leads_to(&service, &world.get("pods", "rivven-x-0"))
}

#[track_caller]
fn assert_blocked(world: &World<Fleet>) {
    assert!(!leads_to_broker(world) && clients(world).is_array());
    assert_phase(&status(world), "Ready", "ExternalAccessBlocked");
    assert_condition(
        &condition(&status(world), "Stalled"),
        "True",
        "ExternalAccessBlocked",
    );
}

#[tokio::test(start_paused = true)]
async fn an_external_service_leads_to_the_broker_only_if_the_spec_says_who_may_connect() {
    let world = upgraded::<Fleet>(ALONE).await;
    changed(
        &world,
        json!({ "externalAccess": { "type": "LoadBalancer" } }),
    )
    .await;
    assert_blocked(&world);
    let (service, before) = (world.uid("services", "rivven-x-0-ext"), pods(&world));
    let spec = |without_login: bool, ranges: &[&str], policy: Value| {
        json!({
            "externalAccess": { "withoutLogin": without_login, "loadBalancerSourceRanges": ranges },
            "networkPolicy": { "enabled": policy["enabled"].as_bool().unwrap_or(true), "clientsFrom": policy["clientsFrom"] },
        })
    };
    for (edit, is_open) in [
        (spec(true, &[], json!({})), true),
        (spec(false, &["0.0.0.0/0"], json!({})), false),
        (spec(false, &["203.0.113.0/24"], json!({})), true),
        (spec(false, &["203.0.113.0/24", "::/0"], json!({})), false),
        (spec(false, &[], json!({ "clientsFrom": [] })), false),
        (
            spec(false, &[], json!({ "clientsFrom": [], "enabled": false })),
            false,
        ),
    ] {
        changed(&world, edit.clone()).await;
        assert_eq!(leads_to_broker(&world), is_open, "{edit}");
        assert_eq!(
            condition(&status(&world), "Stalled").is_null(),
            is_open,
            "{edit}"
        );
    }
    assert_eq!(
        (world.uid("services", "rivven-x-0-ext"), pods(&world)),
        (service, before)
    );
}

#[tokio::test(start_paused = true)]
async fn a_blocked_service_opens_once_the_broker_checks_logins() {
    for mode in ["Enforce", "Audit"] {
        // The window is closed, so the restart that brings the logins waits.
        let window = json!([{ "schedule": "0 3 29 2 *", "durationMinutes": 5 }]);
        let spec =
            json!({ "externalAccess": { "type": "LoadBalancer" }, "maintenanceWindows": window });
        let world = World::<Fleet>::with(cluster(&spec)).await;
        assert_blocked(&world);
        let service = world.uid("services", "rivven-x-0-ext");

        change(
            &world,
            &json!({ "auth": { "enabled": true, "mechanism": "scram", "mode": mode } }),
        );
        world.pass(60).await;
        assert!(!leads_to_broker(&world) && clients(&world).is_array());

        changed(&world, json!({ "maintenanceWindows": null })).await;
        assert!(leads_to_broker(&world) && clients(&world).is_null());
        assert_eq!(world.uid("services", "rivven-x-0-ext"), service);
    }
}

/// Creates the Secrets `brokers` and `clients`, each with its own CA.
fn put_certificates(world: &World<Fleet>) {
    let own = Ca::new("brokers").issue(&["*.rivven-x-headless.default.svc.cluster.local"]);
    world.secret("brokers", &own.data());
    world.secret("clients", &[("ca.crt", &Ca::new("clients").pem())]);
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn external_access_is_blocked_unless_mutual_tls_is_enabled() {
        let world = World::<Fleet>::started();
        put_certificates(&world);
        let spec = json!({ "replicas": 1, "externalAccess": { "type": "NodePort" } });
        world.apply_and_settle(cluster(&spec)).await;
        assert_blocked(&world);

        // TLS alone admits every client.
        for client_ca in [None, Some("clients"), None] {
            let tls = json!({ "enabled": true, "certSecretName": "brokers", "clientCaSecretName": client_ca });
            changed(&world, json!({ "tls": tls })).await;
            assert_eq!(
                leads_to_broker(&world),
                client_ca.is_some(),
                "{:#}",
                status(&world)
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_mesh_tunnel_of_a_rehearsal_admits_only_its_namespace_and_the_operator() {
    for is_rehearsal in [false, true] {
        let network = json!({ "istioAmbient": true, "clientsFrom": [] });
        let mut file = cluster(&json!({ "replicas": 1, "networkPolicy": network }));
        if is_rehearsal {
            file["metadata"]["labels"] = json!({ "rivven.io/rehearsal-of": "orders" });
        }
        let world = World::<Fleet>::with(file).await;
        let tunnel = policy(&world)["ingress"][3].take();
        assert_eq!(tunnel["ports"][0]["port"], 15008);
        let own = clients(&world);
        assert_eq!(own.as_array().unwrap().len(), 2, "{own}");
        let expected = if is_rehearsal { own } else { Value::Null };
        assert_eq!(tunnel["from"], expected);
    }
}
