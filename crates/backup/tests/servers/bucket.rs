//! A bucket of S3, Google or Azure on loopback, with as much of the protocols as an archive needs:
//! they are nearly the same.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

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
const PAGE: usize = 1000;

pub type Answer = Response<Full<Bytes>>;

/// Its server ends with the test's runtime.
#[derive(Clone, Default)]
pub struct Bucket {
    address: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    files: Files,
    refusal: Option<(StatusCode, String)>,
    rule: Option<Box<Rule>>,
    latency: Duration,
    log: Vec<Asked>,
    /// The names of deleted files, for which a versioned bucket keeps markers, and how often listings have passed one.
    deleted: BTreeSet<String>,
    passed_markers: usize,
}

pub type Files = BTreeMap<String, (Bytes, DateTime<Utc>)>;
/// The status and the code of an error.
pub type Refusal = Option<(u16, &'static str)>;
type Rule = dyn FnMut(&Asked, &mut Files) -> Refusal + Send;

#[derive(Clone, Debug)]
pub struct Asked {
    /// The method, or `LIST`.
    pub kind: String,
    /// The name of the file, or the prefix of the listing.
    pub name: String,
    pub body: Bytes,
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
            let mut answer = server
                .apply_rule(&head, &body)
                .unwrap_or_else(|| server.answer(&head, body));
            answer.extensions_mut().insert(server.state().latency);
            answer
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

    /// The names in a folder of the archive.
    pub fn below(&self, folder: &str) -> Vec<String> {
        let (mut names, prefix) = (self.names(), format!("orders/{folder}"));
        names.retain(|name| name.starts_with(&prefix));
        names
    }

    pub fn edit<T>(&self, edit: impl FnOnce(&mut Files) -> T) -> T {
        edit(&mut self.state().files)
    }

    /// Flips a bit near the end of a file, where a journal has its records.
    pub fn damage(&self, name: &str) {
        self.edit(|files| {
            let file = &mut files.get_mut(name).unwrap().0;
            let mut content = file.to_vec();
            content[file.len() - 20] ^= 1;
            *file = content.into();
        });
    }

    /// From now on, this decides which requests are refused.
    pub fn set_rule(&self, rule: impl FnMut(&Asked, &mut Files) -> Refusal + Send + 'static) {
        self.state().rule = Some(Box::new(rule));
    }

    pub fn set_latency(&self, latency: Duration) {
        self.state().latency = latency;
    }

    /// The requests since the last call.
    pub fn take_log(&self) -> Vec<Asked> {
        std::mem::take(&mut self.state().log)
    }

    pub fn add_delete_markers(&self, names: impl Iterator<Item = String>) {
        self.state().deleted.extend(names);
    }

    pub fn passed_markers(&self) -> usize {
        self.state().passed_markers
    }

    fn apply_rule(&self, head: &Parts, body: &Bytes) -> Option<Answer> {
        let (kind, name) = match fields(head.uri.query().unwrap_or_default()).remove("prefix") {
            Some(prefix) => ("LIST".to_owned(), prefix),
            None => (head.method.to_string(), file_name(head)),
        };
        let (state, body) = (&mut *self.state(), body.clone());
        let asked = Asked { kind, name, body };
        state.log.push(Asked {
            body: Bytes::new(),
            ..asked.clone()
        });
        let (status, code) = state.rule.as_mut()?(&asked, &mut state.files)?;
        let body = format!("<Error><Code>{code}</Code></Error>");
        Some(
            Response::builder()
                .status(status)
                .body(body.into())
                .unwrap(),
        )
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Answers a request whose credentials were checked.
    pub fn answer(&self, head: &Parts, body: Bytes) -> Answer {
        let mut modified = Utc::now().trunc_subsecs(0);
        let mut state = self.state();
        let name = file_name(head);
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
            (Method::GET, "") => (StatusCode::OK, list(&mut state, head.uri.query().unwrap())),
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
            let answer = answer(head, body.collect().await?.to_bytes());
            if let Some(latency) = answer
                .extensions()
                .get::<Duration>()
                .filter(|it| !it.is_zero())
            {
                tokio::time::sleep(*latency).await;
            }
            Ok::<_, hyper::Error>(answer)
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

fn file_name(head: &Parts) -> String {
    let path = head.uri.path();
    let path = path.strip_prefix("/backups").unwrap_or(path);
    fields(path.trim_start_matches('/')).into_keys().collect()
}

fn list(state: &mut State, query: &str) -> Bytes {
    let query = fields(query);
    let prefix = query.get("prefix").map_or("", String::as_str);
    let is_azure = query.contains_key("restype");
    let after = ["continuation-token", "start-after"]
        .map(|it| query.get(it).map_or(prefix, String::as_str));
    let after = after[0].max(after[1]);
    let (mut text, mut at, mut rows) = (String::new(), after.to_owned(), 0);
    let mut end = format!("{prefix}~");
    while let Some((name, (content, time))) = state
        .files
        .range::<str, _>((Bound::Excluded(at.as_str()), Bound::Unbounded))
        .next()
        && name.starts_with(prefix)
    {
        if rows == PAGE && !is_azure {
            write!(text, "<NextContinuationToken>{at}</NextContinuationToken>").unwrap();
            end = at;
            break;
        }
        rows += 1;
        at.clone_from(name);
        if query.contains_key("delimiter")
            && let Some(slash) = name[prefix.len()..].find('/')
        {
            let folder = &name[..=prefix.len() + slash];
            let [outer, inner] = if is_azure {
                ["BlobPrefix", "Name"]
            } else {
                ["CommonPrefixes", "Prefix"]
            };
            write!(text, "<{outer}><{inner}>{folder}</{inner}></{outer}>").unwrap();
            at = format!("{folder}~");
            continue;
        }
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
    if !query.contains_key("delimiter") {
        state.passed_markers += state.deleted.range(after.to_owned()..end).count();
    }
    if is_azure {
        format!("<EnumerationResults><Blobs>{text}</Blobs></EnumerationResults>").into()
    } else {
        format!("<ListBucketResult>{text}</ListBucketResult>").into()
    }
}
