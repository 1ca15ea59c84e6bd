//! Turns a request into a record, unless it fails a check or exceeds a limit.

use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONTENT_ENCODING, HeaderName};
use hyper::{HeaderMap, Method, Request};
use parking_lot::Mutex;
use rivven_protocol::BatchRecord;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};

use super::auth::Auth;
use super::body::{Arriving, Bodies, Body};
use super::challenge::Challenges;
use super::config::{Config, header_name};
use super::envelope::Envelope;
use super::outcome::Outcome;
use super::refused_bodies::RefusedBodies;
use crate::status::Status;

pub(super) enum Admitted {
    /// A record, and its share of the memory.
    Record(BatchRecord, OwnedSemaphorePermit),
    /// The text that the sender wants back.
    Challenge(String),
}

pub(super) struct Checks {
    auth: Auth,
    pub(super) challenges: Challenges,
    key_header: Option<HeaderName>,
    bodies: Bodies,
    pub(super) refused_bodies: RefusedBodies,
    decompress: Option<bool>,
    envelope: Option<Envelope>,
    /// The time between requests at the configured rate. `None` if there is no rate limit.
    interval: Option<Duration>,
    /// The time until which requests have used up the rate.
    used_until: Mutex<Instant>,
}

impl Checks {
    pub(super) fn new(config: &Config) -> Result<Self> {
        let key_header = config.key_header.as_deref();
        let key_header = key_header.map(|name| header_name("key_header", name));
        Ok(Self {
            auth: Auth::new(config)?,
            challenges: Challenges::new(config)?,
            key_header: key_header.transpose()?,
            bodies: Bodies::new(config.max_body_bytes)?,
            refused_bodies: RefusedBodies::default(),
            decompress: config.decompress,
            envelope: Envelope::new(config)?,
            interval: Duration::from_secs(1).checked_div(config.requests_per_second),
            used_until: Mutex::new(Instant::now()),
        })
    }

    pub(super) async fn admit(
        &self,
        request: Request<Incoming>,
        deadline: Instant,
        status: &Status,
    ) -> Result<Admitted, Outcome> {
        let (head, body) = request.into_parts();
        match (head.method, self.challenges.in_query(head.uri.query())) {
            (Method::POST | Method::PUT, _) => {}
            (Method::GET, Some(challenge)) => return challenge.map(Admitted::Challenge),
            // A 200 for a body would tell its sender that it was published.
            (Method::GET | Method::HEAD, _) if head.uri.path() == "/" && body.is_end_stream() => {
                return Err(Outcome::Probe);
            }
            _ => return Err(Outcome::WrongMethod),
        }
        let claim = self.auth.admit(&head.headers)?;
        let has_login = self.auth.needs_token() || claim.is_some();
        let body = self
            .read(Arriving::new(body, claim), deadline, status)
            .await?;
        if let Some(challenge) = self.challenges.in_body(&body.bytes) {
            return Ok(Admitted::Challenge(challenge));
        }
        let key = self.key_header.as_ref().map(|name| {
            let key = head.headers.get(name).filter(|key| !key.is_empty());
            key.map(|key| Bytes::copy_from_slice(key.as_bytes()))
                .ok_or(Outcome::Invalid)
        });
        let key = key.transpose()?;
        // After the login, so that strangers cannot use up the rate, and before the work of decompressing.
        if !self.is_within_rate() {
            return Err(Outcome::RateLimited);
        }
        let value = self.value(head.headers, body);
        if has_login && let Err(outcome) = value {
            self.refused_bodies.note(outcome, status);
        }
        let Body { bytes, memory } = value?;
        let value = bytes.into();
        Ok(Admitted::Record(BatchRecord { key, value }, memory))
    }

    /// Reads a body, and checks its signature.
    async fn read(
        &self,
        mut arriving: Arriving<'_>,
        deadline: Instant,
        status: &Status,
    ) -> Result<Body, Outcome> {
        let read = timeout_at(deadline, self.bodies.read(&mut arriving)).await;
        let read = read.map_err(|_| Outcome::TooSlow)?;
        if let Err(outcome @ Outcome::TooLarge(_)) = read
            && (self.auth.needs_token()
                || timeout_at(deadline, arriving.is_signed()).await == Ok(true))
        {
            self.refused_bodies.note(outcome, status);
        }
        let body = read?;
        arriving.claim.map_or(Ok(()), |claim| claim.check())?;
        Ok(body)
    }

    fn value(&self, mut headers: HeaderMap, mut body: Body) -> Result<Body, Outcome> {
        let encoding = headers.get(CONTENT_ENCODING);
        let encoding = encoding.map(|it| it.as_bytes().to_ascii_lowercase());
        match (encoding.as_deref(), self.decompress) {
            (Some(b"gzip" | b"x-gzip"), None | Some(true)) => {
                body = self.bodies.gunzip(&body.bytes)?;
                headers.remove(CONTENT_ENCODING);
            }
            (None | Some(b"" | b"identity"), _) | (_, None | Some(false)) => {}
            (_, Some(true)) => return Err(Outcome::NotGzip),
        }
        let Some(envelope) = &self.envelope else {
            // Readers take a record without a value for a deletion.
            if body.bytes.is_empty() {
                return Err(Outcome::Invalid);
            }
            return Ok(body);
        };
        let wrapped = envelope.wrap(&headers, &body.bytes);
        self.bodies.hold(wrapped.map_err(|_| Outcome::Invalid)?)
    }

    /// Applies the rate limit, and allows a burst of one second's requests.
    fn is_within_rate(&self) -> bool {
        let Some(interval) = self.interval else {
            return true;
        };
        let mut used_until = self.used_until.lock();
        let now = Instant::now();
        let next = now.max(*used_until) + interval;
        let is_within = next <= now + Duration::from_secs(1);
        if is_within {
            *used_until = next;
        }
        is_within
    }
}
