//! Conformance checks of the built-in controllers.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod};
use kube::api::{Api, DeleteParams, ListParams, Preconditions, PropagationPolicy};
use kube::{Client, ResourceExt};
use serde_json::json;

use super::{Writes, config, object, stateful_set};

/// Runs all checks of the built-in controllers. Needs no node.
pub async fn controllers(client: &Client, namespace: &str) -> Result<()> {
    collection(client, namespace)
        .await
        .context("garbage collection")?;
    Box::pin(set_controller(client, namespace))
        .await
        .context("stateful set controller")
}

/// Dependents are deleted with their owner, or are orphaned.
async fn collection(client: &Client, namespace: &str) -> Result<()> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), namespace);
    for (policy, survives) in [
        (PropagationPolicy::Background, false),
        (PropagationPolicy::Foreground, false),
        (PropagationPolicy::Orphan, true),
    ] {
        let (owner, child) = (
            format!("owner-{policy:?}").to_lowercase(),
            format!("owned-{policy:?}").to_lowercase(),
        );
        let made = maps.post(&config(&owner, "gc")?).await?;
        let mut dependent = config(&child, "gc")?;
        dependent.metadata.owner_references = Some(object(json!([{
            "apiVersion": "v1", "kind": "ConfigMap", "name": owner, "uid": made.uid(), "controller": true, "blockOwnerDeletion": true,
        }]))?);
        maps.post(&dependent).await?;
        // The real garbage collector sees new objects through watches, so give it a moment.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let params = DeleteParams {
            propagation_policy: Some(policy.clone()),
            ..DeleteParams::default()
        };
        maps.delete(&owner, &params).await?;
        eventually("the owner goes", || async {
            Ok(maps.get_opt(&owner).await?.is_none())
        })
        .await?;
        eventually("the dependent goes, or is free", || async {
            Ok(match maps.get_opt(&child).await? {
                None => !survives,
                Some(left) => survives && left.owner_references().is_empty(),
            })
        })
        .await
        .with_context(|| format!("{policy:?}"))?;
    }
    Ok(())
}

/// Checks the StatefulSet controller: parallel pods, claims, revisions, `OnDelete` and adoption.
async fn set_controller(client: &Client, namespace: &str) -> Result<()> {
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), namespace);
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let names = async || -> Result<Vec<String>> {
        let list = pods.list(&ListParams::default().labels("app=set")).await?;
        Ok(list
            .iter()
            .filter(|p| p.metadata.deletion_timestamp.is_none())
            .map(ResourceExt::name_any)
            .collect())
    };
    let made = sets
        .post(&object(stateful_set("set", 3, "image:1"))?)
        .await?;
    eventually("three pods", || async {
        Ok(names().await? == ["set-0", "set-1", "set-2"])
    })
    .await?;
    let settled = async |generation: i64| {
        let status = sets.get("set").await?.status.unwrap_or_default();
        Ok(status.observed_generation == Some(generation) && status.update_revision.is_some())
    };
    eventually("a status that counts three pods", || async {
        let status = sets.get("set").await?.status.unwrap_or_default();
        Ok(status.replicas == 3 && settled(1).await?)
    })
    .await?;
    let first = sets.get("set").await?.status.context("no status")?;
    ensure!(first.current_revision == first.update_revision);
    let zero = pods.get("set-0").await?;
    let labels = zero.labels();
    ensure!(
        Some(&labels["controller-revision-hash"]) == first.update_revision.as_ref(),
        "{labels:?}"
    );
    ensure!(labels["statefulset.kubernetes.io/pod-name"] == "set-0" && labels["tier"] == "t");
    ensure!(labels["apps.kubernetes.io/pod-index"] == "0");
    let owner = &zero.owner_references()[0];
    ensure!(
        Some(&owner.uid) == made.uid().as_ref()
            && owner.controller == Some(true)
            && owner.kind == "StatefulSet"
    );
    let spec = zero.spec.clone().context("no spec")?;
    ensure!(spec.hostname.as_deref() == Some("set-0") && spec.subdomain.as_deref() == Some("set"));
    let volume = spec
        .volumes
        .iter()
        .flatten()
        .find(|v| v.name == "data")
        .context("no volume")?;
    let source = volume.persistent_volume_claim.as_ref();
    ensure!(source.is_some_and(|source| source.claim_name == "data-set-0"));
    let claim = claims.get("data-set-0").await?;
    for (label, value) in [("claim", "yes"), ("app", "set")] {
        let labels = claim.labels();
        ensure!(
            labels.get(label).is_some_and(|it| it == value),
            "{labels:?}"
        );
    }
    ensure!(claim.owner_references().is_empty());
    let protection = "kubernetes.io/pvc-protection".to_owned();
    ensure!(claim.finalizers().contains(&protection));

    // A new template changes only updateRevision. A deleted pod is recreated from that template.
    let image = json!({ "spec": { "template": { "spec": { "containers": [{ "name": "main", "image": "image:2" }] } } } });
    // This patch drops the volume mounts; the simulated and the real API server both accept that.
    sets.merge("set", &image).await?;
    eventually("the new generation is observed", || settled(2)).await?;
    let second = sets.get("set").await?.status.context("no status")?;
    ensure!(
        second.current_revision == first.current_revision
            && second.update_revision != first.update_revision
    );
    ensure!(
        pods.get("set-1").await?.uid().is_some() && names().await?.len() == 3,
        "OnDelete leaves pods alone"
    );
    let old = pods.get("set-1").await?;
    pods.remove("set-1").await?;
    eventually("the pod comes back", || async {
        let pod = pods.get_opt("set-1").await?;
        Ok(pod.is_some_and(|p| p.uid() != old.uid()))
    })
    .await?;
    let new = pods.get("set-1").await?;
    ensure!(Some(&new.labels()["controller-revision-hash"]) == second.update_revision.as_ref());

    // A StatefulSet of the same name adopts the orphaned pods. It does not restart them if its
    // template is unchanged.
    let current = sets.get("set").await?;
    let orphan = DeleteParams {
        propagation_policy: Some(PropagationPolicy::Orphan),
        preconditions: Some(Preconditions {
            uid: current.uid(),
            resource_version: None,
        }),
        ..DeleteParams::default()
    };
    sets.delete("set", &orphan).await?;
    eventually("the set goes", || async {
        Ok(sets.get_opt("set").await?.is_none())
    })
    .await?;
    ensure!(pods.get("set-1").await?.owner_references().is_empty() && names().await?.len() == 3);
    let mut again = current.clone();
    again.metadata = kube::api::ObjectMeta {
        name: Some("set".into()),
        labels: current.metadata.labels.clone(),
        ..kube::api::ObjectMeta::default()
    };
    again.status = None;
    let again = sets.post(&again).await?;
    eventually("the pods are adopted", || async {
        let all = pods.list(&ListParams::default().labels("app=set")).await?;
        Ok(all.iter().all(|p| {
            p.owner_references()
                .iter()
                .any(|o| Some(&o.uid) == again.uid().as_ref())
        }))
    })
    .await?;
    eventually("status", || settled(1)).await?;
    let third = sets.get("set").await?.status.context("no status")?;
    ensure!(
        third.update_revision == second.update_revision,
        "the same template makes the same revision"
    );
    ensure!(pods.get("set-1").await?.uid() == new.uid() && names().await?.len() == 3);

    // Scaling in removes the highest ordinals and keeps their claims.
    sets.merge("set", &json!({ "spec": { "replicas": 1 } }))
        .await?;
    eventually("one pod", || async { Ok(names().await? == ["set-0"]) }).await?;
    let kept = claims.get("data-set-2").await?;
    ensure!(kept.metadata.deletion_timestamp.is_none());
    sets.delete("set", &DeleteParams::background()).await?;
    eventually("all pods go", || async { Ok(names().await?.is_empty()) }).await?;
    Ok(())
}

/// Polls every 250 ms, for up to a minute, until the condition holds.
async fn eventually<F: Future<Output = Result<bool>>>(
    what: &str,
    holds: impl Fn() -> F,
) -> Result<()> {
    for _ in 0..240 {
        if holds().await? {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    bail!("never: {what}")
}
