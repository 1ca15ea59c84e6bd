//! The HTTP port: the broker's API and the proxy's own paths. If TLS is on, most of it needs TLS.

use std::convert::Infallible;
use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures::{StreamExt, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, BodyStream, Either, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::header::{
    AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderValue, WWW_AUTHENTICATE,
};
use hyper::service::service_fn;
use hyper::{HeaderMap, Method, Request, Response, StatusCode, server};
use hyper_util::rt::{TokioIo, TokioTimer};
use rivven_broker_client::access;
use rivven_contract::proxy::{ProxyHealth, ProxyStatus};
use rivven_listener::Slots;
use serde_json::{Value, json};
use subtle::ConstantTimeEq;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::access::Gate;
use crate::addresses::Addresses;
use crate::broker::{self, MAX_BUFFER, OWN_SOURCE};
use crate::certificates::Current;
use crate::listener::{self, Connection, HANDSHAKE_TIMEOUT};
use crate::metrics::{DiskSizes, GuestUsage, Metrics};
use crate::quotas::Quotas;
use crate::shutdown::Shutdown;
use crate::version::Version;
use crate::workarounds::Workarounds;

const MAX_CONNECTIONS: usize = 128;
const MAX_CONNECTIONS_PER_IP: usize = 64;
/// How long a scrape waits for the broker. The operator gives up sooner, so a broker that hangs is still a timeout
/// to it. Prometheus waits ten seconds by default.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(3);
const METRICS_TYPE: &str = "text/plain; version=0.0.4";
const NEEDS_TLS: &str = "This request needs TLS: use https:// on the same port. Only GET /health and GET /metrics work without it.";
const NEEDS_TOKEN: &str =
    "This request needs the cluster's token: send Authorization: Bearer TOKEN.";

type Body = Either<UnsyncBoxBody<Bytes, anyhow::Error>, String>;

pub(crate) struct HttpPort {
    pub(crate) quotas: Option<Arc<Quotas>>,
    pub(crate) broker: SocketAddrV4,
    pub(crate) broker_http: SocketAddrV4,
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) certificates: Option<watch::Receiver<Current>>,
    pub(crate) gate: Option<Arc<Gate>>,
    pub(crate) metrics: Option<Arc<Metrics>>,
    pub(crate) workarounds: Option<Arc<Workarounds>>,
    pub(crate) version: Arc<Version>,
    pub(crate) token: Option<String>,
    pub(crate) shutdown: Shutdown,
}

impl HttpPort {
    pub(crate) async fn serve(self: Arc<Self>, listener: TcpListener) {
        let slots = Slots::new(MAX_CONNECTIONS_PER_IP, MAX_CONNECTIONS);
        // Anybody can finish a handshake here, so a connection needs its slot to the end.
        listener::serve(listener, slots, |stream, _, mut slot| {
            let port = self.clone();
            async move { listener::hold(&mut slot, port.handle(stream)).await }
        })
        .await;
    }

    async fn handle(self: Arc<Self>, stream: TcpStream) -> Result<()> {
        let Some(certificates) = &self.certificates else {
            self.serve_request(stream, false).await;
            return Ok(());
        };
        let acceptor = certificates.borrow().tls.http.clone();
        match listener::handshake(stream, acceptor).await? {
            Connection::Tls(stream) => self.serve_request(stream, true).await,
            Connection::Plaintext(stream) => self.serve_request(stream, false).await,
            Connection::Closed => {}
        }
        Ok(())
    }

    async fn serve_request(&self, stream: impl AsyncRead + AsyncWrite + Unpin, tls: bool) {
        let service = service_fn(|request| async move {
            Ok::<_, Infallible>(self.route(request, tls).await.unwrap_or_else(|error| {
                text(
                    StatusCode::BAD_GATEWAY,
                    &format!("The broker does not answer: {error:#}"),
                )
            }))
        });
        let connection = server::conn::http1::Builder::new()
            // An idle connection would hold a slot, and closing it would race with its next request.
            .keep_alive(false)
            .max_buf_size(MAX_BUFFER)
            .timer(TokioTimer::new())
            .header_read_timeout(HANDSHAKE_TIMEOUT)
            .serve_connection(TokioIo::new(stream), service);
        self.shutdown
            .register()
            .unless_stalled(Box::pin(connection))
            .await;
    }

    async fn route(&self, request: Request<Incoming>, tls: bool) -> Result<Response<Body>> {
        // The whole target, so that a query or a host in it matches nothing.
        let target = request.uri().to_string();
        let serves_all = tls || self.certificates.is_none();
        match (request.method(), target.as_str()) {
            (&Method::GET, "/proxy/live") => Ok(text(StatusCode::OK, "live")),
            (&Method::GET, "/proxy/ready") => {
                broker::connect(OWN_SOURCE, self.broker).await?;
                Ok(text(StatusCode::OK, "ready"))
            }
            (&Method::GET, "/proxy/status") => {
                let status = serde_json::to_string(&self.status())?;
                Ok(response(StatusCode::OK, "application/json", status))
            }
            (&Method::GET, "/health") => self.health().await,
            (&Method::GET, "/metrics") => self.metrics().await,
            // An Ingress routes only these paths with names of topics and users, and not the two above.
            (&Method::GET, path @ ("/proxy/health" | "/proxy/metrics" | "/proxy/refusals"))
                if serves_all =>
            {
                match path {
                    _ if !self.has_token(request.headers()).await? => Ok(needs_token()),
                    "/proxy/health" => self.health().await,
                    "/proxy/metrics" => self.metrics().await,
                    _ => self.refusals(),
                }
            }
            _ if serves_all => Ok(broker::http(self.broker_http, request).await?.map(streamed)),
            _ => Ok(text(StatusCode::FORBIDDEN, NEEDS_TLS)),
        }
    }

    fn status(&self) -> ProxyStatus {
        let certificates = self
            .certificates
            .as_ref()
            .map(|current| current.borrow().status.clone());
        ProxyStatus {
            public_names: true,
            access: self.gate.as_deref().map(|gate| access::Status {
                guests: self.quotas.as_ref().and_then(|it| it.storage.usage()),
                limited_logins: self.quotas.iter().flat_map(|it| it.limited()).collect(),
                ..gate.status()
            }),
            ..certificates.unwrap_or_default()
        }
    }

    async fn has_token(&self, headers: &HeaderMap) -> Result<bool> {
        let Some(header) = headers.get(AUTHORIZATION) else {
            return Ok(false);
        };
        if let Some(token) = &self.token {
            let given = header.as_bytes().strip_prefix(b"Bearer ");
            return Ok(given.is_some_and(|given| given.ct_eq(token.as_bytes()).into()));
        }
        // On a cluster without logins, only the broker has the token.
        let request = Request::get("/membership")
            .header(HOST, self.broker_http.to_string())
            .header(AUTHORIZATION, header);
        let answer = broker::http(self.broker_http, request.body(String::new())?).await?;
        // A broker without that path would answer with its dashboard, whatever the token.
        let content_type = answer.headers().get(CONTENT_TYPE);
        let is_json = content_type.is_some_and(|it| it == "application/json");
        Ok(answer.status() == StatusCode::OK && is_json)
    }

    fn refusals(&self) -> Result<Response<Body>> {
        let refusals = self.gate.as_deref().map(Gate::refusals);
        let list = serde_json::to_string(&refusals.unwrap_or_default())?;
        Ok(response(StatusCode::OK, "application/json", list))
    }

    /// Makes a new request, so that no header or body of a plaintext client reaches the broker.
    async fn get(&self, path: &str) -> Result<Response<Incoming>> {
        broker::get(self.broker_http, path).await
    }

    /// Appends the proxy's metrics to the broker's. While the broker hangs, it serves them alone.
    async fn metrics(&self) -> Result<Response<Body>> {
        let Some(metrics) = &self.metrics else {
            return Ok(self.get("/metrics").await?.map(streamed));
        };
        let answer = timeout(SCRAPE_TIMEOUT, self.get("/metrics")).await.ok();
        let (mut response, is_broker_up) = match answer.transpose()? {
            Some(answer) => (answer.map(streamed), true),
            None => (response(StatusCode::OK, METRICS_TYPE, String::new()), false),
        };
        if response.status() != StatusCode::OK {
            return Ok(response);
        }
        response.headers_mut().remove(CONTENT_LENGTH);
        let disk = match &self.workarounds {
            Some(workarounds) => workarounds.disk_sizes().await,
            None => DiskSizes::default(),
        };
        let guests = self.quotas.as_ref().and_then(|it| it.storage.usage());
        let chunks = metrics.scrape(disk, GuestUsage(guests.unwrap_or_default()), is_broker_up)?;
        let own = chunks.map(|it| Ok(Frame::data(it?.into())));
        Ok(response.map(|body| {
            let of_broker = BodyStream::new(body.map_err(anyhow::Error::from_boxed));
            let both = of_broker.chain(stream::iter(own));
            Either::Left(StreamBody::new(both).boxed_unsync())
        }))
    }

    /// Adds what the operator reports about the proxy to the broker's answer.
    async fn health(&self) -> Result<Response<Body>> {
        let answer = self.get("/health").await?;
        let Some(workarounds) = &self.workarounds else {
            return Ok(answer.map(streamed));
        };
        let (mut head, body) = answer.into_parts();
        let mut text = String::from_utf8(body.collect().await?.to_bytes().into())?;
        if let Ok(mut health @ Value::Object(_)) = serde_json::from_str(&text) {
            // The operator takes this field as a promise that the disk is protected.
            let mut disk = workarounds.disk_health().await;
            if disk.is_some() && self.version.is_known_to_be_other().await {
                disk = None;
            }
            health["proxy"] = json!(ProxyHealth {
                limited_address: self.addresses.limited(Instant::now()),
                limited_logins: self.quotas.as_ref().map(|it| it.limited()),
                disk,
                ..workarounds.health()
            });
            text = health.to_string();
            head.headers.remove(CONTENT_LENGTH);
        }
        Ok(Response::from_parts(head, Either::Right(text)))
    }
}

fn streamed(body: Incoming) -> Body {
    Either::Left(body.map_err(Into::into).boxed_unsync())
}

fn needs_token() -> Response<Body> {
    let mut refusal = text(StatusCode::UNAUTHORIZED, NEEDS_TOKEN);
    refusal
        .headers_mut()
        .insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    refusal
}

fn text(status: StatusCode, line: &str) -> Response<Body> {
    response(status, "text/plain", format!("{line}\n"))
}

fn response(status: StatusCode, content_type: &'static str, body: String) -> Response<Body> {
    let mut response = Response::new(Either::Right(body));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
