use std::time::Duration;

use rivven_client::{Consumer, ConsumerConfig, Producer, ProducerConfig, Result};

pub async fn produce(address: &str) -> Result<()> {
    let mut config = ProducerConfig::exactly_once();
    config.bootstrap_servers = vec![address.into()];
    // Ask for the partitions once, so that a failed lookup cannot send keys to partition 0.
    config.metadata_max_age = Duration::MAX;
    let producer = Producer::new(config).await?;
    producer.get_partition_count("orders").await?;
    producer
        .send_with_key("orders", Some("order-1"), "paid")
        .await?;
    producer.close().await;
    Ok(())
}

/// Returns only with an error. Then call it again, or let the pod restart.
pub async fn consume(address: &str, handle: impl Fn(&[u8])) -> Result<()> {
    let config = ConsumerConfig::builder()
        .bootstrap_server(address)
        .group_id("billing")
        .topic("orders")
        .read_committed()
        .enable_auto_commit(false)
        .metadata_refresh_interval(Duration::from_secs(30));
    let mut consumer = Consumer::new(config.build()).await?;
    let result = async {
        loop {
            let records = consumer.poll().await?;
            for record in &records {
                handle(&record.data.value);
            }
            if records.is_empty() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            } else {
                consumer.commit().await?;
            }
        }
    }
    .await;
    consumer.close().await?;
    result
}
