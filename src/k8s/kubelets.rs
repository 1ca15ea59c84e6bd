//! Reads volume usage from the kubelets.
//!
//! Requests go directly to the kubelets, as a service account that can only read `nodes/stats`.
//! Going through the API server would need `nodes/proxy`, which also allows exec in every pod. And
//! the operator's own token would give a compromised node all the operator's permissions.
//!
//! A kubelet's address comes from a pod's status, which others may be able to write. So the kubelet
//! must present a certificate for that address from the cluster's CA.

use std::collections::HashMap;
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::{Pod, ServiceAccount};
use kube::api::PostParams;
use kube::{Api, Client, ResourceExt};
use parking_lot::Mutex;
use rivven_fsm::facts::{self, Figures, Usage};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CertificateError, ClientConfig, RootCertStore};
use serde::Deserialize;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tracing::warn;

use super::pod;
use crate::errors::cause;

/// The kubelet's HTTPS port.
pub const PORT: u16 = 10_250;
/// The interval between requests to a kubelet, which refreshes its stats once a minute.
pub const POLL_INTERVAL: Duration = Duration::from_mins(1);
const TIMEOUT: Duration = Duration::from_secs(10);
/// The time to wait for a kubelet's first response, so that a restarted operator does not briefly
/// report unknown usage. Later responses are fetched in the background.
const FIRST_WAIT: Duration = Duration::from_secs(3);
/// Stats expire at this age. A broker that has run this long should have some.
const TTL: Duration = Duration::from_mins(5);
/// The maximum size of a response, in bytes. Each pod of the node takes a few thousand.
const BODY_LIMIT: usize = 16 << 20;
/// Limits concurrent requests, because each response is held in memory.
const CONCURRENCY: usize = 4;
/// The lifetime of a token.
const TOKEN_SECONDS: u16 = 3600;

/// Maps a node's IP to the address of its kubelet.
type Map = dyn Fn(IpAddr) -> SocketAddr + Send + Sync;

/// A client for kubelet stats. Clones share their cache.
#[derive(Clone)]
pub struct Kubelets(Arc<Inner>);

struct Inner {
    accounts: Api<ServiceAccount>,
    account: String,
    tls: TlsConnector,
    map: Box<Map>,
    token: tokio::sync::Mutex<Option<(String, Instant)>>,
    permits: Semaphore,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    nodes: HashMap<IpAddr, Node>,
    /// By pod uid and claim name. The stats of an earlier pod are stale: the volume may have grown.
    volumes: HashMap<(String, String), (Instant, Figures)>,
}

struct Node {
    sent: Instant,
    /// The last request. Only one runs at a time, or those to unresponsive nodes would pile up.
    request: JoinHandle<()>,
    /// The outcome of the last finished request, if any.
    outcome: watch::Sender<Option<Result<(), String>>>,
}

impl Kubelets {
    /// Creates a client that uses this service account and trusts the CAs in `authorities` (DER).
    pub fn new(
        client: Client,
        (namespace, account): (&str, &str),
        authorities: impl IntoIterator<Item = Vec<u8>>,
    ) -> Result<Self, rustls::Error> {
        Self::mapped(client, (namespace, account), authorities, |node| {
            SocketAddr::new(node, PORT)
        })
    }

    /// Like [`Self::new`], but maps kubelet addresses, for tests.
    pub fn mapped(
        client: Client,
        (namespace, account): (&str, &str),
        authorities: impl IntoIterator<Item = Vec<u8>>,
        map: impl Fn(IpAddr) -> SocketAddr + Send + Sync + 'static,
    ) -> Result<Self, rustls::Error> {
        let mut roots = RootCertStore::empty();
        for authority in authorities {
            roots.add(CertificateDer::from(authority))?;
        }
        // The process has no default provider if two libraries each enable one.
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config =
            ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        let config = config.with_root_certificates(roots).with_no_client_auth();
        Ok(Self(Arc::new(Inner {
            accounts: Api::namespaced(client, namespace),
            account: account.to_owned(),
            tls: TlsConnector::from(Arc::new(config)),
            map: Box::new(map),
            token: tokio::sync::Mutex::default(),
            permits: Semaphore::new(CONCURRENCY),
            known: Mutex::default(),
        })))
    }

    /// Returns the usage of a claim that the pod `user` mounts.
    pub(crate) async fn usage(&self, claim: &str, user: Option<&Pod>, now: DateTime<Utc>) -> Usage {
        let running = user.filter(|user| pod::container_id(user).is_some());
        let node = running.and_then(|pod| {
            pod.status
                .as_ref()?
                .host_ip
                .as_ref()?
                .parse::<IpAddr>()
                .ok()
        });
        let outcome = match node {
            Some(node) => self.outcome(node).await,
            None => Ok(()),
        };
        let of = (
            user.and_then(ResourceExt::uid).unwrap_or_default(),
            claim.to_owned(),
        );
        let figures = self
            .0
            .known
            .lock()
            .volumes
            .get(&of)
            .filter(|(at, _)| at.elapsed() < TTL)
            .map(|(_, figures)| *figures);
        let since = running
            .and_then(|pod| pod.status.as_ref()?.start_time.as_ref())
            .map(pod::time);
        let runs_for = |since| {
            now.signed_duration_since(since)
                .to_std()
                .unwrap_or_default()
        };
        let why = match (figures, outcome) {
            (Some(figures), _) => return Usage::Known(figures),
            (None, Err(why)) => why,
            (None, Ok(())) if running.is_none() => "its broker does not run".to_owned(),
            (None, Ok(())) if since.is_some_and(|since| runs_for(since) > TTL) => {
                "the kubelet reports no usage for it; its storage driver may not support that"
                    .to_owned()
            }
            (None, Ok(())) => "its broker has just started".to_owned(),
        };
        Usage::Unknown { why }
    }

    /// Returns the outcome of the last request, and starts the next one if it is due.
    async fn outcome(&self, node: IpAddr) -> Result<(), String> {
        let mut outcome = {
            let (mut known, now) = (self.0.known.lock(), Instant::now());
            known
                .nodes
                .retain(|_, entry| entry.sent + TTL > now || !entry.request.is_finished());
            let entry = known.nodes.get(&node);
            let outcome =
                entry.map_or_else(|| watch::Sender::new(None), |entry| entry.outcome.clone());
            if entry.is_none_or(|entry| {
                entry.sent + POLL_INTERVAL <= now && entry.request.is_finished()
            }) {
                let request = tokio::spawn(self.clone().fetch(node, outcome.clone()));
                known.nodes.insert(
                    node,
                    Node {
                        sent: now,
                        request,
                        outcome: outcome.clone(),
                    },
                );
            }
            outcome.subscribe()
        };
        match timeout(FIRST_WAIT, outcome.wait_for(Option::is_some)).await {
            Ok(Ok(outcome)) => outcome.clone().unwrap_or(Ok(())),
            Ok(Err(_)) | Err(_) => Err(format!("the kubelet of node {node} has not answered yet")),
        }
    }

    async fn fetch(self, node: IpAddr, outcome: watch::Sender<Option<Result<(), String>>>) {
        let answer = match self.0.permits.acquire().await {
            Ok(_permit) => match timeout(TIMEOUT, self.0.summary(node)).await {
                Ok(answer) => answer,
                Err(late) => Err(Failure::new(
                    format!("no answer within {} s", TIMEOUT.as_secs()),
                    late,
                )),
            },
            Err(closed) => Err(Failure::new("the operator is shutting down", closed)),
        };
        let result = match answer {
            Ok(summary) => {
                self.0.known.lock().update(summary, Instant::now());
                Ok(())
            }
            Err(Failure { message, full }) => {
                let message = Err(format!(
                    "the kubelet of node {node} cannot be queried: {message}"
                ));
                if outcome.borrow().as_ref() != Some(&message) {
                    warn!(%node, error = full, "volume usage cannot be read from a kubelet");
                }
                message
            }
        };
        outcome.send_replace(Some(result));
    }
}

impl Known {
    fn update(&mut self, summary: Summary, now: Instant) {
        self.volumes.retain(|_, (at, _)| *at + TTL > now);
        let volumes = |pod: PodVolumes| {
            pod.volume
                .into_iter()
                .map(move |volume| (pod.pod.uid.clone(), volume))
        };
        for (pod, volume) in summary.pods.into_iter().flat_map(volumes) {
            let Volume {
                claim: Some(claim),
                used: Some(used),
                available: Some(available),
            } = volume
            else {
                continue;
            };
            let of = (pod, claim.name);
            let before = self.volumes.get(&of).map(|(_, figures)| *figures);
            let capacity = used.saturating_add(available);
            let before = before
                .filter(|before| before.capacity == capacity)
                .map(|before| before.percent);
            let figures = Figures {
                used,
                capacity,
                percent: facts::percent(used, capacity, before),
            };
            self.volumes.insert(of, (now, figures));
        }
    }
}

/// A failed request to a kubelet.
struct Failure {
    /// For the status. It is stable, so that the status is not rewritten at every attempt.
    message: String,
    /// For the log. It may contain the time.
    full: String,
}

impl Failure {
    fn new(message: impl Into<String>, error: impl Display) -> Self {
        Self {
            message: message.into(),
            full: error.to_string(),
        }
    }

    fn of_http(error: impl Display) -> Self {
        Self::new("its answer cannot be read", error)
    }

    fn of_tls(error: &std::io::Error) -> Self {
        let message = match error
            .get_ref()
            .and_then(|inner| inner.downcast_ref::<rustls::Error>())
        {
            Some(rustls::Error::InvalidCertificate(problem)) => match problem {
                CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                    "its certificate has expired"
                }
                CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                    "its certificate is not valid yet"
                }
                CertificateError::NotValidForName
                | CertificateError::NotValidForNameContext { .. } => {
                    "its certificate is not for this address"
                }
                CertificateError::UnknownIssuer => {
                    "its certificate is not signed by the cluster's certificate authority (UnknownIssuer)"
                }
                _ => "its certificate is not accepted",
            },
            _ => "no TLS connection to it",
        };
        Self::new(message, error)
    }
}

/// The volume stats in a kubelet's `/stats/summary`. Any number may be missing.
#[derive(Deserialize)]
struct Summary {
    #[serde(default)]
    pods: Vec<PodVolumes>,
}

#[derive(Deserialize)]
struct PodVolumes {
    #[serde(rename = "podRef")]
    pod: PodRef,
    #[serde(default)]
    volume: Vec<Volume>,
}

#[derive(Deserialize)]
struct Volume {
    #[serde(rename = "pvcRef")]
    claim: Option<ClaimRef>,
    #[serde(rename = "usedBytes")]
    used: Option<u64>,
    #[serde(rename = "availableBytes")]
    available: Option<u64>,
}

#[derive(Deserialize)]
struct PodRef {
    uid: String,
}

#[derive(Deserialize)]
struct ClaimRef {
    name: String,
}

impl Inner {
    async fn summary(&self, node: IpAddr) -> Result<Summary, Failure> {
        let token = self.token().await?;
        let stream = TcpStream::connect((self.map)(node)).await;
        let stream =
            stream.map_err(|error| Failure::new(format!("no connection to port {PORT}"), error))?;
        let stream = self
            .tls
            .connect(ServerName::IpAddress(node.into()), stream)
            .await;
        let stream = TokioIo::new(stream.map_err(|error| Failure::of_tls(&error))?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream)
            .await
            .map_err(Failure::of_http)?;
        let request = Request::get("/stats/summary")
            .header(header::HOST, SocketAddr::new(node, PORT).to_string())
            .header(header::AUTHORIZATION, format!("Bearer {token}"))
            .header(header::CONNECTION, "close")
            .body(Empty::<Bytes>::new())
            .map_err(Failure::of_http)?;
        let answer = async {
            let response = sender
                .send_request(request)
                .await
                .map_err(Failure::of_http)?;
            if response.status() != StatusCode::OK {
                if response.status() == StatusCode::UNAUTHORIZED {
                    // The account may have been recreated since the token was issued.
                    *self.token.lock().await = None;
                }
                return Err(Failure::new(
                    format!("it answers {}", response.status()),
                    response.status(),
                ));
            }
            let body = Limited::new(response.into_body(), BODY_LIMIT)
                .collect()
                .await;
            serde_json::from_slice(&body.map_err(Failure::of_http)?.to_bytes())
                .map_err(Failure::of_http)
        };
        // The connection is not spawned as a task, so that it cannot outlive the request.
        tokio::pin!(answer);
        tokio::select! {
            answer = &mut answer => answer,
            ended = connection => match ended {
                Ok(()) => answer.await,
                Err(error) => Err(Failure::of_http(error)),
            },
        }
    }

    /// Returns a token of the service account, cached for half its lifetime.
    async fn token(&self) -> Result<String, Failure> {
        let mut cached = self.token.lock().await;
        if let Some((token, at)) = cached.as_ref()
            && at.elapsed() < Duration::from_secs(u64::from(TOKEN_SECONDS) / 2)
        {
            return Ok(token.clone());
        }
        let spec = TokenRequestSpec {
            expiration_seconds: Some(TOKEN_SECONDS.into()),
            ..TokenRequestSpec::default()
        };
        let request = TokenRequest {
            spec,
            ..TokenRequest::default()
        };
        let issued = self
            .accounts
            .create_token_request(&self.account, &PostParams::default(), &request)
            .await;
        let message = || {
            format!(
                "the API server issues no token for ServiceAccount {}",
                self.account
            )
        };
        let issued = issued.map_err(|error| Failure::new(message(), cause(&error)))?;
        let token = issued
            .status
            .map(|status| status.token)
            .ok_or_else(|| Failure::new(message(), "no status"))?;
        *cached = Some((token.clone(), Instant::now()));
        Ok(token)
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_to_unresponsive_kubelets_do_not_pile_up() {
        // The token request never completes, so no node is contacted.
        let silent = tower::service_fn(|_: Request<kube::client::Body>| {
            std::future::pending::<
                Result<http::Response<kube::client::Body>, std::convert::Infallible>,
            >()
        });
        let kubelets = Kubelets::new(Client::new(silent, "ns"), ("ns", "figures"), [])
            .unwrap_or_else(|e| panic!("{e}"));
        let nodes: Vec<IpAddr> = (1..=100)
            .map(|node| IpAddr::from([192, 0, 2, node]))
            .collect();
        for _ in 0..20 {
            let outcomes = join_all(nodes.iter().map(|node| kubelets.outcome(*node))).await;
            assert!(outcomes.iter().all(Result::is_err), "{outcomes:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let pending = Arc::strong_count(&kubelets.0) - 1;
        assert!(
            pending <= nodes.len(),
            "{pending} questions to {} nodes",
            nodes.len()
        );
    }
}
