//! Decodes requests in bounded memory.
//!
//! The broker gets the bytes that the client sent, so both must read them alike. Every value is
//! therefore read by postcard, as in the broker, and the fuzz test compares the results.

use anyhow::{Context, Result, ensure};
use postcard::de_flavors::{Flavor, Slice};
use rivven_protocol::{MAX_LIST_LEN, MAX_NAME_LEN, Request, WireFormat};
use serde::Deserialize;

use crate::frames::{HEADER, LENGTH};

/// So many bytes contain everything before the records of a valid frame.
pub(super) const HEAD: usize = 1024;
/// So many bytes contain everything after the records.
pub(super) const TAIL: usize = 32;
/// The bytes of numbers and lengths in a request without records. Each can cost a decoder some
/// fifty bytes, and the protocol library checks the length of a list only after building it.
const MAX_VALUES: usize = 256 * 1024;

// Requests are numbered by their position in `Request`.
const PUBLISH: u32 = 4;
const IDEMPOTENT_PUBLISH: u32 = 20;
const TRANSACTIONAL_PUBLISH: u32 = 23;
const PUBLISH_BATCH: u32 = 38;
const IDEMPOTENT_PUBLISH_BATCH: u32 = 39;
const REQUESTS: u32 = 40;

pub(super) enum Head {
    Publish(Publish),
    /// A request without records, for [`request`].
    Other,
    /// Another format, or a request of a later version.
    Unknown,
}

/// A request with records, which are skipped instead of decoded.
pub(super) struct Publish {
    pub(super) topic: String,
    has_producer: bool,
    /// The keys and values whose length is still to come.
    fields: usize,
    /// The bytes before the next length, or before the tail.
    skip: usize,
}

fn take<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> postcard::Result<T> {
    let (value, rest) = postcard::take_from_bytes(bytes)?;
    *bytes = rest;
    Ok(value)
}

fn take_name<'a>(bytes: &mut &'a [u8]) -> Result<&'a str> {
    let name = take::<&str>(bytes).ok();
    name.filter(|name| name.len() <= MAX_NAME_LEN)
        .with_context(|| format!("a name must be text of at most {MAX_NAME_LEN} bytes"))
}

/// Reads the first [`HEAD`] bytes of a frame.
pub(super) fn head(frame: &[u8]) -> Result<Head> {
    let rest = &mut frame.get(HEADER..).context("the frame is too short")?;
    if frame[LENGTH] != WireFormat::Postcard.as_byte() {
        return Ok(Head::Unknown);
    }
    let (is_batch, has_producer) = match take(rest)? {
        PUBLISH => (false, false),
        IDEMPOTENT_PUBLISH => (false, true),
        TRANSACTIONAL_PUBLISH => take_name(rest).map(|_transaction| (false, true))?,
        PUBLISH_BATCH => (true, false),
        IDEMPOTENT_PUBLISH_BATCH => (true, true),
        REQUESTS.. => return Ok(Head::Unknown),
        _ => return Ok(Head::Other),
    };
    let topic = take_name(rest)?.to_owned();
    let _partition: Option<u32> = take(rest)?;
    let records: usize = if is_batch { take(rest)? } else { 1 };
    ensure!(
        records <= MAX_LIST_LEN,
        "the batch has {records} records: send at most {MAX_LIST_LEN}"
    );
    Ok(Head::Publish(Publish {
        topic,
        has_producer,
        fields: 2 * records,
        skip: frame.len() - rest.len(),
    }))
}

impl Publish {
    /// Returns how many of `bytes` it has passed. The first call gets the start of the frame, and
    /// each later one continues there. The frame ends `remaining` bytes after the start of `bytes`.
    ///
    /// It never passes the frame's last byte, so the broker cannot act on what has been passed.
    pub(super) fn scan(&mut self, bytes: &[u8], remaining: usize) -> Result<usize> {
        let mut rest = bytes;
        loop {
            let left = remaining - (bytes.len() - rest.len());
            ensure!(self.skip < left, "the records are longer than the frame");
            let skipped = self.skip.min(rest.len());
            rest = &rest[skipped..];
            self.skip -= skipped;
            if self.skip > 0 || self.fields == 0 {
                break;
            }
            let is_key = self.fields.is_multiple_of(2);
            let length = if is_key {
                take(&mut rest).map(Option::unwrap_or_default)
            } else {
                take(&mut rest)
            };
            self.skip = match length {
                Err(postcard::Error::DeserializeUnexpectedEnd) if bytes.len() < remaining => break,
                length => length?,
            };
            self.fields -= 1;
        }
        Ok(bytes.len() - rest.len())
    }

    pub(super) fn is_at_tail(&self) -> bool {
        self.fields == 0 && self.skip == 0
    }

    /// Reads what follows the records. Returns the producer id, and the number of bytes read.
    pub(super) fn tail(&self, bytes: &[u8]) -> Result<(Option<u64>, usize)> {
        let mut rest = bytes;
        let producer = self
            .has_producer
            .then(|| take::<(u64, u16, i32)>(&mut rest));
        let id = producer.transpose()?.map(|(id, _epoch, _sequence)| id);
        let _leader_epoch: Option<u64> = take(&mut rest)?;
        Ok((id, bytes.len() - rest.len()))
    }
}

/// Decodes a whole frame without records. Also returns the number of bytes read.
pub(super) fn request(frame: &[u8]) -> Result<(Request, usize)> {
    let mut decoder = postcard::Deserializer::from_flavor(Counted {
        bytes: Slice::new(frame.get(HEADER..).unwrap_or_default()),
        values: 0,
    });
    let request = Request::deserialize(&mut decoder);
    let (unread, values) = decoder.finalize()?;
    ensure!(
        values <= MAX_VALUES,
        "the lists in the request are too long: split it"
    );
    let request = request?;
    request.validate()?;
    Ok((request, frame.len() - unread))
}

/// Input that ends after [`MAX_VALUES`].
struct Counted<'a> {
    bytes: Slice<'a>,
    values: usize,
}

impl<'a> Flavor<'a> for Counted<'a> {
    type Remainder = (usize, usize);
    type Source = &'a [u8];

    fn pop(&mut self) -> postcard::Result<u8> {
        self.values += 1;
        if self.values > MAX_VALUES {
            return Err(postcard::Error::DeserializeUnexpectedEnd);
        }
        self.bytes.pop()
    }

    fn size_hint(&self) -> Option<usize> {
        self.bytes.size_hint()
    }

    fn try_take_n(&mut self, length: usize) -> postcard::Result<&'a [u8]> {
        self.bytes.try_take_n(length)
    }

    fn finalize(self) -> postcard::Result<Self::Remainder> {
        Ok((self.bytes.finalize()?.len(), self.values))
    }
}
