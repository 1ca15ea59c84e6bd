//! The state of all workarounds, and which of them answers a request without records.

use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use rivven_broker_client::Partition;
use rivven_contract::disk::DiskHealth;
use rivven_contract::proxy::ProxyHealth;
use rivven_protocol::{Request, Response, TopicConfigEntry};
use tokio::sync::OwnedMutexGuard;

use super::closed;
use super::compaction::{CLEANUP_POLICY, Guard, compacts};
use super::deletions::{Deletions, managed_topics};
use super::disk::Disk;
use super::groups::{Assignment, Groups};
use super::idempotence::{Producer, Producers};
use super::peer::{Client, Peer};
use super::reads::{Fetch, Page, Reading, Reads};
use super::settings::Settings;
use super::table::Table;
use super::transactions::Transactions;
use super::volume::Volume;
use super::volume_id::VolumeId;
use crate::budget::Budget;
use crate::frames::error;
use crate::metrics::DiskSizes;
use crate::shutdown::Shutdown;
use crate::upstream::Upstream;
use crate::version::Version;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Keeps the offsets of aborted and deleted records. Use a folder in the broker's data directory, where the
    /// proxy also looks up the ends of gaps, keeps a reserve of free space, and checks that compaction fits.
    /// Forwarders hold connections through a restart only if it is set. Default: --state-dir.
    #[arg(long, value_name = "DIR", requires = "frames")]
    data_dir: Option<PathBuf>,
    /// Holds the broker's memory limit in bytes, and may change. With --data-dir, compaction is withheld
    /// from topics that need more.
    // The operator sets the variable, because an older image would refuse the flag.
    #[arg(long, value_name = "FILE", env = "RIVVEN_MEMORY_LIMIT_FILE")]
    memory_limit_file: Option<PathBuf>,
    /// Refuses to begin transactions.
    #[arg(long, requires = "frames")]
    refuse_transactions: bool,
    /// Refuses records over their topic's max.message.bytes, unless that is the default of 1 MiB.
    #[arg(long, requires = "frames")]
    pub(super) enforce_max_message_bytes: bool,
}

pub(crate) struct Workarounds {
    /// `None`: the proxy has no folder on the broker's volume.
    pub(super) disk: Option<Disk>,
    volume_id: Option<VolumeId>,
    pub(super) options: Options,
    pub(super) producers: Producers,
    pub(super) settings: Settings,
    pub(super) transactions: Transactions,
    deletions: Deletions,
    broker: SocketAddrV4,
    version: Arc<Version>,
    groups: Groups,
    pub(super) reads: Reads,
    /// By tenant, for the decoded requests that wait in [`Self::answer`].
    waiting: Table<String, Option<Budget>>,
}

impl Workarounds {
    pub(crate) fn new(
        options: Options,
        state_dir: &Path,
        broker: SocketAddrV4,
        version: Arc<Version>,
        shutdown: &Shutdown,
    ) -> Result<Self> {
        let on_volume = options.data_dir.as_deref();
        let disk = match on_volume {
            Some(folder) => {
                let limit_file = options.memory_limit_file.clone();
                let compaction =
                    Guard::new(folder, state_dir, limit_file, broker, version.clone())?;
                Some(Disk::new(folder, state_dir, broker, compaction)?)
            }
            None => None,
        };
        let policies = disk.as_ref().map(|it| it.compaction.policies.clone());
        Ok(Self {
            disk,
            volume_id: on_volume.map(VolumeId::new),
            transactions: Transactions::load(on_volume.unwrap_or(state_dir), on_volume.is_some())?,
            reads: Reads::new(on_volume, shutdown.clone()),
            deletions: Deletions::load(on_volume.unwrap_or(state_dir)),
            options,
            producers: Producers::default(),
            settings: Settings::new(broker, policies),
            broker,
            version,
            groups: Groups::new(shutdown.clone()),
            waiting: Table::default(),
        })
    }

    /// A delay by a quota does not count against the deadline of a transaction.
    pub(crate) fn extend_transactions(&self, client: &str, delay: Duration) {
        self.transactions.extend(client, delay);
    }

    /// What the operator reports about the proxy.
    pub(crate) fn health(&self) -> ProxyHealth {
        let mut losses = self.reads.gaps.skips.list(Instant::now());
        losses.extend(self.transactions.damage());
        let (loss_ids, losses) = losses.into_iter().map(|it| (it.id, it.message)).unzip();
        ProxyHealth {
            transactions: self.transactions.are_used(),
            aborted_ranges: Some(self.transactions.aborted_ranges()),
            losses,
            loss_ids,
            takes_managed_topics: true,
            ..ProxyHealth::default()
        }
    }

    /// What the operator reports about the broker's volume.
    pub(crate) async fn disk_health(&self) -> Option<DiskHealth> {
        Some(self.disk.as_ref()?.health().await)
    }

    /// The broker's data directory, if the proxy sees it.
    pub(crate) fn data_directory(&self) -> Option<&Path> {
        Some(&self.disk.as_ref()?.data)
    }

    /// The last measurement of that directory, which can be ten seconds old.
    pub(crate) fn volume(&self) -> Option<Arc<Volume>> {
        Some(self.disk.as_ref()?.volume.borrow().clone())
    }

    pub(crate) async fn volume_id(&self) -> Option<&str> {
        self.volume_id.as_ref()?.get().await
    }

    pub(crate) async fn disk_sizes(&self) -> DiskSizes {
        match &self.disk {
            Some(disk) => disk.sizes().await,
            None => DiskSizes::default(),
        }
    }

    /// For an offset that a group has committed. Compaction waits only for groups that do so.
    pub(crate) fn note_commit(&self, topic: &str, group: &str) {
        if let Some(disk) = &self.disk {
            disk.compaction.waits.note_commit(topic, group);
        }
    }

    /// Whether a description of topics needs [`Self::show_policies`].
    pub(crate) fn keeps_policies(&self) -> bool {
        self.settings
            .policies
            .as_ref()
            .is_some_and(|it| !it.is_empty())
    }

    /// Puts the requested cleanup policies into a description of topics.
    pub(crate) fn show_policies(&self, answer: &mut Response) {
        if let Some(policies) = &self.settings.policies {
            policies.show(answer);
        }
    }

    /// Watches the volume, aborts overdue transactions, repeats deletions, and forgets aborted records that
    /// are deleted. Never returns.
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
        let watch = async {
            if let Some(disk) = &self.disk {
                disk.maintain().await;
            }
        };
        let repeat = self.deletions.maintain(self.broker, &self.version);
        tokio::join!(watch, expire, repeat, prune);
    }

    pub(crate) async fn read(&self, fetch: &Fetch, broker: &mut Upstream) -> Result<Page> {
        let reading = Reading {
            reads: &self.reads,
            deletions: &self.deletions,
            settings: &self.settings,
            transactions: &self.transactions,
            fetch,
            broker,
            offset: fetch.offset,
        };
        reading.answer().await
    }

    async fn lock_producer(&self, id: u64) -> OwnedMutexGuard<Producer> {
        let mut producer = self.producers.lock(id).await;
        producer.recall(|| self.transactions.epoch(id));
        producer
    }

    /// Locks a producer, unless a newer instance has replaced the one with this epoch.
    pub(super) async fn admit(
        &self,
        id: u64,
        epoch: u16,
    ) -> Result<OwnedMutexGuard<Producer>, Response> {
        let mut producer = self.lock_producer(id).await;
        if producer.fence(epoch)? {
            // Otherwise its commit would publish the records of the instance that it replaces.
            self.transactions.replace(id, epoch).await;
        }
        Ok(producer)
    }

    /// Whether [`Self::answer`] does more than to ask the broker.
    pub(crate) fn concern(&self, request: &Request, peer: Peer) -> bool {
        match request {
            Request::InitProducerId { .. }
            | Request::JoinGroup { .. }
            | Request::SyncGroup { .. }
            | Request::AlterQuotas { .. }
            | Request::AlterTopicConfig { .. }
            | Request::DeleteRecords { .. }
            | Request::DeleteTopic { .. } => true,
            Request::CreateTopic { .. } => peer == Peer::Operator,
            Request::GetMetadata { .. } => peer == Peer::Copier,
            Request::GetOffsetBounds { topic, partition } => {
                peer == Peer::Copier || self.deletions.start(&partition_of(topic, *partition)) > 0
            }
            other => transactional(other).is_some(),
        }
    }

    /// The request takes `memory` bytes.
    pub(crate) async fn answer(
        &self,
        request: Request,
        memory: usize,
        (client, peer): (Client, Peer),
        has_login: impl Fn() -> bool,
        assignment: &mut Assignment,
        broker: &mut Upstream,
    ) -> Result<Response> {
        let reserved = {
            let mut budget = self.waiting.lock(client.tenant.clone()).await;
            budget
                .get_or_insert_with(Budget::of_client)
                .try_reserve(memory)
        };
        // To wait for room would keep the request in memory too.
        let Some(_reserved) = reserved else {
            return Ok(error(format!(
                "BUFFER_FULL: too many large requests of {} are waiting: send this one again later",
                client.tenant
            )));
        };
        let of_operator = match &request {
            Request::CreateTopic { name: topic, .. } | Request::AlterTopicConfig { topic, .. }
                if peer == Peer::Operator =>
            {
                self.deletions.note_canary(topic);
                Some(topic)
            }
            _ => None,
        };
        if let Some(list) = managed_topics(&request) {
            self.deletions.set_managed(list).await;
            return Ok(Response::TopicConfigAltered {
                topic: String::new(),
                changed_count: 1,
            });
        }
        if let Some(topic) = of_operator {
            self.deletions.add_managed(topic).await;
        }
        match &request {
            Request::BeginTransaction { .. } if self.options.refuse_transactions => Ok(error(
                "INVALID_TXN_STATE: this cluster refuses transactions: publish without one, or turn off sidecars.proxyRefusesTransactions",
            )),
            _ if let Some((id, epoch)) = transactional(&request) => {
                let mut producer = match self.admit(id, epoch).await {
                    Ok(producer) => producer,
                    Err(refusal) => return Ok(refusal),
                };
                // An aborted record that is sent again is no duplicate.
                if matches!(
                    request,
                    Request::BeginTransaction { .. } | Request::AbortTransaction { .. }
                ) {
                    producer.forget_requests();
                }
                let note_commit = |topic: &str, group: &str| self.note_commit(topic, group);
                self.transactions
                    .answer(id, request, client, note_commit, broker)
                    .await
            }
            Request::InitProducerId { .. } => {
                let mut answer = broker.ask(&request).await?;
                if let Response::ProducerIdInitialized {
                    producer_id,
                    producer_epoch,
                } = &mut answer
                {
                    let mut producer = self.lock_producer(*producer_id).await;
                    *producer_epoch = producer.renew(*producer_epoch);
                    // A first instance replaces none, and needs no write to the journal.
                    let is_known =
                        !matches!(self.transactions.includes(*producer_id, None), Ok(false));
                    if *producer_epoch > 0 || is_known {
                        self.transactions
                            .replace(*producer_id, *producer_epoch)
                            .await;
                    }
                }
                Ok(answer)
            }
            Request::JoinGroup { .. } => {
                self.groups
                    .join(request, has_login, assignment, broker)
                    .await
            }
            Request::SyncGroup { .. } => {
                self.groups
                    .sync(&request, has_login, assignment, broker)
                    .await
            }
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
                if configs.iter().any(turns_on_compaction) {
                    self.reads.gaps.skips.explain(topic);
                }
                self.settings.change(topic, configs.clone(), broker).await
            }
            Request::DeleteRecords { .. } => self.deletions.delete_records(&request, broker).await,
            Request::DeleteTopic { name } => self.deletions.delete_topic(name, peer, broker).await,
            Request::GetOffsetBounds { topic, partition } => {
                let partition = partition_of(topic, *partition);
                self.bounds(&request, &partition, peer, broker).await
            }
            Request::GetMetadata { topic } => {
                let mut answer = broker.ask(&request).await?;
                if let Some(data) = self.options.data_dir.as_deref().and_then(Path::parent) {
                    closed::explain(&mut answer, data, topic).await?;
                }
                Ok(answer)
            }
            _ => broker.ask(&request).await,
        }
    }

    async fn bounds(
        &self,
        request: &Request,
        partition: &Partition,
        peer: Peer,
        broker: &mut Upstream,
    ) -> Result<Response> {
        let mut answer = broker.ask(request).await?;
        if let Response::OffsetBounds { earliest, .. } = answer
            && earliest < self.deletions.start(partition)
        {
            self.deletions.repeat(partition, broker).await?;
            answer = broker.ask(request).await?;
        }
        if let Response::OffsetBounds { earliest, latest } = &mut answer
            && peer == Peer::Copier
            && let Some(open) = self.transactions.first_open(partition).await
        {
            *latest = open.max(*earliest).min(*latest);
        }
        Ok(answer)
    }
}

fn partition_of(topic: &str, index: u32) -> Partition {
    let topic = topic.to_owned();
    Partition { topic, index }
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
    entry.key == CLEANUP_POLICY && entry.value.as_deref().is_some_and(compacts)
}
