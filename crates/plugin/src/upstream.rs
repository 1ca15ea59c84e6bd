//! Requests to a broker's HTTP port, through the API server's port-forward.

use std::time::Duration;

use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{Request, Response};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::{Api, ResourceExt};
use rivven_operator::names;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use crate::brokers;
use crate::port_forward;
use crate::server::{Error, Server};
use crate::tls::Tls;

const TIMEOUT: Duration = Duration::from_secs(30);
/// The largest response. The dashboard's data for 10 000 topics take about 2 MiB.
const MAX_BYTES: usize = 64 << 20;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A broker's pod, with the token and TLS settings for requests to it.
pub struct Upstream {
    pods: Api<Pod>,
    pod: String,
    token: Option<String>,
    tls: Option<Tls>,
}

impl Upstream {
    /// Reads the token of the cluster, and its CA if the broker serves TLS.
    pub async fn find(server: &Server, cluster: &str, ordinal: u32) -> Result<Self, Error> {
        let mut upstream = Self::without_token(server, cluster, ordinal).await?;
        let secret = names::auth_secret(cluster);
        let data = server.api::<Secret>().get(&secret).await?.data;
        let token = data
            .and_then(|mut data| String::from_utf8(data.remove(names::TOKEN_KEY)?.0).ok())
            .ok_or_else(|| Error::Usage(format!("Secret {secret} has no token")))?;
        upstream.token = Some(token.trim().to_owned());
        Ok(upstream)
    }

    /// Reads no Secret, and so reaches only the health and the metrics.
    pub async fn without_token(
        server: &Server,
        cluster: &str,
        ordinal: u32,
    ) -> Result<Self, Error> {
        let pod = brokers::pod(server, cluster, ordinal).await?;
        let tls = Tls::of(server, cluster, &pod, None).await?;
        Ok(Self {
            pods: server.api(),
            pod: pod.name_any(),
            token: None,
            tls,
        })
    }

    /// Sends a request on a new connection, so that the dashboard recovers after a broker restart.
    pub async fn get(&self, path: &str) -> Result<Response<Bytes>, String> {
        let response = timeout(TIMEOUT, self.forward(path)).await;
        response
            .unwrap_or_else(|_| Err("it does not answer".into()))
            .map_err(|error| format!("pod {} cannot be reached: {error}", self.pod))
    }

    async fn forward(&self, path: &str) -> Result<Response<Bytes>, Failure> {
        let mut request = Request::get(path).header(HOST, &self.pod);
        if let Some(token) = &self.token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(Empty::new())?;
        let exchange = |stream| async {
            let response = match &self.tls {
                Some(tls) => send(tls.start(stream).await?, request).await,
                None => send(stream, request).await,
            };
            response.map_err(anyhow::Error::from_boxed)
        };
        Ok(port_forward::open(&self.pods, &self.pod, names::API_PORT, exchange).await?)
    }
}

/// Keeps only the response's content type, and drops cookies, redirects and CORS headers.
async fn send(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Empty<Bytes>>,
) -> Result<Response<Bytes>, Failure> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let (head, body) = sender.send_request(request).await?.into_parts();
    let body = Limited::new(body, MAX_BYTES).collect().await?.to_bytes();
    let mut response = Response::builder().status(head.status);
    if let Some(kind) = head.headers.get(CONTENT_TYPE) {
        response = response.header(CONTENT_TYPE, kind);
    }
    Ok(response.body(body)?)
}
