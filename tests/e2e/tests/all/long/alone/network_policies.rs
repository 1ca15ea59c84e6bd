//! Which clients can reach brokers when network policies are enforced.

use rivven_e2e::commands::script;
use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use rivven_e2e::{Place, operator, wait};
use rivven_operator::api::Phase;
use rivven_operator::names::{API_PORT, CLIENT_PORT, CLUSTER_PORT, OPERATOR};
use serde_json::{Value, json};

const ALL: [u16; 3] = [CLIENT_PORT, CLUSTER_PORT, API_PORT];

/// Returns a container that probes a port with the operator's binary. Ports 9292 and 9090 respond. A
/// standalone broker does not listen on 9393, so an allowed connection is refused at once.
fn question(broker: IpAddr, port: u16) -> Value {
    let command = if port == CLIENT_PORT {
        vec!["exchange".to_owned(), format!("--broker={broker}:{port}")]
    } else {
        let url = format!("--url=http://{broker}:{port}/health");
        vec!["probe".to_owned(), url, "--timeout-seconds=5".to_owned()]
    };
    json!({
        "name": format!("port-{port}"),
        "image": "localhost/rivven-operator:dev",
        "args": command,
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
    })
}

/// The ports of a broker that a pod with these labels reaches.
async fn reached(place: &Place, labels: &Value, broker: IpAddr) -> Result<BTreeSet<u16>> {
    let security = json!({ "runAsNonRoot": true, "runAsUser": 65532, "seccompProfile": { "type": "RuntimeDefault" } });
    let pod = json!({
        "metadata": { "generateName": "asks-", "labels": labels },
        "spec": {
            "restartPolicy": "Never",
            "automountServiceAccountToken": false,
            "securityContext": security,
            "containers": ALL.map(|port| question(broker, port)),
        },
    });
    let pod = place.create::<Pod>(pod).await?.name_any();
    let answers = wait::until("answers", || async {
        let status = place.get::<Pod>(&pod).await?.status.unwrap_or_default();
        let containers = status.container_statuses.unwrap_or_default();
        let ended = containers.into_iter().filter_map(|container| {
            let ended = container.state?.terminated?;
            Some((container.name, ended))
        });
        let ended: Vec<_> = ended.collect();
        Ok((ended.len() == ALL.len()).then_some(ended))
    })
    .await?;
    place.delete::<Pod>(&pod).await?;
    let mut ports = BTreeSet::new();
    for (name, ended) in answers {
        let port: u16 = name.trim_start_matches("port-").parse()?;
        let message = ended.message.unwrap_or_default();
        let refused = port == CLUSTER_PORT && message.contains("refused");
        if ended.exit_code == 0 || refused {
            ports.insert(port);
        }
    }
    Ok(ports)
}

/// Waits until a change of the policy is enforced, and exactly these ports are reached.
async fn reaches(who: &str, place: &Place, broker: IpAddr, ports: &[u16]) -> Result<()> {
    let labels = match who {
        "with the operator's label" => json!({ OPERATOR.0: OPERATOR.1 }),
        _ => json!({}),
    };
    let expected: BTreeSet<u16> = ports.iter().copied().collect();
    wait::until(&format!("a pod {who} reaches {ports:?}"), || async {
        let found = reached(place, &labels, broker).await?;
        if found != expected {
            println!("a pod {who} reaches {found:?}");
        }
        Ok((found == expected).then_some(()))
    })
    .await
}

#[tokio::test]
async fn brokers_admit_only_the_documented_clients() -> Result<()> {
    operator::ensure(&[]).await?;
    let place = Place::alone("guarded").await?;
    script("network-policies.sh", &["on"]).await?;
    let seen = Box::pin(admitted(&place)).await;
    script("network-policies.sh", &["off"]).await?;
    seen?;
    place.done().await
}

async fn admitted(place: &Place) -> Result<()> {
    let (clients, monitoring, others) = (
        Place::bare("clients", "restricted").await?,
        Place::bare("monitoring", "restricted").await?,
        Place::bare("others", "restricted").await?,
    );
    let policy =
        json!({ "clientsFrom": [clients.namespace], "monitoringFrom": [monitoring.namespace] });
    place
        .cluster("x", json!({ "networkPolicy": policy }))
        .await?;
    // Ready shows that the policy admits the operator, which queries ports 9292 and 9090.
    place.cluster_is("x", Phase::Ready).await?;
    let status = place.get::<Pod>("rivven-x-0").await?.status;
    let address = status.and_then(|status| status.pod_ip);
    let broker: IpAddr = address.context("an address")?.parse()?;
    let ask = |who, from, ports| reaches(who, from, broker, ports);
    futures::try_join!(
        ask("of the cluster's namespace", place, &[CLIENT_PORT]),
        ask("of clientsFrom", &clients, &[CLIENT_PORT]),
        ask("of monitoringFrom", &monitoring, &[API_PORT]),
        ask("of another namespace", &others, &[]),
        ask("with the operator's label", &others, &[]),
    )?;
    for (from, ports) in [(json!(["*"]), &[CLIENT_PORT][..]), (Value::Null, &[])] {
        place
            .change("x", json!({ "networkPolicy": { "clientsFrom": from } }))
            .await?;
        ask("of another namespace", &others, ports).await?;
    }
    place
        .change("x", json!({ "networkPolicy": { "enabled": false } }))
        .await?;
    ask("of another namespace", &others, &ALL).await?;
    for place in [clients, monitoring, others] {
        place.done().await?;
    }
    Ok(())
}
