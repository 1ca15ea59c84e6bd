//! Decodes requests in bounded memory.
//!
//! The broker gets the bytes that the client sent, so both must read them alike. Every value is
//! therefore read by postcard, as in the broker, and the fuzz test compares the results.

use anyhow::{Context, Result, ensure};
use postcard::de_flavors::{Flavor, Slice};
use rivven_broker_client::access::Direction;
use rivven_protocol::{MAX_LIST_LEN, MAX_NAME_LEN, Request, WireFormat};
use serde::Deserialize;
use sha2::{Digest, Sha256};

use crate::frames::{HEADER, LENGTH};
use crate::workarounds::{Records, Sequence};

/// So many bytes contain everything before the records of a valid frame.
pub(super) const HEAD: usize = 1024;
/// So many bytes contain everything after the records.
pub(super) const TAIL: usize = 32;
/// The bytes of numbers and lengths in a request without records. Each can cost a decoder some
/// fifty bytes, and the protocol library checks the length of a list only after building it.
const MAX_VALUES: usize = 256 * 1024;
/// The size of a string or list, which one length in a frame can stand for.
const BYTES_PER_VALUE: usize = 24;

// Requests are numbered by their position in `Request`.
const PUBLISH: u32 = 4;
const CONSUME: u32 = 5;
const IDEMPOTENT_PUBLISH: u32 = 20;
const TRANSACTIONAL_PUBLISH: u32 = 23;
const PUBLISH_BATCH: u32 = 38;
const IDEMPOTENT_PUBLISH_BATCH: u32 = 39;
const REQUESTS: u32 = 40;

pub(super) enum Head {
    Publish(Box<Publish>),
    /// A request without records, for [`request`].
    Other,
    /// Another format, or a request of a later version.
    Unknown,
}

/// A request with records, which are skipped instead of decoded.
pub(super) struct Publish {
    /// Complete after [`Self::tail`].
    pub(super) records: Records,
    /// Of the records that were passed, if the request has a producer.
    content: Option<Sha256>,
    /// Where the topic is in the frame.
    topic_at: usize,
    /// The bytes before the records that are still to be passed.
    head: usize,
    key_bytes: usize,
    is_made_plain: bool,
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

/// Whether the frame is a request with records and a producer id, even if it is malformed.
pub(super) fn has_producer(frame: &[u8]) -> bool {
    matches!(
        kind(frame),
        Some(IDEMPOTENT_PUBLISH | TRANSACTIONAL_PUBLISH | IDEMPOTENT_PUBLISH_BATCH)
    )
}

/// Returns `None` for a request that neither publishes nor fetches records.
pub(super) fn direction(frame: &[u8]) -> Option<Direction> {
    match kind(frame)? {
        CONSUME => Some(Direction::Consume),
        PUBLISH | PUBLISH_BATCH => Some(Direction::Produce),
        _ => has_producer(frame).then_some(Direction::Produce),
    }
}

fn kind(frame: &[u8]) -> Option<u32> {
    let kind = take(&mut frame.get(HEADER..)?).ok();
    kind.filter(|_| frame[LENGTH] == WireFormat::Postcard.as_byte())
}

/// Reads the first [`HEAD`] bytes of a frame.
pub(super) fn head(frame: &[u8]) -> Result<Head> {
    let rest = &mut frame.get(HEADER..).context("the frame is too short")?;
    if frame[LENGTH] != WireFormat::Postcard.as_byte() {
        return Ok(Head::Unknown);
    }
    let mut transaction = None;
    let (is_batch, has_producer) = match take(rest)? {
        PUBLISH => (false, false),
        IDEMPOTENT_PUBLISH => (false, true),
        TRANSACTIONAL_PUBLISH => {
            transaction = Some(take_name(rest)?.to_owned());
            (false, true)
        }
        PUBLISH_BATCH => (true, false),
        IDEMPOTENT_PUBLISH_BATCH => (true, true),
        REQUESTS.. => return Ok(Head::Unknown),
        _ => return Ok(Head::Other),
    };
    let topic_at = frame.len() - rest.len();
    let topic = take_name(rest)?.to_owned();
    let partition = take(rest)?;
    let records: usize = if is_batch { take(rest)? } else { 1 };
    ensure!(
        records <= MAX_LIST_LEN,
        "the batch has {records} records: send at most {MAX_LIST_LEN}"
    );
    Ok(Head::Publish(Box::new(Publish {
        records: Records {
            topic,
            partition,
            batch: is_batch.then_some(records.try_into()?),
            largest: 0,
            content_bytes: 0,
            bytes: 0,
            transaction,
            sequence: None,
        },
        content: has_producer.then(Sha256::new),
        topic_at,
        head: frame.len() - rest.len(),
        key_bytes: 0,
        is_made_plain: false,
        fields: 2 * records,
        skip: frame.len() - rest.len(),
    })))
}

impl Publish {
    /// Turns the start of a frame of `size` bytes into that of a request without a producer, which
    /// begins at the returned position. [`Self::tail`] then does the same for the end.
    pub(super) fn make_head_plain(&mut self, frame: &mut [u8], size: usize) -> Result<usize> {
        let dropped = self.topic_at - (HEADER + 1);
        frame.copy_within(..HEADER, dropped);
        let frame = &mut frame[dropped..];
        frame[..LENGTH].copy_from_slice(&u32::try_from(size - dropped - LENGTH)?.to_be_bytes());
        frame[HEADER] = self
            .records
            .batch
            .map_or(PUBLISH, |_| PUBLISH_BATCH)
            .try_into()?;
        self.skip -= dropped;
        self.head -= dropped;
        self.is_made_plain = true;
        Ok(dropped)
    }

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
            if is_key {
                self.key_bytes = self.skip;
            } else {
                let size = self.skip.saturating_add(self.key_bytes);
                self.records.largest = self.records.largest.max(size);
                self.records.content_bytes = self.records.content_bytes.saturating_add(size);
            }
        }
        let passed = bytes.len() - rest.len();
        let of_head = self.head.min(passed);
        self.head -= of_head;
        if let Some(content) = &mut self.content {
            content.update(&bytes[of_head..passed]);
        }
        Ok(passed)
    }

    pub(super) fn is_at_tail(&self) -> bool {
        self.fields == 0 && self.skip == 0
    }

    /// Reads what follows the records, and returns its length.
    pub(super) fn tail(&mut self, bytes: &mut [u8]) -> Result<usize> {
        let mut rest = &*bytes;
        if let Some(content) = self.content.take() {
            let ((producer, epoch, number), content) =
                (take(&mut rest)?, content.finalize().into());
            self.records.sequence = Some(Sequence {
                producer,
                epoch,
                number,
                content,
            });
        }
        let of_producer = bytes.len() - rest.len();
        let _leader_epoch: Option<u64> = take(&mut rest)?;
        let length = bytes.len() - rest.len();
        if self.is_made_plain {
            // The frame's length is sent already, and the broker ignores bytes after a request.
            bytes[..length].rotate_left(of_producer);
        }
        Ok(length)
    }
}

pub(super) struct Decoded {
    pub(super) request: Request,
    /// The bytes that were read.
    pub(super) length: usize,
    /// About the bytes that the request takes now.
    pub(super) memory: usize,
}

/// Decodes a whole frame without records.
pub(super) fn request(frame: &[u8]) -> Result<Decoded> {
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
    let length = frame.len() - unread;
    Ok(Decoded {
        request,
        length,
        memory: length + values * BYTES_PER_VALUE,
    })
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
