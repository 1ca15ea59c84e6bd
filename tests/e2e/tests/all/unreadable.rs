//! An unreadable object does not block other objects, even after the operator restarts.

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::api::{DeleteParams, GetParams, LogParams, PostParams};
use kube::core::Request;
use kube::{Api, ResourceExt};
use rivven_e2e::commands::on_call;
use rivven_e2e::{Place, wait};
use serde_json::{Value, json};

/// Builds raw RivvenConnect requests, because the typed client cannot parse deeply nested objects.
fn connects(place: &Place) -> Request {
    Request::new(format!(
        "/apis/rivven.io/v1alpha1/namespaces/{}/rivvenconnects",
        place.namespace
    ))
}

/// A RivvenConnect that the API server accepts but `serde_json` cannot parse.
fn nested() -> Value {
    let config = (0..125).fold(json!({}), |inner, _| json!({ "a": inner }));
    let source = json!({ "name": "s", "connector": "datagen", "topic": "t", "config": config });
    json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenConnect", "metadata": { "name": "deep" },
        "spec": { "clusterRef": { "name": "x" }, "sources": [source] },
    })
}

/// Creates the deeply nested RivvenConnect.
pub(crate) async fn make(place: &Place) -> Result<()> {
    let create =
        connects(place).create(&PostParams::default(), nested().to_string().into_bytes())?;
    place.client.request_text(create).await?;
    Ok(())
}

#[tokio::test]
async fn the_on_call_runbook_removes_finalizers_without_an_operator() -> Result<()> {
    let place = Place::bare("finalizers", "restricted").await?;
    place.topic("orders", "x", json!({})).await?;
    let held = json!({ "metadata": { "finalizers": ["example.com/held"] } });
    place.shell(&format!("kubectl patch rivventopic orders --type merge -p '{held}'; kubectl delete rivventopic orders --wait=false")).await?;
    let [release] = on_call("A namespace is not deleted")?;
    place
        .shell(&release.replace("team-b", &place.namespace))
        .await?;
    place
        .shell("kubectl wait rivventopic/orders --for=delete --timeout=3m")
        .await?;
    place.done().await
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_too_deeply_nested_connect_and_a_deleted_namespace_block_no_other_object()
    -> Result<()> {
        let lost = Place::bare("lost", "restricted").await?;
        let (name, namespaces) = (
            lost.namespace.clone(),
            Api::<Namespace>::all(lost.client.clone()),
        );
        let place =
            Place::with_operator("unreadable", &[&format!("watchNamespaces[1]={name}")]).await?;
        make(&place).await?;
        lost.done().await?;
        wait::until("the namespace gone", || async {
            Ok(namespaces.get_opt(&name).await?.is_none().then_some(()))
        })
        .await?;

        let operator = place.operator()?;
        let before: Vec<_> = operator
            .pods()
            .await?
            .iter()
            .map(ResourceExt::uid)
            .collect();
        operator.kill().await?;
        place.ready_cluster("x").await?;
        let pods = Api::<Pod>::namespaced(place.client.clone(), &operator.namespace);
        let now = operator.pods().await?;
        ensure!(
            now.iter().all(|pod| !before.contains(&pod.uid())),
            "it was started anew"
        );
        wait::until("the lost namespace is told", || async {
            for pod in &now {
                let log = pods.logs(&pod.name_any(), &LogParams::default()).await?;
                if log.contains(&format!("namespace {name} cannot be read")) {
                    return Ok(Some(()));
                }
            }
            Ok(None)
        })
        .await?;

        let deep = || connects(&place).get("deep", &GetParams::default());
        wait::until("the connect is told", || async {
            Ok(place
                .client
                .request_text(deep()?)
                .await?
                .contains(r#""reason":"Malformed""#)
                .then_some(()))
        })
        .await?;
        place
            .client
            .request_text(connects(&place).delete("deep", &DeleteParams::default())?)
            .await?;
        wait::until("the connect gone", || async {
            match place.client.request_text(deep()?).await {
                Err(kube::Error::Api(status)) if status.code == 404 => Ok(Some(())),
                other => Ok(other.map(|_| None)?),
            }
        })
        .await?;
        place.done().await
    }
}
