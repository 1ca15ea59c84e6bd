//! How full the volumes are, as the kubelets tell.
//!
//! The kubelets are asked themselves, as a service account that may read `nodes/stats` and nothing
//! else. Through the API server it would take `nodes/proxy`, which also allows to run commands in
//! every pod. And with the operator's own token, whoever rules one node could do all that the
//! operator may.
//!
//! Where a kubelet is stands in the status of a pod, which others may be able to write. So it has
//! to show a certificate of the cluster's authority for that address.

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
use rivven_fsm::cluster::{Figures, Usage, volume};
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

/// Where a kubelet serves.
pub const PORT: u16 = 10_250;
/// How often a kubelet is asked: it counts anew once a minute itself.
pub const POLL_INTERVAL: Duration = Duration::from_mins(1);
/// How long an answer may take.
const LIMIT: Duration = Duration::from_secs(10);
/// How long the very first answer of a kubelet is waited for: a new operator is not to forget for a
/// moment what the one before it knew. Later ones are fetched beside the work.
const FIRST_WITHIN: Duration = Duration::from_secs(3);
/// Figures of that age say nothing any more. A broker that has run for so long has some.
const OLD: Duration = Duration::from_mins(5);
/// How large an answer may be, in bytes: some thousand for each pod of the node.
const BODY_LIMIT: usize = 16 << 20;
/// How many are read at once, as each is held in memory.
const AT_ONCE: usize = 4;
/// How long a token is valid, in seconds.
const TOKEN_SECONDS: u16 = 3600;

/// Tells where a kubelet really is.
type Map = dyn Fn(IpAddr) -> SocketAddr + Send + Sync;

/// Asks kubelets. Clones share what they know.
#[derive(Clone)]
pub struct Kubelets(Arc<Inner>);

struct Inner {
    accounts: Api<ServiceAccount>,
    account: String,
    tls: TlsConnector,
    map: Box<Map>,
    token: tokio::sync::Mutex<Option<(String, Instant)>>,
    turns: Semaphore,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    nodes: HashMap<IpAddr, Node>,
    /// By the uid of the pod and the name of its claim: what was counted under an earlier pod says
    /// nothing, as the volume may have grown in between.
    volumes: HashMap<(String, String), (Instant, Figures)>,
}

struct Node {
    asked: Instant,
    /// The last one. There is no other before it has ended: those to nodes that do not answer would
    /// line up for ever.
    question: JoinHandle<()>,
    /// The outcome of the last question. `None`: there is none so far.
    outcome: watch::Sender<Option<Result<(), String>>>,
}

impl Kubelets {
    /// Asks as this service account, and believes kubelets that show a certificate of one of
    /// `authorities` (DER).
    pub fn new(
        client: Client,
        (namespace, account): (&str, &str),
        authorities: impl IntoIterator<Item = Vec<u8>>,
    ) -> Result<Self, rustls::Error> {
        Self::mapped(client, (namespace, account), authorities, |node| {
            SocketAddr::new(node, PORT)
        })
    }

    /// The same where kubelets are elsewhere: those of tests.
    #[doc(hidden)]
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
        // Never the process's default: there is none where two libraries bring one each.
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
            turns: Semaphore::new(AT_ONCE),
            known: Mutex::default(),
        })))
    }

    /// How full the volume of this claim is, which this pod uses.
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
            .filter(|(at, _)| at.elapsed() < OLD)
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
            (None, Ok(())) if since.is_some_and(|since| runs_for(since) > OLD) => {
                "the kubelet tells nothing of it, so its storage driver may not either".to_owned()
            }
            (None, Ok(())) => "its broker has just started".to_owned(),
        };
        Usage::Unknown { why }
    }

    /// The outcome of the last question. The next one is asked when it is time.
    async fn outcome(&self, node: IpAddr) -> Result<(), String> {
        let mut outcome = {
            let (mut known, now) = (self.0.known.lock(), Instant::now());
            known
                .nodes
                .retain(|_, entry| entry.asked + OLD > now || !entry.question.is_finished());
            let entry = known.nodes.get(&node);
            let outcome =
                entry.map_or_else(|| watch::Sender::new(None), |entry| entry.outcome.clone());
            if entry.is_none_or(|entry| {
                entry.asked + POLL_INTERVAL <= now && entry.question.is_finished()
            }) {
                let question = tokio::spawn(self.clone().ask(node, outcome.clone()));
                known.nodes.insert(
                    node,
                    Node {
                        asked: now,
                        question,
                        outcome: outcome.clone(),
                    },
                );
            }
            outcome.subscribe()
        };
        match timeout(FIRST_WITHIN, outcome.wait_for(Option::is_some)).await {
            Ok(Ok(outcome)) => outcome.clone().unwrap_or(Ok(())),
            Ok(Err(_)) | Err(_) => Err(format!("the kubelet of node {node} has not answered yet")),
        }
    }

    async fn ask(self, node: IpAddr, outcome: watch::Sender<Option<Result<(), String>>>) {
        let answer = match self.0.turns.acquire().await {
            Ok(_turn) => match timeout(LIMIT, self.0.summary(node)).await {
                Ok(answer) => answer,
                Err(late) => Err(Failure::new(
                    format!("no answer within {} s", LIMIT.as_secs()),
                    late,
                )),
            },
            Err(closed) => Err(Failure::new("the operator is ending", closed)),
        };
        let said = match answer {
            Ok(summary) => {
                self.0.known.lock().learn(summary, Instant::now());
                Ok(())
            }
            Err(Failure { told, full }) => {
                let told = Err(format!(
                    "the kubelet of node {node} cannot be asked: {told}"
                ));
                if outcome.borrow().as_ref() != Some(&told) {
                    warn!(%node, error = full, "a kubelet cannot be asked how full volumes are");
                }
                told
            }
        };
        outcome.send_replace(Some(said));
    }
}

impl Known {
    fn learn(&mut self, summary: Summary, now: Instant) {
        self.volumes.retain(|_, (at, _)| *at + OLD > now);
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
                percent: volume::percent(used, capacity, before),
            };
            self.volumes.insert(of, (now, figures));
        }
    }
}

/// Why a kubelet could not be asked.
struct Failure {
    /// The same words each time that it fails in this way: they stand in a status, which is not to
    /// be written at every try.
    told: String,
    /// For the log. It may contain the time.
    full: String,
}

impl Failure {
    fn new(told: impl Into<String>, error: impl Display) -> Self {
        Self {
            told: told.into(),
            full: error.to_string(),
        }
    }

    fn of_answer(error: impl Display) -> Self {
        Self::new("its answer cannot be read", error)
    }

    fn of_tls(error: &std::io::Error) -> Self {
        let told = match error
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
        Self::new(told, error)
    }
}

/// What a kubelet tells at `/stats/summary`, as far as volumes are concerned. Any number may be
/// missing.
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
            .map_err(Failure::of_answer)?;
        let request = Request::get("/stats/summary")
            .header(header::HOST, SocketAddr::new(node, PORT).to_string())
            .header(header::AUTHORIZATION, format!("Bearer {token}"))
            .header(header::CONNECTION, "close")
            .body(Empty::<Bytes>::new())
            .map_err(Failure::of_answer)?;
        let answer = async {
            let response = sender
                .send_request(request)
                .await
                .map_err(Failure::of_answer)?;
            if response.status() != StatusCode::OK {
                if response.status() == StatusCode::UNAUTHORIZED {
                    // The account may have been deleted and made anew since the token was given.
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
            serde_json::from_slice(&body.map_err(Failure::of_answer)?.to_bytes())
                .map_err(Failure::of_answer)
        };
        // The connection is driven here and not in a task of its own, so that nothing outlives the
        // question.
        tokio::pin!(answer);
        tokio::select! {
            answer = &mut answer => answer,
            ended = connection => match ended {
                Ok(()) => answer.await,
                Err(error) => Err(Failure::of_answer(error)),
            },
        }
    }

    /// A token of the account, used for half the time that it is valid.
    async fn token(&self) -> Result<String, Failure> {
        let mut kept = self.token.lock().await;
        if let Some((token, at)) = kept.as_ref()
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
        let given = self
            .accounts
            .create_token_request(&self.account, &PostParams::default(), &request)
            .await;
        let told = || {
            format!(
                "the API server gives no token for ServiceAccount {}",
                self.account
            )
        };
        let given = given.map_err(|error| Failure::new(told(), cause(&error)))?;
        let token = given
            .status
            .map(|status| status.token)
            .ok_or_else(|| Failure::new(told(), "no status"))?;
        *kept = Some((token.clone(), Instant::now()));
        Ok(token)
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn questions_that_are_not_answered_do_not_line_up() {
        // Nobody gets a token, so no node is spoken to.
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
