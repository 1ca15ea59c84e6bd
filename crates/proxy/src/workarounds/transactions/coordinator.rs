//! Serves the requests of transactions. The caller holds the lock of their producer.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use rivven_broker_client::{Class, Partition};
use rivven_protocol::{Request, Response};
use tokio::sync::{Mutex, watch};

use super::filter::{self, Filtered};
use super::in_flight::{InFlight, end_of_grace};
use super::journal::{Failure, Journal};
use super::ledger::{Event, Sent, Step, Terms, now};
use super::pruning;
use crate::frames::error;
use crate::log;
use crate::upstream::Upstream;
use crate::workarounds::idempotence::Producers;

const MAX_OPEN: usize = 256;
const MAX_OPEN_PER_CLIENT: usize = 64;
/// Ranges of consecutive uncommitted records, of 32 bytes each.
const MAX_RANGES: usize = 100_000;
const MAX_RANGES_PER_TOPIC: usize = 25_000;
/// For the consumer offsets of one transaction.
const MAX_OFFSET_BYTES: usize = 128 << 10;
const DEFAULT_TIMEOUT: Duration = Duration::from_mins(1);
/// An open transaction holds back readers and backups.
const MAX_TIMEOUT: Duration = Duration::from_mins(15);

const INTERRUPTED: &str = "INVALID_TXN_STATE: the transaction was aborted by its timeout, a restart or a failed write: begin it again";
const NOT_FOUND: &str = "INVALID_TXN_ID: the producer has no open transaction of this name: it has ended, or was never begun";

pub(crate) struct Transactions {
    journal: Journal,
    in_flight: InFlight,
    /// Keeps concurrent requests from passing a limit together.
    beginning: Mutex<()>,
    was_begun: AtomicBool,
}

impl Transactions {
    pub(crate) fn load(folder: &Path) -> Result<Self> {
        let journal = Journal::load(folder, end_of_grace())?;
        let in_flight = InFlight::default();
        if journal.ledger().may_hide_records_of(now()) {
            in_flight.pause(None);
        }
        Ok(Self {
            journal,
            in_flight,
            beginning: Mutex::default(),
            was_begun: false.into(),
        })
    }

    pub(crate) fn are_used(&self) -> bool {
        self.was_begun.load(Ordering::Relaxed) || self.journal.ledger().size(None) > 0
    }

    pub(crate) async fn answer(
        &self,
        producer: u64,
        request: Request,
        client: String,
        broker: &mut Upstream,
    ) -> Result<Response> {
        let answer = match request {
            Request::BeginTransaction {
                txn_id, timeout_ms, ..
            } => {
                let timeout = timeout_ms.map_or(DEFAULT_TIMEOUT, Duration::from_millis);
                let terms = Terms {
                    name: txn_id.clone(),
                    client,
                    deadline: Instant::now() + timeout.min(MAX_TIMEOUT),
                    offsets: BTreeMap::new(),
                };
                let begun = self.begin(producer, terms).await;
                begun.map(|()| Response::TransactionStarted { txn_id })
            }
            // Every record of the producer counts, because a client cannot know a key's partition.
            Request::AddPartitionsToTxn {
                txn_id, partitions, ..
            } => self
                .with_terms(producer, &txn_id, |_| partitions.len())
                .map(|partition_count| Response::PartitionsAddedToTxn {
                    txn_id,
                    partition_count,
                }),
            Request::AddOffsetsToTxn {
                txn_id,
                group_id,
                offsets,
                ..
            } => self
                .with_terms(producer, &txn_id, |terms| {
                    add_offsets(terms, &group_id, offsets)
                })
                .flatten()
                .map(|()| Response::OffsetsAddedToTxn { txn_id }),
            Request::CommitTransaction { txn_id, .. } => {
                return self.commit(producer, txn_id, broker).await;
            }
            Request::AbortTransaction { txn_id, .. } => {
                let found = self.with_terms(producer, &txn_id, |_| ());
                if found.is_err() && !self.journal.ledger().interrupted.contains(&producer) {
                    return Ok(error(NOT_FOUND));
                }
                self.abort(producer).await;
                Ok(Response::TransactionAborted { txn_id })
            }
            _ => bail!("the request is not about a transaction"),
        };
        Ok(answer.unwrap_or_else(|refusal| refusal))
    }

    async fn step(&self, producer: u64, step: Step) -> Result<(), Response> {
        let added = self.journal.add(Event::Step(producer, step)).await;
        added.map_err(|failure| match failure {
            Failure::NotOpen => error(INTERRUPTED),
            Failure::NotSaved(cause) => error(format!(
                "TRANSACTION_ERROR: the proxy cannot save the transaction ({cause}): make room on the broker's volume, and begin it again"
            )),
        })
    }

    fn with_terms<T>(
        &self,
        producer: u64,
        name: &str,
        work: impl FnOnce(&mut Terms) -> T,
    ) -> Result<T, Response> {
        let ledger = &mut *self.journal.ledger();
        match ledger
            .open
            .get_mut(&producer)
            .and_then(|it| it.terms.as_mut())
        {
            Some(terms) if terms.name == name => Ok(work(terms)),
            None if ledger.interrupted.contains(&producer) => Err(error(INTERRUPTED)),
            _ => Err(error(NOT_FOUND)),
        }
    }

    async fn begin(&self, producer: u64, terms: Terms) -> Result<(), Response> {
        if self.with_terms(producer, &terms.name, |_| ()).is_ok() {
            return Ok(());
        }
        let _beginning = self.beginning.lock().await;
        {
            let open = &self.journal.ledger().open;
            if open.contains_key(&producer) {
                return Err(error(
                    "CONCURRENT_TRANSACTIONS: the producer has an open transaction: commit or abort it first",
                ));
            }
            let all = open.values().filter_map(|it| it.terms.as_ref());
            let own = all.filter(|it| it.client == terms.client).count();
            if own >= MAX_OPEN_PER_CLIENT || open.len() >= MAX_OPEN {
                return Err(error(format!(
                    "TRANSACTION_ERROR: TooManyTransactions: {} has {own} of {MAX_OPEN_PER_CLIENT} open, and all clients {} of {MAX_OPEN}: end some, or wait for their timeout",
                    terms.client,
                    open.len()
                )));
            }
        }
        self.was_begun.store(true, Ordering::Relaxed);
        self.step(producer, Step::Begin { terms: Some(terms) })
            .await
    }

    /// The offsets follow the records, so that a crash between them repeats input and skips none.
    async fn commit(
        &self,
        producer: u64,
        txn_id: String,
        broker: &mut Upstream,
    ) -> Result<Response> {
        let committed = async {
            let offsets =
                self.with_terms(producer, &txn_id, |it| std::mem::take(&mut it.offsets))?;
            self.step(producer, Step::Commit).await.map(|()| offsets)
        };
        let offsets = match committed.await {
            Ok(offsets) => offsets,
            Err(refusal) => return Ok(refusal),
        };
        let mut answer = Response::TransactionCommitted { txn_id };
        for ((consumer_group, topic, partition), offset) in offsets {
            let request = Request::CommitOffset {
                consumer_group,
                topic,
                partition,
                offset,
            };
            if let Response::Error { message } = broker.insist(&request).await? {
                answer = error(format!(
                    "COMMIT_FAILED: the records are committed, but a consumer offset is not ({message}): correct it, and commit it by itself"
                ));
            }
        }
        Ok(answer)
    }

    /// Aborts the producer's transaction, if it has one.
    pub(crate) async fn abort(&self, producer: u64) {
        if !matches!(self.includes(producer, None), Ok(false)) {
            let _ = self.step(producer, Step::Abort).await;
        }
    }

    pub(in crate::workarounds) async fn expire(&self, producers: &Producers) {
        let open: Vec<_> = self.journal.ledger().open.keys().copied().collect();
        let overdue = |producer| {
            let ledger = self.journal.ledger();
            let terms = ledger.open.get(&producer)?.terms.as_ref()?;
            (terms.deadline < Instant::now()).then(|| terms.client.clone())
        };
        for producer in open.into_iter().filter(|it| overdue(*it).is_some()) {
            let _locked = producers.lock(producer).await;
            // It may have begun another transaction during the wait.
            if let Some(client) = overdue(producer) {
                log::limited(format_args!(
                    "aborted a transaction of {client} after its timeout"
                ));
                let _ = self.step(producer, Step::Interrupt { until: now() }).await;
            }
        }
    }

    /// Whether a record of the producer belongs to a transaction. The Python client names none.
    pub(crate) fn includes(&self, producer: u64, name: Option<&str>) -> Result<bool, Response> {
        if let Some(name) = name {
            return self.with_terms(producer, name, |_| true);
        }
        let ledger = self.journal.ledger();
        if ledger.interrupted.contains(&producer) {
            return Err(error(INTERRUPTED));
        }
        Ok(ledger.open.contains_key(&producer))
    }

    pub(crate) async fn write_outside(
        &self,
        topic: &str,
        store: impl Future<Output = Result<Response>>,
    ) -> Result<Response> {
        self.in_flight.guard(topic, store).await
    }

    pub(crate) async fn write(
        &self,
        producer: u64,
        topic: &str,
        content: [u8; 32],
        store: impl Future<Output = Result<Response>>,
    ) -> Result<Response> {
        let [own, all] = [Some(topic), None].map(|of| self.journal.ledger().size(of));
        if own >= MAX_RANGES_PER_TOPIC || all >= MAX_RANGES {
            return Ok(error(format!(
                "TRANSACTION_ERROR: this topic has {own} of {MAX_RANGES_PER_TOPIC} ranges of open or aborted records, and all topics {all} of {MAX_RANGES}: use smaller transactions, or a shorter retention"
            )));
        }
        let write = async {
            let mut pending = Pending {
                transactions: self,
                producer,
                topic,
                in_flight: Some(self.in_flight.add(topic)),
            };
            // An equal record may have been acknowledged in this millisecond.
            let (topic, at) = (topic.to_owned(), now() + 1);
            if let Err(refusal) = self
                .step(producer, Step::Send(Sent { topic, content, at }))
                .await
            {
                pending.in_flight = None;
                return Ok(refusal);
            }
            if now() < at {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            let answer = store.await?;
            let step = match &answer {
                &Response::Published { offset, partition } => Step::Stored {
                    partition,
                    offset,
                    at: now(),
                },
                Response::Error { message }
                    if matches!(Class::of(message), Class::DiskFull | Class::Other) =>
                {
                    bail!("the broker failed to write a record of a transaction: {message}")
                }
                _ => Step::NotStored,
            };
            let noted = self.step(producer, step).await;
            pending.in_flight = None;
            Ok(noted.err().unwrap_or(answer))
        };
        self.in_flight.guard(topic, write).await
    }

    /// Call this after the broker has answered, so that it covers all records of the answer.
    pub(crate) async fn first_open(&self, partition: &Partition) -> Option<u64> {
        self.in_flight.settle(&partition.topic).await;
        self.journal.ledger().first_open(partition)
    }

    /// Whether a page that has started to arrive needs no [`Self::filter`].
    pub(crate) async fn all_committed(&self, partition: &Partition, from: u64) -> bool {
        self.first_open(partition).await.is_none()
            && !self.journal.ledger().may_have_aborted(partition, from)
    }

    pub(crate) fn filter(&self, partition: &Partition, frame: Vec<u8>) -> Result<Filtered> {
        filter::committed(&self.journal.ledger(), partition, frame)
    }

    /// Waits until no open transaction holds back this offset.
    pub(crate) async fn ended(&self, partition: &Partition, offset: u64) {
        let mut changes = self.journal.changes.clone();
        let first_open = || self.journal.ledger().first_open(partition);
        let _ = changes
            .wait_for(|()| first_open().is_none_or(|first| first > offset))
            .await;
    }

    pub(crate) async fn has_uncommitted(&self, topic: &str, broker: &mut Upstream) -> Result<bool> {
        let has_any = || self.journal.ledger().size(Some(topic)) > 0;
        self.in_flight.settle(topic).await;
        if has_any() {
            let _ = self
                .journal
                .add(pruning::deleted(topic, broker).await?)
                .await;
        }
        Ok(has_any())
    }

    /// Only near a limit, because a restart of the broker brings some deleted records back.
    pub(crate) async fn prune(&self, broker: SocketAddrV4) -> Result<()> {
        if self.journal.ledger().size(None) > MAX_RANGES_PER_TOPIC / 2 {
            let topics = self.journal.ledger().topics_with_aborts();
            let mut broker = Upstream::own(broker).await?;
            for topic in topics {
                self.has_uncommitted(&topic, &mut broker).await?;
            }
        }
        Ok(())
    }
}

fn add_offsets(
    terms: &mut Terms,
    group: &str,
    offsets: Vec<(String, u32, i64)>,
) -> Result<(), Response> {
    let size = |group: &str, topic: &str| 64 + group.len() + topic.len();
    let mut all = terms.offsets.clone();
    let mut bytes: usize = all.keys().map(|(group, topic, _)| size(group, topic)).sum();
    for (topic, partition, offset) in offsets {
        let Ok(offset) = offset.try_into() else {
            return Err(error(
                "OFFSET_OUT_OF_RANGE: an offset is negative: add the offset of the next record to read",
            ));
        };
        let added = size(group, &topic);
        if all
            .insert((group.to_owned(), topic, partition), offset)
            .is_none()
        {
            bytes += added;
        }
        if bytes > MAX_OFFSET_BYTES {
            return Err(error(
                "TRANSACTION_ERROR: the transaction has too many consumer offsets: split it",
            ));
        }
    }
    terms.offsets = all;
    Ok(())
}

/// Interrupts the transaction if its record stays unanswered, also when the request is cancelled.
struct Pending<'a> {
    transactions: &'a Transactions,
    producer: u64,
    topic: &'a str,
    in_flight: Option<watch::Sender<()>>,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if let Some(in_flight) = self.in_flight.take() {
            let step = Step::Interrupt {
                until: end_of_grace(),
            };
            self.transactions.in_flight.pause(Some(self.topic));
            let applied = self
                .transactions
                .journal
                .add(Event::Step(self.producer, step));
            tokio::spawn(async move { drop((applied.await, in_flight)) });
        }
    }
}
