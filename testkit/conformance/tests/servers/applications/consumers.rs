//! Groups, and offsets at which a consumer stops.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rivven_client::{Client, Consumer, ConsumerConfig};
use rivven_test_support::wait::eventually;
use rivven_test_support::wire::publish_batch;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::site::{SMALL_SEGMENTS, Site, compare};

async fn member(site: &Site) -> Result<Consumer> {
    let config = ConsumerConfig::builder()
        .bootstrap_server(&site.address)
        .group_id("g")
        .topic("wide")
        .heartbeat_interval_ms(500);
    Consumer::new(config.build())
        .await
        .context("a member cannot join")
}

/// Returns the generation and the leader.
async fn join(client: &mut Client, member: &str, session_ms: u32) -> Result<(u32, String)> {
    let joined = client
        .join_group(
            "g",
            member,
            session_ms,
            30_000,
            "consumer",
            vec!["wide".into()],
        )
        .await?;
    Ok((joined.0, joined.3))
}

#[tokio::test]
async fn three_members_share_the_partitions() {
    compare("cannot join", &[], async |site| {
        let (mut polls, shares) = (JoinSet::new(), watch::Sender::new(vec![Vec::new(); 3]));
        for index in 0..3 {
            let (mut consumer, shares) = (member(site).await?, shares.clone());
            polls.spawn(async move {
                while consumer.poll().await.is_ok() {
                    let own = consumer.assignments().values().flatten().copied().collect();
                    shares.send_modify(|all| all[index] = own);
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            });
        }
        let is_fair = |all: &Vec<Vec<u32>>| (0..3).all(|it| all.contains(&vec![it]));
        shares.subscribe().wait_for(is_fair).await?;
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_follower_that_joins_late_starts_no_further_rebalance() {
    compare("another rebalance", &[], async |site| {
        let (mut leader, mut follower) = (site.client().await?, site.client().await?);
        let shares = |members: &[&str]| {
            members
                .iter()
                .map(|it| ((*it).to_owned(), vec![]))
                .collect()
        };
        let (first, _) = join(&mut leader, "a", 120_000).await?;
        leader.sync_group("g", first, "a", shares(&["a"])).await?;
        let assign = async {
            eventually("the follower", async || {
                leader.heartbeat("g", first, "a").await.is_err()
            })
            .await;
            let (second, _) = join(&mut leader, "a", 120_000).await?;
            leader
                .sync_group("g", second, "a", shares(&["a", "b"]))
                .await?;
            Ok(second)
        };
        let (second, _) = tokio::try_join!(assign, join(&mut follower, "b", 120_000))?;
        ensure!(
            join(&mut follower, "b", 120_000).await?.0 == second,
            "another rebalance"
        );
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn the_successor_of_a_crashed_member_leads() {
    compare("waits for crashed", &[], async |site| {
        let mut client = site.client().await?;
        join(&mut client, "crashed", 5000).await?;
        let (_, leader) = join(&mut client, "successor", 5000).await?;
        ensure!(leader == "successor", "it waits for {leader}");
        Ok(())
    })
    .await;
}

async fn reads_to_the_end(site: &Site) -> Result<()> {
    site.client().await?.publish("orders", "end").await?;
    ensure!(
        site.committed("orders").await?.contains(&"end".into()),
        "the consumer stops"
    );
    Ok(())
}

/// Empties segments as compaction does, without the wait for it.
#[tokio::test]
async fn a_consumer_passes_empty_segments() {
    compare("the consumer stops", SMALL_SEGMENTS, async |site| {
        site.request(&publish_batch("orders", 0, vec![vec![0; 100]; 300]))
            .await?;
        let files = std::fs::read_dir(site.broker.data.path().join("orders/partition-0"))?;
        let mut files: Vec<_> = files.map(|file| file.unwrap().path()).collect();
        files.retain(|file| file.extension().is_some_and(|it| it == "log"));
        files.sort();
        let base = |index: usize| {
            files[index]
                .file_stem()
                .unwrap()
                .to_string_lossy()
                .parse::<usize>()
        };
        for file in &files[1..7] {
            std::fs::write(file, "")?;
            std::fs::write(file.with_extension("index"), "")?;
        }
        site.restart().await;
        reads_to_the_end(site).await?;
        ensure!(site.committed("orders").await?.len() == 301 - (base(7)? - base(1)?));
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_consumer_reads_a_large_record_after_small_ones() {
    compare("INTERNAL_ERROR", &[], async |site| {
        site.request(&publish_batch("orders", 0, vec![vec![0; 10_000]; 20]))
            .await?;
        let mut client = site.client().await?;
        client.publish("orders", vec![0; 10_400_000]).await?;
        let mut next = 0;
        while next < 21 {
            let page = client.consume("orders", 0, next, 100).await?;
            ensure!(page[0].offset == next);
            next += page.len() as u64;
        }
        Ok(())
    })
    .await;
}

mod long {
    use super::*;

    /// The broker compacts a minute after its start.
    #[tokio::test]
    async fn a_new_consumer_reads_a_compacted_topic() {
        compare("the consumer stops", SMALL_SEGMENTS, async |site| {
            site.configure("cleanup.policy", "compact").await?;
            let mut client = site.client().await?;
            for _ in 0..20 {
                client
                    .publish_with_key("orders", Some("key"), vec![0; 1000])
                    .await?;
            }
            site.broker.process.logs("compaction cycle completed").await;
            reads_to_the_end(site).await
        })
        .await;
    }
}
