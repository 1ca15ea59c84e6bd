//! Idempotent producers and idle clients.

use anyhow::{Result, ensure};
use rivven_client::{Producer, ProducerConfig};

use super::site::{NO_KEY, SHORT_IDLE_TIME, Site, compare, refused};

async fn exactly_once(site: &Site) -> Result<Producer> {
    let mut config = ProducerConfig::exactly_once();
    config.bootstrap_servers = vec![site.address.clone()];
    Ok(Producer::new(config).await?)
}

#[tokio::test]
async fn a_producer_writes_to_two_topics() {
    compare("audit has []", &[], async |site| {
        let producer = exactly_once(site).await?;
        for topic in ["orders", "audit", "orders", "audit"] {
            producer.send(topic, "x").await?;
        }
        site.has("orders", &["x", "x"]).await?;
        site.has("audit", &["x", "x"]).await
    })
    .await;
}

#[tokio::test]
async fn keys_go_to_several_partitions_and_a_retry_is_stored_once() {
    compare("OUT_OF_ORDER", &[], async |site| {
        let mut client = site.client().await?;
        let mut state = client.init_producer_id(None).await?;
        for size in (0..10).map(|number| number * 20_000) {
            let mut answers = Vec::new();
            for state in [&mut state.clone(), &mut state] {
                answers.push(
                    client
                        .publish_idempotent("wide", Some(size.to_string()), vec![1; size], state)
                        .await?,
                );
            }
            let (offset, partition, duplicate) = answers[0];
            ensure!(!duplicate && answers[1] == (offset, partition, true));
            let stored = client.consume("wide", partition, offset, 1000).await?;
            ensure!(stored.len() == 1 && stored[0].value == vec![1; size]);
        }
        client.init_producer_id(Some(state.producer_id)).await?;
        refused(
            client
                .publish_idempotent("wide", NO_KEY, "x", &mut state)
                .await,
            "PRODUCER_FENCED",
        )
    })
    .await;
}

#[tokio::test]
async fn a_producer_goes_on_after_idle_time() {
    compare("OUT_OF_ORDER", SHORT_IDLE_TIME, async |site| {
        let producer = exactly_once(site).await?;
        producer.send("orders", "1").await?;
        site.idle().await?;
        producer.send("orders", "2").await?;
        site.has("orders", &["1", "2"]).await
    })
    .await;
}

#[tokio::test]
async fn a_producer_goes_on_after_a_restart() {
    compare("UNKNOWN_PRODUCER_ID", &[], async |site| {
        let producer = exactly_once(site).await?;
        producer.send("orders", "1").await?;
        site.restart().await;
        producer.send("orders", "2").await?;
        site.has("orders", &["1", "2"]).await
    })
    .await;
}

#[tokio::test]
async fn a_producer_goes_on_after_a_refusal() {
    compare("OUT_OF_ORDER", &[], async |site| {
        let producer = exactly_once(site).await?;
        let send = || producer.send_to_partition("orders", 1, NO_KEY, "x");
        refused(send().await, "INVALID_PARTITION")?;
        site.client().await?.create_partitions("orders", 2).await?;
        send().await?;
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn the_plain_client_goes_on_after_idle_time() {
    compare("IO error", SHORT_IDLE_TIME, async |site| {
        let mut client = site.client().await?;
        site.idle().await?;
        client.publish("orders", "x").await?;
        site.has("orders", &["x"]).await
    })
    .await;
}
