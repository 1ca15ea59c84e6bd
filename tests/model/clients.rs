//! Which clients may connect to brokers that require no login, and how the status reports that.

use crate::generations::{ALONE, upgraded};
use crate::support::broker::Fleet;
use crate::support::{CLUSTERS, World, changed, cluster, replace, status, text};
use rivven_test_support::certificates::Ca;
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

    // External clients have no namespace to select.
    changed(&world, json!({ "externalAccess": { "type": "NodePort" } })).await;
    assert_eq!(clients(&world), Value::Null);
    assert_eq!(reported(&world).as_deref(), Some("OpenToOutside"));
    let named = json!({ "clientsFrom": ["team"] });
    changed(&world, json!({ "networkPolicy": named })).await;
    assert_eq!(reported(&world), None, "the others are kept out");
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
async fn an_older_cluster_admits_all_clients_until_its_spec_lists_their_namespaces() {
    let world = upgraded::<Fleet>(ALONE).await;
    assert_eq!(clients(&world), Value::Null);
    assert_eq!(reported(&world).as_deref(), Some("OpenToAllNamespaces"));

    // Without its finalizer the cluster looks new. Only its existing objects show that it ran before.
    let mut file = world.get(CLUSTERS, "x");
    file["metadata"] = json!({ "name": "x", "namespace": "default" });
    replace(&world, &file).await;
    world.settle().await.unwrap();
    assert_eq!(clients(&world), Value::Null);
    let off = json!({ "networkPolicy": { "enabled": false } });
    changed(&world, off).await;
    assert_eq!(
        policy(&world)["ingress"],
        json!([{}]),
        "also where another policy denies it"
    );

    let anywhere = json!({ "networkPolicy": { "enabled": true, "clientsFrom": ["*"] } });
    changed(&world, anywhere).await;
    assert_eq!(clients(&world)[2], json!({ "namespaceSelector": {} }));
    assert_eq!(reported(&world), None, "it is meant");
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
    async fn external_access_is_reported_as_open_unless_mutual_tls_is_enabled() {
        let world = World::<Fleet>::started();
        put_certificates(&world);
        let spec = json!({ "replicas": 1, "externalAccess": { "type": "NodePort" } });
        world.apply_and_settle(cluster(&spec)).await;
        assert_eq!(reported(&world).as_deref(), Some("OpenToOutside"));

        // TLS alone admits every client.
        for (client_ca, reason) in [
            (None, Some("OpenToOutside")),
            (Some("clients"), None),
            (None, Some("OpenToOutside")),
        ] {
            let tls = json!({ "enabled": true, "certSecretName": "brokers", "clientCaSecretName": client_ca });
            changed(&world, json!({ "tls": tls })).await;
            assert_eq!(reported(&world).as_deref(), reason, "{:#}", status(&world));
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
