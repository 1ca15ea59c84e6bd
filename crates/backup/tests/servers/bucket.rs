//! A bucket of S3, Google or Azure on loopback, with as much of the protocols as an archive needs:
//! they are nearly the same.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use chrono::{DateTime, SubsecRound, Utc};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_RANGE, ETAG, IF_NONE_MATCH, LAST_MODIFIED, RANGE};
use hyper::http::request::Parts;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

pub const URL: &str = "s3://backups/orders";
pub const GOOGLE: &str = "gs://backups/orders";
pub const KEY: &str = "AKIDEXAMPLE";
pub const SECRET: &str = "wJalrXUtnFEMIK7MDENG";
const HTTP_DATE: &str = "%a, %d %b %Y %H:%M:%S GMT";

pub type Answer = Response<Full<Bytes>>;

/// Its server ends with the test's runtime.
#[derive(Clone, Default)]
pub struct Bucket {
    address: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    files: BTreeMap<String, (Bytes, DateTime<Utc>)>,
    refusal: Option<(StatusCode, String)>,
}

impl Bucket {
    pub async fn start() -> Self {
        let bucket = Self::default();
        let server = bucket.clone();
        let address = serve(None, move |head, body| {
            // Google's requests have an empty one or none, as `disable_oauth` says.
            if let Some(signed) = head.headers.get(AUTHORIZATION) {
                let signed = signed.to_str().unwrap();
                let known =
                    signed.contains(&format!("Credential={KEY}/")) || signed.trim() == "Bearer";
                assert!(known, "{signed}");
            }
            server.answer(&head, body)
        });
        Self {
            address: format!("http://{}", address.await),
            ..bucket
        }
    }

    /// What the environment of a Job has.
    pub fn variables(&self) -> Vec<(String, String)> {
        let google = json!({
            "gcs_base_url": self.address, "disable_oauth": true, "client_email": "",
            "private_key": SECRET, "private_key_id": ""
        })
        .to_string();
        let variables = [
            ("GOOGLE_SERVICE_ACCOUNT_KEY", google.as_str()),
            ("AWS_ACCESS_KEY_ID", KEY),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
            ("AWS_REGION", "eu-central-1"),
            ("AWS_ENDPOINT_URL", &self.address),
            ("AWS_ALLOW_HTTP", "true"),
        ];
        variables
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into()
    }

    pub fn names(&self) -> Vec<String> {
        self.state().files.keys().cloned().collect()
    }

    /// From now on, files are not taken, and this is the answer.
    pub fn refuse(&self, status: StatusCode, answer: &str) {
        self.state().refusal = Some((status, answer.to_owned()));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Answers a request whose credentials were checked.
    pub fn answer(&self, head: &Parts, body: Bytes) -> Answer {
        let mut modified = Utc::now().trunc_subsecs(0);
        let mut state = self.state();
        let name = head.uri.path();
        let name = name.strip_prefix("/backups").unwrap_or(name);
        let name = plain(name.trim_start_matches('/'));
        let new = [IF_NONE_MATCH.as_str(), "x-goog-if-generation-match"];
        let new = new.iter().any(|header| head.headers.contains_key(*header));
        let (status, content) = match (head.method.clone(), name.as_str()) {
            (Method::PUT, _) if state.refusal.is_some() => {
                let (status, answer) = state.refusal.clone().unwrap();
                (status, answer.into())
            }
            (Method::PUT, _) if new && state.files.contains_key(&name) => {
                (StatusCode::PRECONDITION_FAILED, Bytes::new())
            }
            (Method::PUT, _) => {
                state.files.insert(name.clone(), (body, modified));
                (StatusCode::OK, Bytes::new())
            }
            (Method::GET, "") => (StatusCode::OK, list(&state, head.uri.query().unwrap())),
            (Method::GET | Method::HEAD, _) => match state.files.get(&name) {
                Some((content, time)) => {
                    modified = *time;
                    (StatusCode::OK, content.clone())
                }
                None => (StatusCode::NOT_FOUND, Bytes::new()),
            },
            (Method::DELETE, _) => {
                state.files.remove(&name);
                (StatusCode::NO_CONTENT, Bytes::new())
            }
            (method, _) => panic!("{method} {}", head.uri),
        };
        let answer = Response::builder()
            .status(status)
            .header(ETAG, "\"1\"")
            .header("x-goog-generation", "1")
            .header(LAST_MODIFIED, modified.format(HTTP_DATE).to_string());
        if let Some(range) = head.headers.get(RANGE).filter(|_| status == StatusCode::OK) {
            let (first, last) = range.to_str().unwrap()["bytes=".len()..]
                .split_once('-')
                .unwrap();
            let part = content.slice(first.parse::<usize>().unwrap()..=last.parse().unwrap());
            let answer = answer.status(StatusCode::PARTIAL_CONTENT).header(
                CONTENT_RANGE,
                format!("bytes {first}-{last}/{}", content.len()),
            );
            return answer.body(part.into()).unwrap();
        }
        answer.body(content.into()).unwrap()
    }
}

/// Starts a server on loopback, and returns its host and port.
pub async fn serve(
    tls: Option<TlsAcceptor>,
    answer: impl Fn(Parts, Bytes) -> Answer + Clone + Send + Sync + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let service = service_fn(move |request: Request<Incoming>| {
        let (answer, (head, body)) = (answer.clone(), request.into_parts());
        async move {
            body.collect()
                .await
                .map(|body| answer(head, body.to_bytes()))
        }
    });
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (tls, service) = (tls.clone(), service.clone());
            tokio::spawn(async move {
                stream.set_nodelay(true).ok()?;
                let http = hyper::server::conn::http1::Builder::new();
                let Some(tls) = tls else {
                    return http
                        .serve_connection(TokioIo::new(stream), service)
                        .await
                        .ok();
                };
                let stream = tls.accept(stream).await.ok()?;
                http.serve_connection(TokioIo::new(stream), service)
                    .await
                    .ok()
            });
        }
    });
    address
}

/// The fields of a query or a form.
pub fn fields(text: impl AsRef<[u8]>) -> BTreeMap<String, String> {
    url::form_urlencoded::parse(text.as_ref())
        .into_owned()
        .collect()
}

fn plain(path: &str) -> String {
    fields(path).into_keys().collect()
}

fn list(state: &State, query: &str) -> Bytes {
    let query = fields(query);
    let prefix = query.get("prefix").map_or("", String::as_str);
    let is_azure = query.contains_key("restype");
    let mut text = String::new();
    for (name, (content, time)) in state
        .files
        .iter()
        .filter(|(name, _)| name.starts_with(prefix))
    {
        let size = content.len();
        let written = if is_azure {
            let time = time.format(HTTP_DATE);
            write!(
                text,
                "<Blob><Name>{name}</Name><Properties><Last-Modified>{time}</Last-Modified><Content-Length>{size}</Content-Length><Content-Type/></Properties></Blob>"
            )
        } else {
            write!(
                text,
                "<Contents><Key>{name}</Key><Size>{size}</Size><LastModified>{time:?}</LastModified></Contents>"
            )
        };
        written.unwrap();
    }
    if is_azure {
        format!("<EnumerationResults><Blobs>{text}</Blobs></EnumerationResults>").into()
    } else {
        format!("<ListBucketResult>{text}</ListBucketResult>").into()
    }
}
