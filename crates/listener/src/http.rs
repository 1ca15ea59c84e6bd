//! An HTTP server for probes and metrics that no client can block or exhaust.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;

use crate::slots::Slots;

const MAX_CONNECTIONS: usize = 128;
const MAX_CONNECTIONS_PER_IP: usize = 64;
const MAX_BUFFER: usize = 32 * 1024;
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Answers one request on each connection. Never returns.
pub async fn serve_http<B>(
    listener: TcpListener,
    respond: impl Fn(&Request<Incoming>) -> Response<B> + Send + Sync + 'static,
) where
    B: Body<Data: Send, Error = Infallible> + Send + 'static,
{
    let respond = Arc::new(respond);
    let mut slots = Slots::new(MAX_CONNECTIONS_PER_IP, MAX_CONNECTIONS);
    loop {
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                // Without free file descriptors, this loop would spin.
                tracing::warn!(%error, "a connection could not be accepted");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let respond = Arc::clone(&respond);
        let service = service_fn(move |request| ready(Ok::<_, Infallible>(respond(&request))));
        let connection = http1::Builder::new()
            // An idle connection would hold a slot, and closing it would race with its next request.
            .keep_alive(false)
            .max_buf_size(MAX_BUFFER)
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIMEOUT)
            .serve_connection(TokioIo::new(stream), service);
        tokio::spawn(slots.take(peer.ip().to_canonical()).hold(connection));
        // A burst waits in the kernel's queue, instead of displacing its own requests.
        tokio::task::yield_now().await;
    }
}
