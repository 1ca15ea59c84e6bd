//! Names the operation of a request for the metrics, without decoding it.

use rivven_protocol::WireFormat;

use crate::frames::{HEADER, LENGTH};

/// In the order of `Request`, which numbers them.
const NAMES: [&str; 40] = [
    "Authenticate",
    "SaslAuthenticate",
    "ScramClientFirst",
    "ScramClientFinal",
    "Publish",
    "Consume",
    "CreateTopic",
    "ListTopics",
    "DeleteTopic",
    "CommitOffset",
    "GetOffset",
    "GetMetadata",
    "GetClusterMetadata",
    "Ping",
    "GetOffsetBounds",
    "ListGroups",
    "DescribeGroup",
    "DeleteGroup",
    "GetOffsetForTimestamp",
    "InitProducerId",
    "IdempotentPublish",
    "BeginTransaction",
    "AddPartitionsToTxn",
    "TransactionalPublish",
    "AddOffsetsToTxn",
    "CommitTransaction",
    "AbortTransaction",
    "DescribeQuotas",
    "AlterQuotas",
    "AlterTopicConfig",
    "CreatePartitions",
    "DeleteRecords",
    "DescribeTopicConfigs",
    "Handshake",
    "JoinGroup",
    "SyncGroup",
    "Heartbeat",
    "LeaveGroup",
    "PublishBatch",
    "IdempotentPublishBatch",
];

pub(super) fn name(frame: &[u8]) -> &'static str {
    let is_postcard = frame.get(LENGTH) == Some(&WireFormat::Postcard.as_byte());
    let number = frame.get(HEADER).filter(|_| is_postcard);
    number
        .and_then(|it| NAMES.get(usize::from(*it)))
        .unwrap_or(&"Unknown")
}

#[cfg(test)]
mod tests {
    use rivven_protocol::Request;

    use super::*;

    #[test]
    fn the_names_are_those_of_the_protocol() {
        let error = serde_json::from_str::<Request>(r#""Unknown""#).unwrap_err();
        let expected = format!("one of `{}` at", NAMES.join("`, `"));
        assert!(error.to_string().contains(&expected), "{error}");
    }
}
