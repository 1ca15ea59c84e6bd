//! A webhook injects a sidecar that never exits, as a mesh does. The chart's admission policy is on.

use anyhow::{Result, ensure};
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use k8s_openapi::ByteString;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::api::PostParams;
use kube::{Api, Resource};
use rivven_e2e::{Place, client, wait};
use rivven_operator::api::{Phase, RivvenBackup, RivvenRestore};
use rivven_test_support::certificates::Ca;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

const ENDLESS: &str = "localhost/pause:1";

async fn review(request: Request<Incoming>) -> Result<Response<String>> {
    let mut review: Value = serde_json::from_slice(&request.collect().await?.to_bytes())?;
    let request = review["request"].take();
    let context = &request["object"]["spec"]["containers"][0]["securityContext"];
    let sidecar = json!({ "name": "mesh", "image": ENDLESS, "securityContext": context });
    // Some meshes put their container first.
    let patch = json!([{ "op": "add", "path": "/spec/containers/0", "value": sidecar }]);
    let patch = ByteString(patch.to_string().into());
    review["response"] =
        json!({ "uid": request["uid"], "allowed": true, "patchType": "JSONPatch", "patch": patch });
    Ok(Response::builder()
        .header("content-type", "application/json")
        .body(review.to_string())?)
}

/// Starts the webhook for this namespace. It is deleted with the namespace.
async fn start_mesh(place: &Place) -> Result<()> {
    let listener = TcpListener::bind((place.host().await?, 0)).await?;
    let address = listener.local_addr()?;
    let ca = Ca::new("mesh");
    let tls = TlsAcceptor::from(ca.issue(&[&address.ip().to_string()]).server(None));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(stream) = tls.accept(stream).await {
                tokio::spawn(
                    http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), service_fn(review)),
                );
            }
        }
    });
    let namespace = Api::<Namespace>::all(client().await?)
        .get(&place.namespace)
        .await?;
    let webhook = serde_json::from_value(json!({
        "metadata": { "name": place.namespace, "ownerReferences": [namespace.owner_ref(&())] },
        "webhooks": [{
            "name": "mesh.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": place.namespace } },
            "clientConfig": { "url": format!("https://{address}"), "caBundle": ByteString(ca.pem().into()) },
            "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"] }],
        }],
    }))?;
    Api::<MutatingWebhookConfiguration>::all(client().await?)
        .create(&PostParams::default(), &webhook)
        .await?;
    Ok(())
}

async fn restore_reports(place: &Place, part: &str) -> Result<()> {
    wait::until(part, || async {
        let status = place.get::<RivvenRestore>("back").await?.status;
        Ok(status
            .and_then(|it| it.message)
            .filter(|it| it.contains(part))
            .map(drop))
    })
    .await
}

async fn no_pods(place: &Place, label: &str) -> Result<()> {
    wait::until(&format!("no pod with {label}"), || async {
        Ok(place.select::<Pod>(label).await?.is_empty().then_some(()))
    })
    .await
}

#[tokio::test]
async fn backups_and_restores_end_despite_an_injected_sidecar() -> Result<()> {
    let place = Place::with_operator("mesh", &["allowed.podTemplate=true"]).await?;
    start_mesh(&place).await?;
    let own = json!({ "spec": { "containers": [{ "name": "own", "image": ENDLESS }] } });
    place.cluster("x", json!({ "podTemplate": own })).await?;
    place.cluster_is("x", Phase::Ready).await?;
    ensure!(
        json!(place.get::<Pod>("rivven-x-0").await?.spec)
            .to_string()
            .contains(r#""name":"own""#)
    );
    place.ready_topic("orders", 1).await?;
    place.backup("x").await?;
    wait::until("the CronJob", || {
        place.find::<CronJob>("rivven-backup-quickstart")
    })
    .await?;
    no_pods(&place, "rivven.io/backup").await?;

    place
        .publish("rivven-x-0", "orders", (0..5).map(|it| it.to_string()))
        .await?;
    place.shell("kubectl rivven backup quickstart").await?;
    no_pods(&place, "rivven.io/backup").await?;
    wait::until("the second backup", || async {
        let status = place.get::<RivvenBackup>("quickstart").await?.status;
        Ok(status.filter(|it| it.records == Some(5) && it.phase == Some(Phase::Ready)))
    })
    .await?;

    let spec = json!({
        "clusterRef": { "name": "x" }, "source": { "url": "file:///quickstart", "claimName": "backups" },
        "rename": { "orders": "again" }, "point": "2020-01-01T00:00:00Z",
    });
    place.create_with::<RivvenRestore>("back", spec).await?;
    restore_reports(&place, "no further attempt follows").await?;
    let attempts = place.select::<Pod>("rivven.io/restore").await?;
    ensure!(
        attempts.len() == 1 && json!(attempts[0].spec)["containers"][0]["name"] == "mesh",
        "{attempts:?}"
    );
    place
        .patch::<RivvenRestore>("back", json!({ "spec": { "point": null } }))
        .await?;
    restore_reports(&place, "5 records were written, 0 already").await?;
    no_pods(&place, "rivven.io/restore").await?;
    place.done().await
}
