//! A client that reaches the broker's pod through `kubectl port-forward`.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Secret;
use rivven_conformance::tls::Tls;
use rivven_conformance::wire::Wire;
use rivven_e2e::{Place, variable, wait};
use rivven_operator::names;
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use super::{BROKER, ISSUER, PARTITIONS};
use crate::long::certificates::ask;

/// How long one request may take on a busy machine.
const ANSWER: Duration = Duration::from_mins(1);

#[derive(Clone)]
pub struct Client {
    namespace: String,
    /// The certificate, if the client speaks TLS.
    files: Option<Arc<TempDir>>,
}

impl Client {
    pub async fn new(place: &Place) -> Result<Self> {
        let spec = json!({ "secretName": "client", "commonName": "client", "issuerRef": { "name": ISSUER } });
        ask(place, "Certificate", "client", spec).await?;
        let data = |secret: Option<Secret>| secret?.data;
        let data = wait::watched("the client's certificate", &place.api(), "client", data).await?;
        let files = tempfile::tempdir()?;
        for (name, content) in data {
            std::fs::write(files.path().join(name), content.0)?;
        }
        let namespace = place.namespace.clone();
        Ok(Self {
            namespace,
            files: Some(Arc::new(files)),
        })
    }

    pub fn without_tls(place: &Place) -> Self {
        Self {
            namespace: place.namespace.clone(),
            files: None,
        }
    }

    /// Runs `work` for all partitions at once, each on its own connection. After an error, all
    /// partitions start again, because `kubectl` exits when one of its connections breaks.
    pub async fn each<T>(
        &self,
        what: &str,
        work: impl AsyncFn(&mut Wire, u32) -> Result<T>,
    ) -> Result<Vec<T>> {
        wait::until(what, || async {
            let done = self.attempt(&work).await;
            let report = |error: &anyhow::Error| println!("trying again for {what}: {error:#}");
            Ok(done.inspect_err(report).ok())
        })
        .await
    }

    /// Like [`Self::each`], but returns the first error.
    pub async fn attempt<T>(
        &self,
        work: impl AsyncFn(&mut Wire, u32) -> Result<T>,
    ) -> Result<Vec<T>> {
        let mut kubectl = Command::new(format!("{}/kubectl", variable("RIVVEN_BIN")?))
            .args(["port-forward", "--address=127.0.0.1", "--namespace"])
            .args([&self.namespace, BROKER, &format!(":{}", names::CLIENT_PORT)])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;
        // Keep stdout open, because `kubectl` prints a line for each connection.
        let mut output = BufReader::new(kubectl.stdout.take().context("a pipe")?).lines();
        let line = output.next_line().await?.unwrap_or_default();
        // "Forwarding from ADDRESS -> PORT"
        let address = line.split(' ').nth(2).context("no port is forwarded")?;

        let tls = self.files.as_ref().map(|files| {
            let file = |name| files.path().join(name);
            let mut tls = Tls::new(file("ca.crt"));
            (tls.cert, tls.key) = (Some(file("tls.crt")), Some(file("tls.key")));
            tls.names.push((address.to_owned(), "rivven-x".to_owned()));
            tls
        });
        let (tls, work) = (tls.as_ref(), &work);
        try_join_all((0..PARTITIONS).map(|partition| async move {
            let mut wire = Wire::connect_with(address, tls, ANSWER).await?;
            work(&mut wire, partition).await
        }))
        .await
    }
}
