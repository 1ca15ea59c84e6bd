//! Settings without effect, and requests that harm other clients.

use std::time::Duration;

use anyhow::{Result, ensure};
use rivven_protocol::{MAX_MESSAGE_SIZE, QuotaAlteration, Request, Response, WireFormat};
use rivven_test_support::wire::{consume, publish, publish_batch};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::site::{Site, compare, refused};

#[tokio::test]
async fn a_quota_works_or_is_refused() {
    compare("no effect", &[], async |site| {
        let alterations = vec![QuotaAlteration {
            entity_type: "default".into(),
            entity_name: None,
            quota_key: "produce_bytes_rate".into(),
            quota_value: Some(1000),
        }];
        let altered = site.request(&Request::AlterQuotas { alterations }).await?;
        let record = publish("orders", 0, vec![0; 100_000]);
        site.request(&record).await?;
        let is_throttled = matches!(site.request(&record).await?, Response::Throttled { .. });
        ensure!(
            is_throttled || refused(altered, "without applying").is_ok(),
            "no effect"
        );
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn max_message_bytes_applies_unless_it_is_the_default() {
    compare("not refused", &[], async |site| {
        let mut client = site.client().await?;
        site.configure("max.message.bytes", "1048576").await?;
        client.publish("orders", vec![0; 2 << 20]).await?;
        site.configure("max.message.bytes", "100000").await?;
        refused(
            client
                .publish_with_key("orders", Some("k"), vec![0; 100_000])
                .await,
            "allows 100000",
        )?;
        for sizes in [[1, 100_001, 1], [100_000; 3]] {
            site.request(&publish_batch("orders", 0, sizes.map(|size| vec![0; size])))
                .await?;
        }
        ensure!(client.get_offset_bounds("orders", 0).await? == (0, 4));
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn no_record_is_stored_that_cannot_be_read() {
    compare("INTERNAL_ERROR", &[], async |site| {
        let mut client = site.client().await?;
        client.create_topic("t", Some(1)).await?;
        let _ = client.publish("t", vec![0; MAX_MESSAGE_SIZE - 16]).await;
        client.publish("t", vec![0; MAX_MESSAGE_SIZE - 40]).await?;
        ensure!(client.consume("t", 0, 0, 1).await?.len() == 1);
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn no_name_makes_later_topics_vanish() {
    compare("not found", &[], async |site| {
        let mut client = site.client().await?;
        let _ = client
            .create_topic("topic_metadata.json.tmp", Some(1))
            .await;
        client.create_topic("later", Some(1)).await?;
        client.publish("later", "x").await?;
        site.restart().await;
        site.has("later", &["x"]).await
    })
    .await;
}

/// Opens 30 connections that send at most 2 KiB of a request, and read nothing.
async fn stall(site: &Site, request: &Request) -> Result<()> {
    let body = request.to_wire(WireFormat::Postcard, 0)?;
    let (mut stalled, mut client) = (Vec::new(), site.client().await?);
    let before = site.broker.process.peak_mib();
    for _ in 0..30 {
        let mut stream = TcpStream::connect(&site.address).await?;
        stream.write_u32(body.len().try_into()?).await?;
        stream.write_all(&body[..body.len().min(2048)]).await?;
        stalled.push(stream);
        // Stays below the broker's quota for reads, and lets it finish one page before the next.
        tokio::time::sleep(Duration::from_millis(200)).await;
        client.publish("audit", "x").await?;
    }
    let growth = site.broker.process.peak_mib().saturating_sub(before);
    println!("30 stalled connections: the broker grew by {growth} MiB");
    ensure!(growth < 220, "the broker grew by {growth} MiB");
    Ok(())
}

#[tokio::test]
async fn stalled_writers_take_little_of_the_brokers_memory() {
    compare("the broker grew", &[], async |site| {
        stall(site, &publish("orders", 0, vec![0; 10_000_000])).await
    })
    .await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn stalled_readers_take_little_of_the_brokers_memory() {
        compare("the broker grew", &[], async |site| {
            site.request(&publish("orders", 0, vec![1; 8_000_000]))
                .await?;
            stall(site, &consume("orders", 0, 0)).await
        })
        .await;
    }
}
