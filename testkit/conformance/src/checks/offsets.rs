//! Checks of partition offsets and consumer group offsets.

use std::collections::HashMap;

use anyhow::{Result, ensure};

use super::topic::{Topic, offsets};
use crate::expect::{refused, same};
use crate::single::Single;

pub(super) async fn bounds(on: &mut Single) -> Result<()> {
    let mut topic = Topic::create(on, "bounds", 2).await?;
    same("of nothing", &topic.bounds(0).await?, &(0, 0))?;
    for latest in 1..=3 {
        topic.append(0, "x").await?;
        same("after a record", &topic.bounds(0).await?, &(0, latest))?;
    }
    same("of the other", &topic.bounds(1).await?, &(0, 0))
}

pub(super) async fn of_a_time(on: &mut Single) -> Result<()> {
    let mut topic = Topic::create(on, "times", 1).await?;
    same("of nothing", &topic.offset_at(0).await?, &None)?;
    for _ in 0..3 {
        topic.append(0, "x").await?;
    }
    let read = topic.read(0).await?;
    for message in &read {
        // Records can share a timestamp, so expect the first of them.
        let time = message.timestamp;
        let first = read.iter().find(|other| other.timestamp >= time);
        let first = first.map(|other| other.offset);
        same("offset", &topic.offset_at(time).await?, &first)?;
    }
    same("of the beginning", &topic.offset_at(0).await?, &Some(0))?;
    same("of the future", &topic.offset_at(i64::MAX).await?, &None)
}

pub(super) async fn delete_records(on: &mut Single) -> Result<()> {
    let mut topic = Topic::create(on, "delete-records", 2).await?;
    for _ in 0..5 {
        topic.append(0, "x").await?;
    }
    let beyond = "OFFSET_OUT_OF_RANGE: Target offset 9 exceeds latest offset 5";
    for (before, low, error) in [(3, 3, None), (9, 3, Some(beyond))] {
        let below = [(0, before)];
        let results = topic
            .client
            .delete_records("delete-records", &below)
            .await?;
        let reported: Vec<_> = results
            .iter()
            .map(|r| (r.partition, r.low_watermark, r.error.as_deref()))
            .collect();
        same("reported", &reported, &vec![(0, low, error)])?;
    }
    same("bounds", &topic.bounds(0).await?, &(3, 5))?;
    same("left", &offsets(&topic.read(0).await?), &vec![3, 4])?;
    same("next offset", &topic.append(0, "x").await?, &5)
}

pub(super) async fn commit(on: &mut Single) -> Result<()> {
    let mut topic = Topic::create(on, "commit", 1).await?;
    for _ in 0..3 {
        topic.append(0, "x").await?;
    }
    same("before", &topic.committed("ours", 0).await?, &None)?;
    for offset in [2, 3, 1] {
        topic.commit("ours", 0, offset).await?;
        same(
            "committed",
            &topic.committed("ours", 0).await?,
            &Some(offset),
        )?;
    }
    let message = "OFFSET_OUT_OF_RANGE: offset 4 exceeds latest offset 3 for partition 0";
    refused(topic.commit("ours", 0, 4).await, message)?;
    same("unchanged", &topic.committed("ours", 0).await?, &Some(1))?;
    same("another group", &topic.committed("others", 0).await?, &None)
}

pub(super) async fn groups(on: &mut Single) -> Result<()> {
    let mut topic = Topic::create(on, "groups", 2).await?;
    topic.append(1, "x").await?;
    topic.commit("group-a", 0, 0).await?;
    topic.commit("group-a", 1, 1).await?;
    let client = &mut topic.client;
    let groups = client.list_groups().await?;
    ensure!(groups.contains(&"group-a".to_owned()), "not listed");
    let expected = HashMap::from([("groups".to_owned(), HashMap::from([(0, 0), (1, 1)]))]);
    let described = client.describe_group("group-a").await?;
    same("described", &described, &expected)?;
    client.delete_group("group-a").await?;
    refused(
        client.describe_group("group-a").await,
        "Consumer group 'group-a' not found",
    )?;
    same("offset", &topic.committed("group-a", 1).await?, &None)
}
