//! Writes keys to the compacted topic `prices`, and reads their newest values.

use std::collections::BTreeMap;
use std::io;

use rivven_protocol::{Request, Response, TopicConfigEntry};
use rivven_test_support::wire;

use super::client::Client;

pub const PRICES: &str = "prices";
const POLICY: &str = "cleanup.policy";

/// The newest value of each key.
pub type Table = BTreeMap<String, Vec<u8>>;

impl Client {
    pub async fn set_policy(&mut self, topic: &str, policy: &str) -> io::Result<Response> {
        let configs = vec![TopicConfigEntry {
            key: POLICY.into(),
            value: Some(policy.into()),
        }];
        let topic = topic.into();
        self.send(Request::AlterTopicConfig { topic, configs })
            .await
    }

    pub async fn policy(&mut self, topic: &str) -> String {
        let topics = vec![topic.into()];
        match self.send(Request::DescribeTopicConfigs { topics }).await {
            Ok(Response::TopicConfigsDescribed { configs }) => {
                configs[0].configs[POLICY].value.clone()
            }
            other => panic!("{other:?}"),
        }
    }

    pub async fn put(&mut self, partition: u32, key: &str, value: &[u8]) -> io::Result<Response> {
        let request = Request::Publish {
            topic: PRICES.into(),
            partition: Some(partition),
            key: Some(key.to_owned().into()),
            value: value.to_vec().into(),
            leader_epoch: None,
        };
        self.send(request).await
    }

    /// Needs the proxy, which passes the gaps.
    pub async fn table(&mut self, partitions: u32) -> Table {
        let mut table = Table::new();
        for partition in 0..partitions {
            let mut next = 0;
            loop {
                let messages = match self
                    .send(wire::consume(PRICES, partition, next))
                    .await
                    .unwrap()
                {
                    Response::Messages { messages } if messages.is_empty() => break,
                    Response::Messages { messages } => messages,
                    Response::Throttled { .. } => continue,
                    other => panic!("{other:?}"),
                };
                for message in messages {
                    next = message.offset + 1;
                    let key = String::from_utf8(message.key.unwrap().into()).unwrap();
                    table.insert(key, message.value.into());
                }
            }
        }
        table
    }
}
