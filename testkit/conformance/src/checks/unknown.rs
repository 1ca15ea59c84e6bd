//! The errors for requests that name something that does not exist.

use anyhow::{Result, bail, ensure};
use rivven_protocol::{Request, Response};
use rivven_test_support::wire::{bounds, consume, publish, publish_batch};

use super::topic::Topic;
use crate::expect::{refused, same};
use crate::single::Single;

/// Checks that each request fails with its expected message.
async fn refusals(on: &Single, cases: Vec<(Request, &str)>) -> Result<()> {
    let mut wire = on.wire().await?;
    for (request, message) in cases {
        match wire.call(&request).await? {
            Response::Error { message: found } => {
                same(&format!("{request:?}"), &found.as_str(), &message)?;
            }
            other => bail!("{request:?}: not refused: {other:?}"),
        }
    }
    Ok(())
}

fn commit(topic: String, partition: u32) -> Request {
    Request::CommitOffset {
        consumer_group: "group".to_owned(),
        topic,
        partition,
        offset: 0,
    }
}

fn offset_at(topic: String, partition: u32) -> Request {
    Request::GetOffsetForTimestamp {
        topic,
        partition,
        timestamp_ms: 0,
    }
}

pub(super) async fn topic(on: &mut Single) -> Result<()> {
    const NOT_FOUND: &str = "Topic not found: nope";
    const UNKNOWN: &str = "UNKNOWN_TOPIC_OR_PARTITION: Topic 'nope' not found";
    let topic = || "nope".to_owned();
    let cases = vec![
        (Request::GetMetadata { topic: topic() }, NOT_FOUND),
        (Request::DeleteTopic { name: topic() }, NOT_FOUND),
        (bounds(&topic(), 0), NOT_FOUND),
        (consume(&topic(), 0, 0), NOT_FOUND),
        (offset_at(topic(), 0), NOT_FOUND),
        (
            Request::CreatePartitions {
                topic: topic(),
                new_partition_count: 9,
                assignments: Vec::new(),
            },
            UNKNOWN,
        ),
        (
            Request::AlterTopicConfig {
                topic: topic(),
                configs: Vec::new(),
            },
            UNKNOWN,
        ),
        (
            Request::DeleteRecords {
                topic: topic(),
                partition_offsets: vec![(0, 0)],
            },
            UNKNOWN,
        ),
        (
            commit(topic(), 0),
            "UNKNOWN_TOPIC: topic 'nope' does not exist",
        ),
    ];
    refusals(on, cases).await?;
    let mut client = on.client().await?;
    let offset = client.get_offset("group", "nope", 0).await?;
    same("offset of an unknown topic", &offset, &None)?;
    ensure!(
        !client.list_topics().await?.contains(&topic()),
        "one of the requests created it"
    );
    Ok(())
}

pub(super) async fn partition(on: &mut Single) -> Result<()> {
    const INVALID: &str = "INVALID_PARTITION: Invalid partition 9: must be < 2";
    let mut client = Topic::create(on, "unknown-partition", 2).await?.client;
    let topic = || "unknown-partition".to_owned();
    let cases = vec![
        (consume(&topic(), 9, 0), INVALID),
        (publish(&topic(), 9, "x"), INVALID),
        (publish_batch(&topic(), 9, ["x"]), INVALID),
        (offset_at(topic(), 9), INVALID),
        (
            bounds(&topic(), 9),
            "Partition 9 not found for topic 'unknown-partition'",
        ),
        (
            commit(topic(), 9),
            "UNKNOWN_PARTITION: partition 9 does not exist in topic 'unknown-partition'",
        ),
    ];
    refusals(on, cases).await?;
    let deleted = client.delete_records(topic(), &[(9, 0)]).await?;
    let [result] = deleted.as_slice() else {
        bail!("{deleted:?}")
    };
    same(
        "delete records",
        &result.error.as_deref(),
        &Some("UNKNOWN_TOPIC_OR_PARTITION: Partition 9 not found"),
    )
}

pub(super) async fn group(on: &mut Single) -> Result<()> {
    let mut client = Topic::create(on, "unknown-group", 1).await?.client;
    let message = "Consumer group 'nobody' not found";
    refused(client.describe_group("nobody").await, message)?;
    refused(client.delete_group("nobody").await, message)?;
    let offset = client.get_offset("nobody", "unknown-group", 0).await?;
    same("offset", &offset, &None)
}
