//! What survives a broker's graceful restart, and what survives a kill.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rivven_test_support::wire::append;

use super::config::expected_defaults;
use super::topic::Topic;
use super::topics::there;
use crate::check::Running;
use crate::expect::{refused, same};
use crate::load::{Options, Record, Report, read_partition, run};
use crate::single::Single;
use crate::wait::until;

/// Publishes twenty records, at offsets 0 to 19. `padding` makes them longer.
async fn written(on: &Single, name: &str, padding: usize) -> Result<Vec<Record>> {
    let mut topic = Topic::create(on, name, 1).await?;
    let mut records = Vec::new();
    for number in 0..20 {
        let value = format!("{name} {number} {}", "x".repeat(padding));
        let offset = topic.append(0, &value).await?;
        same("offset", &offset, &number)?;
        records.push(Record {
            partition: 0,
            offset,
            value,
        });
    }
    Ok(records)
}

pub(super) async fn records(on: &mut Single) -> Result<()> {
    let before = written(on, "restart-records", 1000).await?;
    on.node.restart().await?;
    let after = read_partition(&mut on.wire().await?, "restart-records", 0).await?;
    same("read", &after, &before)?;
    let mut topic = Topic::named(on, "restart-records").await?;
    let next = topic.append(0, "after").await?;
    same("next offset", &next, &20)
}

pub(super) async fn records_killed(on: &mut Single) -> Result<()> {
    kept_after_kill(on, "kill-records", 0).await
}

pub(super) async fn many_killed(on: &mut Single) -> Result<()> {
    kept_after_kill(on, "kill-many", 1000).await
}

/// Allows duplicates but no loss, because the released broker writes records again after a crash.
async fn kept_after_kill(on: &mut Single, topic: &str, padding: usize) -> Result<()> {
    let before = written(on, topic, padding).await?;
    on.node.crash().await?;
    let after = read_partition(&mut on.wire().await?, topic, 0).await?;
    let kept = before.iter().filter(|record| after.contains(record));
    same("records that are kept", &kept.count(), &before.len())?;
    let mut client = on.client().await?;
    let offset = append(&mut client, topic, 0, "after").await?;
    ensure!(offset >= 20, "the next offset is {offset}");
    let read = client.consume(topic, 0, offset, 1).await?;
    ensure!(
        read.len() == 1 && read[0].value == "after",
        "at {offset}: {read:?}"
    );
    Ok(())
}

pub(super) async fn load(on: &mut Single) -> Result<()> {
    let report = under_load(on, "restart-load", |on| Box::pin(on.node.restart())).await?;
    report.is_intact()
}

pub(super) async fn load_killed(on: &mut Single) -> Result<()> {
    let report = under_load(on, "kill-load", |on| Box::pin(on.node.crash())).await?;
    same("lost, moved", &(report.lost, report.moved), &(0, 0))
}

async fn under_load(
    on: &mut Single,
    topic: &str,
    disrupt: for<'a> fn(&'a mut Single) -> Running<'a>,
) -> Result<Report> {
    let mut options = Options::new(vec![on.node.address()], topic, 3);
    // The load must outlast the disruption, however long the broker takes to stop.
    options.duration = Duration::from_mins(5);
    let address = on.node.address();
    let disruption = async {
        let disrupted = async {
            records_flow(&address, topic).await?;
            disrupt(on).await?;
            records_flow(&address, topic).await
        };
        let disrupted = disrupted.await;
        options.stop.store(true, Ordering::Relaxed);
        disrupted
    };
    let (report, disrupted) = futures::join!(run(&options), disruption);
    disrupted?;
    let report = report?;
    ensure!(
        report.retries.retries > 0,
        "the load noticed nothing: {report:?}"
    );
    Ok(report)
}

/// Waits until a partition of the topic has 50 more records than now.
async fn records_flow(address: &str, topic: &str) -> Result<()> {
    let end = || async {
        let mut client = rivven_client::Client::connect(address).await?;
        anyhow::Ok(client.get_offset_bounds(topic, 2).await?.1)
    };
    let limit = Duration::from_mins(2);
    let before = until("the topic", limit, end).await?;
    let flows = || async {
        ensure!(end().await? > before + 50);
        Ok(())
    };
    until("records flow", limit, flows).await
}

fn names(prefix: &str) -> [String; 3] {
    ["kept", "grown", "deleted"].map(|what| format!("{prefix}-{what}"))
}

async fn some_topics(on: &Single, prefix: &str) -> Result<()> {
    let (mut client, [kept, grown, deleted]) = (on.client().await?, names(prefix));
    client.create_topic(kept, Some(4)).await?;
    client.create_topic(&grown, Some(1)).await?;
    client.create_partitions(grown, 6).await?;
    client.create_topic(&deleted, Some(1)).await?;
    append(&mut client, &deleted, 0, "x").await?;
    Ok(client.delete_topic(deleted).await?)
}

async fn same_topics(on: &Single, prefix: &str) -> Result<()> {
    let (mut client, [kept, grown, deleted]) = (on.client().await?, names(prefix));
    there(&mut client, &[(&kept, 4), (&grown, 6)]).await?;
    let message = format!("Topic not found: {deleted}");
    refused(client.get_metadata(deleted).await, &message)
}

pub(super) async fn topics(on: &mut Single) -> Result<()> {
    some_topics(on, "restart").await?;
    on.node.restart().await?;
    same_topics(on, "restart").await
}

pub(super) async fn topics_killed(on: &mut Single) -> Result<()> {
    some_topics(on, "kill").await?;
    on.node.crash().await?;
    same_topics(on, "kill").await
}

/// A restart keeps or loses topic configuration as the capability table states. The operator restores it.
pub(super) async fn config(on: &mut Single) -> Result<()> {
    let mut topic = Topic::create(on, "restart-config", 1).await?;
    let changes = [
        ("retention.ms", Some("1000")),
        ("cleanup.policy", Some("compact")),
    ];
    topic.alter(&changes).await?;
    let set = topic.config().await?;
    on.node.restart().await?;
    let now = Topic::named(on, "restart-config").await?.config().await?;
    let expected: HashMap<_, _> = if on.capabilities.durable_topic_config {
        set
    } else {
        expected_defaults()
    };
    same("config", &now, &expected)
}

pub(super) async fn offsets(on: &mut Single) -> Result<()> {
    written(on, "restart-offsets", 0).await?;
    let mut topic = Topic::named(on, "restart-offsets").await?;
    topic.commit("restarted", 0, 7).await?;
    on.node.restart().await.context("restart")?;
    let mut topic = Topic::named(on, "restart-offsets").await?;
    same("offset", &topic.committed("restarted", 0).await?, &Some(7))
}
