//! When a real Kubernetes rejects an object, the operator reports the error message in the status.

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::ResourceQuota;
use rivven_e2e::{Place, wait};
use rivven_operator::api::{Phase, RivvenCluster};
use serde_json::json;

#[tokio::test]
async fn the_only_broker_keeps_running_if_its_new_pod_cannot_start() -> Result<()> {
    let place = Place::new("successor").await?;
    let memory =
        |limit: &str| json!({ "requests": { "memory": "64Mi" }, "limits": { "memory": limit } });
    place
        .cluster("x", json!({ "resources": memory("512Mi") }))
        .await?;
    place.as_wanted("x").await?;
    place
        .shell(
            "kubectl create quota q --hard=limits.memory=1280Mi
        kubectl wait quota/q --timeout=3m --for=jsonpath='{.status.used.limits\\.memory}'=800Mi",
        )
        .await?;
    let before = place.pods("x").await?;
    for (field, value, reason, cause) in [
        ("priorityClassName", json!("hihg"), "PodCheckFailed", "hihg"),
        (
            "serviceAccountName",
            json!("rivvn"),
            "PodCheckFailed",
            "rivvn",
        ),
        (
            "resources",
            memory("2Gi"),
            "PodCheckFailed",
            "exceeded quota",
        ),
        (
            "nodeSelector",
            json!({ "pool": "brokres" }),
            "NoNodeFits",
            "selector",
        ),
        (
            "resources",
            json!({ "requests": { "cpu": "64" } }),
            "NoNodeFits",
            "Insufficient cpu",
        ),
    ] {
        let plan = format!(
            "kubectl patch rivvencluster x --type merge --dry-run=server -o json -p '{}' | kubectl rivven plan -f - || true",
            json!({ "spec": { field: value } })
        );
        let plan = place.shell(&plan).await?;
        ensure!(plan.contains(&format!("Refused   {field}")), "{plan}");

        place.change("x", json!({ field: value })).await?;
        let message = place
            .cluster_reports("x", reason)
            .await?
            .message
            .unwrap_or_default();
        ensure!(
            message.starts_with(field) && message.contains(cause),
            "{message}"
        );
        let mut back = json!({ field: null, "resources": memory("512Mi") });
        back["resources"]["requests"]["cpu"] = json!(null);
        place.change("x", back).await?;
        place.as_wanted("x").await?;
    }
    // The quota has no room for a second pod, but an in-place resize needs none.
    place
        .change("x", json!({ "resources": memory("900Mi") }))
        .await?;
    place.shell("kubectl wait pod/rivven-x-0 --timeout=3m --for=jsonpath='{.status.containerStatuses[0].resources.limits.memory}=900Mi'").await?;
    ensure!(place.pods("x").await?["rivven-x-0"] == before["rivven-x-0"]);
    place.done().await
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_quota_error_is_reported_in_the_status() -> Result<()> {
        let place = Place::new("quota").await?;

        let quota =
            json!({ "metadata": { "name": "no-pods" }, "spec": { "hard": { "pods": "0" } } });
        place.create::<ResourceQuota>(quota).await?;
        wait::until("the quota is counted", || async {
            let status = place.get::<ResourceQuota>("no-pods").await?.status;
            Ok(status.and_then(|status| status.hard))
        })
        .await?;
        let made = place.cluster("x", json!({})).await?;
        let unseen = made.status.and_then(|status| status.observed_generation);
        ensure!(
            unseen == Some(-1),
            "a new object seems to be up to date: {unseen:?}"
        );
        let status = place.cluster_reports("x", "PodRefused").await?;
        let message = status.message.unwrap_or_default();
        ensure!(message.contains("exceeded quota: no-pods"), "{message}");
        let stalled = status
            .conditions
            .iter()
            .any(|condition| condition.type_ == "Stalled" && condition.status == "True");
        ensure!(stalled, "{:?}", status.conditions);

        place.delete::<ResourceQuota>("no-pods").await?;
        place.cluster_is("x", Phase::Ready).await?;
        place.delete::<RivvenCluster>("x").await?;
        place.done().await
    }
}
