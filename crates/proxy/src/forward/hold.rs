//! Serves one connection of an application over one [`Link`] after another.
//!
//! The proxy answers requests in order, so each answer belongs to the oldest unanswered request.

use std::collections::VecDeque;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::net::tcp::WriteHalf;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{Instant, sleep_until};

use super::link::{Connector, Failure, Link};
use super::requests::{self, Kept};
use crate::budget::Budget;
use crate::frames::{CHUNK, Frames};
use crate::holding::Notice;
use crate::inspect::Effect;
use crate::log;

const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The oldest comes first.
type Queue = VecDeque<Arc<Kept>>;

pub(super) enum Start {
    Connected(Link),
    WaitingSince(Instant),
}

struct Connection<'a> {
    connector: &'a Connector,
    outgoing: Outgoing,
    answers: Answers<'a>,
}

/// The requests that are still to be sent.
struct Outgoing {
    /// Those that have waited for a link. They are older than all in `arriving`.
    held: Queue,
    arriving: UnboundedReceiver<Arc<Kept>>,
    /// A request with [`Effect::BindsConnection`] was sent.
    is_bound: bool,
}

struct Answers<'a> {
    application: WriteHalf<'a>,
    /// The application's last handshake that was answered.
    handshake: Option<Vec<u8>>,
}

/// Returns when the application's connection must be closed. An error says why it cannot be held.
pub(super) async fn serve(
    application: &mut TcpStream,
    start: Start,
    connector: &Connector,
    budget: &Budget,
) -> Result<()> {
    let (reader, application) = application.split();
    let (sender, arriving) = unbounded_channel();
    let read = async {
        match requests::read(reader, budget, sender).await {
            // An application that has closed only its side still gets its answers.
            Err(error) if error.is::<io::Error>() => pending().await,
            result => result,
        }
    };
    let mut connection = Connection {
        connector,
        outgoing: Outgoing {
            held: Queue::new(),
            arriving,
            is_bound: false,
        },
        answers: Answers {
            application,
            handshake: None,
        },
    };
    tokio::select! {
        biased;
        result = read => result,
        result = connection.run(start) => result,
    }
}

impl Connection<'_> {
    async fn run(&mut self, start: Start) -> Result<()> {
        let mut link = match start {
            Start::Connected(link) => link,
            Start::WaitingSince(accepted) => self.wait_for_broker(accepted).await?,
        };
        let volume = link.volume.clone();
        loop {
            let result = self.forward(link).await;
            if volume.is_none() || self.outgoing.is_bound || self.application_has_closed() {
                return Ok(());
            }
            result?;
            // Idle connections do not connect again, or they would use up the proxy's limit of active ones.
            let Some(since) = self.outgoing.oldest().await else {
                return Ok(());
            };
            link = self.wait_for_broker(since).await?;
            ensure!(
                link.volume == volume,
                "the broker may have another volume now, with other offsets: the application must connect again"
            );
        }
    }

    /// Uses a link until it ends, and holds its unanswered requests. Fails unless all may be sent again.
    async fn forward(&mut self, mut link: Link) -> Result<()> {
        let (from_proxy, to_proxy) = tokio::io::split(link.stream);
        let sent = Mutex::new(Queue::new());
        let write = async {
            // After a failed write, the last answers and the notice are still to be read.
            let _ = self.outgoing.send(to_proxy, &sent).await;
            pending().await
        };
        let notice = tokio::select! {
            // Reading comes first, so that no request is sent on a link that is known to have ended.
            biased;
            ended = self.answers.deliver(from_proxy, &sent, &mut link.answered) => ended,
            never = write => never,
        };
        let notice = notice.context("an answer was cut off")?;
        ensure!(
            notice.is_none_or(|it| !it.revoked),
            "its user or password was removed: the application must connect again"
        );
        let mut unanswered = sent.into_inner();
        let may_have_run = notice
            .and_then(|it| it.ran.checked_sub(link.answered)?.try_into().ok())
            .unwrap_or(unanswered.len());
        ensure!(
            unanswered
                .iter()
                .take(may_have_run)
                .all(|it| it.effect != Effect::Change),
            "the broker did not answer a write that it may have stored: only the application can decide to send it again"
        );
        unanswered.append(&mut self.outgoing.held);
        self.outgoing.held = unanswered;
        Ok(())
    }

    /// Tries to connect until the limit is reached. `since` is when the application began to wait.
    async fn wait_for_broker(&mut self, since: Instant) -> Result<Link> {
        let deadline = since + self.connector.hold;
        let mut cause = None;
        loop {
            // The first attempt waits too, because a held request that breaks every link would cause a busy loop.
            let pause = (since.elapsed() / 25).clamp(MIN_PAUSE, MAX_PAUSE);
            sleep_until(deadline.min(Instant::now() + pause)).await;
            if Instant::now() >= deadline {
                bail!(
                    "the broker was unavailable for longer than --hold-seconds={}: {:#}",
                    self.connector.hold.as_secs(),
                    cause.unwrap_or_else(|| anyhow!("it closed the connection"))
                );
            }
            let attempt = self
                .connector
                .connect(since, self.answers.handshake.as_deref())
                .await;
            self.outgoing.hold_arrived();
            // An application that has closed may have sent the held requests again on another connection.
            ensure!(
                !self.application_has_closed(),
                "the application has stopped waiting for the broker, so its requests are dropped"
            );
            let error = match attempt {
                Ok(link) => return Ok(link),
                Err(Failure::Refused(error)) => return Err(error),
                // The restart may have turned TLS on or off, and the kubelet updates the files later.
                Err(Failure::Unavailable(error) | Failure::Misconfigured(error)) => error,
            };
            if self
                .outgoing
                .held
                .iter()
                .any(|it| it.effect == Effect::BindsConnection)
            {
                return Err(error);
            }
            if cause.is_none() {
                log::limited(format_args!("holding a connection: {error:#}"));
            }
            cause = Some(error);
        }
    }

    /// Also asks the socket, because nothing reads from it while the budget is used up.
    fn application_has_closed(&self) -> bool {
        let socket = self
            .answers
            .application
            .ready(Interest::READABLE)
            .now_or_never();
        self.outgoing.arriving.is_closed() || matches!(socket, Some(Ok(it)) if it.is_read_closed())
    }
}

impl Outgoing {
    /// Waits for a request, and returns when the oldest arrived. Returns `None` if none will come.
    async fn oldest(&mut self) -> Option<Instant> {
        if self.held.is_empty() {
            self.held.extend(self.arriving.recv().await);
        }
        self.held.front().map(|it| it.arrived)
    }

    fn hold_arrived(&mut self) {
        while let Ok(request) = self.arriving.try_recv() {
            self.held.push_back(request);
        }
    }

    async fn send(
        &mut self,
        mut link: impl AsyncWrite + Unpin,
        sent: &Mutex<Queue>,
    ) -> io::Result<()> {
        loop {
            let (shortened, request) = if let Some(request) = self.held.pop_front() {
                (request.shortened(), request)
            } else if let Some(request) = self.arriving.recv().await {
                (None, request)
            } else {
                return link.shutdown().await;
            };
            // The request is recorded first, because its write can be cancelled, or be answered before it ends.
            if request.effect == Effect::BindsConnection {
                self.is_bound = true;
            } else {
                sent.lock().push_back(request.clone());
            }
            link.write_all(shortened.as_ref().unwrap_or(&request.bytes))
                .await?;
            link.flush().await?;
        }
    }
}

impl Answers<'_> {
    /// Runs until the link ends, with or without a notice. Fails if an answer is partly delivered.
    async fn deliver(
        &mut self,
        link: impl AsyncRead + Unpin,
        sent: &Mutex<Queue>,
        answered: &mut u64,
    ) -> io::Result<Option<Notice>> {
        let mut frames = Frames::new(link, |_| {});
        // A small answer is delivered whole or not at all, and a large one streams.
        while frames.next().await.is_ok() && frames.fill(CHUNK).await.is_ok() {
            if let Some(notice) = Notice::decode(frames.buffered()) {
                return Ok(Some(notice));
            }
            *answered += 1;
            if let Some(request) = sent.lock().pop_front()
                && request.effect == Effect::Handshake
            {
                self.handshake = Some(request.bytes.clone());
            }
            while frames.remaining() > 0 {
                self.application.write_all(frames.fill(1).await?).await?;
                frames.discard();
            }
        }
        Ok(None)
    }
}
