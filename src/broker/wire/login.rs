//! SCRAM-SHA-256 (RFC 5802, RFC 7677): mutual authentication without sending the password.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rivven_broker_client::Class;
use rivven_broker_client::scram::{ClientFirst, Key, salted_password};
use rivven_protocol::{Request, Response};
use tokio::time::Instant;

use super::connection::{Connection, unexpected};
use crate::broker::error::Error;
use crate::broker::text::one_line;

/// The delay before a rejected login is retried on the same container. The released source locks a
/// user out for this long after five failures.
const LOCKOUT: Duration = Duration::from_mins(5);
/// The same for the proxy, which locks nobody out and may learn the login at any moment.
const PROXY_RETRY: Duration = Duration::from_secs(2);

/// The operator's credentials for the brokers of a cluster. The password is never printed.
#[derive(Clone)]
pub struct Login(Arc<Inner>);

struct Inner {
    username: String,
    password: String,
    is_for_proxy: bool,
    /// Salt, rounds, and the key that was derived from the password with them.
    derived: Mutex<Option<(Vec<u8>, u32, Key)>>,
    /// The time and error of the last rejection, by container id.
    refusals: Mutex<HashMap<String, (Instant, Error)>>,
}

impl Login {
    /// A user and the password.
    pub fn new(username: impl Into<String>, password: impl Into<String>) -> Self {
        Self::of(username.into(), password.into(), false)
    }

    /// A login that the proxy checks.
    pub(crate) fn for_proxy(username: &str, password: String) -> Self {
        Self::of(username.to_owned(), password, true)
    }

    pub(crate) fn is_for_proxy(&self) -> bool {
        self.0.is_for_proxy
    }

    fn of(username: String, password: String, is_for_proxy: bool) -> Self {
        Self(Arc::new(Inner {
            username,
            password,
            is_for_proxy,
            derived: Mutex::default(),
            refusals: Mutex::default(),
        }))
    }

    /// User and password, for the Secret that they are kept in.
    pub(crate) fn parts(&self) -> (&str, &str) {
        (&self.0.username, &self.0.password)
    }

    /// The length of user and password together.
    pub(crate) fn bytes(&self) -> usize {
        self.0.username.len() + self.0.password.len()
    }

    /// Returns the error if this container rejected the login recently.
    pub(in crate::broker) fn refusal(&self, container_id: &str) -> Option<Error> {
        let pause = if self.is_for_proxy() {
            PROXY_RETRY
        } else {
            LOCKOUT
        };
        self.0
            .refusals
            .lock()
            .get(container_id)
            .filter(|(at, _)| at.elapsed() < pause)
            .map(|(_, refusal)| refusal.clone())
    }

    /// Logs in. No `Handshake` may follow: the broker rejects it (read in the source of 0.0.22).
    pub(in crate::broker) async fn log_in(
        &self,
        connection: &Connection,
        container_id: &str,
    ) -> Result<(), Error> {
        if let Some(refusal) = self.refusal(container_id) {
            return Err(refusal);
        }
        let outcome = self.prove(connection, container_id).await;
        match &outcome {
            Ok(()) => drop(self.0.refusals.lock().remove(container_id)),
            Err(error) if !error.breaks_session() => self.record(container_id, error.clone()),
            Err(_) => {}
        }
        outcome
    }

    async fn prove(&self, connection: &Connection, container_id: &str) -> Result<(), Error> {
        let first = ClientFirst::new(&self.0.username).map_err(Error::protocol)?;
        let message = first.message().into();
        let challenge = match connection
            .exchange(Request::ScramClientFirst { message })
            .await?
        {
            Response::ScramServerFirst { message } => first.challenge(&message).map_err(refused)?,
            other => return Err(unexpected("login", &other)),
        };
        let key = self
            .key(challenge.salt.clone(), challenge.rounds, connection)
            .await?;
        if !self.is_for_proxy() {
            // Record a failure first: the broker counts rejections, and its response may be lost.
            self.record(container_id, refused("it did not answer"));
        }
        let message = challenge.message(&key).into();
        match connection
            .exchange(Request::ScramClientFinal { message })
            .await?
        {
            Response::ScramServerFinal { message, .. } => {
                challenge.finish(&key, &message).map_err(refused)
            }
            other => Err(unexpected("login", &other)),
        }
    }

    /// Derives the key for this salt. One is cached, because a cluster's brokers share their users.
    async fn key(&self, salt: Vec<u8>, rounds: u32, connection: &Connection) -> Result<Key, Error> {
        let permit = connection.allowance.derive_key().await;
        if let Some((known_salt, known_rounds, key)) = &*self.0.derived.lock()
            && (known_salt, *known_rounds) == (&salt, rounds)
        {
            return Ok(*key);
        }
        let login = self.clone();
        // Off the async threads. The task holds the permit, because it outlives a cancelled caller.
        let derivation = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let key = salted_password(&login.0.password, &salt, rounds);
            *login.0.derived.lock() = Some((salt, rounds, key));
            key
        });
        derivation.await.map_err(Error::protocol)
    }

    fn record(&self, container_id: &str, refusal: Error) {
        let mut refusals = self.0.refusals.lock();
        refusals.retain(|_, (at, _)| at.elapsed() < LOCKOUT);
        refusals.insert(container_id.to_owned(), (Instant::now(), refusal));
    }
}

impl PartialEq for Login {
    fn eq(&self, other: &Self) -> bool {
        self.parts() == other.parts()
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login(…)")
    }
}

fn refused(why: impl fmt::Display) -> Error {
    let words = one_line(&format!("the broker rejects the login: {why}"));
    Error::Refused {
        class: Class::Unauthorized,
        words,
    }
}
