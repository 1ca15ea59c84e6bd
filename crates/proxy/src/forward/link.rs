//! Opens the forwarder's connections to the broker's pod: TLS, the login and the announcement.

use std::io::{self, ErrorKind};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, bail, ensure};
use parking_lot::Mutex;
use rivven_broker_client::net::{self, Stream};
use rivven_broker_client::scram::{self, ClientFirst};
use rivven_broker_client::wire;
use rivven_protocol::{Request, Response};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout, timeout_at};

use super::socket;
use crate::frames::says_logins_are_off;
use crate::holding::{Offer, announcement};
use crate::target::{Login, Target};

/// For one attempt to connect and log in.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);
/// The broker counts as away if it takes longer to reach it.
pub(super) const AWAY_AFTER: Duration = Duration::from_secs(1);
const MAX_ANSWER_BYTES: u32 = 4096;

/// An application's last handshake that was answered. The forwarder can answer one during an attempt.
pub(super) type LastHandshake = Mutex<Option<Vec<u8>>>;

pub(super) struct Connector {
    target: Target,
    /// How long an application waits for an unavailable broker.
    pub(super) hold: Duration,
    /// What the latest attempt of any connection has shown.
    is_away: AtomicBool,
}

/// A connection that is ready for the application's requests.
pub(super) struct Link {
    pub(super) stream: Stream,
    /// `None`: the other side cannot tell which volume it serves, or has no workarounds.
    pub(super) volume: Option<String>,
    /// The number of answers so far, to compare with the proxy's notice.
    pub(super) answered: u64,
}

pub(super) enum Failure {
    Unavailable(Error),
    /// A file is unreadable, or does not fit the broker's TLS.
    Misconfigured(Error),
    /// The login was refused.
    Refused(Error),
}

impl Failure {
    /// Tells a failure of the network from an error of the `other` kind.
    fn of(error: Error, other: fn(Error) -> Self) -> Self {
        match error.downcast_ref().map(io::Error::kind) {
            // This is how rustls reports a refused certificate, or an answer in plaintext.
            Some(ErrorKind::InvalidData | ErrorKind::InvalidInput) => Self::Misconfigured(error),
            Some(_) => Self::Unavailable(error),
            None => other(error),
        }
    }
}

impl Connector {
    pub(super) fn new(target: Target, hold: Duration) -> Self {
        Self {
            target,
            hold,
            is_away: AtomicBool::new(false),
        }
    }

    pub(super) fn holds(&self) -> bool {
        !self.hold.is_zero()
    }

    /// Waits for the first attempt of a connection, unless its requests must be held meanwhile.
    pub(super) async fn unless_away<T>(&self, attempt: impl Future<Output = T>) -> Option<T> {
        if !self.holds() {
            Some(attempt.await)
        } else if self.is_away.load(Ordering::Relaxed) {
            // If the broker returned during a wait, it would get the write that this client has given up.
            None
        } else {
            timeout(AWAY_AFTER, attempt).await.ok()
        }
    }

    /// Makes one attempt, and repeats the application's `handshake`. `since` is when the application began to wait.
    pub(super) async fn connect(
        &self,
        since: Instant,
        handshake: &LastHandshake,
    ) -> Result<Link, Failure> {
        let address = self.target.address().map_err(Failure::Misconfigured)?;
        let mut deadline = Instant::now() + TIMEOUT;
        if self.holds() {
            deadline = deadline.min(since + self.hold);
        }
        // Boxed, so that an open connection does not keep the memory of its handshake.
        let mut attempt = pin!(timeout_at(
            deadline,
            Box::pin(self.open(&address, handshake))
        ));
        let result = if let Ok(result) = timeout(AWAY_AFTER, &mut attempt).await {
            result
        } else {
            self.is_away.store(true, Ordering::Relaxed);
            attempt.await
        };
        let result = result.unwrap_or_else(|_| {
            Err(Failure::Unavailable(anyhow!(
                "{address} did not answer in time"
            )))
        });
        match result {
            Ok(_) | Err(Failure::Refused(_)) => self.is_away.store(false, Ordering::Relaxed),
            Err(Failure::Unavailable(_)) => self.is_away.store(true, Ordering::Relaxed),
            Err(Failure::Misconfigured(_)) => {}
        }
        result
    }

    async fn open(&self, address: &str, handshake: &LastHandshake) -> Result<Link, Failure> {
        let tls = self.target.tls().map_err(Failure::Misconfigured)?;
        let name = self
            .target
            .server_name(address)
            .map_err(Failure::Misconfigured)?;
        let login = self.target.login().map_err(Failure::Misconfigured)?;
        let cannot_connect = |error: Error| {
            Failure::of(
                error.context(format!("cannot connect to {address}")),
                Failure::Misconfigured,
            )
        };
        let tcp = net::connect_to_service(address)
            .await
            .map_err(cannot_connect)?;
        if self.holds() {
            socket::detect_silence(&tcp).map_err(|error| cannot_connect(error.into()))?;
        }
        let stream = match tls {
            Some(config) => net::start_tls(tcp, config, &name)
                .await
                .map_err(cannot_connect)?,
            None => Stream::Left(tcp),
        };
        let mut link = Link {
            stream,
            volume: None,
            answered: 0,
        };
        if let Some(login) = login {
            let context = format!(
                "the forwarder cannot log in to {address} as {}",
                login.username
            );
            let logged_in = link.log_in(login).await.context(context);
            logged_in.map_err(|error| Failure::of(error, Failure::Refused))?;
        }
        if self.holds() {
            let answer = link.ask(&announcement()).await.map_err(cannot_connect)?;
            link.volume = Offer::of(&answer)
                .filter(|it| it.workarounds)
                .map(|it| it.volume);
        }
        if link.volume.is_none() {
            socket::tolerate_silence(&link.stream).map_err(|error| cannot_connect(error.into()))?;
        }
        let handshake = handshake.lock().clone();
        if let Some(handshake) = handshake {
            link.exchange(&handshake).await.map_err(cannot_connect)?;
        }
        Ok(link)
    }
}

impl Link {
    async fn log_in(&mut self, login: Login) -> Result<()> {
        let first = ClientFirst::new(&login.username)?;
        let message = first.message().into();
        let answer = self.ask(&Request::ScramClientFirst { message }).await?;
        if login.is_optional && says_logins_are_off(&answer) {
            return Ok(());
        }
        let challenge = first.challenge(&scram_message(answer)?)?;
        let (salt, rounds) = (challenge.salt.clone(), challenge.rounds);
        let hash = move || scram::salted_password(&login.password, &salt, rounds);
        let salted = tokio::task::spawn_blocking(hash).await?;
        let message = challenge.message(&salted).into();
        let answer = self.ask(&Request::ScramClientFinal { message }).await?;
        challenge.finish(&salted, &scram_message(answer)?)
    }

    async fn ask(&mut self, request: &Request) -> Result<Response> {
        self.exchange(&wire::frame(request, 0)?).await
    }

    async fn exchange(&mut self, frame: &[u8]) -> Result<Response> {
        let length = async {
            self.stream.write_all(frame).await?;
            self.stream.flush().await?;
            self.stream.read_u32().await
        };
        let length = length.await.map_err(|error| self.explain(error))?;
        ensure!(
            length <= MAX_ANSWER_BYTES,
            "it announced {length} bytes: check the port and the TLS settings"
        );
        let mut body = vec![0; length as usize];
        self.stream.read_exact(&mut body).await?;
        self.answered += 1;
        match wire::decode(&body)?.0 {
            // The broker closes the connection next, and has not refused the login.
            Response::Error { message } if message.starts_with("RATE_LIMIT") => {
                Err(io::Error::other(message).into())
            }
            answer => Ok(answer),
        }
    }

    /// The proxy gives no reason when it closes a new connection, so this names the possible ones.
    fn explain(&self, error: io::Error) -> Error {
        if socket::is_silence(&error) || error.kind() == ErrorKind::InvalidData {
            return socket::explain(error);
        }
        let tls = if self.answered == 0 {
            ", or have wrong TLS settings"
        } else {
            ""
        };
        Error::new(error).context(format!(
            "it closed the connection: if the broker runs, this pod may have reached the cluster's config.maxConnectionsPerIp{tls}; the proxy's log has the cause"
        ))
    }
}

fn scram_message(answer: Response) -> Result<Vec<u8>> {
    match answer {
        Response::ScramServerFirst { message } | Response::ScramServerFinal { message, .. } => {
            Ok(message.into())
        }
        Response::Error { message } => Err(anyhow!(message)),
        _ => bail!(rivven_broker_client::UNEXPECTED),
    }
}
