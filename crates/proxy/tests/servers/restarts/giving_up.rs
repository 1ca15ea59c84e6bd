//! The broker is away for longer than a published client waits. Python's client wraps the same code.

use std::time::Duration;

use futures::future::join_all;
use rivven_client::{Client, Producer, ProducerConfig};
use rivven_test_support::wait::eventually;
use tokio::time::timeout;

use super::Setup;
use crate::support::pod::Pod;

const WRITERS: u64 = 20;

impl Setup {
    async fn client(&self) -> Client {
        Client::connect(&self.address.to_string()).await.unwrap()
    }

    async fn producer(&self) -> Producer {
        let config = ProducerConfig::builder().bootstrap_servers(vec![self.address.to_string()]);
        Producer::new(config.build().unwrap()).await.unwrap()
    }

    /// The clients must have closed. The forwarder then exits only when it holds no write that could follow.
    async fn finally_stored(&mut self) -> u64 {
        assert_eq!(self.forwarder.terminate().await, Some(0));
        self.pod.stored_orders().await
    }
}

#[tokio::test]
async fn a_write_that_is_repeated_after_the_applications_own_timeout_is_stored_once() {
    let mut setup = Setup::start(Pod::inspecting()).await;
    let mut clients = join_all((0..WRITERS).map(|_| setup.client())).await;
    setup.stop_pod().await;
    join_all(clients.iter_mut().map(async |client| {
        timeout(Duration::from_secs(2), client.publish("orders", "x"))
            .await
            .unwrap_err();
        *client = setup.client().await;
    }))
    .await;
    let repeats = clients
        .into_iter()
        .map(async |mut client| client.publish("orders", "x").await.unwrap());
    tokio::join!(join_all(repeats), setup.start_pod());
    assert_eq!(setup.finally_stored().await, WRITERS);
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_hold_that_is_longer_than_the_producers_timeout_stores_each_record_once() {
        let mut setup = Setup::start(Pod::inspecting()).await;
        let producers = join_all((0..WRITERS).map(|_| setup.producer())).await;
        setup.stop_pod().await;
        let writes = producers.iter().map(async |producer| {
            producer
                .send_to_partition("orders", 0, None::<&str>, "x")
                .await
                .unwrap();
        });
        let outage = async {
            let have_given_up = async || producers.iter().all(|it| it.stats().retries > 0);
            eventually("the producers' timeout", have_given_up).await;
            // A client keeps its old connection during its back-off, and nothing shows when that has ended.
            tokio::time::sleep(Duration::from_secs(3)).await;
            setup.start_pod().await;
        };
        tokio::join!(join_all(writes), outage);
        join_all(producers.into_iter().map(async |it| it.close().await)).await;
        assert_eq!(setup.finally_stored().await, WRITERS);
    }

    #[tokio::test]
    async fn a_producer_starts_and_finds_the_partition_of_a_key_during_a_restart() {
        let mut setup = Setup::start(Pod::inspecting()).await;
        setup
            .client()
            .await
            .create_topic("keyed", Some(8))
            .await
            .unwrap();
        let unused = setup.producer().await;
        setup.stop_pod().await;
        let new = setup.producer().await;
        let send = async |producer: &Producer| {
            let sent = producer.send_with_key("keyed", Some("order-1"), "x").await;
            sent.unwrap().partition
        };
        let outage = async {
            // A producer allows a handshake ten seconds, and then falls back to partition 0.
            tokio::time::sleep(Duration::from_secs(15)).await;
            setup.start_pod().await;
        };
        let (of_unused, of_new, ()) = tokio::join!(send(&unused), send(&new), outage);
        let right = send(&setup.producer().await).await;
        assert_ne!(right, 0);
        assert_eq!([of_unused, of_new], [right; 2]);
    }
}
