//! The connectors' client for the broker.

mod budget;
mod connection;
mod outage;
mod transport;

use std::collections::{BTreeSet, HashMap};
use std::ops::{Deref, DerefMut, Range};

use anyhow::{Context as _, Result, anyhow, bail};
pub(crate) use rivven_broker_client::Partition;
use rivven_broker_client::topic::check_name;
pub(crate) use rivven_broker_client::topic::is_name_character;
use rivven_broker_client::{Class, Client, Refused};
use rivven_protocol::{BatchRecord, Request, Response};

pub(crate) use self::budget::Share;
pub(crate) use self::connection::is_closed;
pub(crate) use self::outage::{RECONNECT_INTERVAL, pause_after};
use self::transport::{AtMostOnce, Router, Session};
use crate::context::Context;

/// Topics in which sources keep their checkpoints.
pub(crate) const STATE_TOPIC_PREFIX: &str = "rivven-connect-state.";

/// The broker's acknowledgement of a batch.
pub(crate) struct Published {
    /// The ID of the connection that carried the batch.
    pub(crate) connection: u64,
    pub(crate) first_offset: u64,
}

pub(crate) fn check_topic_name(name: &str) -> Result<()> {
    check_name(name).map_err(|why| anyhow!("the topic name {why}"))
}

/// The partitions of a topic that has `count` of them.
pub(crate) fn partition_list(topic: &str, count: u32) -> impl Iterator<Item = Partition> {
    (0..count).map(|index| Partition {
        topic: topic.to_owned(),
        index,
    })
}

/// A client that connects on first use. It dereferences to [`Client`].
pub(crate) struct Broker(Client<Router>);

impl Broker {
    pub(crate) fn new(context: &Context) -> Self {
        let retries = context.config.settings.retry.max_retries;
        Self(Client::new(Router::new(
            context,
            Session::Reconnecting,
            retries,
        )))
    }

    pub(crate) fn without_retries(context: &Context) -> Self {
        Self(Client::new(Router::new(context, Session::Reconnecting, 0)))
    }

    /// Never replaces a connection, so that all requests reach the same process of the broker.
    pub(crate) fn pinned(context: &Context) -> Self {
        let retries = context.config.settings.retry.max_retries;
        Self(Client::new(Router::new(context, Session::Pinned, retries)))
    }

    /// Whether a pinned client has lost its connection.
    pub(crate) fn is_broken(&self) -> bool {
        self.transport.session() == Session::Lost
    }

    /// Makes further requests fail at once.
    pub(crate) fn stop_retrying(&mut self) {
        self.transport.stop_retrying();
    }

    /// Never sends the records a second time, because the broker may still execute the first request.
    pub(crate) async fn publish_once(
        &mut self,
        partition: &Partition,
        records: Vec<BatchRecord>,
    ) -> Result<Published> {
        budget::throttle_publish().await;
        let mut client = Client::new(AtMostOnce(&mut self.transport));
        let first_offset = client.publish(partition, records).await?;
        Ok(Published {
            connection: self.transport.last_connection(),
            first_offset,
        })
    }

    /// The number of partitions, if the topic exists.
    pub(crate) async fn partitions(&mut self, topic: &str) -> Result<Option<u32>> {
        match self.0.partitions(topic).await {
            Err(error) if Refused::is(&error, Class::NotFound) => Ok(None),
            count => Ok(Some(count?).filter(|count| *count > 0)),
        }
    }

    /// The partitions of those topics that exist.
    pub(crate) async fn partitions_of(
        &mut self,
        topics: &BTreeSet<String>,
    ) -> Result<Vec<Partition>> {
        let mut partitions = Vec::new();
        for topic in topics {
            partitions.extend(partition_list(
                topic,
                self.partitions(topic).await?.unwrap_or(0),
            ));
        }
        Ok(partitions)
    }

    /// Creates a topic unless it exists, and returns its number of partitions.
    pub(crate) async fn ensure_topic(&mut self, topic: &str, partitions: u32) -> Result<u32> {
        // A topic that exists must not need the right to create it.
        if let Some(count) = self.partitions(topic).await? {
            return Ok(count);
        }
        if let Err(error) = self.0.create_topic(topic, partitions).await
            && !Refused::is(&error, Class::AlreadyExists)
        {
            return Err(error.context(format!("cannot create the topic {topic}")));
        }
        self.partitions(topic)
            .await?
            .with_context(|| format!("the new topic {topic} is missing: see the broker's log"))
    }

    /// The settings of a topic, by the broker's names.
    pub(crate) async fn settings(&mut self, topic: &str) -> Result<HashMap<String, String>> {
        let topics = vec![topic.to_owned()];
        let request = Request::DescribeTopicConfigs { topics };
        let Response::TopicConfigsDescribed { configs } = self.request(None, request).await? else {
            bail!("the broker does not describe the topic {topic}: see the broker's log");
        };
        let all = configs.into_iter().flat_map(|topic| topic.configs);
        Ok(all.map(|(name, setting)| (name, setting.value)).collect())
    }

    /// The partition's offsets. The start is capped at the end, so that a reader there misses no new
    /// record.
    pub(crate) async fn bounds(&mut self, partition: &Partition) -> Result<Range<u64>> {
        let bounds = self.0.bounds(partition).await?;
        Ok(bounds.start.min(bounds.end)..bounds.end)
    }
}

impl Deref for Broker {
    type Target = Client<Router>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Broker {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}
