//! Takes a request with records through the workarounds, from its last byte to its answer.
//!
//! Faults: the broker stores a record that is too large for any answer, and ignores
//! `max.message.bytes`. Its compaction keeps an aborted value and deletes the committed one. The proxy
//! refuses these records.

use anyhow::Result;
use rivven_contract::canary;
use rivven_protocol::{MAX_MESSAGE_SIZE, Response};
use sha2::{Digest, Sha256};

use super::idempotence::Position;
use super::requests::Workarounds;
use crate::frames::error;
use crate::log::printable;

/// An answer adds its header, and the record's offset, partition, lengths and time.
const MAX_READABLE_BYTES: usize = MAX_MESSAGE_SIZE - 40;
/// More than the broker adds to a record in a segment or in its log, besides the topic's name.
const RECORD_OVERHEAD: u64 = 64;
/// A write can begin a new block in each file, or a new segment.
const WRITE_OVERHEAD: u64 = 16 << 10;

/// What is known about a request whose records have streamed through.
pub(crate) struct Records {
    pub(crate) topic: String,
    pub(crate) partition: Option<u32>,
    /// The number of records, if the request is a batch.
    pub(crate) batch: Option<u32>,
    /// The bytes of key and value of the largest record.
    pub(crate) largest: usize,
    /// The same for all records.
    pub(crate) content_bytes: usize,
    /// The size of the whole request.
    pub(crate) bytes: usize,
    pub(crate) transaction: Option<String>,
    pub(crate) sequence: Option<Sequence>,
}

#[derive(Clone, Copy)]
pub(crate) struct Sequence {
    pub(crate) producer: u64,
    pub(crate) epoch: u16,
    pub(crate) number: i32,
    /// The SHA-256 of the encoded keys and values.
    pub(crate) content: [u8; 32],
}

impl Workarounds {
    /// `store` completes the request at the broker, as one without a producer, and returns the answer.
    pub(crate) async fn write(
        &self,
        records: &Records,
        store: impl Future<Output = Result<Response>>,
    ) -> Result<Response> {
        let too_large = self.check_size(records).await?;
        let (topic, transactions) = (records.topic.as_str(), &self.transactions);
        let store = self.reads.unsynced.track(topic, records.partition, store);
        let store = std::pin::pin!(self.protect_disk(records, store));
        let Some(sequence) = records.sequence else {
            return match too_large {
                Some(refusal) => Ok(refusal),
                None => transactions.write_outside(topic, store).await,
            };
        };
        let mut producer = match self.admit(sequence.producer, sequence.epoch).await {
            Ok(producer) => producer,
            Err(refusal) => return Ok(refusal),
        };
        let is_inside = transactions.includes(sequence.producer, records.transaction.as_deref());
        let request = records.fingerprint(sequence);
        let is_part = matches!(is_inside, Ok(true));
        let answer = match (is_inside, producer.find(request)) {
            _ if let Some(refusal) = too_large => refusal,
            (Err(refusal), _) => refusal,
            (_, Some(position)) => return Ok(records.receipt(sequence, position, true)),
            (Ok(false), _) => transactions.write_outside(topic, store).await?,
            (Ok(true), _) if records.batch.is_some() => error(
                "INVALID_TXN_STATE: a batch cannot be aborted, because the broker does not report its offsets: send single records in a transaction",
            ),
            (Ok(true), _) if self.settings.of(topic).await?.is_compacted => error(format!(
                "INVALID_TXN_STATE: topic {} is compacted, and the broker would replace a committed value by an aborted one: publish to it outside of transactions",
                printable(topic)
            )),
            (Ok(true), _) => {
                transactions
                    .write(sequence.producer, topic, sequence.content, store)
                    .await?
            }
        };
        if is_part {
            let record = records.fingerprint_for_retries(sequence);
            let is_stored = matches!(answer, Response::Published { .. });
            transactions
                .account(sequence.producer, record, is_stored)
                .await;
        }
        let (Response::Published { offset, partition }
        | Response::PublishedBatch {
            base_offset: offset,
            partition,
            ..
        }) = answer
        else {
            return Ok(answer);
        };
        producer.remember(request, (partition, offset));
        Ok(records.receipt(sequence, (partition, offset), false))
    }

    pub(crate) fn has_open_transactions(&self) -> bool {
        self.transactions.has_open()
    }

    /// Keeps a transaction from committing without records that were refused before [`Self::write`].
    pub(crate) async fn note_refusal(&self, records: &Records, sequence: Sequence) {
        let (transactions, name) = (&self.transactions, records.transaction.as_deref());
        let is_part = || matches!(transactions.includes(sequence.producer, name), Ok(true));
        if is_part()
            && let Ok(producer) = self.admit(sequence.producer, sequence.epoch).await
            && producer.find(records.fingerprint(sequence)).is_none()
        {
            let record = records.fingerprint_for_retries(sequence);
            transactions.account(sequence.producer, record, false).await;
        }
    }

    /// The same for records of an unknown producer. `client` is the user, or without a login the address.
    pub(crate) fn note_malformed(&self, client: &str) {
        self.transactions.account_malformed(client);
    }

    /// Runs `store`, unless the disk is full or a write has failed.
    async fn protect_disk(
        &self,
        records: &Records,
        store: impl Future<Output = Result<Response>>,
    ) -> Result<Response> {
        let Some(disk) = &self.disk else {
            return store.await;
        };
        let admitted = disk.reserve.admit(records.disk_bytes()).await;
        let write = async {
            match &admitted {
                Err(refusal) if !records.is_canary() => Ok(refusal.clone()),
                _ => store.await,
            }
        };
        disk.io_error.guard(&records.topic, write).await
    }

    async fn check_size(&self, records: &Records) -> Result<Option<Response>> {
        let Records { topic, largest, .. } = records;
        let problem = if *largest > MAX_READABLE_BYTES {
            format!("the broker can send only {MAX_READABLE_BYTES} to a consumer: split it")
        } else if self.options.enforce_max_message_bytes
            && let Some(limit) = self.settings.of(topic).await?.max_message_bytes
            && *largest > limit
        {
            format!(
                "topic {topic} allows {limit}: split it, or raise config.maxMessageBytes of the RivvenTopic"
            )
        } else {
            return Ok(None);
        };
        Ok(Some(error(format!(
            "RECORD_TOO_LARGE: a record has {largest} bytes, but {problem}"
        ))))
    }
}

impl Records {
    /// The most space that they take. The broker writes each record to its log and to a segment.
    fn disk_bytes(&self) -> u64 {
        let count = u64::from(self.batch.unwrap_or(1));
        let headers = count * (RECORD_OVERHEAD + self.topic.len() as u64);
        2 * (self.bytes as u64 + headers) + WRITE_OVERHEAD
    }

    /// The operator's test record may use the reserve, because it tells a full disk from a broken one.
    fn is_canary(&self) -> bool {
        canary::is_reserved(&self.topic) && self.batch.is_none() && self.largest <= 1
    }

    fn fingerprint(&self, sequence: Sequence) -> u128 {
        let hash = Sha256::new_with_prefix(sequence.content)
            .chain_update(sequence.number.to_be_bytes())
            .chain_update(self.partition.map_or(-1, i64::from).to_be_bytes())
            .chain_update(&self.topic)
            .finalize();
        u128::from_be_bytes(std::array::from_fn(|index| hash[index]))
    }

    /// The published clients send a record again with a new number.
    fn fingerprint_for_retries(&self, sequence: Sequence) -> u128 {
        self.fingerprint(Sequence {
            number: 0,
            ..sequence
        })
    }

    /// The answer of the kind that the client's request has.
    fn receipt(
        &self,
        sequence: Sequence,
        (partition, offset): Position,
        duplicate: bool,
    ) -> Response {
        match (self.batch, &self.transaction) {
            (Some(record_count), _) => Response::IdempotentPublishedBatch {
                base_offset: offset,
                partition,
                record_count,
                duplicate,
            },
            (None, Some(_)) => Response::TransactionalPublished {
                offset,
                partition,
                sequence: sequence.number,
            },
            (None, None) => Response::IdempotentPublished {
                offset,
                partition,
                duplicate,
            },
        }
    }
}
