//! Retention on the released broker: expired records and records beyond a size are deleted, and a
//! recreated topic is empty. All of this also holds after a restart.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use rivven_e2e::{Place, wait};
use rivven_operator::api::{Phase, RivvenTopic};
use serde_json::json;

/// How long records are kept.
const KEPT: Duration = Duration::from_secs(90);
/// The size of a record in bytes. Four fill a segment.
const LARGE: usize = 256 << 10;

async fn publish(place: &Place, topic: &str, count: usize, size: usize) -> Result<()> {
    let records = (0..count).map(|_| vec![b'x'; size]);
    place.publish("rivven-x-0", topic, records).await
}

async fn restart(place: &Place) -> Result<()> {
    let before = place.pods("x").await?;
    place.delete::<Pod>("rivven-x-0").await?;
    place.restarted("x", &before).await
}

#[tokio::test]
async fn only_expired_records_are_deleted_and_none_reappears() -> Result<()> {
    let place = Place::with_operator("retention", &["resyncSeconds=5"]).await?;
    let spec = json!({ "storage": { "deleteExpired": "ManagedTopics" }, "config": { "logSegmentBytes": 1 << 20 } });
    place.cluster("x", spec).await?;
    place
        .topic(
            "orders",
            "x",
            json!({ "partitions": 1, "config": { "retentionMs": KEPT.as_millis() } }),
        )
        .await?;
    place
        .topic(
            "again",
            "x",
            json!({ "partitions": 1, "deleteOnRemove": true }),
        )
        .await?;
    place.topic_is("orders", Phase::Ready).await?;
    place.topic_is("again", Phase::Ready).await?;
    let mut published = vec![Instant::now(); 40];
    publish(&place, "orders", 40, LARGE).await?;

    // Recreate a topic whose files the broker keeps.
    publish(&place, "again", 10, LARGE).await?;

    place.delete::<RivvenTopic>("again").await?;
    place.gone::<RivvenTopic>("again").await?;
    place
        .topic(
            "again",
            "x",
            json!({ "partitions": 1, "deleteOnRemove": true }),
        )
        .await?;
    place.topic_is("again", Phase::Ready).await?;
    ensure!(
        place.bounds("rivven-x-0", "again").await? == (10, 10),
        "it is empty: {:?}",
        place.bounds("rivven-x-0", "again").await?
    );
    publish(&place, "again", 3, 10).await?;

    // Write one record a second, until the first records are deleted.
    let first = loop {
        published.push(Instant::now());
        publish(&place, "orders", 1, 10).await?;
        let (first, _) = place.bounds("rivven-x-0", "orders").await?;
        if first > 0 {
            break usize::try_from(first)?;
        }
        ensure!(
            published[0].elapsed() < KEPT * 3,
            "nothing goes: {:?}",
            place.status("x").await?.conditions
        );
        tokio::time::sleep(Duration::from_secs(1)).await;
    };
    println!(
        "{first} of {} records had gone after {:.0} s",
        published.len(),
        published[0].elapsed().as_secs_f64()
    );
    ensure!(
        published[first - 1].elapsed() >= KEPT,
        "record {} went too early",
        first - 1
    );

    restart(&place).await?;
    let (shown, next) = place.bounds("rivven-x-0", "orders").await?;
    println!("after a restart, records from {shown} on are shown, of {next}");
    let first = u64::try_from(first)?;
    ensure!(
        shown + 4 > first.min(41),
        "whole segments are gone from the disk: {shown}"
    );
    wait::until("the old ones gone again", || async {
        Ok((place.bounds("rivven-x-0", "orders").await?.0 >= first
            && place.bounds("rivven-x-0", "again").await? == (10, 13))
            .then_some(()))
    })
    .await?;
    place.done().await
}

#[tokio::test]
async fn a_partition_keeps_its_newest_records_up_to_the_size_limit() -> Result<()> {
    /// The size limit of the partition, in records.
    const KEPT: u64 = 16;
    let place = Place::with_operator("sizes", &["resyncSeconds=5"]).await?;
    let spec = json!({ "storage": { "deleteExpired": "ManagedTopics" }, "config": { "logSegmentBytes": 1 << 20 } });
    place.cluster("x", spec).await?;
    let config = json!({ "retentionBytes": KEPT * LARGE as u64 });
    place
        .topic("orders", "x", json!({ "partitions": 1, "config": config }))
        .await?;
    place
        .topic("others", "x", json!({ "partitions": 1 }))
        .await?;
    place.topic_is("orders", Phase::Ready).await?;
    place.topic_is("others", Phase::Ready).await?;
    publish(&place, "others", 40, LARGE).await?;
    let mut published = 0;
    for _ in 0..2 {
        publish(&place, "orders", 40, LARGE).await?;
        published += 40;
        let first = wait::patiently("only what is to be kept", || async {
            let (first, next) = place.bounds("rivven-x-0", "orders").await?;
            ensure!(
                next == published && next - first >= KEPT,
                "too much went: {first} of {next}"
            );
            // The partition may exceed its size by 5 %.
            Ok((next - first <= KEPT + 1).then_some(first))
        })
        .await?;
        println!("records from {first} on are left of {published}");
        restart(&place).await?;
        let (shown, _) = place.bounds("rivven-x-0", "orders").await?;
        ensure!(
            shown + 4 >= first,
            "whole segments are gone from the disk: {shown}"
        );
    }
    ensure!(
        place.bounds("rivven-x-0", "others").await? == (0, 40),
        "nobody asked for that"
    );
    place.done().await
}
