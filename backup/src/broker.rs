//! One connection to a broker.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rivven_protocol::{BatchRecord, Request, Response, TopicConfigEntry};
use tokio::time::{Instant, sleep, timeout};

use crate::Record;
use crate::connection::Connection;
use crate::point::{Groups, RecordId};
use crate::tls::Tls;

/// How long a broker may take to answer: some questions have it read a whole segment.
const ANSWER: Duration = Duration::from_mins(2);
/// How long a broker may be away in the midst of a run, as for a restart, and how often it is tried
/// meanwhile.
const AWAY: Duration = Duration::from_mins(2);
const PACE: Duration = Duration::from_millis(500);
/// How long a caller that retries by itself waits for an answer.
const QUICK_ANSWER: Duration = Duration::from_secs(20);

/// What the broker said instead of doing what it was asked.
#[derive(Debug)]
pub struct Refused(pub String);

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the broker answers: {}", self.0)
    }
}

impl std::error::Error for Refused {}

/// Whether the answer would have had more than the 10 MiB that a broker sends.
pub(crate) fn is_too_large(error: &anyhow::Error) -> bool {
    error
        .downcast_ref()
        .is_some_and(|Refused(message)| message.contains("response send failed"))
}

/// A broker, by its address.
pub struct Broker {
    address: String,
    tls: Tls,
    connection: Option<Connection>,
    retries: bool,
    /// The last record that was read, with its topic and partition.
    last_read: Option<(String, u32, RecordId)>,
}

impl Broker {
    /// Connects to `HOST:PORT`.
    pub async fn connect(address: &str) -> Result<Self> {
        Self::connect_with(address, &Tls::default()).await
    }

    pub(crate) async fn connect_with(address: &str, tls: &Tls) -> Result<Self> {
        let mut broker = Self {
            address: address.to_owned(),
            tls: tls.clone(),
            connection: None,
            retries: true,
            last_read: None,
        };
        broker.ping().await.map(|()| broker)
    }

    /// Waits for a broker that is starting.
    pub(crate) async fn connect_within(address: &str, tls: &Tls, limit: Duration) -> Result<Self> {
        let began = Instant::now();
        loop {
            match Self::connect_with(address, tls).await {
                Err(_) if began.elapsed() < limit => sleep(PACE).await,
                broker => return broker,
            }
        }
    }

    /// A second connection to the same broker.
    pub(crate) async fn another(&self) -> Result<Self> {
        Self::connect_with(&self.address, &self.tls).await
    }

    /// Makes a broken connection an error at once.
    pub(crate) fn without_retries(self) -> Self {
        Self {
            retries: false,
            ..self
        }
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) async fn ping(&mut self) -> Result<()> {
        self.once(&Request::Ping).await.map(drop)
    }

    /// The names of all topics, sorted.
    pub async fn topics(&mut self) -> Result<Vec<String>> {
        let Response::Topics { mut topics } = self.ask(&Request::ListTopics).await? else {
            bail!(UNEXPECTED)
        };
        topics.sort();
        Ok(topics)
    }

    /// How many partitions a topic has.
    pub async fn partitions(&mut self, topic: &str) -> Result<u32> {
        let request = Request::GetMetadata {
            topic: topic.to_owned(),
        };
        let Response::Metadata { partitions, .. } = self.ask(&request).await? else {
            bail!(UNEXPECTED)
        };
        Ok(partitions)
    }

    /// The settings of a topic that are not the defaults.
    pub async fn config(&mut self, topic: &str) -> Result<BTreeMap<String, String>> {
        let request = Request::DescribeTopicConfigs {
            topics: vec![topic.to_owned()],
        };
        let Response::TopicConfigsDescribed { configs } = self.ask(&request).await? else {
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
    pub async fn bounds(&mut self, topic: &str, partition: u32) -> Result<(u64, u64)> {
        let request = Request::GetOffsetBounds {
            topic: topic.to_owned(),
            partition,
        };
        let Response::OffsetBounds { earliest, latest } = self.ask(&request).await? else {
            bail!(UNEXPECTED)
        };
        Ok((earliest, latest.max(earliest)))
    }

    /// Records from an offset on, as far as the broker reads at once.
    pub async fn consume(
        &mut self,
        topic: &str,
        partition: u32,
        offset: u64,
        mut most: u32,
    ) -> Result<Vec<Record>> {
        let messages = loop {
            match self.ask(&consume(topic, partition, offset, most)).await {
                Ok(Response::Messages { messages }) => break messages,
                Err(error) if most > 1 && is_too_large(&error) => most /= 2,
                other => other.and_then(|_| bail!(UNEXPECTED))?,
            }
        };
        let records: Vec<_> = messages.into_iter().map(Record::from).collect();
        if let Some(last) = records.last() {
            self.last_read = Some((topic.to_owned(), partition, last.into()));
        }
        Ok(records)
    }

    /// The offset of the first record that is not older.
    pub async fn since(
        &mut self,
        topic: &str,
        partition: u32,
        timestamp_ms: i64,
    ) -> Result<Option<u64>> {
        let request = Request::GetOffsetForTimestamp {
            topic: topic.to_owned(),
            partition,
            timestamp_ms,
        };
        let Response::OffsetForTimestamp { offset } = self.ask(&request).await? else {
            bail!(UNEXPECTED)
        };
        Ok(offset)
    }

    /// What consumer groups have committed.
    pub async fn groups(&mut self) -> Result<Groups> {
        let Response::Groups { groups } = self.ask(&Request::ListGroups).await? else {
            bail!(UNEXPECTED)
        };
        let mut all = Groups::new();
        for group in groups {
            let request = Request::DescribeGroup {
                consumer_group: group.clone(),
            };
            let offsets: HashMap<String, HashMap<u32, u64>> = match self.ask(&request).await {
                Ok(Response::GroupDescription { offsets, .. }) => offsets,
                // It was deleted since.
                Err(error) if error.is::<Refused>() => continue,
                other => other.and_then(|_| bail!(UNEXPECTED))?,
            };
            all.insert(
                group,
                offsets
                    .into_iter()
                    .map(|(topic, of)| (topic, of.into_iter().collect()))
                    .collect(),
            );
        }
        Ok(all)
    }

    /// Creates a topic.
    pub async fn create_topic(&mut self, name: &str, partitions: u32) -> Result<()> {
        let request = Request::CreateTopic {
            name: name.to_owned(),
            partitions: Some(partitions),
        };
        self.once(&request).await.map(drop)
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
        self.ask(&request).await.map(drop)
    }

    /// Writes records, and returns the offset of the first. Asked once only: where the answer is
    /// lost, nobody knows whether they were written.
    pub async fn publish(
        &mut self,
        topic: &str,
        partition: u32,
        records: Vec<Record>,
    ) -> Result<u64> {
        let records = records
            .into_iter()
            .map(|Record { key, value, .. }| BatchRecord { key, value })
            .collect();
        let topic = topic.to_owned();
        let request = Request::PublishBatch {
            topic,
            partition: Some(partition),
            records,
            leader_epoch: None,
        };
        let Response::PublishedBatch { base_offset, .. } = self.once(&request).await? else {
            bail!(UNEXPECTED)
        };
        Ok(base_offset)
    }

    /// What a group has committed.
    pub async fn committed(
        &mut self,
        group: &str,
        topic: &str,
        partition: u32,
    ) -> Result<Option<u64>> {
        let (consumer_group, topic) = (group.to_owned(), topic.to_owned());
        let request = Request::GetOffset {
            consumer_group,
            topic,
            partition,
        };
        let Response::Offset { offset } = self.ask(&request).await? else {
            bail!(UNEXPECTED)
        };
        Ok(offset)
    }

    /// Commits for a group.
    pub async fn commit(
        &mut self,
        group: &str,
        topic: &str,
        partition: u32,
        offset: u64,
    ) -> Result<()> {
        let (consumer_group, topic) = (group.to_owned(), topic.to_owned());
        self.ask(&Request::CommitOffset {
            consumer_group,
            topic,
            partition,
            offset,
        })
        .await
        .map(drop)
    }

    /// Asks until there is an answer, over new connections where the last one broke. For what may
    /// be asked twice.
    async fn ask(&mut self, request: &Request) -> Result<Response> {
        let began = Instant::now();
        loop {
            let is_same = if self.connection.is_some() {
                Ok(true)
            } else {
                self.is_same().await
            };
            // Going on would join the records of two histories.
            ensure!(
                !matches!(is_same, Ok(false)),
                "the broker {} came back without a record that it had before: run the same command again",
                self.address
            );
            let answer = match is_same {
                Ok(_) => self.once(request).await,
                Err(error) => Err(error),
            };
            match answer {
                Err(error) if self.retries && !error.is::<Refused>() && began.elapsed() < AWAY => {
                    sleep(PACE).await;
                }
                answer => return answer,
            }
        }
    }

    /// Whether the broker still has the last record that was read, or has only later ones.
    async fn is_same(&mut self) -> Result<bool> {
        let Some((topic, partition, last)) = self.last_read.clone() else {
            return Ok(true);
        };
        let found = match self.once(&consume(&topic, partition, last.offset, 1)).await {
            Ok(Response::Messages { messages }) => messages.into_iter().next().map(Record::from),
            Err(error) if !error.is::<Refused>() => return Err(error),
            _ => None,
        };
        Ok(found.is_some_and(|record| !last.contradicts((&record).into())))
    }

    async fn once(&mut self, request: &Request) -> Result<Response> {
        loop {
            // Taken out: a connection on which half an answer may be left is not used again.
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => Connection::open(&self.address, &self.tls).await?,
            };
            let limit = if self.retries { ANSWER } else { QUICK_ANSWER };
            let answer = timeout(limit, connection.exchange(request)).await;
            let answer = answer.ok().context("no answer in time").flatten();
            let answer = answer
                .with_context(|| format!("the connection to the broker {} broke", self.address))?;
            self.connection = Some(connection);
            match answer {
                Response::Error { message } => return Err(Refused(message).into()),
                Response::Throttled {
                    throttle_time_ms, ..
                } => sleep(Duration::from_millis(throttle_time_ms)).await,
                answer => return Ok(answer),
            }
        }
    }
}

const UNEXPECTED: &str =
    "the broker gives the answer to another question: its version is not supported";

fn consume(topic: &str, partition: u32, offset: u64, max_messages: u32) -> Request {
    Request::Consume {
        topic: topic.to_owned(),
        partition,
        offset,
        max_messages,
        isolation_level: None,
        max_wait_ms: None,
    }
}
