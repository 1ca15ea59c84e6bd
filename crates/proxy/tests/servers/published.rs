//! Rivven's published clients: `order-service` writes, `analytics` reads, and nobody else does.

use std::process::Command;

use rivven_client::{
    Client, Consumer, ConsumerConfig, Producer, ProducerConfig, ResilientClient,
    ResilientClientConfig,
};
use rivven_test_support::process::{Process, Signal, program};
use rivven_test_support::wait::eventually;
use rivven_test_support::wire::append_in_transaction;
use serde_json::json;

use crate::support::access::{PASSWORD, assert_contains, policy, user};
use crate::support::pod::{HOST, Pod};

async fn read_and_commit(config: ConsumerConfig) {
    let mut consumer = Consumer::new(config).await.unwrap();
    eventually("a record", async || {
        !consumer.poll().await.unwrap().is_empty()
    })
    .await;
    consumer.commit().await.unwrap();
}

#[tokio::test]
async fn the_rust_clients_log_in_and_get_only_their_rights() {
    let pod = Pod::guarded(&policy());
    let _running = pod.start_with_orders().await;
    let address = pod.listen.to_string();
    let producer = || {
        ProducerConfig::builder()
            .bootstrap_servers(vec![address.clone()])
            .enable_idempotence(true)
    };
    let consumer = || {
        ConsumerConfig::builder()
            .bootstrap_server(&address)
            .group_id("analytics")
            .topic("orders")
    };
    let writer = Producer::new(producer().auth("order-service", PASSWORD).build().unwrap()).await;
    writer.unwrap().send("orders", "x").await.unwrap();
    read_and_commit(consumer().auth("analytics", PASSWORD).build()).await;
    assert_eq!(pod.refusals().await, []);
    assert_contains(
        Producer::new(producer().auth("analytics", PASSWORD).build().unwrap())
            .await
            .err(),
        "may not Write",
    );
    assert_contains(
        Producer::new(producer().build().unwrap()).await.err(),
        "AUTHENTICATION_REQUIRED",
    );
    assert_contains(
        Consumer::new(consumer().build()).await.err(),
        "AUTHENTICATION_REQUIRED",
    );

    let config = ResilientClientConfig::builder()
        .bootstrap_servers(vec![address.clone()])
        .auth("analytics", PASSWORD);
    let reader = ResilientClient::new(config.build()).await.unwrap();
    assert_contains(reader.publish("orders", "x").await, "may not Write");
    assert_eq!(reader.consume("orders", 0, 0, 9).await.unwrap().len(), 1);

    let mut client = Client::connect(&address).await.unwrap();
    assert_contains(
        client.publish("orders", vec![0; 1 << 20]).await,
        "AUTHENTICATION_REQUIRED",
    );
    assert_contains(
        client.authenticate_scram("order-service", "x").await,
        "wrong user or password",
    );
    client
        .authenticate_scram("order-service", PASSWORD)
        .await
        .unwrap();
    assert_contains(client.consume("orders", 0, 0, 9).await, "may not Read");
    let mut state = client.init_producer_id(None).await.unwrap();
    append_in_transaction(&mut client, &mut state, "transaction", "orders").await;
}

#[tokio::test]
async fn the_rust_consumer_uses_tls_through_the_forwarder() {
    let pod = Pod {
        tls: true,
        ..Pod::guarded(&policy())
    };
    let _running = pod.start_with_orders().await;
    let mut direct = Client::connect(&pod.broker.to_string()).await.unwrap();
    direct.publish("orders", "x").await.unwrap();
    let (_forwarder, address) = pod.forward_as("analytics", &["--server-name", HOST]).await;
    let config = ConsumerConfig::builder()
        .bootstrap_server(address.to_string())
        .group_id("analytics")
        .topic("orders");
    read_and_commit(config.build()).await;
    assert_eq!(
        direct.get_offset("analytics", "orders", 0).await.unwrap(),
        Some(1)
    );
}

mod long {
    use super::*;

    mod with_python_client {
        use super::*;

        #[tokio::test]
        async fn the_python_client_logs_in_or_uses_the_forwarder() {
            let pod = Pod::guarded(&policy());
            let _running = pod.start_with_orders().await;
            let writer = pod.forward_as("order-service", &[]).await;
            let reader = pod.forward_as("analytics", &[]).await;
            let mut command =
                Command::new(program("RIVVEN_PYTHON_CLIENT", "python-client/bin/python"));
            command
                .args(["-c", include_str!("published.py"), PASSWORD])
                .args([pod.listen, writer.1, reader.1].map(|address| address.to_string()));
            let mut python = Process::start(command, Signal::KILL);
            assert_eq!(python.exit_code().await, Some(0), "{}", python.log());
            assert_eq!(pod.stored_orders().await, 3);
        }
    }

    mod with_released_worker {
        use super::*;

        #[tokio::test]
        async fn the_released_worker_uses_the_forwarder() {
            let mut policy = policy();
            policy["users"]["worker"] = user(json!({
                "topics": {"orders": ["Read", "Write", "Create"]}, "groups": {"print": ["Read"]},
            }));
            let pod = Pod::guarded(&policy);
            let _running = pod.start_with_orders().await;
            let (_forwarder, address) = pod.forward_as("worker", &[]).await;
            let config = json!({
                "version": "1.0",
                "broker": {"bootstrap_servers": [address]},
                "settings": {"state_dir": "worker-state", "health": {"enabled": false}, "metrics": {"enabled": false}},
                "sources": {"make": {"connector": "datagen", "topic": "orders", "config": {}}},
                "sinks": {"print": {"connector": "stdout", "topics": ["orders"], "consumer_group": "print", "config": {}}},
            });
            pod.write("connect.yaml", &config.to_string());
            let mut command = Command::new(program(
                "RIVVEN_RELEASED_WORKER",
                "connect/bin/rivven-connect",
            ));
            command
                .current_dir(&pod.root)
                .args(["--config", "connect.yaml", "run"]);
            let mut worker = Process::start(command, Signal::KILL);
            let mut direct = Client::connect(&pod.broker.to_string()).await.unwrap();
            eventually("a committed offset", async || {
                worker.assert_running();
                assert_eq!(pod.refusals().await, []);
                direct.get_offset("print", "orders", 0).await.unwrap() > Some(0)
            })
            .await;
        }
    }
}
