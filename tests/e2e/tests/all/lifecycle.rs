//! The lifecycle of a cluster and its topic on the released broker. The operator runs in Kubernetes
//! with the chart's permissions.

use std::sync::{Arc, Mutex};

use anyhow::{Context, Result, ensure};
use futures::StreamExt;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service};
use kube::ResourceExt;
use kube::api::DeleteParams;
use kube::runtime::watcher;
use rivven_e2e::commands::{blocks, on_call};
use rivven_e2e::{Place, wait};
use rivven_operator::api::{Phase, RivvenCluster, RivvenTopic};
use serde_json::json;

/// Watches a cluster, and records every phase that it goes through.
fn phases(place: &Place, name: &str) -> (Arc<Mutex<Vec<Phase>>>, tokio::task::JoinHandle<()>) {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let (events, log) = (
        watcher(
            place.api::<RivvenCluster>(),
            watcher::Config::default().fields(&format!("metadata.name={name}")),
        ),
        seen.clone(),
    );
    let task = tokio::spawn(events.for_each(move |event| {
        if let Ok(watcher::Event::Apply(cluster) | watcher::Event::InitApply(cluster)) = event
            && let Some(phase) = cluster.status.and_then(|status| status.phase)
        {
            let mut log = log
                .lock()
                .unwrap_or_else(std::sync::PoisonError::into_inner);
            if log.last() != Some(&phase) {
                log.push(phase);
            }
        }
        std::future::ready(())
    }));
    (seen, task)
}

#[tokio::test]
async fn a_cluster_and_a_topic_become_ready_carry_a_record_and_are_deleted() -> Result<()> {
    let place = Place::new("life").await?;
    let (seen, watch) = phases(&place, "one");
    place.cluster("one", json!({})).await?;
    place
        .topic(
            "orders",
            "one",
            json!({ "deleteOnRemove": true, "config": { "retentionMs": 3_600_000 } }),
        )
        .await?;

    let cluster = place.cluster_is("one", Phase::Ready).await?;
    let status = cluster.status.context("a status")?;
    ensure!(
        status.version.as_deref() == Some("0.0.22"),
        "the version is the broker's own word: {:?}",
        status.version
    );
    ensure!(
        status.ready.as_deref() == Some("1/1") && status.storage.as_deref() == Some("320Mi"),
        "{status:?}"
    );
    ensure!(
        status.brokers.len() == 1 && status.brokers[0].node_id.as_deref() == Some("rivven-one-0"),
        "{:?}",
        status.brokers
    );
    let topic = place.topic_is("orders", Phase::Ready).await?;
    let status = topic.status.context("a status")?;
    ensure!(
        status.partitions == Some(3)
            && status.config.get("retention.ms").map(String::as_str) == Some("3600000"),
        "{status:?}"
    );

    let mut connection = place.connect("rivven-one-0").await?;
    let offset = connection
        .publish_to_partition("orders", 2, None::<&[u8]>, &b"kept"[..])
        .await?;
    let records = connection.consume("orders", 2, offset, 1).await?;
    ensure!(
        records.len() == 1 && records[0].value.as_ref() == b"kept",
        "the record was read back"
    );

    place.delete::<RivvenTopic>("orders").await?;

    place.gone::<RivvenTopic>("orders").await?;
    let left = place.topics("rivven-one-0").await?;
    ensure!(
        !left.contains(&"orders".to_owned()),
        "deleteOnRemove deletes the topic"
    );

    place.delete_cluster("one").await?;
    watch.abort();
    let seen = seen.lock().unwrap().clone();
    ensure!(
        seen == [
            Phase::Pending,
            Phase::Provisioning,
            Phase::Ready,
            Phase::Terminating
        ],
        "the phases that a watch shows: {seen:?}"
    );
    ensure!(
        place.list::<Pod>().await?.is_empty(),
        "brokers stop before the object goes"
    );
    ensure!(
        place
            .find::<PersistentVolumeClaim>("data-rivven-one-0")
            .await?
            .is_some(),
        "Retain keeps the volume"
    );

    // A new cluster with the same name must not adopt the old volume unless the user requests it.
    place
        .cluster("one", json!({ "storage": { "reclaimPolicy": "Delete" } }))
        .await?;
    let stale = place.cluster_is("one", Phase::Pending).await?;
    wait::until("StaleVolume", || async {
        let cluster = place.get::<RivvenCluster>("one").await?;
        Ok((cluster.status.and_then(|s| s.reason).as_deref() == Some("StaleVolume")).then_some(()))
    })
    .await?;
    ensure!(
        place.list::<StatefulSet>().await?.is_empty(),
        "nothing is created"
    );
    place
        .annotate::<RivvenCluster>(&stale.name_any(), "rivven.io/adopt-volumes", "true")
        .await?;
    place.cluster_is("one", Phase::Ready).await?;
    place.delete_cluster("one").await?;

    place
        .gone::<PersistentVolumeClaim>("data-rivven-one-0")
        .await?;
    place.done().await
}

#[tokio::test]
async fn foreign_objects_are_never_written_or_deleted() -> Result<()> {
    let place = Place::new("foreign").await?;
    let foreign = json!({ "metadata": { "name": "rivven-mine-config", "labels": {
        "app.kubernetes.io/managed-by": "rivven-operator", "rivven.io/cluster": "mine" } }, "data": { "theirs": "yes" } });

    let made = place.create::<ConfigMap>(foreign).await?;
    place
        .cluster("mine", json!({ "storage": { "reclaimPolicy": "Delete" } }))
        .await?;
    wait::until("NameCollision", || async {
        let cluster = place.get::<RivvenCluster>("mine").await?;
        Ok(
            (cluster.status.and_then(|s| s.reason).as_deref() == Some("NameCollision"))
                .then_some(()),
        )
    })
    .await?;
    ensure!(
        place.list::<StatefulSet>().await?.is_empty(),
        "nothing is half created"
    );
    place.delete_cluster("mine").await?;
    let after = place.get::<ConfigMap>("rivven-mine-config").await?;
    ensure!(
        after.resource_version() == made.resource_version(),
        "the foreign object was neither written nor deleted"
    );
    place.delete::<ConfigMap>("rivven-mine-config").await?;

    // A StatefulSet would use any claim with the expected name, whatever its labels, so the
    // operator must not create the StatefulSet.
    let foreign = json!({
        "metadata": { "name": "data-rivven-mine-0" },
        "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "320Mi" } } },
    });

    place.create::<PersistentVolumeClaim>(foreign).await?;
    place
        .cluster("mine", json!({ "storage": { "reclaimPolicy": "Delete" } }))
        .await?;
    wait::until("StaleVolume", || async {
        let cluster = place.get::<RivvenCluster>("mine").await?;
        Ok((cluster.status.and_then(|s| s.reason).as_deref() == Some("StaleVolume")).then_some(()))
    })
    .await?;
    ensure!(
        place.list::<StatefulSet>().await?.is_empty(),
        "no broker on it"
    );
    place.delete_cluster("mine").await?;
    ensure!(
        place
            .find::<PersistentVolumeClaim>("data-rivven-mine-0")
            .await?
            .is_some(),
        "and it is not deleted either"
    );
    place.done().await
}

mod long {
    use super::*;

    #[tokio::test]
    async fn three_brokers_of_a_standalone_version_are_refused_and_nothing_is_created() -> Result<()>
    {
        let place = Place::new("refused").await?;
        place.cluster("three", json!({ "replicas": 3 })).await?;
        let cluster = place.cluster_is("three", Phase::Pending).await?;
        let status = cluster.status.context("a status")?;
        ensure!(
            status.reason.as_deref() == Some("BrokerCannotCluster"),
            "{status:?}"
        );
        let message = status.message.context("a message")?;
        ensure!(
            message.contains("set replicas to 1"),
            "it says what to do: {message}"
        );
        ensure!(
            place.list::<StatefulSet>().await?.is_empty(),
            "no StatefulSet"
        );
        ensure!(place.list::<Service>().await?.is_empty(), "no Service");

        // Once the spec is fixed, the cluster becomes Ready without further action.
        place.change("three", json!({ "replicas": 1 })).await?;
        place.cluster_is("three", Phase::Ready).await?;

        // After a refused change, a running cluster keeps its phase and its workload.
        place.resize("three", "10Mi").await?;
        let cluster = wait::until("SpecAccepted=False", || async {
            let cluster = place.get::<RivvenCluster>("three").await?;
            let refused = cluster.status.iter().flat_map(|s| &s.conditions).any(|c| {
                c.type_ == "SpecAccepted"
                    && c.status == "False"
                    && c.reason == "StorageShrinkRefused"
            });
            Ok(refused.then_some(cluster))
        })
        .await?;
        ensure!(
            cluster.status.and_then(|s| s.phase) == Some(Phase::Ready),
            "it keeps serving"
        );
        place.done().await
    }

    #[tokio::test]
    async fn a_changed_setting_restarts_the_broker_and_topic_configs_are_reapplied() -> Result<()> {
        let place = Place::new("upgrade").await?;
        place.cluster("up", json!({})).await?;
        place
            .topic(
                "events",
                "up",
                json!({ "config": { "retentionMs": 60_000 } }),
            )
            .await?;
        place.topic_is("events", Phase::Ready).await?;
        // A topic can be Ready first, and an edit of a cluster that is still Provisioning is no upgrade.
        place.cluster_is("up", Phase::Ready).await?;
        let before = place.get::<Pod>("rivven-up-0").await?.uid();
        let mut connection = place.connect("rivven-up-0").await?;
        let offset = connection
            .publish_to_partition("events", 0, None::<&[u8]>, &b"before"[..])
            .await?;
        drop(connection);

        let (seen, watch) = phases(&place, "up");
        place
            .change("up", json!({ "config": { "idleTimeoutSeconds": 300 } }))
            .await?;

        wait::until("another pod", || async {
            Ok(place
                .find::<Pod>("rivven-up-0")
                .await?
                .filter(|pod| pod.uid() != before))
        })
        .await?;
        place.cluster_is("up", Phase::Ready).await?;
        watch.abort();
        let seen = seen.lock().unwrap().clone();
        ensure!(
            seen.contains(&Phase::Upgrading),
            "an asked-for restart is an upgrade: {seen:?}"
        );

        // The released broker loses topic configurations on restart, so the operator applies them again.
        wait::until("the configuration applied again", || async {
            let mut connection = place.connect("rivven-up-0").await?;
            let mut configs = connection.describe_topic_configs(&["events"]).await?;
            Ok(configs
                .remove("events")
                .and_then(|c| c.get("retention.ms").cloned())
                .filter(|ms| ms == "60000"))
        })
        .await?;
        let mut connection = place.connect("rivven-up-0").await?;
        let records = connection.consume("events", 0, offset, 1).await?;
        ensure!(
            records.len() == 1 && records[0].value.as_ref() == b"before",
            "the record is still there"
        );
        drop(connection);
        place.done().await
    }

    #[tokio::test]
    async fn a_killed_broker_is_detected_and_recovers() -> Result<()> {
        let place = Place::new("heal").await?;
        place.ready_cluster("h").await?;
        // Other tests need the node, so delete only the broker's pod, as Kubernetes would after a node loss.
        let [find] = on_call("A node is lost")?;
        let find = find.replace("rivven-x", "rivven-h");
        let [declare] = blocks("docs/repair/rebuild.md", "A lost node")?;
        let taint = declare
            .lines()
            .next()
            .unwrap_or_default()
            .replace("NODE", "\"$node\"");
        ensure!(
            !taint.contains(['#', ';']),
            "--dry-run must apply to all of {taint}"
        );
        place
            .shell(&format!("{find}\n{taint} --dry-run=server"))
            .await?;
        let (seen, watch) = phases(&place, "h");
        wait::until("the watch sees Ready", || async {
            Ok(seen.lock().unwrap().contains(&Phase::Ready).then_some(()))
        })
        .await?;
        place
            .api::<Pod>()
            .delete("rivven-h-0", &DeleteParams::default().grace_period(0))
            .await?;
        wait::until("Degraded, then Ready", || async {
            let seen = seen.lock().unwrap();
            Ok(
                (seen.contains(&Phase::Degraded) && seen.last() == Some(&Phase::Ready))
                    .then_some(()),
            )
        })
        .await?;
        watch.abort();
        place.done().await
    }
}
