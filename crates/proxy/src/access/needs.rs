//! The rights that each request needs.

use rivven_broker_client::access::Right::{self, Alter, Create, Delete, Describe, Read, Write};
use rivven_protocol::Request;

use crate::workarounds::managed_topics;

#[derive(Clone, Copy)]
pub(crate) enum Need<'a> {
    Login,
    Admin,
    Topic(Right, &'a str),
    Group(Right, &'a str),
    /// `Write` on any topic.
    Producer,
    /// The id must be the user's own.
    ProducerId(u64),
}

/// Has no catch-all arm, so that a new request does not compile until it has its rights.
#[allow(deprecated, reason = "clients still send `Authenticate`")]
pub(crate) fn needs(request: &Request) -> Vec<Need<'_>> {
    use Need::{Admin, Group, Login, Producer, ProducerId, Topic};
    match request {
        Request::Handshake { .. }
        | Request::Ping
        | Request::Authenticate { .. }
        | Request::SaslAuthenticate { .. }
        | Request::ScramClientFirst { .. }
        | Request::ScramClientFinal { .. } => Vec::new(),
        // Requests with records are checked while they stream through, and never get here.
        Request::Publish { .. }
        | Request::PublishBatch { .. }
        | Request::IdempotentPublish { .. }
        | Request::IdempotentPublishBatch { .. }
        | Request::TransactionalPublish { .. }
        | Request::DescribeQuotas { .. }
        | Request::AlterQuotas { .. } => vec![Admin],
        Request::InitProducerId { .. } => vec![Producer],
        Request::BeginTransaction { producer_id, .. }
        | Request::CommitTransaction { producer_id, .. }
        | Request::AbortTransaction { producer_id, .. } => vec![ProducerId(*producer_id)],
        // A commit writes a marker to each of them.
        Request::AddPartitionsToTxn {
            producer_id,
            partitions,
            ..
        } => {
            let topics = partitions.iter().map(|(topic, _)| Topic(Write, topic));
            topics.chain([ProducerId(*producer_id)]).collect()
        }
        Request::AddOffsetsToTxn {
            producer_id,
            group_id,
            offsets,
            ..
        } => {
            let topics = offsets.iter().map(|(topic, ..)| Topic(Read, topic));
            topics
                .chain([Group(Read, group_id), ProducerId(*producer_id)])
                .collect()
        }
        Request::Consume { topic, .. } => vec![Topic(Read, topic)],
        Request::GetMetadata { topic }
        | Request::GetOffsetBounds { topic, .. }
        | Request::GetOffsetForTimestamp { topic, .. } => vec![Topic(Describe, topic)],
        Request::ListTopics | Request::ListGroups => vec![Login],
        Request::GetClusterMetadata { topics } | Request::DescribeTopicConfigs { topics } => {
            let named = topics.iter().map(|topic| Topic(Describe, topic));
            named.chain(topics.is_empty().then_some(Login)).collect()
        }
        Request::CreateTopic { name, .. } => vec![Topic(Create, name)],
        Request::DeleteTopic { name: topic } | Request::DeleteRecords { topic, .. } => {
            vec![Topic(Delete, topic)]
        }
        Request::AlterTopicConfig { .. } if managed_topics(request).is_some() => vec![Admin],
        Request::AlterTopicConfig { topic, .. } | Request::CreatePartitions { topic, .. } => {
            vec![Topic(Alter, topic)]
        }
        Request::CommitOffset {
            consumer_group,
            topic,
            ..
        } => vec![Topic(Read, topic), Group(Read, consumer_group)],
        Request::GetOffset {
            consumer_group,
            topic,
            ..
        } => vec![Topic(Describe, topic), Group(Describe, consumer_group)],
        Request::JoinGroup {
            group_id,
            subscriptions,
            ..
        } => {
            let topics = subscriptions.iter().map(|topic| Topic(Read, topic));
            topics.chain([Group(Read, group_id)]).collect()
        }
        Request::SyncGroup { group_id, .. }
        | Request::Heartbeat { group_id, .. }
        | Request::LeaveGroup { group_id, .. } => vec![Group(Read, group_id)],
        Request::DescribeGroup { consumer_group } => vec![Group(Describe, consumer_group)],
        Request::DeleteGroup { consumer_group } => vec![Group(Delete, consumer_group)],
    }
}
