//! Brokers that serve TLS: certificates are renewed and the CA is rotated while records are written
//! over TLS.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, PostParams};
use kube::{Api, ResourceExt};
use rivven_conformance::tls::Tls;
use rivven_e2e::load::Load;
use rivven_e2e::{Place, wait};
use rivven_operator::api::Phase;
use rivven_test_support::bounds;
use rivven_test_support::certificates::Ca;
use serde_json::{Value, json};

const PARTITIONS: u32 = 3;

/// A short resync, because the operator cannot watch Secrets and sees their changes only at a resync.
const RESYNC: &str = "resyncSeconds=10";

/// How long writes may stall. When other tests run too, the limit is looser and proves only that
/// writes did not wait for the operator to read a Secret again.
fn allowed_silence() -> Duration {
    Duration::from_secs(bounds::limit(2, 20))
}

/// Writes a new broker certificate into the brokers' TLS Secret.
async fn renew(place: &Place, by: &Ca, trusted: &str) -> Result<()> {
    let name = format!("*.rivven-x-headless.{}.svc.cluster.local", place.namespace);
    let secret = by.issue(&[&name]).trusting(trusted);
    place.secret("brokers", &secret.data()).await
}

/// Writes a client's files: the CAs that it trusts, and its certificate and key.
fn client(folder: &Path, trusted: &str, clients: &Ca) -> Result<Tls> {
    let mut tls = Tls::new(folder.join("ca.crt"));
    std::fs::write(&tls.ca, trusted)?;
    [tls.cert, tls.key] = clients.issue(&["producer"]).write(folder, "tls").map(Some);
    Ok(tls)
}

/// Creates an Issuer with a CA of its own, which is in the Secret of the same name.
pub(crate) async fn issuer(place: &Place, name: &str) -> Result<()> {
    let root = format!("{name}-root");
    ask(place, "Issuer", &root, json!({ "selfSigned": {} })).await?;
    let ca = json!({ "isCA": true, "commonName": name, "secretName": name, "issuerRef": { "name": root, "kind": "Issuer" } });
    ask(place, "Certificate", name, ca).await?;
    ask(
        place,
        "Issuer",
        name,
        json!({ "ca": { "secretName": name } }),
    )
    .await
    .map(drop)
}

/// Creates a cert-manager object.
pub(crate) async fn ask(
    place: &Place,
    kind: &str,
    name: &str,
    spec: Value,
) -> Result<Api<DynamicObject>> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("cert-manager.io", "v1", kind));
    let api =
        Api::<DynamicObject>::namespaced_with(place.client.clone(), &place.namespace, &resource);
    let object = DynamicObject::new(name, &resource).data(json!({ "spec": spec }));
    api.create(&PostParams::default(), &object).await?;
    Ok(api)
}

mod benchmark {
    use super::*;

    #[tokio::test]
    async fn a_ca_is_rotated_in_steps_and_no_record_is_lost() -> Result<()> {
        let place = Place::with_operator("certificates", &[RESYNC]).await?;
        let [first, second, clients] = ["first", "second", "clients"].map(Ca::new);
        renew(&place, &first, &first.pem()).await?;
        place
            .secret("clients", &[("ca.crt", &clients.pem())])
            .await?;
        let tls = json!({ "enabled": true, "certSecretName": "brokers", "clientCaSecretName": "clients" });
        place.clustered("x", json!({ "tls": tls })).await?;
        place.cluster_is("x", Phase::Ready).await?;
        place.replicated_topic(PARTITIONS).await?;

        let folder = tempfile::tempdir()?;
        let both = format!("{}{}", first.pem(), second.pem());
        let speaks = client(folder.path(), &both, &clients)?;
        let load = Load::speaking(Some(speaks), &place, "x", 3, "orders", PARTITIONS).await?;

        // A CA that no broker trusts yet is refused before any broker restarts with it.
        let before = place.pods("x").await?;
        renew(&place, &second, &second.pem()).await?;
        let refused = place.cluster_reports("x", "CertificateNotTrusted").await?;
        ensure!(refused.phase == Some(Phase::Ready), "{refused:?}");
        ensure!(place.pods("x").await? == before, "nobody was restarted");

        for (by, trusted) in [
            (&first, both.as_str()),
            (&second, both.as_str()),
            (&second, &second.pem()),
        ] {
            let before = place.pods("x").await?;
            renew(&place, by, trusted).await?;
            place.restarted("x", &before).await?;
        }
        let silence = load
            .finish("certificates whose authority was changed in steps")
            .await?;
        ensure!(
            silence <= allowed_silence(),
            "writes stopped for {silence:?}"
        );
        place.done().await
    }

    #[tokio::test]
    async fn cert_manager_issues_and_renews_the_certificate() -> Result<()> {
        let place = Place::with_operator("issued", &[RESYNC]).await?;
        place
            .clustered(
                "x",
                json!({ "tls": { "enabled": true, "issuerRef": { "name": "internal" } } }),
            )
            .await?;
        let waits = place.cluster_reports("x", "CertificateNotIssued").await?;
        ensure!(
            waits.phase == Some(Phase::Pending) && place.pods("x").await?.is_empty(),
            "{waits:?}"
        );

        issuer(&place, "internal").await?;
        place.cluster_is("x", Phase::Ready).await?;
        place.replicated_topic(PARTITIONS).await?;

        let issued = place.get::<Secret>("rivven-x-tls").await?;
        let authority = issued
            .data
            .as_ref()
            .and_then(|data| data.get("ca.crt"))
            .context("ca.crt")?;
        let folder = tempfile::tempdir()?;
        std::fs::write(folder.path().join("ca.crt"), &authority.0)?;
        let speaks = Tls::new(folder.path().join("ca.crt"));
        let load = Load::speaking(Some(speaks), &place, "x", 3, "orders", PARTITIONS).await?;
        let before = place.pods("x").await?;
        // cert-manager recreates a deleted Secret, which quickly yields a new certificate from the same CA.
        place.delete::<Secret>("rivven-x-tls").await?;
        wait::until("issued anew", || async {
            let now = place.find::<Secret>("rivven-x-tls").await?;
            Ok(now.filter(|now| now.uid() != issued.uid()))
        })
        .await?;
        place.restarted("x", &before).await?;
        let silence = load.finish("a certificate renewed by cert-manager").await?;
        ensure!(
            silence <= allowed_silence(),
            "writes stopped for {silence:?}"
        );
        place.done().await
    }
}
