//! Replaces the operator of the last release by this one. These tests run alone, because they replace
//! the CRDs too.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use rivven_e2e::{Place, operator, wait};
use rivven_operator::api::{Phase, RivvenBackup, RivvenConnectStatus, RivvenUser};
use serde_json::{Value, json};

use crate::long::installation::{CONNECT, RESYNC, keeps_rows_during};

/// The installation has logins, certificates of cert-manager, a pipeline and a continuous backup.
#[tokio::test]
async fn an_upgrade_from_the_last_release_restarts_no_broker_and_loses_no_row() -> Result<()> {
    operator::install_last_release(&[RESYNC]).await?;
    let place = Place::alone("upgrade").await?;
    let mut before = Value::Null;
    let upgrade = async {
        workers_and_backup_run(&place, ":last-release").await?;
        before = broker(&place).await?;

        operator::ensure(&[RESYNC]).await?;
        workers_and_backup_run(&place, ":dev").await?;
        new_operator_has_reconciled(&place).await?;
        backup_advances(&place, "x").await
    };
    keeps_rows_during(&place, Box::pin(upgrade)).await?;
    // A worker that could not read the earlier one's state would list its tables as stale.
    let is_in_sync = |status: &RivvenConnectStatus| {
        let mut connectors = status.connectors.iter();
        status.phase == Some(Phase::Ready) && connectors.all(|it| it.stale_tables.is_empty())
    };
    place.pipeline_reports(CONNECT, is_in_sync).await?;
    let after = broker(&place).await?;
    ensure!(
        before == after,
        "the broker has changed from {before:#} to {after:#}"
    );
    place.done().await
}

#[tokio::test]
async fn an_upgrade_keeps_the_operators_ca_and_the_passwords() -> Result<()> {
    const WAIT: &str = "kubectl wait rivven --all --for=condition=Ready --timeout=6m";
    let produce = |text| format!("echo {text} | kubectl rivven produce orders -u billing");
    operator::install_last_release(&[RESYNC]).await?;
    let place = Place::alone("upgrade-ca").await?;
    let auth = json!({ "enabled": true, "mechanism": "scram" });
    let cluster = json!({ "auth": auth, "tls": { "enabled": true } });
    place.cluster("x", cluster).await?;
    place.ready_topic("orders", 1).await?;
    let user = json!({ "clusterRef": { "name": "x" } });
    place.create_with::<RivvenUser>("billing", user).await?;
    place.shell(WAIT).await?;
    place.shell(&produce("before")).await?;
    let (old_broker, old_credentials) = (broker(&place).await?, credentials(&place).await?);

    operator::ensure(&[RESYNC]).await?;
    new_operator_has_reconciled(&place).await?;
    place.shell(&produce("upgraded")).await?;
    ensure!(
        broker(&place).await? == old_broker,
        "the broker has changed"
    );
    proxy_has_tag(&place, "x", ":last-release").await?;

    // Only a new pod has the new proxy, which must accept the same credentials.
    place.shell("kubectl rivven restart x").await?;
    wait::patiently("the broker's new pod", || async {
        let mut uids = place.pods("x").await?.into_values();
        Ok(uids.find(|uid| old_broker["uid"] != **uid))
    })
    .await?;
    place.as_wanted("x").await?;
    place.shell(WAIT).await?;
    proxy_has_tag(&place, "x", ":dev").await?;
    place.shell(&produce("restarted")).await?;
    let read = place
        .shell("kubectl rivven consume orders -u billing")
        .await?;
    ensure!(read.contains("before\nupgraded\nrestarted\n"), "{read}");
    let new_credentials = credentials(&place).await?;
    for (name, old) in &old_credentials {
        ensure!(new_credentials.get(name) == Some(old), "{name} has changed");
    }
    place.done().await
}

pub(super) async fn proxy_has_tag(place: &Place, cluster: &str, tag: &str) -> Result<()> {
    let pod = place.get::<Pod>(&format!("rivven-{cluster}-0")).await?;
    let containers = pod.spec.context("the pod's spec")?.containers;
    let proxy = containers.into_iter().find(|it| it.name == "tls-proxy");
    let image = proxy.and_then(|it| it.image).context("the proxy's image")?;
    ensure!(image.ends_with(tag), "the proxy runs {image}, not {tag}");
    Ok(())
}

/// Makes an edit that changes no pod, and waits until the cluster's status shows it.
async fn new_operator_has_reconciled(place: &Place) -> Result<()> {
    let edit = json!({ "storage": { "scaleInPolicy": "Retain" } });
    place.change("x", edit).await?;
    place.as_wanted("x").await.map(drop)
}

/// Returns the certificates, private keys and passwords of the namespace, by `SECRET/KEY`.
async fn credentials(place: &Place) -> Result<BTreeMap<String, Vec<u8>>> {
    let secrets = place.list::<Secret>().await?;
    let mut found = BTreeMap::new();
    for key in ["ca.crt", "tls.crt", "tls.key", "password"] {
        let count = found.len();
        found.extend(secrets.iter().filter_map(|secret| {
            let value = secret.data.as_ref()?.get(key)?;
            Some((format!("{}/{key}", secret.name_any()), value.0.clone()))
        }));
        ensure!(found.len() > count, "no Secret has the key {key}");
    }
    Ok(found)
}

/// Returns what a restart would change, and the template, whose change would cause one later.
async fn broker(place: &Place) -> Result<Value> {
    let set = place.get::<StatefulSet>("rivven-x").await?;
    let template = set.spec.context("the StatefulSet's spec")?.template;
    let pod = place.get::<Pod>("rivven-x-0").await?;
    let status = pod.status.context("the pod's status")?;
    let containers = [status.init_container_statuses, status.container_statuses];
    let containers = containers.into_iter().flatten().flatten();
    let containers: Vec<_> = containers.map(|it| (it.name, it.container_id)).collect();
    Ok(json!({
        "uid": pod.metadata.uid, "deleted": pod.metadata.deletion_timestamp,
        "containers": containers, "template": template,
    }))
}

/// Waits until the workers and the continuous backup are ready, all with the image of this tag.
pub(super) async fn workers_and_backup_run(place: &Place, tag: &str) -> Result<()> {
    let runs = |pod: &Pod| {
        let pod = json!(pod);
        let image = pod["spec"]["containers"][0]["image"].as_str();
        image.is_some_and(|it| it.ends_with(tag))
            && pod["status"]["containerStatuses"][0]["ready"] == true
    };
    for selector in ["rivven.io/worker", "app.kubernetes.io/component=follower"] {
        wait::patiently(&format!("pods {selector} with {tag}"), || async {
            let pods = place.select::<Pod>(selector).await?;
            Ok((!pods.is_empty() && pods.iter().all(runs)).then_some(()))
        })
        .await?;
    }
    Ok(())
}

/// Waits until the archive has records that are written from now on.
pub(super) async fn backup_advances(place: &Place, name: &str) -> Result<()> {
    let now = chrono::Utc::now().timestamp();
    let has_advanced = |backup: Option<RivvenBackup>| {
        let until = backup?.status?.recoverable_until?;
        (until.0.as_second() > now).then_some(())
    };
    wait::watched(
        "new records in the backup",
        &place.api(),
        name,
        has_advanced,
    )
    .await
}
