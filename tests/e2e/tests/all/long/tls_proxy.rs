//! TLS for the released broker, through the proxy in its pod.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::DeleteParams;
use rivven_conformance::tls::Tls;
use rivven_conformance::wire::Wire;
use rivven_e2e::load::Load;
use rivven_e2e::{Place, wait};
use rivven_operator::api::{Phase, RivvenCluster};
use rivven_operator::names;
use serde_json::{Value, json};

use crate::long::certificates::{ask, issuer};
use crate::long::pipeline::lake;
use crate::long::postgres::{WORKER, database};

async fn file(place: &Place, secret: &str, key: &str) -> Result<String> {
    let read = |secret: Option<Secret>| String::from_utf8(secret?.data?.remove(key)?.0).ok();
    wait::watched(secret, &place.api(), secret, read).await
}

/// A client with the workers' certificate.
async fn client(place: &Place, folder: &Path) -> Result<Tls> {
    for (secret, key) in [
        ("brokers", "ca.crt"),
        ("rivven-connect-p-tls", "tls.crt"),
        ("rivven-connect-p-tls", "tls.key"),
    ] {
        std::fs::write(folder.join(key), file(place, secret, key).await?)?;
    }
    let mut tls = Tls::new(folder.join("ca.crt"));
    (tls.cert, tls.key) = (Some(folder.join("tls.crt")), Some(folder.join("tls.key")));
    Ok(tls)
}

async fn nothing_bypasses_tls(place: &Place, folder: &Path) -> Result<()> {
    for port in [names::CLIENT_PORT, names::CLUSTER_PORT, 19292] {
        let door = place.door("rivven-x-0", port).await?;
        let mut anonymous = Tls::new(folder.join("ca.crt"));
        anonymous
            .names
            .push((door.address.clone(), "rivven-x".to_owned()));
        for tls in [None, Some(&anonymous)] {
            let read = async {
                Wire::connect_with(&door.address, tls, Duration::from_secs(5))
                    .await?
                    .cluster_metadata(&[])
                    .await
            };
            ensure!(
                read.await.is_err(),
                "port {port} answers without a client certificate"
            );
        }
    }
    let get = |path| place.http("rivven-x-0", names::API_PORT, path);
    ensure!(get("/metrics").await?.contains("rivven_info"));
    ensure!(get("/metrics/json").await.is_err());
    let bound = place.shell(r#"kubectl get pod rivven-x-0 -o 'jsonpath={..env[?(@.name=="RIVVEN_API_BIND")].value}'"#).await?;
    ensure!(bound.starts_with("127.0.0.1:"), "{bound}");
    Ok(())
}

#[tokio::test]
async fn mutual_tls_is_turned_on_renewed_and_turned_off() -> Result<()> {
    let place = Place::new("proxied").await?;
    tokio::try_join!(issuer(&place, "brokers"), issuer(&place, "clients"))?;
    place.cluster("x", json!({})).await?;
    place.as_wanted("x").await?;
    let plaintext = place.pods("x").await?;
    let tls = json!({ "enabled": true, "issuerRef": { "name": "brokers" }, "clientCaSecretName": "clients" });
    place
        .change(
            "x",
            json!({ "tls": tls, "auth": { "enabled": true, "mechanism": "mtls", "rbac": { "enabled": false } } }),
        )
        .await?;
    place.restarted("x", &plaintext).await?;
    let before = place.pods("x").await?;
    place.ready_topic("orders", 1).await?;
    let sink = json!({ "name": "log", "connector": "stdout", "topics": ["orders"], "consumerGroup": "log", "startOffset": "earliest" });
    place.pipeline("p", "x", json!({ "image": WORKER, "tls": { "enabled": true, "issuerRef": { "name": "clients" } }, "sinks": [sink] })).await?;

    let folder = tempfile::tempdir()?;
    let tls = client(&place, folder.path()).await?;
    nothing_bypasses_tls(&place, folder.path()).await?;
    let door = place.door("rivven-x-0", names::CLIENT_PORT).await?;
    let files = "--tls-ca ca.crt --tls-cert tls.crt --tls-key tls.key --tls-server-name rivven-x";
    place.shell(&format!("cd {}; $RIVVEN_E2E_OPERATOR exchange --broker {} {files} --topic orders --text first-record", folder.path().display(), door.address)).await?;
    wait::until("the record in the sink", || async {
        Ok(place
            .shell("kubectl logs deployment/rivven-connect-p | grep -q first-record")
            .await
            .ok())
    })
    .await?;
    place
        .shell("kubectl delete rivvenconnect p --wait=false")
        .await?;

    place.backup("x").await?;
    let restored = place
        .shell(
            "
        kubectl wait rivvenbackup/quickstart --for=condition=Ready --timeout=3m
        kubectl rivven restore quickstart --rename orders=again",
        )
        .await?;
    ensure!(restored.contains("1 record was written"), "{restored}");

    place.ready_topic("load", 1).await?;
    let load = Load::speaking(Some(tls), &place, "x", 1, "load", 1).await?;
    let certificate = |map: Option<ConfigMap>| map?.data?.remove("tls.crt");
    let first = certificate(place.api().get_opt("rivven-x-config").await?);
    // cert-manager then issues a new certificate. The operator publishes it once the proxy serves it.
    place.delete::<Secret>("rivven-x-tls").await?;
    wait::patiently("the renewed certificate", || async {
        Ok((certificate(place.api().get_opt("rivven-x-config").await?) != first).then_some(()))
    })
    .await?;
    load.finish("a certificate renewed in the proxy").await?;
    let restarts = place
        .shell("kubectl get pod rivven-x-0 -o jsonpath={..restartCount}")
        .await?;
    ensure!(
        place.pods("x").await? == before && restarts == "0 0 0 0",
        "restarts: {restarts}"
    );

    place
        .change("x", json!({ "tls": null, "auth": null }))
        .await?;
    place.restarted("x", &before).await?;
    ensure!(place.records("rivven-x-0", "again").await? == ["first-record"]);
    place.done().await
}

/// Only versions, images, numbers of replicas and sizes differ from Rivven's README.
#[tokio::test]
async fn the_examples_of_the_readme_run_and_survive_an_invalid_certificate() -> Result<()> {
    let place = Place::new("readme").await?;
    let example = |text| anyhow::Ok(serde_saphyr::from_str::<Value>(text)?["spec"].take());
    issuer(&place, "ca").await?;
    let hosts = ["*.rivven-production-headless", "rivven-production"]
        .map(|host| format!("{host}.{}.svc.cluster.local", place.namespace));
    let certificate =
        json!({ "secretName": "rivven-tls", "dnsNames": hosts, "issuerRef": { "name": "ca" } });
    let certificates = ask(&place, "Certificate", "brokers", certificate).await?;
    let mut cluster = example(include_str!(
        "../../../../../deploy/samples/readme-cluster.yaml"
    ))?;
    (cluster["version"], cluster["replicas"]) = (json!("0.0.22"), json!(1));
    cluster["config"]["defaultReplicationFactor"] = json!(1);
    cluster["resources"]["requests"] = json!({ "cpu": "10m", "memory": "64Mi" });
    place.cluster("production", cluster).await?;

    let database = database(&place, "postgres-credentials").await?;
    database
        .sql("CREATE TABLE customers (id int PRIMARY KEY); INSERT INTO orders VALUES (1, 'teapot')")
        .await?;
    let endpoint = lake(&["s3"]).await?;
    place
        .secret(
            "s3-credentials",
            &[
                ("endpoint", &endpoint),
                ("bucket", "data-lake"),
                ("prefix", &place.namespace),
                ("access_key_id", "lake-user"),
                ("secret_access_key", "lake-secret"),
            ],
        )
        .await?;
    let mut pipeline = example(include_str!(
        "../../../../../deploy/samples/readme-connect.yaml"
    ))?;
    pipeline["image"] = json!(WORKER);
    pipeline["sources"][0]["topicConfig"]["replicationFactor"] = json!(1);
    pipeline["settings"]["topic"]["defaultReplicationFactor"] = json!(1);
    place.as_wanted("production").await?;
    place
        .pipeline("cdc-pipeline", "production", pipeline)
        .await?;
    place
        .pipeline_reports("cdc-pipeline", |status| status.phase == Some(Phase::Ready))
        .await?;
    let delivered = "ls $RIVVEN_STATE/minio/drive/data-lake/$NAMESPACE* && kubectl logs -l rivven.io/connect --tail=-1 | grep -q teapot";
    wait::until("the row in both sinks", || async {
        Ok(place.shell(delivered).await.ok())
    })
    .await?;
    place
        .shell("kubectl delete rivvenconnect cdc-pipeline")
        .await?;

    let before = place.pods("production").await?;
    certificates
        .delete("brokers", &DeleteParams::default())
        .await?;
    place
        .secret(
            "rivven-tls",
            &[("tls.key", &file(&place, "ca", "tls.key").await?)],
        )
        .await?;
    // A change of the pod makes the kubelet update its volumes at once.
    place
        .shell("kubectl annotate pod rivven-production-0 refresh=1")
        .await?;
    let status = place
        .cluster_reports("production", "CertificateInvalid")
        .await?;
    ensure!(status.phase == Some(Phase::Ready), "{status:?}");
    place.topic("later", "production", json!({})).await?;
    place.topic_is("later", Phase::Ready).await?;
    place.shell("kubectl rivven restart production").await?;
    // The invalid certificate stays the cluster's reason, because it is what the user must correct.
    let is_held = |cluster: Option<RivvenCluster>| {
        let conditions = cluster?.status?.conditions;
        conditions
            .into_iter()
            .find(|it| it.reason == "EvictionHeld")
    };
    let held = wait::watched("a held restart", &place.api(), "production", is_held).await?;
    ensure!(place.pods("production").await? == before, "{held:?}");
    place.done().await
}

/// The kubelet keeps the files of a deleted Secret mounted, so the TLS proxy notices nothing.
#[tokio::test]
async fn a_deleted_secret_is_reported_while_the_broker_serves() -> Result<()> {
    let place = Place::new("deleted-secret").await?;
    issuer(&place, "ca").await?;
    let hosts = ["*.rivven-x-headless", "rivven-x"]
        .map(|host| format!("{host}.{}.svc.cluster.local", place.namespace));
    let certificate =
        json!({ "secretName": "own", "dnsNames": hosts, "issuerRef": { "name": "ca" } });
    ask(&place, "Certificate", "brokers", certificate).await?;
    let tls = json!({ "enabled": true, "certSecretName": "own" });
    place.cluster("x", json!({ "tls": tls })).await?;
    place.as_wanted("x").await?;
    place
        .shell("kubectl delete certificate/brokers secret/own")
        .await?;
    let status = place.cluster_reports("x", "PrerequisiteMissing").await?;
    let mut conditions = status.conditions.iter();
    let is_reported = conditions.any(|it| it.type_ == "CertificateValid" && it.status == "False");
    ensure!(
        status.phase == Some(Phase::Ready) && is_reported,
        "{status:?}"
    );
    place.done().await
}
