//! An HTTP server with responses defined by the test. It records the requests that it accepted.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::process::address;

/// Maps a request body to the status and body of the response.
type Answer = fn(&str) -> (u16, String);

#[derive(Clone)]
pub(crate) struct Receiver {
    pub(crate) address: SocketAddr,
    answer: Arc<Mutex<Answer>>,
    accepted: Arc<Mutex<Vec<Request<String>>>>,
}

pub(crate) fn accept(_: &str) -> (u16, String) {
    (200, String::new())
}

impl Receiver {
    pub(crate) async fn start(answer: Answer) -> Self {
        let receiver = Self {
            address: address(),
            answer: Arc::new(Mutex::new(answer)),
            accepted: Arc::default(),
        };
        let listener = TcpListener::bind(receiver.address).await.unwrap();
        let server = receiver.clone();
        let service = service_fn(move |request| server.clone().handle(request));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(
                    http1::Builder::new().serve_connection(TokioIo::new(stream), service.clone()),
                );
            }
        });
        receiver
    }

    async fn handle(self, request: Request<Incoming>) -> anyhow::Result<Response<String>> {
        let (parts, body) = request.into_parts();
        let body = String::from_utf8(body.collect().await?.to_bytes().into())?;
        let (status, answer) = self.answer.lock().unwrap()(&body);
        if status < 300 {
            self.accepted
                .lock()
                .unwrap()
                .push(Request::from_parts(parts, body));
        }
        Ok(Response::builder()
            .status(status)
            .header("etag", "\"1\"")
            .header("location", "/elsewhere")
            .body(answer)?)
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(crate) fn answer(&self, answer: Answer) {
        *self.answer.lock().unwrap() = answer;
    }

    pub(crate) fn accepted(&self) -> Vec<Request<String>> {
        self.accepted.lock().unwrap().clone()
    }

    pub(crate) fn bodies(&self) -> Vec<String> {
        self.accepted()
            .into_iter()
            .map(Request::into_body)
            .collect()
    }
}
