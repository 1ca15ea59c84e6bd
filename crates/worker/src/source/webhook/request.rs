//! Turns a request into a record, unless it fails a check or exceeds a limit.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::header::HeaderName;
use hyper::{Method, Request};
use rivven_protocol::BatchRecord;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::auth::Auth;
use super::config::{Config, header_name};
use super::outcome::Outcome;
use crate::source::publisher::MAX_RECORD_BYTES;

/// The memory limit for all request bodies of a source that the broker has not yet stored.
const MEMORY_BYTES: usize = 32 << 20;
/// The memory charged per request in addition to its body. It limits the number of small requests.
const OVERHEAD_BYTES: usize = 32 << 10;

pub(super) struct Checks {
    auth: Auth,
    key_header: Option<HeaderName>,
    max_body_bytes: usize,
    memory: Arc<Semaphore>,
    /// The time between requests at the configured rate. `None` if there is no rate limit.
    interval: Option<Duration>,
    /// The time until which requests have used up the rate.
    used_until: Mutex<Instant>,
}

impl Checks {
    pub(super) fn new(config: &Config) -> Result<Self> {
        ensure!(
            (1..=MAX_RECORD_BYTES).contains(&config.max_body_bytes),
            "max_body_bytes is out of range: set 1 to {MAX_RECORD_BYTES}"
        );
        let key_header = config.key_header.as_deref();
        let key_header = key_header.map(|name| header_name("key_header", name));
        Ok(Self {
            auth: Auth::new(config)?,
            key_header: key_header.transpose()?,
            max_body_bytes: config.max_body_bytes,
            memory: Arc::new(Semaphore::new(MEMORY_BYTES)),
            interval: Duration::from_secs(1).checked_div(config.requests_per_second),
            used_until: Mutex::new(Instant::now()),
        })
    }

    /// Returns the record, and its share of the memory.
    pub(super) async fn record(
        &self,
        request: Request<Incoming>,
        deadline: Instant,
    ) -> Result<(BatchRecord, OwnedSemaphorePermit), Outcome> {
        let (head, body) = request.into_parts();
        if !matches!(head.method, Method::POST | Method::PUT) {
            return Err(Outcome::WrongMethod);
        }
        if !self.auth.admits(&head.headers) {
            return Err(Outcome::Unauthorized);
        }
        let read = timeout_at(deadline, self.read(body)).await;
        let (value, memory) = read.map_err(|_| Outcome::TooSlow)??;
        if !self.auth.admits_body(&head.headers, &value) {
            return Err(Outcome::Unauthorized);
        }
        let key = self.key_header.as_ref().map(|name| {
            let key = head.headers.get(name).filter(|key| !key.is_empty());
            key.map(|key| Bytes::copy_from_slice(key.as_bytes()))
                .ok_or(Outcome::Invalid)
        });
        let key = key.transpose()?;
        // Readers take a record without a value for a deletion.
        if value.is_empty() {
            return Err(Outcome::Invalid);
        }
        // Checked last, so that unauthenticated clients cannot use up the rate limit.
        if !self.is_within_rate() {
            return Err(Outcome::RateLimited);
        }
        let value = value.into();
        Ok((BatchRecord { key, value }, memory))
    }

    /// Takes memory as the bytes arrive, so that a client cannot reserve it by announcing a length.
    async fn read(&self, mut body: Incoming) -> Result<(Vec<u8>, OwnedSemaphorePermit), Outcome> {
        let announced = body.size_hint().exact();
        let most = match announced.map(usize::try_from) {
            None => self.max_body_bytes,
            Some(Ok(length)) if length <= self.max_body_bytes => length,
            Some(_) => return Err(Outcome::TooLarge),
        };
        let (mut bytes, mut memory) = (Vec::new(), self.reserve(OVERHEAD_BYTES)?);
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame.map_err(|_| Outcome::Invalid)?.into_data() else {
                continue;
            };
            let length = bytes.len() + data.len();
            if length > most {
                return Err(Outcome::TooLarge);
            }
            if length > bytes.capacity() {
                let capacity = (2 * length).min(most);
                memory.merge(self.reserve(capacity - bytes.capacity())?);
                bytes.reserve_exact(capacity - bytes.len());
            }
            bytes.extend_from_slice(&data);
        }
        Ok((bytes, memory))
    }

    /// Reserves memory without waiting, because requests that each hold a part could deadlock.
    fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Outcome> {
        let bytes = u32::try_from(bytes).map_err(|_| Outcome::TooLarge)?;
        let permit = self.memory.clone().try_acquire_many_owned(bytes);
        permit.map_err(|_| Outcome::Overloaded)
    }

    /// Applies the rate limit, and allows a burst of one second's requests.
    fn is_within_rate(&self) -> bool {
        let Some(interval) = self.interval else {
            return true;
        };
        let used_until = self.used_until.lock();
        let mut used_until = used_until.unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let next = now.max(*used_until) + interval;
        let is_within = next <= now + Duration::from_secs(1);
        if is_within {
            *used_until = next;
        }
        is_within
    }
}
