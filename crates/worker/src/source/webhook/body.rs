//! Reads and decompresses bodies, within the limits of their size and of the source's memory.

use std::io::Read;
use std::sync::Arc;

use anyhow::{Result, ensure};
use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::outcome::{Limit, Outcome};
use super::signature::Claim;
use crate::source::publisher::MAX_RECORD_BYTES;

/// The memory limit for all request bodies of a source that the broker has not yet stored.
const MEMORY_BYTES: usize = 32 << 20;
/// The memory charged per request in addition to its body. It limits the number of small requests.
const OVERHEAD_BYTES: usize = 32 << 10;
/// The largest body whose signature is checked although it is refused. GitHub sends none that is larger.
const MAX_SKIPPED_BYTES: u64 = 25 << 20;

/// A body that is arriving, and the signature that it must have.
pub(super) struct Arriving<'a> {
    incoming: Incoming,
    pub(super) claim: Option<Claim<'a>>,
    received: u64,
}

impl<'a> Arriving<'a> {
    pub(super) const fn new(incoming: Incoming, claim: Option<Claim<'a>>) -> Self {
        Self {
            incoming,
            claim,
            received: 0,
        }
    }

    /// Returns the next part, after hashing it.
    async fn next(&mut self) -> Result<Option<Bytes>, Outcome> {
        while let Some(frame) = self.incoming.frame().await {
            if let Ok(part) = frame.map_err(|_| Outcome::Invalid)?.into_data() {
                self.received += part.len() as u64;
                if let Some(claim) = &mut self.claim {
                    claim.hash(&part);
                }
                return Ok(Some(part));
            }
        }
        Ok(None)
    }

    /// Reads the rest of an oversized body without keeping it, and returns whether it has a valid signature.
    pub(super) async fn is_signed(&mut self) -> bool {
        while self.claim.is_some()
            && self
                .received
                .saturating_add(self.incoming.size_hint().lower())
                <= MAX_SKIPPED_BYTES
        {
            match self.next().await {
                Ok(Some(_)) => {}
                Ok(None) => return self.claim.as_ref().is_some_and(|it| it.check().is_ok()),
                Err(_) => break,
            }
        }
        false
    }
}

pub(super) struct Bodies {
    max_bytes: usize,
    memory: Arc<Semaphore>,
}

pub(super) struct Body {
    pub(super) bytes: Vec<u8>,
    pub(super) memory: OwnedSemaphorePermit,
}

impl Bodies {
    pub(super) fn new(max_bytes: usize) -> Result<Self> {
        ensure!(
            (1..=MAX_RECORD_BYTES).contains(&max_bytes),
            "max_body_bytes is out of range: set 1 to {MAX_RECORD_BYTES}"
        );
        let memory = Arc::new(Semaphore::new(MEMORY_BYTES));
        Ok(Self { max_bytes, memory })
    }

    /// Takes memory as the bytes arrive, so that a client cannot reserve it by announcing a length.
    pub(super) async fn read(&self, arriving: &mut Arriving<'_>) -> Result<Body, Outcome> {
        let most = match arriving.incoming.size_hint().exact() {
            None => self.max_bytes,
            Some(length) => usize::try_from(length).unwrap_or(usize::MAX),
        };
        if most > self.max_bytes {
            return Err(too_large(most));
        }
        let mut body = self.hold(Vec::new())?;
        while let Some(part) = arriving.next().await? {
            self.append(&mut body, &part, most)?;
        }
        Ok(body)
    }

    pub(super) fn gunzip(&self, compressed: &[u8]) -> Result<Body, Outcome> {
        let mut decoder = MultiGzDecoder::new(compressed);
        let mut buffer = [0; 8 << 10];
        let mut body = self.hold(Vec::new())?;
        loop {
            match decoder.read(&mut buffer).map_err(|_| Outcome::NotGzip)? {
                0 => return Ok(body),
                length => self.append(&mut body, &buffer[..length], self.max_bytes)?,
            }
        }
    }

    /// Charges the memory of a record's value.
    pub(super) fn hold(&self, mut bytes: Vec<u8>) -> Result<Body, Outcome> {
        if bytes.len() > MAX_RECORD_BYTES {
            return Err(Outcome::TooLarge(Limit::Wrapped));
        }
        bytes.shrink_to_fit();
        let memory = self.reserve(OVERHEAD_BYTES + bytes.len())?;
        Ok(Body { bytes, memory })
    }

    fn append(&self, body: &mut Body, data: &[u8], most: usize) -> Result<(), Outcome> {
        let Body { bytes, memory } = body;
        let length = bytes.len() + data.len();
        if length > most {
            return Err(too_large(length));
        }
        if length > bytes.capacity() {
            let capacity = (2 * length).min(most);
            memory.merge(self.reserve(capacity - bytes.capacity())?);
            bytes.reserve_exact(capacity - bytes.len());
        }
        bytes.extend_from_slice(data);
        Ok(())
    }

    /// Reserves memory without waiting, because requests that each hold a part could deadlock.
    fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Outcome> {
        let bytes = u32::try_from(bytes).map_err(|_| too_large(bytes))?;
        let permit = self.memory.clone().try_acquire_many_owned(bytes);
        permit.map_err(|_| Outcome::Overloaded)
    }
}

/// The outcome for a body that exceeds `max_body_bytes`, and has at least `length` bytes.
const fn too_large(length: usize) -> Outcome {
    Outcome::TooLarge(if length > MAX_RECORD_BYTES {
        Limit::Record
    } else {
        Limit::Setting
    })
}
