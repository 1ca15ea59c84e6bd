//! The state of all workarounds, and which of them answers a request without records.

use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use rivven_broker_client::Partition;
use rivven_protocol::{Request, Response, TopicConfigEntry};

use super::groups::{Assignment, Groups};
use super::idempotence::Producers;
use super::peer::Peer;
use super::reads::{Fetch, Page, Reads};
use super::settings::{self, CLEANUP_POLICY, Settings};
use super::transactions::Transactions;
use crate::frames::error;
use crate::upstream::Upstream;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Keeps the offsets of aborted records. Use a folder on the broker's volume. Default: --state-dir.
    #[arg(long, value_name = "DIR", requires = "frames")]
    data_dir: Option<PathBuf>,
    /// Refuses to begin transactions.
    #[arg(long, requires = "frames")]
    refuse_transactions: bool,
    /// Refuses records over their topic's max.message.bytes, unless that is the default of 1 MiB.
    #[arg(long, requires = "frames")]
    pub(super) enforce_max_message_bytes: bool,
}

pub(crate) struct Workarounds {
    pub(super) options: Options,
    pub(super) producers: Producers,
    pub(super) settings: Settings,
    pub(super) transactions: Transactions,
    broker: SocketAddrV4,
    groups: Groups,
    pub(super) reads: Reads,
}

impl Workarounds {
    pub(crate) fn new(options: Options, state_dir: &Path, broker: SocketAddrV4) -> Result<Self> {
        Ok(Self {
            transactions: Transactions::load(options.data_dir.as_deref().unwrap_or(state_dir))?,
            options,
            producers: Producers::default(),
            settings: Settings::new(broker),
            broker,
            groups: Groups::default(),
            reads: Reads::new(),
        })
    }

    pub(crate) fn has_transactions(&self) -> bool {
        self.transactions.are_used()
    }

    /// Aborts overdue transactions, and forgets aborted records that are deleted. Never returns.
    pub(crate) async fn maintain(self: Arc<Self>) {
        let expire = async {
            loop {
                tokio::time::sleep(Duration::from_secs(1)).await;
                self.transactions.expire(&self.producers).await;
            }
        };
        let prune = async {
            loop {
                tokio::time::sleep(Duration::from_mins(1)).await;
                if let Err(error) = self.transactions.prune(self.broker).await {
                    tracing::warn!("cannot look for deleted records: {error:#}");
                }
            }
        };
        tokio::join!(expire, prune);
    }

    pub(crate) async fn read(&self, fetch: &Fetch, broker: &mut Upstream) -> Result<Page> {
        self.reads.read(fetch, &self.transactions, broker).await
    }

    /// Whether [`Self::answer`] does more than to ask the broker.
    pub(crate) fn concern(request: &Request, peer: Peer) -> bool {
        match request {
            Request::InitProducerId { .. }
            | Request::JoinGroup { .. }
            | Request::SyncGroup { .. }
            | Request::AlterQuotas { .. }
            | Request::AlterTopicConfig { .. } => true,
            Request::GetOffsetBounds { .. } => peer == Peer::Copier,
            other => transactional(other).is_some(),
        }
    }

    /// `client` is the user, or without a login the address.
    pub(crate) async fn answer(
        &self,
        request: Request,
        client: String,
        assignment: &mut Assignment,
        broker: &mut Upstream,
    ) -> Result<Response> {
        match &request {
            Request::BeginTransaction { .. } if self.options.refuse_transactions => Ok(error(
                "INVALID_TXN_STATE: this cluster refuses transactions: publish without one, or turn off sidecars.proxyRefusesTransactions",
            )),
            _ if let Some((id, epoch)) = transactional(&request) => {
                let mut producer = self.producers.lock(id).await;
                if let Err(refusal) = producer.fence(epoch) {
                    return Ok(refusal);
                }
                // An aborted record that is sent again is no duplicate.
                if matches!(
                    request,
                    Request::BeginTransaction { .. } | Request::AbortTransaction { .. }
                ) {
                    producer.forget_requests();
                }
                self.transactions.answer(id, request, client, broker).await
            }
            Request::InitProducerId { .. } => {
                let mut answer = broker.ask(&request).await?;
                if let Response::ProducerIdInitialized {
                    producer_id,
                    producer_epoch,
                } = &mut answer
                {
                    let mut producer = self.producers.lock(*producer_id).await;
                    *producer_epoch = producer.renew(*producer_epoch);
                    self.transactions.abort(*producer_id).await;
                }
                Ok(answer)
            }
            Request::JoinGroup { .. } => self.groups.join(request, assignment, broker).await,
            Request::SyncGroup { .. } => self.groups.sync(&request, assignment, broker).await,
            // The broker applies a quota only to its own logins, and never changes its default.
            Request::AlterQuotas { .. } => Ok(error(
                "UNSUPPORTED_VERSION: this broker accepts quotas without applying them: limit the rate in the client, or its connections with config.maxConnectionsPerIp",
            )),
            Request::AlterTopicConfig { topic, configs } => {
                if configs.iter().any(turns_on_compaction)
                    && self.transactions.has_uncommitted(topic, broker).await?
                {
                    return Ok(error(format!(
                        "INVALID_CONFIG: topic {topic} has records of open or aborted transactions, which compaction would keep instead of committed ones: wait until retention has deleted them, or use a new topic"
                    )));
                }
                self.settings.change(topic, &request, broker).await
            }
            Request::GetOffsetBounds { topic, partition } => {
                let mut answer = broker.ask(&request).await?;
                let partition = Partition {
                    topic: topic.clone(),
                    index: *partition,
                };
                if let Response::OffsetBounds { earliest, latest } = &mut answer
                    && let Some(open) = self.transactions.first_open(&partition).await
                {
                    *latest = open.max(*earliest).min(*latest);
                }
                Ok(answer)
            }
            _ => broker.ask(&request).await,
        }
    }
}

/// The producer's id and epoch, if the request is about a transaction.
fn transactional(request: &Request) -> Option<(u64, u16)> {
    match *request {
        Request::BeginTransaction {
            producer_id,
            producer_epoch,
            ..
        }
        | Request::AddPartitionsToTxn {
            producer_id,
            producer_epoch,
            ..
        }
        | Request::AddOffsetsToTxn {
            producer_id,
            producer_epoch,
            ..
        }
        | Request::CommitTransaction {
            producer_id,
            producer_epoch,
            ..
        }
        | Request::AbortTransaction {
            producer_id,
            producer_epoch,
            ..
        } => Some((producer_id, producer_epoch)),
        _ => None,
    }
}

fn turns_on_compaction(entry: &TopicConfigEntry) -> bool {
    entry.key == CLEANUP_POLICY && entry.value.as_deref().is_some_and(settings::compacts)
}
