//! Checks of creating, listing, expanding and deleting topics.

use anyhow::{Result, ensure};
use rivven_client::Client;
use rivven_test_support::wire::append;

use super::topic::Topic;
use crate::expect::{refused, refused_with, same};
use crate::single::Single;

/// Checks that these topics exist, with these partition counts.
pub(super) async fn there(client: &mut Client, topics: &[(&str, u32)]) -> Result<()> {
    for &(name, partitions) in topics {
        let metadata = client.get_metadata(name).await?;
        same("metadata", &metadata, &(name.to_owned(), partitions))?;
        same(
            &format!("{name} in the list"),
            &listed(client, name).await?,
            &1,
        )?;
    }
    Ok(())
}

/// Counts how often `name` appears in the topic list.
async fn listed(client: &mut Client, name: &str) -> Result<usize> {
    let topics = client.list_topics().await?;
    Ok(topics.iter().filter(|topic| *topic == name).count())
}

pub(super) async fn create_default(on: &mut Single) -> Result<()> {
    let mut client = on.client().await?;
    let partitions = client.create_topic("create-default", None).await?;
    same("partitions", &partitions, &3)?;
    there(&mut client, &[("create-default", 3)]).await
}

pub(super) async fn create_counted(on: &mut Single) -> Result<()> {
    let mut client = on.client().await?;
    for (name, count) in [("create-1", 1), ("create-7", 7), ("create-1000", 1000)] {
        let partitions = client.create_topic(name, Some(count)).await?;
        same("partitions", &partitions, &count)?;
        there(&mut client, &[(name, count)]).await?;
    }
    Ok(client.delete_topic("create-1000").await?)
}

pub(super) async fn create_existing(on: &mut Single) -> Result<()> {
    let mut client = Topic::create(on, "create-twice", 2).await?.client;
    for count in [None, Some(2), Some(5)] {
        refused(
            client.create_topic("create-twice", count).await,
            "Topic 'create-twice' already exists",
        )?;
    }
    there(&mut client, &[("create-twice", 2)]).await
}

pub(super) async fn bad_names(on: &mut Single) -> Result<()> {
    let mut client = on.client().await?;
    let reason =
        "must start with alphanumeric and contain only alphanumeric, dots, hyphens, underscores";
    for name in [
        "_name",
        ".name",
        "-name",
        "na me",
        "na/me",
        "näme",
        "__internal",
    ] {
        let message = format!("INVALID_TOPIC_NAME: Invalid topic name '{name}': {reason}");
        refused(client.create_topic(name, None).await, &message)?;
    }
    let (longest, longer) = ("n".repeat(255), "n".repeat(256));
    for (name, reason) in [
        ("", "cannot be empty"),
        (&longer, "too long: 256 chars (max: 255)"),
    ] {
        let message = format!("INVALID_TOPIC_NAME: Topic name {reason}");
        refused(client.create_topic(name, None).await, &message)?;
    }
    let dots = client.create_topic("a..b", None).await;
    refused_with(dots, "INVALID_TOPIC_NAME: ")?;
    client.create_topic(longest.as_str(), Some(1)).await?;
    client.create_topic("Name-0_x.y", Some(1)).await?;
    there(&mut client, &[(&longest, 1), ("Name-0_x.y", 1)]).await
}

pub(super) async fn bad_counts(on: &mut Single) -> Result<()> {
    let mut client = on.client().await?;
    for count in [0, 1001, u32::MAX] {
        let message = format!("INVALID_PARTITION_COUNT: must be between 1 and 1000, got {count}");
        refused(
            client.create_topic("bad-count", Some(count)).await,
            &message,
        )?;
    }
    same("listed", &listed(&mut client, "bad-count").await?, &0)
}

pub(super) async fn list(on: &mut Single) -> Result<()> {
    let mut client = on.client().await?;
    let before = client.list_topics().await?.len();
    client.create_topic("list-a", Some(1)).await?;
    client.create_topic("list-b", Some(2)).await?;
    same("topics", &client.list_topics().await?.len(), &(before + 2))?;
    there(&mut client, &[("list-a", 1), ("list-b", 2)]).await
}

pub(super) async fn delete(on: &mut Single) -> Result<()> {
    let mut client = Topic::create(on, "delete", 2).await?.client;
    client.delete_topic("delete").await?;
    same("listed", &listed(&mut client, "delete").await?, &0)?;
    let message = "Topic not found: delete";
    refused(client.get_metadata("delete").await, message)?;
    refused(client.delete_topic("delete").await, message)?;
    // The name can be reused, with another number of partitions.
    let partitions = client.create_topic("delete", Some(4)).await?;
    same("partitions", &partitions, &4)
}

pub(super) async fn grow(on: &mut Single) -> Result<()> {
    let mut client = Topic::create(on, "grow", 2).await?.client;
    append(&mut client, "grow", 1, "before").await?;
    let partitions = client.create_partitions("grow", 5).await?;
    same("partitions", &partitions, &5)?;
    there(&mut client, &[("grow", 5)]).await?;
    same(
        "offset",
        &append(&mut client, "grow", 4, "after").await?,
        &0,
    )?;
    let kept = client.consume("grow", 1, 0, 10).await?;
    ensure!(kept.len() == 1 && kept[0].value == "before", "{kept:?}");
    Ok(())
}

pub(super) async fn shrink(on: &mut Single) -> Result<()> {
    let mut client = Topic::create(on, "shrink", 3).await?.client;
    for count in [3, 2, 0] {
        let message = format!(
            "INVALID_PARTITIONS: New partition count {count} must be greater than current count 3"
        );
        refused(client.create_partitions("shrink", count).await, &message)?;
    }
    there(&mut client, &[("shrink", 3)]).await
}
