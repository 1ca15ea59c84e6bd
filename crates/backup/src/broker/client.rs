//! One connection to a broker.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
pub(crate) use rivven_broker_client::Refused;
use rivven_broker_client::{
    Client, Connection, Denied, Partition, RateLimited, Transport, UNEXPECTED,
};
use rivven_protocol::{BatchRecord, Request, Response, TopicConfigEntry};
use tokio::time::{Instant, sleep};

use super::access::Access;
use crate::format::Record;
use crate::format::point::{Groups, RecordId};

/// How long a broker may take to accept a connection.
const CONNECT: Duration = Duration::from_secs(10);
/// How long a broker may take to answer: some questions have it read a whole segment.
const ANSWER: Duration = Duration::from_mins(2);
/// How long a broker may be away in the midst of a run, as for a restart, and how often it is tried
/// meanwhile.
const AWAY: Duration = Duration::from_mins(2);
const PACE: Duration = Duration::from_millis(500);
/// The pause after a denial. The proxy slows down clients whose logins fail often.
const DENIED_PACE: Duration = Duration::from_secs(2);
/// The pause before records are sent again to a broker whose disk is full.
const FULL_PACE: Duration = Duration::from_secs(2);
/// How long a caller that retries by itself waits for an answer.
const QUICK_ANSWER: Duration = Duration::from_secs(20);

/// The proxy shows a client of this name only committed records.
const NAME: &str = "rivven-backup";

/// A broker, by its address.
pub struct Broker(pub(crate) Client<Link>);

impl Broker {
    /// Connects to `HOST:PORT`.
    pub async fn connect(address: &str) -> Result<Self> {
        Self::connect_with(address, &Access::default()).await
    }

    pub(crate) async fn connect_with(address: &str, access: &Access) -> Result<Self> {
        Self::connect_as(NAME, address, access).await
    }

    async fn connect_as(name: &'static str, address: &str, access: &Access) -> Result<Self> {
        if let Some(login) = &access.login {
            // Waiting does not help with a wrong path.
            login.check()?;
        }
        let mut broker = Self(Client::new(Link {
            name,
            address: address.to_owned(),
            access: access.clone(),
            denied_since: None,
            connection: None,
            retries: true,
            last_read: None,
        }));
        broker.ping().await.map(|()| broker)
    }

    /// Waits for a broker that is starting.
    pub(crate) async fn connect_within(
        address: &str,
        access: &Access,
        limit: Duration,
    ) -> Result<Self> {
        let began = Instant::now();
        loop {
            match Self::connect_with(address, access).await {
                Err(error) if began.elapsed() < limit && !error.is::<Denied>() => sleep(PACE).await,
                broker => return broker,
            }
        }
    }

    /// A second connection to the same broker.
    pub(crate) async fn another(&self) -> Result<Self> {
        Self::connect_with(self.address(), &self.0.transport.access).await
    }

    /// A second connection, to which the proxy also gives uncommitted records.
    pub(crate) async fn unfiltered(&self) -> Result<Self> {
        let link = &self.0.transport;
        let mut other =
            Self::connect_as("rivven-backup-probe", &link.address, &link.access).await?;
        other.0.transport.retries = link.retries;
        // This connection has waited for missing rights already.
        other.0.transport.access.wait = Duration::ZERO;
        Ok(other)
    }

    /// Makes a broken connection an error at once.
    pub(crate) fn without_retries(mut self) -> Self {
        self.0.transport.retries = false;
        self
    }

    pub(crate) fn address(&self) -> &str {
        &self.0.transport.address
    }

    pub(crate) async fn ping(&mut self) -> Result<()> {
        self.0.request(None, Request::Ping).await.map(drop)
    }

    /// Whether the broker denies a request, without waiting for the right.
    pub(crate) async fn denies(&mut self, request: Request) -> Result<bool> {
        let link = &mut self.0.transport;
        let before = (std::mem::take(&mut link.access.wait), link.denied_since);
        let answer = link.send(None, &request).await;
        (link.access.wait, link.denied_since) = before;
        match answer {
            Err(error) if error.is::<Denied>() => Ok(true),
            answer => answer.map(|_| false),
        }
    }

    /// Whether a topic exists. Unlike the list of topics, this fails if the login may not see it,
    /// or if the broker could not open it.
    pub(crate) async fn has_topic(&mut self, topic: &str) -> Result<bool> {
        match self.partitions(topic).await {
            Err(error) if Refused::is_not_opened(&error) => bail!(
                "the broker could not open the topic {topic}: see its log, and the condition FilesAvailable of the RivvenCluster"
            ),
            Err(error) if error.is::<Refused>() => Ok(false),
            count => Ok(count? > 0),
        }
    }

    /// Whether a topic that is not listed may exist all the same.
    pub(crate) async fn may_hide(&mut self, name: &str) -> Result<bool> {
        let topic = name.to_owned();
        if self.denies(Request::GetMetadata { topic }).await? {
            return Ok(true);
        }
        match self.partitions(name).await {
            Err(error) if error.is::<Refused>() => Ok(Refused::is_not_opened(&error)),
            count => Ok(count? > 0),
        }
    }

    /// The names of all topics on which the login has a right, sorted.
    pub async fn topics(&mut self) -> Result<Vec<String>> {
        self.0.topics().await
    }

    /// How many partitions a topic has.
    pub async fn partitions(&mut self, topic: &str) -> Result<u32> {
        self.0.partitions(topic).await
    }

    /// The settings of a topic that are not the defaults.
    pub async fn config(&mut self, topic: &str) -> Result<BTreeMap<String, String>> {
        let request = Request::DescribeTopicConfigs {
            topics: vec![topic.to_owned()],
        };
        let Response::TopicConfigsDescribed { configs } = self.0.request(None, request).await?
        else {
            bail!(UNEXPECTED)
        };
        let all = configs
            .into_iter()
            .filter(|config| config.topic == topic)
            .flat_map(|config| config.configs);
        Ok(all
            .filter(|(_, value)| !value.is_default)
            .map(|(key, value)| (key, value.value))
            .collect())
    }

    /// The first offset of a partition, and the one that the next record gets.
    pub async fn bounds(&mut self, topic: &str, index: u32) -> Result<(u64, u64)> {
        let bounds = self.0.bounds(&partition(topic, index)).await?;
        Ok((bounds.start, bounds.end.max(bounds.start)))
    }

    /// Records from an offset on, as far as the broker reads at once.
    pub async fn consume(
        &mut self,
        topic: &str,
        index: u32,
        offset: u64,
        most: u32,
    ) -> Result<Vec<Record>> {
        let of = partition(topic, index);
        let page = self.0.consume(&of, offset, most as usize).await?;
        Ok(page.into_iter().map(Record::from).collect())
    }

    /// The offset of the first record that is not older.
    pub(crate) async fn since(
        &mut self,
        topic: &str,
        index: u32,
        millis: i64,
    ) -> Result<Option<u64>> {
        self.0.offset_at(&partition(topic, index), millis).await
    }

    /// What consumer groups have committed.
    pub async fn groups(&mut self) -> Result<Groups> {
        let Response::Groups { groups } = self.0.request(None, Request::ListGroups).await? else {
            bail!(UNEXPECTED)
        };
        let mut all = Groups::new();
        for group in groups {
            let request = Request::DescribeGroup {
                consumer_group: group.clone(),
            };
            let offsets = match self.0.request(None, request).await {
                Ok(Response::GroupDescription { offsets, .. }) => offsets.into_iter(),
                // It was deleted since.
                Err(error) if error.is::<Refused>() => continue,
                other => other.and_then(|_| bail!(UNEXPECTED))?,
            };
            let offsets = offsets.map(|(topic, of)| (topic, of.into_iter().collect()));
            all.insert(group, offsets.collect());
        }
        Ok(all)
    }

    /// Creates a topic.
    pub async fn create_topic(&mut self, name: &str, partitions: u32) -> Result<()> {
        self.0.create_topic(name, partitions).await
    }

    /// Sets some settings of a topic.
    pub async fn configure(
        &mut self,
        topic: &str,
        config: &BTreeMap<String, String>,
    ) -> Result<()> {
        let entry = |(key, value): (&String, &String)| TopicConfigEntry {
            key: key.clone(),
            value: Some(value.clone()),
        };
        let request = Request::AlterTopicConfig {
            topic: topic.to_owned(),
            configs: config.iter().map(entry).collect(),
        };
        self.0.request(None, request).await.map(drop)
    }

    /// Writes records, and returns the offset of the first. Asked once only: where the answer is
    /// lost, nobody knows whether they were written.
    pub async fn publish(&mut self, topic: &str, index: u32, records: Vec<Record>) -> Result<u64> {
        let records = records
            .into_iter()
            .map(|Record { key, value, .. }| BatchRecord { key, value })
            .collect();
        self.0.publish(&partition(topic, index), records).await
    }

    /// What a group has committed.
    pub async fn committed(&mut self, group: &str, topic: &str, index: u32) -> Result<Option<u64>> {
        self.0.committed(group, &partition(topic, index)).await
    }

    /// Commits for a group.
    pub async fn commit(&mut self, group: &str, topic: &str, index: u32, next: u64) -> Result<()> {
        self.0.commit(group, &partition(topic, index), next).await
    }
}

pub(crate) fn partition(topic: &str, index: u32) -> Partition {
    let topic = topic.to_owned();
    Partition { topic, index }
}

/// Reconnects, unless the broker has lost records meanwhile.
pub(crate) struct Link {
    name: &'static str,
    address: String,
    access: Access,
    /// The first denial. All requests share one wait, or it would be repeated for each partition.
    denied_since: Option<Instant>,
    connection: Option<Connection>,
    retries: bool,
    last_read: Option<(Partition, RecordId)>,
}

impl Transport for Link {
    const READS_COMMITTED: bool = false;

    async fn send(&mut self, of: Option<&Partition>, request: &Request) -> Result<Response> {
        // A write whose answer is lost may have taken effect, and a ping tests this connection.
        let is_repeatable = !matches!(
            request,
            Request::PublishBatch { .. } | Request::CreateTopic { .. } | Request::Ping
        );
        let mut began = Instant::now();
        let mut is_paused = false;
        loop {
            let answer = match self.is_same().await {
                Ok(is_same) => {
                    // Going on would join the records of two histories.
                    ensure!(
                        is_same,
                        "the broker {} came back without a record that it had before: run the same command again",
                        self.address
                    );
                    self.once(request).await
                }
                Err(error) => Err(error),
            };
            if let (Some(of), Ok(Response::Messages { messages })) = (of, &answer)
                && let Some(last) = messages.last()
            {
                self.last_read = Some((of.clone(), (&Record::from(last.clone())).into()));
            }
            match answer {
                Err(error) if error.is::<Denied>() => self.wait_for_access(error).await?,
                Err(error) if is_repeatable || error.is::<RateLimited>() => {
                    ensure!(self.retries && began.elapsed() < AWAY, error);
                    sleep(PACE).await;
                }
                Ok(Response::Error { message }) if Refused::is_pause(&message) => {
                    if !std::mem::replace(&mut is_paused, true) {
                        eprintln!("waiting until the broker takes records again: {message}");
                    }
                    sleep(FULL_PACE).await;
                    began = Instant::now();
                }
                answer => return answer,
            }
        }
    }
}

impl Link {
    /// Pauses, because a new login or right may not have reached the broker yet. Fails when the time
    /// for that is over.
    async fn wait_for_access(&mut self, denied: anyhow::Error) -> Result<()> {
        let (wait, is_first) = (self.access.wait, self.denied_since.is_none());
        let since = self.denied_since.get_or_insert_with(Instant::now);
        ensure!(since.elapsed() < wait, denied);
        if is_first {
            eprintln!("retrying for up to {} s: {denied}", wait.as_secs());
        }
        sleep(DENIED_PACE).await;
        Ok(())
    }

    async fn open(&self) -> Result<Connection> {
        let (address, tls) = (&self.address, self.access.tls.client_config()?);
        let mut connection = Connection::open(address, tls, self.name, CONNECT)
            .await
            .with_context(|| format!("no connection to a broker at {address}: check the address, the TLS settings (without the operator: --tls-ca), and that the broker runs"))?;
        if let Some(login) = &self.access.login {
            login.log_in(&mut connection, QUICK_ANSWER).await?;
        }
        Ok(connection)
    }

    /// Whether the broker still has the last record that was read, or has only later ones.
    async fn is_same(&mut self) -> Result<bool> {
        let (None, Some((of, last))) = (&self.connection, &self.last_read) else {
            return Ok(true);
        };
        let last = *last;
        let request = Request::Consume {
            topic: of.topic.clone(),
            partition: of.index,
            offset: last.offset,
            max_messages: 1,
            isolation_level: None,
            max_wait_ms: None,
        };
        // After a denial the connection is intact, but must not pass for one that was compared.
        let answer = self.once(&request).await;
        let found = match answer.inspect_err(|_| self.connection = None)? {
            Response::Messages { messages } => messages.into_iter().next().map(Record::from),
            _ => None,
        };
        Ok(found.is_some_and(|record| !last.contradicts((&record).into())))
    }

    async fn once(&mut self, request: &Request) -> Result<Response> {
        let address = &self.address;
        // Taken out: a connection on which half an answer may be left is not used again.
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.open().await?,
        };
        let limit = if self.retries { ANSWER } else { QUICK_ANSWER };
        let answer = connection.exchange(request, limit).await;
        let answer =
            answer.with_context(|| format!("the connection to the broker {address} broke"))?;
        self.connection = Some(connection);
        Ok(Denied::check(answer)?)
    }
}
