//! Runs Rivven without the operator, from the manifests in `deploy/manual`.

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kube::api::{LogParams, PostParams};
use rivven_e2e::{Place, broker, variable, wait};
use serde_json::json;
use tokio::process::Command;

const BROKER: &str = "rivven-0";

/// Runs `kubectl` in the root of the repository.
async fn kubectl(command: &str) -> Result<()> {
    let mut kubectl = Command::new(format!("{}/kubectl", variable("RIVVEN_BIN")?));
    let kubectl = kubectl
        .args(command.split(' '))
        .current_dir(variable("RIVVEN_E2E_ROOT")?);
    rivven_e2e::commands::output(kubectl).await.map(drop)
}

/// Runs the backup program from the operator's image against the broker's Service. Returns its output.
async fn backup(place: &Place) -> Result<String> {
    let pod = json!({ "metadata": { "name": "backup" }, "spec": {
        "restartPolicy": "Never",
        "securityContext": { "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } },
        "containers": [{
            "name": "backup",
            "image": "localhost/rivven-operator:dev",
            "command": ["/rivven-backup"],
            "args": ["create", "--broker", "rivven.rivven.svc:9292", "--output", "/backup/orders"],
            "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
            "volumeMounts": [{ "name": "backup", "mountPath": "/backup" }],
        }],
        "volumes": [{ "name": "backup", "emptyDir": {} }],
    } });
    let pods = place.api::<Pod>();
    pods.create(&PostParams::default(), &serde_json::from_value(pod)?)
        .await?;
    wait::until("the backup", || async {
        let phase = pods.get("backup").await?.status.and_then(|s| s.phase);
        Ok(phase.filter(|phase| phase == "Succeeded" || phase == "Failed"))
    })
    .await?;
    Ok(pods.logs("backup", &LogParams::default()).await?)
}

#[tokio::test]
async fn a_manually_deployed_broker_keeps_its_records() -> Result<()> {
    const READY: &str = "-n rivven rollout status statefulset/rivven --timeout=3m";
    // Delete what an earlier run may have left.
    kubectl("delete --ignore-not-found -f deploy/manual/").await?;
    kubectl("apply -f deploy/manual/").await?;
    kubectl(READY).await?;
    let by_hand = Place::existing("rivven").await?;

    by_hand.publish(BROKER, "orders", ["one"]).await?;
    broker::kill(&by_hand, BROKER).await?;
    wait::until("the broker again", || async {
        let status = by_hand.get::<Pod>(BROKER).await?.status;
        let containers = status.and_then(|status| status.container_statuses);
        let again = |one: &ContainerStatus| one.ready && one.restart_count > 0;
        Ok(containers
            .unwrap_or_default()
            .iter()
            .any(again)
            .then_some(()))
    })
    .await?;
    by_hand.publish(BROKER, "orders", ["two"]).await?;
    kubectl("-n rivven rollout restart statefulset/rivven").await?;
    kubectl(READY).await?;
    let records = by_hand.records(BROKER, "orders").await?;
    ensure!(records == ["one", "two"], "{records:?}");

    // The deployment's NetworkPolicy admits only pods of the same namespace.
    kubectl("-n rivven get networkpolicy rivven").await?;
    let printed = backup(&by_hand).await?;
    ensure!(printed.contains("2 records, 2 of them new"), "{printed}");
    by_hand.done().await
}
