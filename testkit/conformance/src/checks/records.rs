//! Checks of publishing and consuming records.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use rivven_protocol::{MessageData, Request, Response};
use rivven_test_support::wire::publish_batch;

use super::topic::{Topic, offsets};
use crate::expect::same;
use crate::single::Single;

fn values(messages: &[MessageData]) -> Vec<String> {
    messages
        .iter()
        .map(|message| String::from_utf8_lossy(&message.value).into_owned())
        .collect()
}

pub(super) async fn order(on: &mut Single) -> Result<()> {
    let mut topic = Topic::create(on, "order", 2).await?;
    for offset in 0..10 {
        let value = format!("value {offset}");
        let published = topic
            .client
            .publish_to_partition("order", 1, Some("key"), value);
        same("offset", &published.await?, &offset)?;
    }
    let read = topic.read(1).await?;
    let expected = (0..10).map(|n| format!("value {n}")).collect();
    same("values", &values(&read), &expected)?;
    same("offsets", &offsets(&read), &(0..10).collect())?;
    for record in &read {
        let has_key = record.key.as_deref() == Some(b"key");
        ensure!(record.partition == 1 && has_key, "{record:?}");
        ensure!(record.timestamp > 0, "no timestamp: {record:?}");
    }
    same("the other partition", &topic.read(0).await?.len(), &0)
}

pub(super) async fn auto_create(on: &mut Single) -> Result<()> {
    let mut client = on.client().await?;
    client.publish("auto-create", "first").await?;
    super::topics::there(&mut client, &[("auto-create", 3)]).await
}

pub(super) async fn by_key(on: &mut Single) -> Result<()> {
    let mut wire = on.wire().await?;
    on.client().await?.create_topic("by-key", Some(8)).await?;
    let mut used = BTreeSet::new();
    for key in 0..16 {
        let mut of_key = BTreeSet::new();
        for _ in 0..2 {
            let (topic, key) = ("by-key".to_owned(), Some(Bytes::from(format!("key {key}"))));
            let value = Bytes::from("x");
            let request = Request::Publish {
                topic,
                partition: None,
                key,
                value,
                leader_epoch: None,
            };
            match wire.ask(&request).await? {
                Response::Published { partition, .. } => of_key.insert(partition),
                other => bail!("{other:?}"),
            };
        }
        same("partitions of one key", &of_key.len(), &1)?;
        used.extend(of_key);
    }
    ensure!(used.len() > 1, "all keys in one partition");
    Ok(())
}

pub(super) async fn batch(on: &mut Single) -> Result<()> {
    let mut topic = Topic::create(on, "batch", 2).await?;
    topic.append(1, "alone").await?;
    let request = publish_batch("batch", 1, (0..5).map(|n| format!("batch {n}")));
    match on.wire().await?.ask(&request).await? {
        Response::PublishedBatch {
            base_offset,
            partition,
            record_count,
        } => {
            let found = (base_offset, partition, record_count);
            same("base offset, partition, count", &found, &(1, 1, 5))?;
        }
        other => bail!("{other:?}"),
    }
    let read = topic.read(1).await?;
    same("offsets", &offsets(&read), &(0..6).collect())?;
    let expected = [
        "alone", "batch 0", "batch 1", "batch 2", "batch 3", "batch 4",
    ];
    ensure!(values(&read) == expected, "values: {:?}", values(&read));
    Ok(())
}

pub(super) async fn pages(on: &mut Single) -> Result<()> {
    let mut topic = Topic::create(on, "pages", 1).await?;
    for n in 0..10 {
        topic.append(0, &n.to_string()).await?;
    }
    for (offset, limit, expected) in [
        (0, 4, 0..4),
        (4, 4, 4..8),
        (8, 4, 8..10),
        (10, 4, 0..0),
        (99, 4, 0..0),
    ] {
        let read = topic.client.consume("pages", 0, offset, limit).await?;
        let what = format!("{limit} from {offset}");
        same(&what, &offsets(&read), &expected.collect())?;
    }
    Ok(())
}

pub(super) async fn long_poll(on: &mut Single) -> Result<()> {
    let mut topic = Topic::create(on, "long-poll", 1).await?;
    let mut reader = on.client().await?;
    let waiting = reader.consume_long_poll("long-poll", 0, 0, 10, None, 10_000);
    let (read, written) = futures::join!(waiting, topic.append(0, "awaited"));
    written.context("publish")?;
    same("read", &values(&read?), &vec!["awaited".to_owned()])
}
