//! Who is on a connection.

use std::future::pending;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, bail};
use parking_lot::Mutex;
use rivven_broker_client::scram::Verifier;
use rivven_protocol::{Request, Response};

use super::caller::{Caller, NO_POLICY};
use super::gate::Gate;
use super::passwords::{self, Exchange};
use crate::frames::error;
use crate::{log, random};

const WRONG: &str = "wrong user or password";
/// Clients require both. The login belongs to the connection, and no client would renew it.
const SESSION_ID: &str = "connection";
const EXPIRES_IN_SECONDS: u64 = 10 * 365 * 24 * 3600;
/// How long a connection outlasts its password while it is owed an answer.
const LAST_ANSWER: Duration = Duration::from_secs(5);

pub(crate) struct Identity<'a> {
    gate: Option<&'a Gate>,
    address: IpAddr,
    tls: bool,
    /// The login that the client's certificate stands for.
    certificate: Option<Arc<str>>,
    /// The user, and the password with which it has logged in.
    login: Mutex<Option<(Arc<str>, Verifier)>>,
    exchange: Mutex<Option<Exchange>>,
    is_owed_answer: AtomicBool,
}

enum Step<'a> {
    Plain(Option<(&'a str, &'a str)>),
    ScramFirst(&'a [u8]),
    ScramFinal(&'a [u8]),
}

impl<'a> Identity<'a> {
    pub(crate) fn new(
        gate: Option<&'a Gate>,
        address: IpAddr,
        tls: bool,
        certificate: Option<String>,
    ) -> Self {
        Self {
            gate,
            address,
            tls,
            certificate: certificate.map(Arc::from),
            login: Mutex::default(),
            exchange: Mutex::default(),
            is_owed_answer: AtomicBool::new(false),
        }
    }

    /// Whether the proxy checks logins.
    pub(crate) fn is_checked(&self) -> bool {
        self.gate.is_some()
    }

    pub(crate) fn caller(&self) -> Caller<'a> {
        let rules = self.gate.map(|gate| (gate, gate.in_force()));
        let name = match (&*self.login.lock(), &rules) {
            (Some((user, _)), _) => Some(user.clone()),
            (None, Some((_, in_force))) if in_force.policy.certificates => self.certificate.clone(),
            (None, _) => None,
        };
        Caller {
            rules,
            name,
            address: self.address,
        }
    }

    /// Notes whether a change is running or an answer is partly sent. A forwarder can repeat neither, so
    /// closing then would break the application's connection, and its producer would store records twice.
    pub(crate) fn set_owed_answer(&self, is_owed: bool) {
        self.is_owed_answer.store(is_owed, Ordering::Relaxed);
    }

    /// Fails when the password of this connection leaves the policy, and otherwise never returns.
    ///
    /// It leaves time for an answer that is owed. So the session must call [`Self::check_login`] after each.
    pub(crate) async fn watch_revocation(&self) -> Result<()> {
        if let Some(gate) = self.gate {
            let mut policies = gate.policies.clone();
            // It may have changed since the login.
            policies.mark_changed();
            while policies.changed().await.is_ok() {
                let login = self.check_login();
                if login.is_err() && self.is_owed_answer.load(Ordering::Relaxed) {
                    tokio::time::sleep(LAST_ANSWER).await;
                }
                login?;
            }
        }
        pending().await
    }

    /// Fails if the password of this connection has left the policy.
    pub(crate) fn check_login(&self) -> Result<()> {
        if let Some(gate) = self.gate
            && let Some((user, password)) = &*self.login.lock()
            && !passwords::of(&gate.in_force(), user).contains(password)
        {
            bail!("user {user} or its password was removed");
        }
        Ok(())
    }

    /// Answers a request that is a step of a login. Without logins, the broker answers those too.
    #[allow(deprecated, reason = "clients still send `Authenticate`")]
    pub(crate) async fn log_in(&self, request: &Request) -> Result<Option<Response>> {
        let Some(gate) = self.gate else {
            return Ok(None);
        };
        let step = match request {
            Request::Authenticate {
                username, password, ..
            } => Step::Plain(Some((username, password))),
            Request::SaslAuthenticate {
                mechanism,
                auth_bytes,
            } => Step::Plain(passwords::parse_plain(auth_bytes).filter(|_| mechanism == "PLAIN")),
            Request::ScramClientFirst { message } => Step::ScramFirst(message),
            Request::ScramClientFinal { message } => Step::ScramFinal(message),
            _ => return Ok(None),
        };
        if self.login.lock().is_some() {
            return Ok(Some(failed("this connection has already logged in")));
        }
        if gate.in_force().status.policy.is_none() {
            return Ok(Some(error(NO_POLICY)));
        }
        if !matches!(step, Step::ScramFirst(_))
            && let Some(delay) = gate.failures.delay(self.address)
        {
            tokio::time::sleep(delay).await;
        }
        Ok(Some(match step {
            Step::Plain(_) if !self.tls => failed("PLAIN needs TLS: use SCRAM-SHA-256"),
            Step::Plain(None) => failed("expected a message of SASL PLAIN"),
            Step::Plain(Some((user, password))) => self.plain(gate, user, password).await?,
            Step::ScramFirst(message) => self.scram_first(gate, message)?,
            Step::ScramFinal(message) => self.scram_final(gate, message),
        }))
    }

    async fn plain(&self, gate: &Gate, user: &str, password: &str) -> Result<Response> {
        let salted = passwords::salted(&gate.in_force(), user, password).await?;
        // Read again, because the password may have been removed during the hashing.
        let in_force = gate.in_force();
        let mut valid = passwords::of(&in_force, user).iter();
        let Some(password) = valid.find(|password| password.matches(&salted)) else {
            self.reject(gate, user);
            return Ok(failed(WRONG));
        };
        self.accept(gate, user, password.clone());
        Ok(Response::Authenticated {
            session_id: SESSION_ID.to_owned(),
            expires_in: EXPIRES_IN_SECONDS,
        })
    }

    fn scram_first(&self, gate: &Gate, message: &[u8]) -> Result<Response> {
        let Some(exchange) = Exchange::start(&gate.in_force(), message, random::bytes()?) else {
            return Ok(failed("expected SCRAM-SHA-256 without channel binding"));
        };
        let message = exchange.challenge.clone().into();
        *self.exchange.lock() = Some(exchange);
        Ok(Response::ScramServerFirst { message })
    }

    fn scram_final(&self, gate: &Gate, message: &[u8]) -> Response {
        let Some(exchange) = self.exchange.lock().take() else {
            return failed("send ScramClientFirst first");
        };
        let Some((password, message)) = exchange.finish(&gate.in_force(), message) else {
            self.reject(gate, &exchange.user);
            return Response::ScramServerFinal {
                message: format!("e={WRONG}").into(),
                session_id: None,
                expires_in: None,
            };
        };
        self.accept(gate, &exchange.user, password);
        Response::ScramServerFinal {
            message: message.into(),
            session_id: Some(SESSION_ID.to_owned()),
            expires_in: Some(EXPIRES_IN_SECONDS),
        }
    }

    fn accept(&self, gate: &Gate, user: &str, password: Verifier) {
        tracing::info!(user, address = %self.address, "logged in");
        gate.metrics.logins.inc();
        *self.login.lock() = Some((user.into(), password));
    }

    fn reject(&self, gate: &Gate, user: &str) {
        gate.failures.add(self.address);
        gate.metrics.failed_logins.inc();
        // An unknown name may be a password in the wrong field.
        let is_known = gate.in_force().policy.users.contains_key(user);
        gate.refusals
            .record_failed_login(is_known.then(|| user.into()), self.address);
        let user = if is_known { user } else { "an unknown user" };
        log::limited(format_args!(
            "a login of {user} from {} failed",
            self.address
        ));
    }
}

fn failed(reason: &str) -> Response {
    error(format!("Authentication failed: {reason}"))
}
