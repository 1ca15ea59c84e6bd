//! Tells the proxy which topics have a `RivvenTopic`.

use rivven_protocol::{Request as Wire, Response, TopicConfigEntry};

use super::request::Request;
use crate::broker::error::Error;
use crate::broker::wire::connection::{Connection, unexpected};

const KEY: &str = "rivven.managed.topics";

/// It has the form of a setting of the canary topic. The proxy answers it, and keeps the list in memory.
pub(in crate::broker) struct NameManagedTopics<'a> {
    pub(in crate::broker) canary: &'a str,
    pub(in crate::broker) topics: &'a [String],
}

impl Request for NameManagedTopics<'_> {
    type Answer = ();
    const OPERATION: &'static str = "name_managed_topics";
    const REPEATABLE: bool = true;

    async fn send(&self, connection: &Connection) -> Result<(), Error> {
        let list = TopicConfigEntry {
            key: KEY.to_owned(),
            value: Some(self.topics.join(",")),
        };
        let request = Wire::AlterTopicConfig {
            topic: self.canary.to_owned(),
            configs: vec![list],
        };
        match connection.exchange(request).await? {
            Response::TopicConfigAltered { .. } => Ok(()),
            other => Err(unexpected(Self::OPERATION, &other)),
        }
    }
}
