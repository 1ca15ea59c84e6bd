//! Topics outgrow the broker's memory or its disk, and their user does only what the status advises.

use std::collections::BTreeMap;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use rivven_client::Client;
use rivven_e2e::{Place, quota, variable, wait};
use rivven_operator::api::{Phase, RivvenTopic};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::Mutex;

const RECORD_BYTES: usize = 512 << 10;
/// Together they have twice the memory limit.
const RECORDS: u64 = 512;
const KEYS: u64 = 20;

/// Connects to the broker as its user would. The connection ends when the process is dropped.
async fn forward(place: &Place) -> Result<(Child, Client)> {
    let mut kubectl = Command::new(format!("{}/kubectl", variable("RIVVEN_BIN")?))
        .args([
            "port-forward",
            "-n",
            &place.namespace,
            "rivven-x-0",
            ":9292",
        ])
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut line = String::new();
    BufReader::new(kubectl.stdout.as_mut().context("no output")?)
        .read_line(&mut line)
        .await?;
    let client = Client::connect(line.split(' ').nth(2).context("no address")?).await?;
    Ok((kubectl, client))
}

/// Waits until the cluster's message has these words, and returns what follows them.
async fn advice(place: &Place, words: &str) -> Result<String> {
    let message = wait::patiently(words, || async {
        Ok(place
            .status("x")
            .await?
            .message
            .filter(|it| it.contains(words)))
    })
    .await?;
    println!("{message}");
    Ok(message.split_once(words).unwrap_or_default().1.to_owned())
}

/// Writes to the keys of a topic in turn.
async fn update_keys(place: &Place, topic: &str, records: u64) -> Result<()> {
    let (_kubectl, mut client) = forward(place).await?;
    for number in 0..records {
        let key = (number % KEYS).to_string().into_bytes();
        quota::publish(&mut client, topic, Some(key), vec![b'x'; RECORD_BYTES]).await?;
    }
    Ok(())
}

async fn is_compacted(client: &mut Client, topic: &str) -> Result<bool> {
    let first = client.consume(topic, 0, 0, 1).await?;
    Ok(first.first().is_some_and(|it| it.offset > 0))
}

async fn compacted(place: &Place, topic: &str) -> Result<()> {
    let (_kubectl, client) = forward(place).await?;
    let client = Mutex::new(client);
    wait::patiently(&format!("the compaction of {topic}"), || async {
        Ok(is_compacted(&mut *client.lock().await, topic)
            .await?
            .then_some(()))
    })
    .await
}

#[tokio::test]
async fn a_compacted_topic_outgrows_the_memory_and_is_compacted_once_the_limit_is_raised()
-> Result<()> {
    let place = Place::new("compaction").await?;
    let spec = json!({
        "storage": { "size": "1Gi" }, "config": { "logSegmentBytes": 4 << 20 },
        "resources": { "requests": { "memory": "64Mi" }, "limits": { "memory": "128Mi" } },
    });
    place.cluster("x", spec).await?;
    for topic in ["large", "small"] {
        place
            .topic(
                topic,
                "x",
                json!({ "partitions": 1, "config": { "cleanupPolicy": "compact" } }),
            )
            .await?;
        place.topic_is(topic, Phase::Ready).await?;
    }
    let before = place.pods("x").await?;
    update_keys(&place, "large", RECORDS).await?;

    // The small topic shows that the broker has compacted while the large one did not fit.
    update_keys(&place, "small", 2 * KEYS).await?;
    compacted(&place, "small").await?;
    let (_kubectl, mut client) = forward(&place).await?;
    ensure!(!is_compacted(&mut client, "large").await?);
    advice(&place, "topic large is paused").await?;
    let limit = advice(&place, "raise resources.limits.memory to ").await?;
    place
        .change(
            "x",
            json!({ "resources": { "limits": { "memory": limit } } }),
        )
        .await?;
    compacted(&place, "large").await?;

    let (_kubectl, mut client) = forward(&place).await?;
    let mut newest = BTreeMap::new();
    let mut next = 0;
    let mut left = 0;
    while let Some(record) = quota::consume(&mut client, "large", next, 1).await?.pop() {
        newest.insert(record.key, record.offset);
        next = record.offset + 1;
        left += 1;
    }
    let current = newest.values().filter(|it| **it >= RECORDS - KEYS).count();
    let restarts = place.as_wanted("x").await?.brokers[0].restarts;
    println!(
        "compaction: {left} of {RECORDS} records left, {current} of {KEYS} newest values, {restarts} restarts"
    );
    ensure!(current as u64 == KEYS && restarts == 0 && place.pods("x").await? == before);
    place.done().await
}

#[tokio::test]
async fn writes_resume_after_last_segments_have_filled_the_disk() -> Result<()> {
    let place = Place::with_operator("last-segments", &["resyncSeconds=10"]).await?;
    let storage = json!({ "size": "320Mi", "deleteExpired": "ManagedTopics" });
    place
        .cluster(
            "x",
            json!({ "storage": storage, "config": { "logSegmentBytes": 1 << 30 } }),
        )
        .await?;
    place.ready_topic("orders", 1).await?;
    let fill = || async {
        let error = update_keys(&place, "orders", 2 * RECORDS)
            .await
            .err()
            .context("no refusal")?;
        ensure!(error.to_string().contains("DISK_FULL"), error);
        // The trimmer may still free some of the write-ahead log.
        Ok(place
            .status("x")
            .await?
            .reason
            .filter(|it| it == "WritesRefused"))
    };
    wait::patiently("a full disk", fill).await?;

    advice(&place, "shorten the retention of topic orders").await?;
    let shorter = json!({ "spec": { "config": { "retentionMs": 1000 } } });
    place.patch::<RivvenTopic>("orders", shorter).await?;
    let before = place.pods("x").await?;
    place.shell(&advice(&place, "so run: ").await?).await?;
    place.restarted("x", &before).await?;
    let (first, next) = wait::until("retention in the new pod", || async {
        let (_kubectl, mut client) = forward(&place).await?;
        let (first, next) = client.get_offset_bounds("orders", 0).await?;
        Ok((first > 0).then_some((first, next)))
    })
    .await?;
    ensure!(first == next, "only {first} of {next} records have expired");
    // The proxy measures the disk outside the write path, so it sees the room a moment later.
    wait::until("writes", || async {
        Ok(update_keys(&place, "orders", 100).await.ok())
    })
    .await?;
    place.as_wanted("x").await?;
    println!("last segments: {first} of {next} records freed, and writes have resumed");
    place.done().await
}
