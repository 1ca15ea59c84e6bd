//! A small in-memory broker with deliberate defects.

use std::collections::BTreeMap;

use rivven_protocol::{BrokerInfo, MessageData, PROTOCOL_VERSION, Request, Response};
use rivven_test_support::wire::serve;

/// The defect of the in-memory broker.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cheat {
    Nothing,
    DropEveryTenth,
    RefuseEveryTenth,
    WriteEveryTenthTwice,
    ReadBackwards,
}

#[derive(Default)]
struct Topic {
    published: u64,
    partitions: BTreeMap<u32, Vec<MessageData>>,
}

impl Cheat {
    /// Serves until the test ends.
    pub async fn serve(self) -> String {
        let mut topic = Topic::default();
        let address = serve(move |request| self.answer(&mut topic, request)).await;
        address.to_string()
    }

    fn answer(self, topic: &mut Topic, request: Request) -> Response {
        match request {
            Request::Handshake { .. } => Response::HandshakeResult {
                server_version: PROTOCOL_VERSION,
                compatible: true,
                message: "OK".to_owned(),
            },
            Request::GetMetadata { topic } => Response::Metadata {
                name: topic,
                partitions: 3,
            },
            Request::GetClusterMetadata { .. } => Response::ClusterMetadata {
                controller_id: None,
                brokers: vec![BrokerInfo::new("cheat", "0.0.0.0", 1)],
                topics: Vec::new(),
            },
            Request::GetOffsetBounds { partition, .. } => {
                let log = topic.partitions.entry(partition).or_default();
                let latest = log.last().map_or(0, |last| last.offset + 1);
                Response::OffsetBounds {
                    earliest: 0,
                    latest,
                }
            }
            Request::Consume {
                partition,
                offset,
                max_messages,
                ..
            } => {
                let from = topic.partitions.entry(partition).or_default().iter();
                let page = from
                    .filter(|message| message.offset >= offset)
                    .take(max_messages as usize);
                let mut messages: Vec<_> = page.cloned().collect();
                if self == Self::ReadBackwards {
                    messages.reverse();
                }
                Response::Messages { messages }
            }
            Request::Publish {
                partition,
                key,
                value,
                ..
            } => {
                topic.published += 1;
                let tenth = topic.published.is_multiple_of(10);
                if tenth && self == Self::RefuseEveryTenth {
                    return Response::Error {
                        message: "refused".to_owned(),
                    };
                }
                let partition = partition.unwrap();
                let log = topic.partitions.entry(partition).or_default();
                let next = log.last().map_or(0, |last| last.offset + 1);
                let times = match self {
                    Self::DropEveryTenth if tenth => 0,
                    Self::WriteEveryTenthTwice if tenth => 2,
                    _ => 1,
                };
                log.extend((next..next + times).map(|offset| MessageData {
                    offset,
                    partition,
                    timestamp: 0,
                    key: key.clone(),
                    value: value.clone(),
                    headers: Vec::new(),
                }));
                Response::Published {
                    offset: next,
                    partition,
                }
            }
            other => Response::Error {
                message: format!("not served: {other:?}"),
            },
        }
    }
}
