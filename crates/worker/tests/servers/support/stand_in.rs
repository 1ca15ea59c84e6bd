//! An HTTP server whose answers can depend on earlier requests.

use std::sync::{Arc, Mutex};

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::process::address;

pub(crate) fn status(code: u16) -> Response<String> {
    let response = Response::builder().status(code);
    response.body(String::new()).unwrap()
}

/// Starts the server and returns its URL.
pub(crate) async fn serve(
    answer: impl FnMut(Request<String>) -> Response<String> + Send + 'static,
) -> String {
    let (address, answer) = (address(), Arc::new(Mutex::new(answer)));
    let listener = TcpListener::bind(address).await.unwrap();
    let service = service_fn(move |request: Request<Incoming>| {
        let answer = answer.clone();
        async move {
            let (parts, body) = request.into_parts();
            let body = String::from_utf8(body.collect().await?.to_bytes().into())?;
            anyhow::Ok(answer.lock().unwrap()(Request::from_parts(parts, body)))
        }
    });
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let stream = TokioIo::new(stream);
            tokio::spawn(http1::Builder::new().serve_connection(stream, service.clone()));
        }
    });
    format!("http://{address}")
}
