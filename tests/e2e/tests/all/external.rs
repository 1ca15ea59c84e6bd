//! External access: the objects that the operator creates, and that outside clients can connect.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::networking::v1::Ingress;
use kube::Api;
use kube::api::ListParams;
use rivven_e2e::{Place, wait};
use rivven_operator::api::Phase;
use serde_json::{Value, json};

/// The address of the only node, as it is reached from this machine.
async fn node(place: &Place) -> Result<String> {
    let nodes = Api::<Node>::all(place.client.clone())
        .list(&ListParams::default())
        .await?
        .items;
    let addresses = nodes
        .into_iter()
        .filter_map(|node| node.status?.addresses)
        .flatten();
    let address = addresses
        .into_iter()
        .find(|address| address.type_ == "InternalIP");
    Ok(address.context("a node with an address")?.address)
}

/// The external addresses of the first broker, from the status.
async fn external(place: &Place) -> Result<Vec<String>> {
    let brokers = place.status("x").await?.brokers;
    Ok(brokers
        .into_iter()
        .next()
        .map(|broker| broker.external)
        .unwrap_or_default())
}

async fn service(place: &Place) -> Result<Option<Service>> {
    place.find::<Service>("rivven-x-0-ext").await
}

#[tokio::test]
async fn a_record_is_written_through_a_node_port() -> Result<()> {
    let place = Place::new("nodeport").await?;
    place
        .cluster(
            "x",
            json!({ "externalAccess": { "type": "NodePort", "withoutLogin": true } }),
        )
        .await?;
    place.cluster_is("x", Phase::Ready).await?;
    let reported = wait::until("an address", || async {
        let reported = external(&place).await?;
        Ok((!reported.is_empty()).then_some(reported))
    })
    .await?;
    let spec = service(&place)
        .await?
        .context("a Service")?
        .spec
        .context("a spec")?;
    let port = spec
        .ports
        .unwrap_or_default()
        .first()
        .and_then(|port| port.node_port)
        .context("a port of the node")?;
    ensure!(
        reported == [format!("{}:{port}", node(&place).await?)],
        "{reported:?}"
    );
    place.ready_topic("orders", 1).await?;
    // Connect to the node directly like an external client, not through the API server.
    let mut client = wait::until("the port open", || async {
        Ok(rivven_client::Client::connect(&reported[0]).await.ok())
    })
    .await?;
    client
        .publish_to_partition("orders", 0, None::<&[u8]>, &b"from outside"[..])
        .await?;
    let read = client.consume("orders", 0, 0, 10).await?;
    ensure!(
        read.iter()
            .any(|message| message.value.as_ref() == b"from outside"),
        "{read:?}"
    );
    println!("written and read at {}", reported[0]);

    let before = place.pods("x").await?;
    place.change("x", json!({ "externalAccess": null })).await?;
    wait::until("the Service gone", || async {
        Ok(service(&place).await?.is_none().then_some(()))
    })
    .await?;
    place.as_wanted("x").await?;
    ensure!(
        external(&place).await?.is_empty() && place.pods("x").await? == before,
        "nothing restarts for it"
    );
    place.done().await
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_load_balancer_without_an_address_is_reported() -> Result<()> {
        let place = Place::new("balancer").await?;
        place.ready_cluster("x").await?;
        let annotations = json!({ "lb.example/internal": "true" });
        place
            .change(
                "x",
                json!({ "externalAccess": { "type": "LoadBalancer", "withoutLogin": true, "annotations": annotations } }),
            )
            .await?;
        let status = wait::until("ExternalAddressPending", || async {
            let status = place.status("x").await?;
            let pending = status
                .blocked_by
                .iter()
                .any(|blocked| blocked.reason == "ExternalAddressPending");
            Ok((pending && status.phase == Some(Phase::Ready)).then_some(status))
        })
        .await?;
        ensure!(
            status
                .brokers
                .iter()
                .all(|broker| broker.external.is_empty()),
            "{:?}",
            status.brokers
        );
        let made = service(&place).await?.context("a Service")?;
        ensure!(
            made.metadata
                .annotations
                .unwrap_or_default()
                .get("lb.example/internal")
                .is_some_and(|v| v == "true")
        );

        // Assign an address, as a load balancer controller would.
        let given =
            json!({ "status": { "loadBalancer": { "ingress": [{ "ip": "198.51.100.7" }] } } });
        let patch = kube::api::Patch::Merge(given);
        place
            .api::<Service>()
            .patch_status("rivven-x-0-ext", &kube::api::PatchParams::default(), &patch)
            .await?;
        wait::until("the address", || async {
            Ok((external(&place).await? == ["198.51.100.7:9292"]).then_some(()))
        })
        .await?;
        ensure!(place.as_wanted("x").await?.blocked_by.is_empty());
        place.done().await
    }

    #[tokio::test]
    async fn an_ingress_is_created_and_deleted() -> Result<()> {
        let place = Place::new("ingress").await?;
        let wanted = json!({
            "host": "rivven.example.com", "className": "nginx", "tlsSecretName": "rivven-tls",
            "annotations": { "cert-manager.io/cluster-issuer": "letsencrypt" },
        });
        place
            .cluster(
                "x",
                json!({ "metrics": { "enabled": false }, "ingress": wanted }),
            )
            .await?;
        place.as_wanted("x").await?;

        let made: Value = json!(place.get::<Ingress>("rivven-x").await?);
        let backend = json!({ "service": { "name": "rivven-x", "port": { "number": 9090 } } });
        ensure!(made["spec"]["ingressClassName"] == "nginx", "{made}");
        ensure!(
            made["spec"]["tls"]
                == json!([{ "hosts": ["rivven.example.com"], "secretName": "rivven-tls" }]),
            "{made}"
        );
        ensure!(
            made["spec"]["rules"][0]["host"] == "rivven.example.com",
            "{made}"
        );
        ensure!(
            made["spec"]["rules"][0]["http"]["paths"][0]["backend"] == backend,
            "{made}"
        );
        ensure!(
            made["metadata"]["annotations"]["cert-manager.io/cluster-issuer"] == "letsencrypt",
            "{made}"
        );
        let ports: Value = json!(place.get::<Service>("rivven-x").await?.spec)["ports"].clone();
        ensure!(
            ports
                .as_array()
                .is_some_and(|ports| ports.iter().any(|port| port["port"] == 9090)),
            "{ports}"
        );
        place.change("x", json!({ "ingress": null })).await?;
        place.gone::<Ingress>("rivven-x").await?;
        place.as_wanted("x").await?;
        place.done().await
    }
}
