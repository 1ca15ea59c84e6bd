//! Accepts connections, and answers one request on each.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use rivven_listener::{Slot, Slots};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_rustls::TlsAcceptor;

use super::outcome::Outcome;
use super::queue::Queue;
use super::refusals::{HANDSHAKE, Refusals};
use super::request::{Admitted, Checks};
use crate::context::Context;
use crate::status::Status;

/// The read buffer of a connection, which also limits the headers of a request.
const BUFFER_BYTES: usize = 32 << 10;
/// How long a stopping worker still accepts connections, because the Service may still route to it.
const GRACE: Duration = Duration::from_secs(1);

pub(super) struct Server {
    pub(super) checks: Checks,
    pub(super) queue: Queue,
    pub(super) refusals: Refusals,
    pub(super) tls: Option<TlsAcceptor>,
    pub(super) max_connections: usize,
    pub(super) read_timeout: Duration,
}

struct Connection {
    server: Arc<Server>,
    status: Arc<Status>,
    /// One deadline for the handshake, the headers and the body together.
    deadline: Instant,
    /// The request has passed all checks.
    is_admitted: AtomicBool,
}

/// Returns when the worker stops and all requests are answered.
pub(super) async fn serve(server: &Arc<Server>, listener: TcpListener, context: &Context) {
    for outcome in Outcome::ALL {
        let mut report = context.status.lock();
        report.requests.entry(outcome.label()).or_default();
    }
    // Behind an Ingress, all clients have one address.
    let mut slots = Slots::new(server.max_connections, server.max_connections);
    let mut tasks = JoinSet::new();
    let mut closing = pin!(async {
        context.stop.cancelled().await;
        sleep(GRACE).await;
    });
    loop {
        let accepted = tokio::select! {
            () = &mut closing => break,
            Some(_) = tasks.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        let Ok((stream, peer)) = accepted.inspect_err(|error| {
            tracing::warn!("source {} lost a connection: {error}", context.status.name);
        }) else {
            // Without free file descriptors, this loop would spin.
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let connection = Connection {
            server: server.clone(),
            status: context.status.clone(),
            deadline: Instant::now() + server.read_timeout,
            is_admitted: AtomicBool::new(false),
        };
        tasks.spawn(connection.run(stream, slots.take(peer.ip().to_canonical())));
        // A burst waits in the kernel's queue, instead of displacing its own requests.
        tokio::task::yield_now().await;
    }
    drop(listener);
    while tasks.join_next().await.is_some() {}
}

impl Connection {
    async fn run(self, stream: TcpStream, slot: Slot) {
        let mut work = pin!(async {
            let Some(tls) = &self.server.tls else {
                return self.exchange(stream).await;
            };
            match timeout_at(self.deadline, tls.accept(stream)).await {
                Ok(Ok(stream)) => self.exchange(stream).await,
                Ok(Err(error)) => {
                    // A health check that only connects gives another error.
                    if error.kind() == ErrorKind::InvalidData {
                        self.server.refusals.add(HANDSHAKE, &self.status);
                    }
                    self.count(Outcome::Invalid);
                }
                Err(_) => self.count(Outcome::TooSlow),
            }
        });
        if slot.hold(work.as_mut()).await.is_some() {
            return;
        }
        // Finish an admitted request, or unauthenticated clients could make its sender repeat records.
        // The memory limit bounds the number of these requests.
        if self.is_admitted.load(Ordering::Relaxed) {
            work.await;
        } else {
            self.count(Outcome::Displaced);
        }
    }

    async fn exchange(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) {
        let has_request = AtomicBool::new(false);
        let service = service_fn(|request| {
            has_request.store(true, Ordering::Relaxed);
            async move { Ok::<_, Infallible>(self.answer(request).await) }
        });
        let result = http1::Builder::new()
            // An idle connection would hold a slot, and closing it would race with its next request.
            .keep_alive(false)
            .half_close(true)
            .max_buf_size(BUFFER_BYTES)
            .timer(TokioTimer::new())
            .header_read_timeout(self.deadline.saturating_duration_since(Instant::now()))
            .serve_connection(TokioIo::new(&mut stream), service)
            .await;
        match result {
            Err(error) if error.is_timeout() => self.count(Outcome::TooSlow),
            Err(_) if !has_request.load(Ordering::Relaxed) => self.count(Outcome::Invalid),
            _ => {}
        }
        // Closing with unread bytes resets the connection, and the client would lose the response.
        if !self.is_admitted.load(Ordering::Relaxed) {
            let mut nowhere = tokio::io::sink();
            let _ = timeout_at(self.deadline, tokio::io::copy(&mut stream, &mut nowhere)).await;
        }
    }

    async fn answer(&self, request: Request<Incoming>) -> Response<String> {
        let server = &self.server;
        let status = &self.status;
        let outcome = match server.checks.admit(request, self.deadline, status).await {
            Ok(Admitted::Record(record, memory)) => {
                self.is_admitted.store(true, Ordering::Relaxed);
                if server.queue.publish(record, memory).await {
                    Outcome::Published
                } else {
                    Outcome::Unavailable
                }
            }
            Ok(Admitted::Challenge(text)) => {
                self.count(Outcome::Challenge);
                return Outcome::Challenge.response().map(|_| text);
            }
            Err(outcome) => outcome,
        };
        self.count(outcome);
        server.refusals.note(outcome, status);
        outcome.response()
    }

    fn count(&self, outcome: Outcome) {
        let mut report = self.status.lock();
        *report.requests.entry(outcome.label()).or_default() += 1;
    }
}
