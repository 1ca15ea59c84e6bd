//! Today's pod starts on a volume that an earlier release has left.

use std::fs;

use rivven_protocol::{PROTOCOL_VERSION, Request, Response};
use rivven_test_support::wire;

use crate::stored_volume::copy;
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
    let volume = copy();
    let id = fs::read_to_string(volume.path().join(".proxy/volume-id")).unwrap();
    assert_eq!(check(volume.path()), Summary::default());
    let pod = Pod::new(volume.path());
    let _broker = pod.broker().await;
    let mut proxy = pod.proxy().await;
    assert_eq!(proxy.health().await["losses"], serde_json::json!([]));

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
