//! Today's pod starts on a volume that an earlier release has left.

use std::fs;
use std::time::UNIX_EPOCH;

use rivven_protocol::{PROTOCOL_VERSION, Request, Response, TopicConfigEntry};
use rivven_test_support::wire;
use serde_json::{Value, json};

use crate::compaction::assert_waits;
use crate::stored_volume::{WITH_DELETIONS, WITH_TRANSACTIONS, copy};
use crate::support::client::Client;
use crate::support::pod::{Pod, Summary, check};

/// The producer of `orders` that had replaced an instance, so that its epoch is 1.
const PRODUCER: u64 = 8_035_437_385_011_396_773;

async fn committed(client: &mut Client, topic: &str, partition: u32) -> Vec<String> {
    let mut request = wire::consume(topic, partition, 0);
    if let Request::Consume {
        isolation_level, ..
    } = &mut request
    {
        *isolation_level = Some(1);
    }
    let Ok(Response::Messages { messages }) = client.send(request).await else {
        panic!("cannot read {topic}")
    };
    let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
    messages.iter().map(|it| text(&it.value)).collect()
}

#[tokio::test]
async fn a_stored_volume_keeps_its_records_its_id_and_the_outcome_of_each_transaction() {
    let volume = copy(WITH_TRANSACTIONS);
    let id = fs::read_to_string(volume.path().join(".proxy/volume-id")).unwrap();
    assert_eq!(check(volume.path()), Summary::default());
    let pod = Pod::new(volume.path());
    let _broker = pod.broker().await;
    let mut proxy = pod.proxy().await;
    assert_eq!(proxy.health().await["losses"], json!([]));

    let mut client = Client::at(proxy.address).await;
    assert_eq!(committed(&mut client, "wide", 7).await, ["set aside"]);
    assert_eq!(
        committed(&mut client, "payments", 0).await,
        ["payment 0", "payment 1"]
    );
    let request = Request::GetOffset {
        consumer_group: "billing".into(),
        topic: "payments".into(),
        partition: 0,
    };
    let offset = client.send(request).await.unwrap();
    assert!(
        matches!(offset, Response::Offset { offset: Some(1) }),
        "{offset:?}"
    );

    let mut orders = vec!["plain", "committed before a restart", "committed"];
    assert_eq!(committed(&mut client, "orders", 0).await, orders);
    let replaced = Request::BeginTransaction {
        txn_id: "job".into(),
        producer_id: PRODUCER,
        producer_epoch: 0,
        timeout_ms: None,
    };
    let refusal = client.send(replaced).await.unwrap_err().to_string();
    assert!(refusal.contains("PRODUCER_FENCED"), "{refusal}");

    for end in ["AbortTransaction", "CommitTransaction"] {
        for kind in ["BeginTransaction", "IdempotentPublish", end] {
            client.transact(kind).await.unwrap();
        }
    }
    proxy.replace().await;
    let mut client = Client::at(proxy.address).await;
    orders.push("order");
    assert_eq!(committed(&mut client, "orders", 0).await, orders);

    // With another id, forwarders would take the volume for a rebuilt one.
    let request = Request::Handshake {
        protocol_version: PROTOCOL_VERSION,
        client_id: "rivven-forwarder".into(),
    };
    let offer = format!("{:?}", client.send(request).await.unwrap());
    assert!(offer.contains(&id), "{offer}");
}

#[tokio::test]
async fn stored_deletions_stay_in_force_and_an_undecided_one_follows_the_managed_topics() {
    let volume = copy(WITH_DELETIONS);
    assert_eq!(check(volume.path()), Summary::default());
    let pod = Pod::new(volume.path());
    let _broker = pod.broker().await;
    let proxy = pod.proxy().await;
    let mut client = Client::at(proxy.address).await;
    let new = wire::publish("payments", 0, "new");
    client.send(new).await.unwrap();
    let payments = committed(&mut client, "payments", 0).await;
    assert_eq!(payments, ["payment 2", "new"]);

    client.send(wire::create_topic("clicks", 1)).await.unwrap();
    assert_eq!(committed(&mut client, "clicks", 0).await, ["click"]);
    let managed = Request::AlterTopicConfig {
        topic: "rivven-operator-canary-uid-1".into(),
        configs: vec![TopicConfigEntry {
            key: "rivven.managed.topics".into(),
            value: Some("orders".into()),
        }],
    };
    client.send(managed).await.unwrap();
    assert_eq!(committed(&mut client, "clicks", 0).await, [""; 0]);
}

#[tokio::test]
async fn compaction_keeps_waiting_for_a_stored_group() {
    let volume = copy(WITH_DELETIONS);
    // The proxy forgets both times after a day, so the copy gets the present time.
    let file = volume.path().join(".proxy/compaction-waits.json");
    let mut state: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    for time in ["/commits/orders/cache/at", "/waits/orders/since"] {
        *state.pointer_mut(time).unwrap() = json!(UNIX_EPOCH.elapsed().unwrap().as_millis());
    }
    fs::write(&file, state.to_string()).unwrap();

    let pod = Pod::new(volume.path());
    let _broker = pod.broker().await;
    let proxy = pod.proxy().await;
    let mut client = Client::at(proxy.address).await;
    client.set_policy("orders", "compact").await.unwrap();
    assert_waits(&pod, &proxy).await;
}
