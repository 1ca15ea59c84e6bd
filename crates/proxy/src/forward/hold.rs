//! Serves one connection of an application over one [`Link`] after another.
//!
//! The proxy answers requests in order, so each answer belongs to the oldest unanswered request.

use std::collections::VecDeque;
use std::future::pending;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, bail, ensure};
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::net::tcp::WriteHalf;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{Instant, sleep_until, timeout};

use super::link::{AWAY_AFTER, Connector, Failure, LastHandshake, Link, TIMEOUT};
use super::requests::{self, Kept};
use super::socket::{self, Socket};
use crate::budget::Budget;
use crate::frames::{self, CHUNK, Frames};
use crate::holding::Notice;
use crate::inspect::Effect;
use crate::log;

const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The oldest comes first.
type Queue = VecDeque<Arc<Kept>>;

/// Why a connection has no link.
struct Outage {
    began: Instant,
    cause: Error,
    /// The proxy has ended the link because its password was removed.
    is_revoked: bool,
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
    handshake: &'a LastHandshake,
}

/// Returns when the application's connection must be closed. An error says why it cannot be held.
pub(super) async fn serve(
    application: &mut TcpStream,
    first_attempt: impl Future<Output = Result<Link, Failure>>,
    handshake: &LastHandshake,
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
            handshake,
        },
    };
    tokio::select! {
        biased;
        result = read => result,
        result = connection.run(first_attempt) => result,
    }
}

impl Connection<'_> {
    async fn run(
        &mut self,
        first_attempt: impl Future<Output = Result<Link, Failure>>,
    ) -> Result<()> {
        let Some(mut link) = self.first_link(first_attempt).await? else {
            return Ok(());
        };
        let volume = link.volume.clone();
        loop {
            let result = self.forward(link).await;
            if volume.is_none()
                || self.outgoing.is_bound
                || (result.is_err() && self.application_has_closed())
            {
                return Ok(());
            }
            let Some(next) = self.next_link(result?).await? else {
                return Ok(());
            };
            link = next;
            ensure!(
                link.volume == volume,
                "the broker may have another volume now, with other offsets: the application must connect again"
            );
        }
    }

    /// Returns `None` if the application has closed, or was told that the login is refused.
    async fn first_link(
        &mut self,
        attempt: impl Future<Output = Result<Link, Failure>>,
    ) -> Result<Option<Link>> {
        let (began, mut attempt) = (Instant::now(), pin!(attempt));
        let result = tokio::select! {
            biased;
            result = &mut attempt => result,
            _ = self.answer_handshakes() => attempt.await,
        };
        match result {
            Ok(link) => self.drop_if_abandoned(began, false).map(|()| Some(link)),
            Err(Failure::Unavailable(cause)) if self.connector.holds() => {
                self.next_link(Outage {
                    began,
                    cause,
                    is_revoked: false,
                })
                .await
            }
            // After a broken connection the client must retry, and not give up on its password.
            Err(Failure::Unavailable(error) | Failure::Misconfigured(error)) => Err(error),
            Err(Failure::Refused(error)) => {
                let message = format!("Authentication failed: {error:#}");
                log::limited(&message);
                let _ = timeout(TIMEOUT, self.refuse(message)).await;
                Ok(None)
            }
        }
    }

    /// Gives the reason twice, because the published clients ignore an error in their handshake.
    async fn refuse(&mut self, message: String) -> Result<()> {
        let refusal = frames::error(message);
        for _ in 0..2 {
            let Some(request) = self.outgoing.oldest().await else {
                break;
            };
            let answer = frames::encode(&refusal, frames::correlation(&request.bytes))?;
            self.answers.application.write_all(&answer).await?;
            self.outgoing.held.pop_front();
        }
        Ok(())
    }

    /// Waits for a request and then for the broker. Returns `None` if no request will come.
    ///
    /// Idle connections get no link, or they would use up the proxy's limit of active ones.
    async fn next_link(&mut self, outage: Outage) -> Result<Option<Link>> {
        let (connector, handshake) = (self.connector, self.answers.handshake);
        // Only a new login tells a rotation from a deleted user, whose idle connections must end too.
        let refused = async {
            if outage.is_revoked
                && let Err(Failure::Refused(error)) =
                    connector.connect(outage.began, handshake).await
            {
                return error;
            }
            pending().await
        };
        let arrived = tokio::select! {
            biased;
            arrived = self.answer_handshakes() => arrived,
            error = refused => return Err(error),
        };
        let since = match arrived {
            None => return Ok(None),
            // The broker has been available so far, so a long poll has used up none of its hold.
            Some(arrived) if outage.is_revoked => arrived.max(outage.began),
            Some(arrived) => arrived,
        };
        self.wait_for_broker(since, outage).await.map(Some)
    }

    /// Answers handshakes until a request needs the broker, and returns when that one arrived.
    ///
    /// A client that gives up closes its old connection only after the handshake of its new one. If that
    /// handshake waited, the broker would get both the abandoned write and its repetition.
    async fn answer_handshakes(&mut self) -> Option<Instant> {
        loop {
            let request = self.outgoing.oldest().await?;
            let Some(answer) = request.handshake_answer() else {
                return Some(request.arrived);
            };
            self.answers.application.write_all(&answer).await.ok()?;
            *self.answers.handshake.lock() = Some(request.bytes.clone());
            self.outgoing.held.pop_front();
        }
    }

    /// Uses a link until it ends, and holds its unanswered requests. Fails unless all may be sent again.
    async fn forward(&mut self, mut link: Link) -> Result<Outage> {
        let socket = Socket::new(link.stream, link.volume.is_some());
        let sent = Mutex::new(Queue::new());
        let write = async {
            // After a failed write, the last answers and the notice are still to be read.
            let _ = self.outgoing.send(&socket, &sent).await;
            pending().await
        };
        let ended = tokio::select! {
            // Reading comes first, so that no request is sent on a link that is known to have ended.
            biased;
            ended = self.answers.deliver(&socket, &sent, &mut link.answered) => ended,
            never = write => never,
        };
        let (notice, cause) = match ended.context("an answer was cut off")? {
            Ok(notice) if notice.revoked => (
                Some(notice),
                anyhow!("the user or its password was removed"),
            ),
            Ok(notice) => (Some(notice), anyhow!("the proxy ended the connection")),
            Err(error) => {
                let (is_silence, cause) = (socket::is_silence(&error), socket::explain(error));
                // The next attempt may succeed, and then nothing else would explain the pause.
                if is_silence {
                    log::limited(format_args!("{cause:#}"));
                }
                (None, cause)
            }
        };
        let mut unanswered = sent.into_inner();
        let may_have_run = notice
            .and_then(|it| it.ran.checked_sub(link.answered)?.try_into().ok())
            .unwrap_or(unanswered.len());
        ensure!(
            unanswered
                .iter()
                .take(may_have_run)
                .all(|it| it.effect != Effect::Change),
            "the broker did not answer a write that it may have stored: only the application can decide to send it again ({cause:#})"
        );
        unanswered.append(&mut self.outgoing.held);
        self.outgoing.held = unanswered;
        Ok(Outage {
            began: Instant::now(),
            cause,
            is_revoked: notice.is_some_and(|it| it.revoked),
        })
    }

    /// Tries to connect until the limit is reached. `since` is when the application began to wait.
    async fn wait_for_broker(&mut self, since: Instant, outage: Outage) -> Result<Link> {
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
                    cause.unwrap_or(outage.cause)
                );
            }
            let attempt = self.connector.connect(since, self.answers.handshake).await;
            self.drop_if_abandoned(outage.began, cause.is_some() || attempt.is_err())?;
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
            // The deadline may have cut this attempt short, and that would hide why the others failed.
            if cause.is_none() || Instant::now() < deadline {
                cause = Some(error);
            }
        }
    }

    /// Fails if the application has closed and its requests have waited for the broker, because it may have
    /// sent them again on another connection. Requests that have only waited for a login go on, because
    /// some producers close without waiting for an answer.
    fn drop_if_abandoned(&mut self, outage_began: Instant, an_attempt_failed: bool) -> Result<()> {
        self.outgoing.hold_arrived();
        let has_waited = self.outgoing.held.front().is_some_and(|oldest| {
            an_attempt_failed || oldest.arrived.max(outage_began).elapsed() >= AWAY_AFTER
        });
        ensure!(
            !(has_waited && self.application_has_closed()),
            "the application has stopped waiting for the broker, so its requests are dropped"
        );
        Ok(())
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
    /// Waits for a request, and returns the oldest, which stays held. Returns `None` if none will come.
    async fn oldest(&mut self) -> Option<&Arc<Kept>> {
        if self.held.is_empty() {
            self.held.extend(self.arriving.recv().await);
        }
        self.held.front()
    }

    fn hold_arrived(&mut self) {
        while let Ok(request) = self.arriving.try_recv() {
            self.held.push_back(request);
        }
    }

    async fn send(&mut self, mut link: &Socket, sent: &Mutex<Queue>) -> io::Result<()> {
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
                // Answers can no longer be matched with requests, so any amount may be unanswered.
                link.count_unanswered(|_| usize::MAX)?;
            } else {
                sent.lock().push_back(request.clone());
                link.count_unanswered(|bytes| bytes + request.bytes.len())?;
            }
            link.write_all(shortened.as_ref().unwrap_or(&request.bytes))
                .await?;
            link.flush().await?;
        }
    }
}

impl Answers<'_> {
    /// Runs until the link ends, with a notice or with the inner error. Fails if an answer is partly delivered.
    async fn deliver(
        &mut self,
        link: &Socket,
        sent: &Mutex<Queue>,
        answered: &mut u64,
    ) -> io::Result<io::Result<Notice>> {
        let mut frames = Frames::new(link, |_| {});
        loop {
            // A small answer is delivered whole or not at all, and a large one streams.
            let start = async {
                frames.next().await?;
                frames.fill(CHUNK).await.map(Notice::decode)
            };
            if let Some(ended) = start.await.transpose() {
                return Ok(ended);
            }
            *answered += 1;
            if let Some(request) = sent.lock().pop_front() {
                link.count_unanswered(|bytes| bytes - request.bytes.len())?;
                if request.effect == Effect::Handshake {
                    *self.handshake.lock() = Some(request.bytes.clone());
                }
            }
            while frames.remaining() > 0 {
                self.application.write_all(frames.fill(1).await?).await?;
                frames.discard();
            }
        }
    }
}
