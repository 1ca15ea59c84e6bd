//! The settings of topics that the proxy acts on. Bound: a [`Table`] of topics.

use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use rivven_protocol::{Request, Response, TopicConfigEntry};
use tokio::sync::Mutex;

use super::compaction::{CLEANUP_POLICY, Policies, compacts};
use super::table::Table;
use crate::upstream::Upstream;

/// Every topic has this limit unless somebody chose another, and CDC records are larger.
const DEFAULT_MAX_MESSAGE_BYTES: usize = 1 << 20;
/// How late a change is noticed that did not pass through the proxy.
const MAX_AGE: Duration = Duration::from_mins(1);

#[derive(Clone, Copy)]
pub(super) struct Topic {
    pub(super) is_compacted: bool,
    pub(super) max_message_bytes: Option<usize>,
}

pub(super) struct Settings {
    /// Locked during a lookup, to stay within the broker's limit of connections.
    broker: Mutex<SocketAddrV4>,
    topics: Table<String, Option<(Topic, Instant)>>,
    /// `None`: the proxy does not see the volume, and leaves the policies to the broker.
    pub(super) policies: Option<Arc<Policies>>,
}

impl Settings {
    pub(super) fn new(broker: SocketAddrV4, policies: Option<Arc<Policies>>) -> Self {
        Self {
            broker: broker.into(),
            topics: Table::default(),
            policies,
        }
    }

    /// Asks on a connection of its own, because the client's may be in the middle of a frame.
    pub(super) async fn of(&self, name: &str) -> Result<Topic> {
        let mut known = self.topics.lock(name.to_owned()).await;
        if let Some((topic, _)) = known.filter(|(_, asked)| asked.elapsed() < MAX_AGE) {
            return Ok(topic);
        }
        let (address, topics) = (self.broker.lock().await, vec![name.to_owned()]);
        let mut broker = Upstream::own(*address).await?;
        let answer = broker
            .insist(&Request::DescribeTopicConfigs { topics })
            .await?;
        broker.frames.close().await;
        let Response::TopicConfigsDescribed { configs } = answer else {
            bail!("the broker does not describe a topic: {answer:?}");
        };
        let value = |key| Some(configs.first()?.configs.get(key)?.value.as_str());
        let topic = Topic {
            is_compacted: value(CLEANUP_POLICY).is_some_and(compacts)
                || self.policies.as_ref().is_some_and(|it| it.has(name)),
            max_message_bytes: value("max.message.bytes")
                .and_then(|bytes| bytes.parse().ok())
                .filter(|bytes| *bytes != DEFAULT_MAX_MESSAGE_BYTES),
        };
        *known = Some((topic, Instant::now()));
        Ok(topic)
    }

    /// Changes the settings. No lookup can store the old ones meanwhile.
    pub(super) async fn change(
        &self,
        name: &str,
        configs: Vec<TopicConfigEntry>,
        broker: &mut Upstream,
    ) -> Result<Response> {
        let mut known = self.topics.lock(name.to_owned()).await;
        *known = None;
        if let Some(policies) = &self.policies {
            return policies.alter(name, configs, broker).await;
        }
        let topic = name.to_owned();
        broker
            .ask(&Request::AlterTopicConfig { topic, configs })
            .await
    }
}
