//! The manual's one line turns on TLS for a cluster with logins, a pipeline, a backup and an application.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Result, ensure};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::ResourceExt;
use rivven_e2e::commands::blocks;
use rivven_e2e::{Place, variable, wait};
use rivven_operator::api::{RivvenBackup, RivvenUser};
use rivven_test_support::process::{address, program};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::process::Command;

use crate::http_server;

const APPLICATIONS: &str = "docs/run/applications.md";
const TLS: &str = "docs/run/tls.md";

/// Creates the cluster `shop` with a login, a continuous backup, and a sink that sends its topic to `url`.
pub(super) async fn install(place: &Place, url: &str, has_tls: bool) -> Result<()> {
    let auth = json!({ "enabled": true, "mechanism": "scram", "rbac": { "enabled": false } });
    place
        .cluster(
            "shop",
            json!({ "auth": auth, "tls": { "enabled": has_tls } }),
        )
        .await?;
    place
        .topic("orders", "shop", json!({ "partitions": 1 }))
        .await?;
    place
        .create_with::<RivvenUser>("billing", json!({ "clusterRef": { "name": "shop" } }))
        .await?;
    let sink = json!({ "name": "notify", "connector": "http", "topics": ["orders"], "consumerGroup": "notify", "startOffset": "earliest", "config": { "url": url } });
    place
        .pipeline("p", "shop", json!({ "image": "bundled", "sinks": [sink] }))
        .await?;
    place.backup("shop").await?;
    place
        .patch::<RivvenBackup>("quickstart", json!({ "spec": { "continuous": {} } }))
        .await?;
    place
        .shell("kubectl wait rivven --all --for=condition=Ready --timeout=6m")
        .await
        .map(drop)
}

/// Starts the manual's Deployment with only its forwarder, in the form for Kubernetes 1.28.
pub(super) async fn start_forwarder(place: &Place) -> Result<()> {
    let [manifest, _] = blocks(APPLICATIONS, "Connect")?;
    let mut deployment: Value = serde_saphyr::from_str(&manifest)?;
    let pod = &mut deployment["spec"]["template"]["spec"];
    let mut forwarder = pod["initContainers"].take()[0].take();
    forwarder["image"] = json!("localhost/rivven-operator:dev");
    forwarder["restartPolicy"].take();
    pod["containers"] = json!([forwarder]);
    place.create::<Deployment>(deployment).await?;
    place
        .shell("kubectl rollout status deployment/billing --timeout=3m")
        .await?;
    Ok(())
}

/// Forwards a port to the forwarder until the test ends. `kubectl` exits whenever a connection is reset.
async fn forward_port(place: &Place) -> Result<SocketAddr> {
    let local = address();
    let mut kubectl = Command::new(format!("{}/kubectl", variable("RIVVEN_BIN")?));
    kubectl
        .args([
            "--namespace",
            &place.namespace,
            "port-forward",
            "deployment/billing",
        ])
        .args([
            format!("--address={}", local.ip()),
            format!("{}:9292", local.port()),
        ])
        .kill_on_drop(true);
    tokio::spawn(async move { while kubectl.output().await.is_ok() {} });
    wait::until("the forwarded port", || async {
        Ok(TcpStream::connect(local).await.ok())
    })
    .await?;
    Ok(local)
}

async fn printed(output: &Path, text: &str) -> Result<()> {
    let has_text = || async { Ok(fs::read_to_string(output)?.contains(text).then_some(())) };
    wait::patiently("the application's output", has_text).await
}

mod with_python_client {
    use super::*;

    #[tokio::test]
    async fn turning_on_tls_costs_one_restart_and_no_other_edit() -> Result<()> {
        let place = Place::new("one-line").await?;
        let (url, requests) = http_server::start(&place).await?;
        install(&place, &url, false).await?;
        start_forwarder(&place).await?;
        let forwarder = forward_port(&place).await?;
        let [source] = blocks(APPLICATIONS, "Python")?;
        let output = tempfile::NamedTempFile::new()?;
        let application = Command::new(program("RIVVEN_PYTHON_CLIENT", "python-client/bin/python"))
            .args(["-c", &source, &forwarder.to_string()])
            .stdout(File::create(&output)?)
            .kill_on_drop(true)
            .spawn()?;
        printed(output.path(), "paid").await?;

        let [turn_on] = blocks(TLS, "Turn it on")?;
        place.shell(&turn_on).await?;
        let [read_ca, _] = blocks(TLS, "Connect a client")?;
        ensure!(place.shell(&read_ca).await?.contains("BEGIN CERTIFICATE"));
        let pod = place.get::<Pod>("rivven-shop-0").await?;
        ensure!(pod.annotations().contains_key("rivven.io/tls-proxy"));

        place
            .shell("echo encrypted | kubectl rivven produce orders -u billing")
            .await?;
        let written = chrono::Utc::now().timestamp();
        printed(output.path(), "encrypted").await?;
        let delivered = || {
            requests
                .lock()
                .ok()?
                .bodies
                .concat()
                .contains("encrypted")
                .then_some(())
        };
        wait::patiently("the delivery", || async { Ok(delivered()) }).await?;
        let saved = |backup: Option<RivvenBackup>| {
            (backup?.status?.recoverable_until?.0.as_second() >= written).then_some(())
        };
        wait::watched(
            "the record in the backup",
            &place.api(),
            "quickstart",
            saved,
        )
        .await?;

        let objects = place
            .list::<Event>()
            .await?
            .into_iter()
            .map(|it| it.involved_object);
        let brokers: BTreeSet<_> = objects
            .filter(|it| it.name == pod.metadata.name)
            .filter_map(|it| it.uid)
            .collect();
        ensure!(brokers.len() == 2, "pods of the broker: {brokers:?}");
        drop(application);
        place.done().await
    }
}
