//! Writes to and reads from brokers with the published client. The tests run in the cluster's
//! network, so no record passes through the API server.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::Api;
use rivven_client::Client;
use rivven_operator::names;
use serde_json::Value;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::{Place, quota};

/// The connect timeout, after which a pod counts as gone.
const LIMIT: Duration = Duration::from_secs(1);

/// A local proxy that forwards to a broker, even after its pod was recreated.
pub struct Door {
    /// The address, as host:port.
    pub address: String,
    task: JoinHandle<()>,
}

impl Drop for Door {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The current IP address of a pod.
async fn address(pods: &Api<Pod>, pod: &str) -> Result<IpAddr> {
    let status = pods.get(pod).await?.status;
    let ip = status.and_then(|status| status.pod_ip);
    Ok(ip
        .with_context(|| format!("{pod} has no address"))?
        .parse()?)
}

impl Place {
    /// Forwards a local port to a broker's port. While the pod is down, connections close immediately.
    pub async fn door(&self, pod: &str, port: u16) -> Result<Door> {
        let (pods, pod): (Api<Pod>, _) = (self.api(), pod.to_owned());
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let local = listener.local_addr()?.to_string();
        let task = tokio::spawn(async move {
            while let Ok((mut near, _)) = listener.accept().await {
                let (pods, pod) = (pods.clone(), pod.clone());
                tokio::spawn(async move {
                    let Ok(ip) = address(&pods, &pod).await else {
                        return;
                    };
                    if let Ok(Ok(mut far)) = timeout(LIMIT, TcpStream::connect((ip, port))).await {
                        let _ = copy_bidirectional(&mut near, &mut far).await;
                    }
                });
            }
        });
        Ok(Door {
            address: local,
            task,
        })
    }

    /// Connects to a broker by its pod. Do not keep the client across a wait for Kubernetes, because
    /// the broker closes a connection that is idle for two minutes.
    pub async fn connect(&self, pod: &str) -> Result<Client> {
        let ip = address(&self.api(), pod).await?;
        Ok(Client::connect(&format!("{ip}:{}", names::CLIENT_PORT)).await?)
    }

    /// Publishes to the first partition of a topic, which the broker creates if it is missing.
    pub async fn publish(
        &self,
        pod: &str,
        topic: &str,
        values: impl IntoIterator<Item = impl Into<Vec<u8>>>,
    ) -> Result<()> {
        let mut client = self.connect(pod).await?;
        for value in values {
            quota::publish(&mut client, topic, None, value.into()).await?;
        }
        Ok(())
    }

    /// The first readable offset of a topic's first partition, and the next offset to be written.
    pub async fn bounds(&self, pod: &str, topic: &str) -> Result<(u64, u64)> {
        Ok(self.connect(pod).await?.get_offset_bounds(topic, 0).await?)
    }

    /// The names of a broker's topics.
    pub async fn topics(&self, pod: &str) -> Result<Vec<String>> {
        Ok(self.connect(pod).await?.list_topics().await?)
    }

    /// Posts to the HTTP API of the first broker, with the cluster's admin token.
    pub async fn administer(&self, cluster: &str, path: &str, body: &Value) -> Result<()> {
        let secrets = self.api::<Secret>();
        let data = secrets.get(&names::auth_secret(cluster)).await?.data;
        let token = data.and_then(|mut data| data.remove(names::TOKEN_KEY));
        let token = token.context("a token")?;
        let ip = address(&self.api(), &names::pod(cluster, 0)).await?;
        let api = rivven_conformance::http::Api::new(
            format!("{ip}:{}", names::API_PORT),
            Some(std::str::from_utf8(&token.0)?),
        );
        api.post(path, body).await?.with(200)?;
        Ok(())
    }

    /// The records in the first partition of a topic, in order, as texts.
    pub async fn records(&self, pod: &str, topic: &str) -> Result<Vec<String>> {
        let mut connection = self.connect(pod).await?;
        let mut all = Vec::new();
        loop {
            let batch = quota::consume(&mut connection, topic, all.len() as u64, 1000).await?;
            if batch.is_empty() {
                return Ok(all);
            }
            all.extend(
                batch
                    .iter()
                    .map(|record| String::from_utf8_lossy(&record.value).into_owned()),
            );
        }
    }
}
