//! The operator as a process: killed during reconciliation, with two replicas, and outside the cluster.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{DeleteParams, ListParams};
use kube::{Api, ResourceExt};
use rivven_e2e::{Place, operator, variable, wait};
use rivven_operator::api::{Phase, RivvenCluster, RivvenTopic};
use serde_json::{Value, json};

/// The names and specs of a namespace's objects, without the values that differ between runs.
async fn world(place: &Place) -> Result<Value> {
    async fn specs<K>(place: &Place, uid: &str) -> Result<Vec<Value>>
    where
        K: kube::Resource<Scope = kube::core::NamespaceResourceScope, DynamicType = ()>
            + Clone
            + std::fmt::Debug
            + serde::de::DeserializeOwned
            + serde::Serialize,
    {
        let mut all = Vec::new();
        for object in place.api::<K>().list(&ListParams::default()).await? {
            let name = object.name_any();
            if name == "kube-root-ca.crt" {
                continue;
            }
            let value = serde_json::to_value(&object)?;
            let mut spec = value
                .get("spec")
                .or_else(|| value.get("data"))
                .cloned()
                .unwrap_or_default();
            for field in ["clusterIP", "clusterIPs", "volumeName"] {
                spec.as_object_mut().map(|spec| spec.remove(field));
            }
            // The uid of the cluster is in the labels of the volume template.
            let text = spec
                .to_string()
                .replace(&place.operator()?.namespace, "OPERATOR")
                .replace(&place.namespace, "NAMESPACE")
                .replace(uid, "UID");
            all.push(json!({ "name": name, "spec": serde_json::from_str::<Value>(&text)? }));
        }
        Ok(all)
    }
    let uid = place
        .get::<RivvenCluster>("k")
        .await?
        .uid()
        .context("a uid")?;
    Ok(json!({
        "sets": specs::<StatefulSet>(place, &uid).await?, "services": specs::<Service>(place, &uid).await?,
        "maps": specs::<ConfigMap>(place, &uid).await?, "budgets": specs::<PodDisruptionBudget>(place, &uid).await?,
        "policies": specs::<NetworkPolicy>(place, &uid).await?,
        "claims": specs::<PersistentVolumeClaim>(place, &uid).await?.len(), "pods": place.list::<Pod>().await?.len(),
    }))
}

/// Creates a namespace with a cluster and a topic.
async fn applied(name: &str, spec: Value) -> Result<Place> {
    let place = Place::new(name).await?;
    place.cluster("k", spec).await?;
    place.topic("t", "k", json!({})).await?;
    Ok(place)
}

async fn ready(place: &Place) -> Result<Value> {
    // The cluster can be Ready before the operator has replaced its first StatefulSet.
    let names_volume = |set: Option<StatefulSet>| {
        let claim = set?.spec?.volume_claim_templates?.pop()?;
        claim.spec?.volume_name
    };
    wait::watched(
        "the final StatefulSet",
        &place.api(),
        "rivven-k",
        names_volume,
    )
    .await?;
    place.cluster_is("k", Phase::Ready).await?;
    place.topic_is("t", Phase::Ready).await?;
    world(place).await
}

/// Kills the operator `after` the cluster is applied, and again `after` it is deleted. Returns the
/// objects that existed in between.
async fn life(after: Duration) -> Result<Value> {
    let place = applied(
        "killed",
        json!({ "storage": { "reclaimPolicy": "Delete" } }),
    )
    .await?;
    // Sleep instead of waiting for a condition, because the test is about the timing.
    tokio::time::sleep(after).await;
    place.operator()?.kill().await?;
    let world = ready(&place).await?;
    let deletion = DeleteParams::default();
    place.api::<RivvenTopic>().delete("t", &deletion).await?;
    let clusters = place.api::<RivvenCluster>();
    clusters.delete("k", &deletion).await?;
    tokio::time::sleep(after).await;
    place.operator()?.kill().await?;
    wait::until("the cluster gone", || async {
        Ok(clusters.get_opt("k").await?.is_none().then_some(()))
    })
    .await?;

    wait::until("the volume gone", || async {
        Ok(place
            .list::<PersistentVolumeClaim>()
            .await?
            .is_empty()
            .then_some(()))
    })
    .await?;
    place.done().await?;
    Ok(world)
}

#[tokio::test]
async fn an_out_of_cluster_operator_reaches_brokers_through_the_api_server() -> Result<()> {
    let place = Place::bare("outside", "restricted").await?;
    let log = std::fs::File::create(
        Path::new(&variable("RIVVEN_STATE")?).join("log/operator-outside.log"),
    )?;
    let mut outside = tokio::process::Command::new(variable("RIVVEN_E2E_OPERATOR")?)
        .args([
            "--leader-election=false",
            "--metrics-addr=127.0.0.1:0",
            "--health-addr=127.0.0.1:0",
            "--namespace",
            &place.namespace,
        ])
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .kill_on_drop(true)
        .spawn()?;
    // This operator has no `--backup-image`.
    let without_proxy = json!({ "sidecars": { "proxyDisabled": true } });
    place.cluster("o", without_proxy).await?;
    place.topic("t", "o", json!({})).await?;
    // Only the cluster's status says why a broker does not start.
    place.cluster_is("o", Phase::Ready).await?;
    place.topic_is("t", Phase::Ready).await?;
    place.delete::<RivvenTopic>("t").await?;
    place.delete_cluster("o").await?;
    outside.kill().await?;
    place.done().await
}

mod long {
    use super::*;

    /// Tests one kill time. The tests in `tests/model` cover every kill time.
    #[tokio::test]
    async fn a_killed_operator_converges_to_the_same_state() -> Result<()> {
        const AFTER: Duration = Duration::from_millis(400);
        let place = applied("calm", json!({})).await?;
        let calm = ready(&place).await?;
        place.done().await?;
        let ended = life(AFTER).await?;
        ensure!(
            ended == calm,
            "killed after {AFTER:?}: {ended:#} instead of {calm:#}"
        );
        Ok(())
    }

    #[tokio::test]
    async fn one_of_two_replicas_leads_and_the_other_takes_over() -> Result<()> {
        let place = Place::with_operator("two", &["replicas=2"]).await?;
        let operator = place.operator()?;
        let pods = operator.pods().await?;
        ensure!(pods.len() == 2, "two pods");
        let leases = Api::<Lease>::namespaced(place.client.clone(), &operator.namespace);
        let holder = leases
            .get(operator::RELEASE)
            .await?
            .spec
            .and_then(|spec| spec.holder_identity)
            .context("a holder")?;
        let leader = pods
            .iter()
            .find(|pod| holder.starts_with(&pod.name_any()))
            .context("the leader is one of them")?;
        let api = Api::<Pod>::namespaced(place.client.clone(), &operator.namespace);
        let began = Instant::now();
        api.delete(&leader.name_any(), &DeleteParams::default())
            .await?;
        place.cluster("t", json!({})).await?;
        wait::until("another holder", || async {
            let now = leases
                .get(operator::RELEASE)
                .await?
                .spec
                .and_then(|spec| spec.holder_identity)
                .unwrap_or_default();
            Ok((!now.is_empty() && now != holder).then_some(()))
        })
        .await?;
        println!(
            "a leader that is told to stop hands over after {:.1} s",
            began.elapsed().as_secs_f64()
        );
        place.cluster_is("t", Phase::Ready).await?;
        place.done().await
    }
}
