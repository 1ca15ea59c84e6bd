//! Serves the requests of transactions. The caller holds the lock of their producer.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use rivven_broker_client::{Class, Partition, Refused};
use rivven_contract::proxy::AbortedRanges;
use rivven_protocol::{Request, Response};
use tokio::sync::{Mutex, watch};

use super::allowance::{LARGE, MAX_RANGES_PER_TRANSACTION};
use super::in_flight::{InFlight, end_of_grace};
use super::journal::{Failure, Journal};
use super::ledger::{Event, Open, Sent, Step, Terms};
use super::pruning;
use crate::frames::error;
use crate::log;
use crate::upstream::Upstream;
use crate::workarounds::clock::{Millis, now};
use crate::workarounds::idempotence::Producers;
use crate::workarounds::loss::Loss;
use crate::workarounds::peer::Client;
use crate::workarounds::records::{self, Filtered};

const MAX_OPEN: usize = 256;
const MAX_OPEN_PER_TENANT: usize = 64;
/// From so many aborted ranges on, those of deleted records are forgotten.
const PRUNE_FROM: usize = 12_500;
/// For the consumer offsets of one transaction.
const MAX_OFFSET_BYTES: usize = 128 << 10;
/// A transaction with more refused records is aborted.
const MAX_REFUSED: usize = 1000;
/// The fingerprint of a malformed request, which no record that is sent again has.
const MALFORMED: u128 = 0;
const DEFAULT_TIMEOUT: Duration = Duration::from_mins(1);
/// An open transaction holds back readers and backups.
const MAX_TIMEOUT: Duration = Duration::from_mins(15);

const INTERRUPTED: &str = "INVALID_TXN_STATE: the transaction was aborted by its timeout, a restart or a failed write: begin it again";
const INCOMPLETE: &str = "TRANSACTION_ERROR: a record of the transaction was refused, so nothing is committed: send that record again, or abort the transaction";
const NOT_FOUND: &str = "INVALID_TXN_ID: the producer has no open transaction of this name: it has ended, or was never begun";

pub(crate) struct Transactions {
    journal: Journal,
    in_flight: InFlight,
    /// Keeps concurrent requests from passing a limit together.
    beginning: Mutex<()>,
    was_begun: AtomicBool,
}

impl Transactions {
    /// `is_on_volume`: the folder shares its space with the broker's records.
    pub(crate) fn load(folder: &Path, is_on_volume: bool) -> Result<Self> {
        let journal = Journal::load(folder, is_on_volume, end_of_grace())?;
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
        self.was_begun.load(Ordering::Relaxed) || self.journal.ledger().size() > 0
    }

    pub(crate) fn has_open(&self) -> bool {
        !self.journal.ledger().open.is_empty()
    }

    /// For `/health`.
    pub(crate) fn aborted_ranges(&self) -> AbortedRanges {
        let ledger = self.journal.ledger();
        let most = ledger.aborted_ranges().max_by_key(|(_, ranges)| *ranges);
        AbortedRanges {
            count: ledger.size() as u64,
            limit: LARGE as u64,
            topic: most.map(|(topic, _)| topic.clone()),
        }
    }

    pub(crate) fn damage(&self) -> Option<Loss> {
        self.journal.damage.clone()
    }

    pub(crate) fn epoch(&self, producer: u64) -> Option<u16> {
        self.journal.ledger().epoch(producer)
    }

    /// Aborts the transaction of the replaced instance, and keeps that one out after a restart too.
    pub(crate) async fn replace(&self, producer: u64, epoch: u16) {
        // An empty transaction, because version 1 of the journal has no other event with an epoch.
        // Both events are queued at once, so that a cancelled request leaves none open.
        let steps = [Step::Begin { terms: None, epoch }, Step::Abort];
        let [begun, aborted] = steps.map(|it| self.journal.add(Event::Step(producer, it)));
        let _ = (begun.await, aborted.await);
    }

    /// `note_commit` gets the topic and the group of each consumer offset that is committed.
    pub(crate) async fn answer(
        &self,
        producer: u64,
        request: Request,
        client: Client,
        note_commit: impl Fn(&str, &str),
        broker: &mut Upstream,
    ) -> Result<Response> {
        let answer = match request {
            Request::BeginTransaction {
                txn_id,
                timeout_ms,
                producer_epoch,
                ..
            } => {
                let timeout = timeout_ms.map_or(DEFAULT_TIMEOUT, Duration::from_millis);
                let terms = Terms {
                    name: txn_id.clone(),
                    client,
                    deadline: Instant::now() + timeout.min(MAX_TIMEOUT),
                    extended: Duration::ZERO,
                    offsets: BTreeMap::new(),
                    refused: Vec::new(),
                };
                let begun = self.begin(producer, producer_epoch, terms).await;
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
                return self.commit(producer, txn_id, note_commit, broker).await;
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

    async fn begin(&self, producer: u64, epoch: u16, terms: Terms) -> Result<(), Response> {
        if self.with_terms(producer, &terms.name, |_| ()).is_ok() {
            return Ok(());
        }
        let _beginning = self.beginning.lock().await;
        {
            let ledger = self.journal.ledger();
            let open = &ledger.open;
            if open.contains_key(&producer) {
                return Err(error(
                    "CONCURRENT_TRANSACTIONS: the producer has an open transaction: commit or abort it first",
                ));
            }
            let all = open.values().filter_map(|it| it.terms.as_ref());
            let tenant = &terms.client.tenant;
            let own = all.filter(|it| it.client.tenant == *tenant).count();
            if own >= MAX_OPEN_PER_TENANT || open.len() >= MAX_OPEN {
                return Err(error(format!(
                    "TRANSACTION_ERROR: TooManyTransactions: {tenant} has {own} of {MAX_OPEN_PER_TENANT} open, and all clients {} of {MAX_OPEN}: end some, or wait for their timeout",
                    open.len()
                )));
            }
            if let Some(wait) = ledger.allowances.wait(tenant, Instant::now())
                && ledger.is_large()
            {
                return Err(error(format!(
                    "TRANSACTION_ERROR: the cluster has over {LARGE} ranges of aborted records, and {tenant} keeps adding to them: begin again in {} seconds, and abort less; deleting old records frees their ranges",
                    wait.as_secs() + 1
                )));
            }
        }
        self.was_begun.store(true, Ordering::Relaxed);
        let terms = Some(terms);
        self.step(producer, Step::Begin { terms, epoch }).await
    }

    /// The offsets follow the records, so that a crash between them repeats input and skips none.
    async fn commit(
        &self,
        producer: u64,
        txn_id: String,
        note_commit: impl Fn(&str, &str),
        broker: &mut Upstream,
    ) -> Result<Response> {
        let committed = async {
            if self.with_terms(producer, &txn_id, |it| !it.refused.is_empty())? {
                return Err(error(INCOMPLETE));
            }
            let offsets =
                self.with_terms(producer, &txn_id, |it| std::mem::take(&mut it.offsets))?;
            self.step(producer, Step::Commit).await.map(|()| offsets)
        };
        let offsets = match committed.await {
            Ok(offsets) => offsets,
            Err(refusal) => return Ok(refusal),
        };
        let mut answer = Response::TransactionCommitted { txn_id };
        for ((group, topic, partition), offset) in offsets {
            let request = Request::CommitOffset {
                consumer_group: group.clone(),
                topic: topic.clone(),
                partition,
                offset,
            };
            if let Response::Error { message } = broker.insist(&request).await? {
                answer = error(format!(
                    "COMMIT_FAILED: the records are committed, but a consumer offset is not ({message}): correct it, and commit it by itself"
                ));
            } else {
                note_commit(&topic, &group);
            }
        }
        Ok(answer)
    }

    /// Aborts the producer's transaction, if it has one.
    async fn abort(&self, producer: u64) {
        if !matches!(self.includes(producer, None), Ok(false)) {
            let _ = self.step(producer, Step::Abort).await;
        }
    }

    /// Gives the open transactions of a client the time for which its quota has delayed it.
    ///
    /// A producer's id follows its records, so the delay of a request cannot be tied to one transaction. The limit
    /// keeps an abandoned transaction of a login that is always limited from holding back its readers for good.
    pub(crate) fn extend(&self, client: &str, delay: Duration) {
        let mut ledger = self.journal.ledger();
        let open = ledger.open.values_mut().filter_map(|it| it.terms.as_mut());
        for terms in open.filter(|it| it.client.name == client) {
            terms.extended = (terms.extended + delay).min(MAX_TIMEOUT);
        }
    }

    pub(crate) async fn expire(&self, producers: &Producers) {
        let open: Vec<_> = self.journal.ledger().open.keys().copied().collect();
        let overdue = |producer| {
            let ledger = self.journal.ledger();
            let terms = ledger.open.get(&producer)?.terms.as_ref()?;
            (terms.deadline + terms.extended < Instant::now()).then(|| terms.client.name.clone())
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
        let ranges = self.journal.ledger().open.get(&producer).map(Open::ranges);
        if ranges >= Some(MAX_RANGES_PER_TRANSACTION as usize) {
            return Ok(error(format!(
                "TRANSACTION_ERROR: the transaction has {MAX_RANGES_PER_TRANSACTION} ranges of consecutive records, between those of other producers: abort it, and use smaller ones"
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
                Response::Error { message } if Refused::is_pause(message) => Step::NotStored,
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

    /// Notes the outcome of a record, so that its transaction cannot commit without it.
    pub(crate) async fn account(&self, producer: u64, record: u128, is_stored: bool) {
        let refused = {
            let mut ledger = self.journal.ledger();
            let open = ledger.open.get_mut(&producer);
            let Some(terms) = open.and_then(|it| it.terms.as_mut()) else {
                return;
            };
            terms.refused.retain(|it| *it != record);
            terms.refused.extend((!is_stored).then_some(record));
            terms.refused.len()
        };
        if refused > MAX_REFUSED {
            let _ = self.step(producer, Step::Interrupt { until: now() }).await;
        }
    }

    /// A malformed request may belong to any transaction of its client, so none of them can commit.
    pub(crate) fn account_malformed(&self, client: &str) {
        let mut ledger = self.journal.ledger();
        for terms in ledger.open.values_mut().filter_map(|it| it.terms.as_mut()) {
            if terms.client.name == client && !terms.refused.contains(&MALFORMED) {
                terms.refused.push(MALFORMED);
            }
        }
    }

    /// Call this after the broker has answered, so that it covers all records of the answer.
    pub(crate) async fn first_open(&self, partition: &Partition) -> Option<u64> {
        self.in_flight.settle(&partition.topic).await;
        self.journal.ledger().first_open(partition)
    }

    /// Whether a page that has started to arrive needs no [`Self::filter`].
    pub(crate) fn all_committed(&self, partition: &Partition, from: u64) -> bool {
        // In this order, because a record is in the ledger before it is no longer in flight.
        !self.in_flight.has(&partition.topic) && {
            let ledger = self.journal.ledger();
            ledger.first_open(partition).is_none() && !ledger.may_have_aborted(partition, from)
        }
    }

    /// Keeps the committed records before the offset `end`. No record of the page is dated after `newest`.
    pub(crate) async fn filter(
        &self,
        partition: &Partition,
        frame: Vec<u8>,
        newest: Millis,
        end: u64,
    ) -> Result<Filtered> {
        self.in_flight.settle_until(&partition.topic, newest).await;
        let ledger = self.journal.ledger();
        let end = ledger
            .first_open(partition)
            .map_or(end, |open| open.min(end));
        records::filter(frame, end, |record| ledger.is_aborted(partition, record))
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
        let has_any = || self.journal.ledger().has_uncommitted(topic);
        self.in_flight.settle(topic).await;
        if has_any() {
            let _ = self
                .journal
                .add(pruning::deleted(topic, broker).await?)
                .await;
        }
        Ok(has_any())
    }

    /// Only in a large ledger, because records that were deleted past the proxy return at a restart.
    pub(crate) async fn prune(&self, broker: SocketAddrV4) -> Result<()> {
        if self.journal.ledger().size() > PRUNE_FROM {
            let topics: Vec<_> = {
                let ledger = self.journal.ledger();
                ledger
                    .aborted_ranges()
                    .map(|(topic, _)| topic.clone())
                    .collect()
            };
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
