//! The client of the API server.
//!
//! An API server that vanishes without closing its connections, or a load balancer before it, is
//! silent for ever. So every request has a limit, and a watch has a longer one than its end at the
//! API server.
//!
//! A list comes in pages of so many objects, and each may have 1.5 MiB. So a page that is too large
//! is given up, and from then on fewer objects are asked for at once.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use http::{Request, Response, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Bytes;
use kube::client::{Body, ClientBuilder, DynBody};
use kube::{Client, Config};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tower::{BoxError, Layer, Service};

/// How long the API server may be silent. Longer than the minute after which it gives up a request
/// itself.
pub const SILENCE: Duration = Duration::from_secs(70);

/// How large a page of a list may be, in bytes. 500 topics take 2 MiB.
const PAGE: usize = 6 * 1024 * 1024;

/// Above this size, one page is read after the other.
const SMALL: usize = 1024 * 1024;

/// A client that gives up a request when nothing was heard of its answer for the time of `silence`.
pub fn connect(mut config: Config, silence: Duration) -> Result<Client, kube::Error> {
    // kube would hide refusals (429, 503) behind up to 15 retries of its own. Here a refusal is a
    // value that the next reconcile decides about, with a back-off per object.
    config.default_retry = false;
    Ok(ClientBuilder::try_from(config)?
        .with_layer(&Limit(silence))
        .build())
}

struct Limit(Duration);

impl<S> Layer<S> for Limit {
    type Service = Limited<S>;

    fn layer(&self, inner: S) -> Limited<S> {
        Limited {
            inner,
            silence: self.0,
            pages: Pages::default(),
        }
    }
}

struct Limited<S> {
    inner: S,
    silence: Duration,
    pages: Pages,
}

/// How many objects of each list fit into a page, where that is fewer than were asked for.
#[derive(Clone)]
struct Pages {
    fitting: Arc<Mutex<HashMap<String, usize>>>,
    turn: Arc<Semaphore>,
}

/// A page that is asked for.
struct Page {
    list: String,
    objects: usize,
    pages: Pages,
}

/// How much of an answer was read.
struct Reading {
    body: Box<DynBody>,
    bytes: usize,
    page: Option<Page>,
    turn: Option<OwnedSemaphorePermit>,
}

impl<S> Service<Request<Body>> for Limited<S>
where
    S: Service<Request<Body>, Response = Response<Box<DynBody>>, Error = BoxError>,
    S::Future: Send + 'static,
{
    type Response = Response<UnsyncBoxBody<Bytes, BoxError>>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let page = self.pages.page(request.uri_mut());
        let (silence, open_for) = (self.silence, open_for(request.uri()));
        let answer = self.inner.call(request);
        let limited = async move {
            let answer = timeout(silence, answer)
                .await
                .map_err(|_| silent(silence))??;
            Ok(answer.map(|body| limit(body, silence + open_for, page)))
        };
        limited.boxed()
    }
}

/// How long the API server may keep a watch open without a word.
fn open_for(uri: &Uri) -> Duration {
    let parameters = uri.query().unwrap_or_default().split('&');
    let mut seconds =
        parameters.filter_map(|parameter| parameter.strip_prefix("timeoutSeconds=")?.parse().ok());
    Duration::from_secs(seconds.next().unwrap_or(0))
}

fn limit(
    body: Box<DynBody>,
    silence: Duration,
    page: Option<Page>,
) -> UnsyncBoxBody<Bytes, BoxError> {
    let reading = Reading {
        body,
        bytes: 0,
        page,
        turn: None,
    };
    let frames = futures::stream::unfold(Some(reading), move |reading| async move {
        let mut reading = reading?;
        let frame = match timeout(silence, reading.body.frame()).await {
            Ok(frame) => frame?,
            Err(_) => return Some((Err(silent(silence)), None)),
        };
        let read = frame.as_ref().ok().and_then(|frame| frame.data_ref());
        reading.bytes += read.map_or(0, Bytes::len);
        match reading.within_limits().await {
            Ok(()) => Some((frame, Some(reading))),
            Err(error) => Some((Err(error), None)),
        }
    });
    StreamBody::new(frames).boxed_unsync()
}

impl Default for Pages {
    fn default() -> Self {
        Self {
            fitting: Arc::default(),
            turn: Arc::new(Semaphore::new(1)),
        }
    }
}

impl Pages {
    /// The page that a request asks for, if it does. It is asked for no more objects than fit.
    fn page(&self, uri: &mut Uri) -> Option<Page> {
        let is_limit = |parameter: &&str| parameter.starts_with("limit=");
        let (list, query) = (uri.path().to_owned(), uri.query()?);
        let asked = query.split('&').find(is_limit)?;
        let mut objects = asked.strip_prefix("limit=")?.parse().ok()?;
        let fitting = self.fitting.lock();
        if let Some(fitting) = fitting.get(&list).filter(|fitting| **fitting < objects) {
            objects = *fitting;
            let fewer = format!("limit={objects}");
            let parameters = query.split('&');
            let query: Vec<&str> = parameters
                .map(|each| if each == asked { fewer.as_str() } else { each })
                .collect();
            let mut parts = uri.clone().into_parts();
            parts.path_and_query = Some(format!("{list}?{}", query.join("&")).parse().ok()?);
            *uri = Uri::from_parts(parts).ok()?;
        }
        Some(Page {
            list,
            objects,
            pages: self.clone(),
        })
    }
}

impl Reading {
    async fn within_limits(&mut self) -> Result<(), BoxError> {
        let Some(page) = &self.page else {
            return Ok(());
        };
        if self.bytes > PAGE && page.objects > 1 {
            let fewer = (page.objects / 8).max(1);
            let mut fitting = page.pages.fitting.lock();
            fitting.insert(page.list.clone(), fewer);
            let why = format!(
                "{} objects of {} take more than {} MiB; {fewer} are read at once from now on",
                page.objects,
                page.list,
                PAGE / 1024 / 1024
            );
            return Err(io::Error::other(why).into());
        }
        if self.bytes > SMALL && self.turn.is_none() {
            self.turn = Some(Arc::clone(&page.pages.turn).acquire_owned().await?);
        }
        Ok(())
    }
}

fn silent(silence: Duration) -> BoxError {
    let why = format!("the API server was silent for {} s", silence.as_secs_f32());
    io::Error::new(io::ErrorKind::TimedOut, why).into()
}
