//! Producer ids.

use rivven_client::{Producer, ProducerConfig};

use crate::support::access::{PASSWORD, assert_contains, idempotent, policy};
use crate::support::client::{Client, tcp};
use crate::support::pod::Pod;

#[tokio::test]
async fn a_reused_id_loses_a_record_only_without_the_proxy() {
    for (proxied, stored) in [(false, 1), (true, 2)] {
        let pod = Pod::inspecting();
        let (_proxy, mut broker) = pod.start_with_orders().await;
        let (id, _) = pod.direct().await.init(None).await;
        broker.restart().await;
        let address = if proxied { pod.listen } else { pod.broker };
        let (mut old, mut new) = (tcp(1, address).await, tcp(1, address).await);
        let (claimed, fresh) = (old.init(Some(id)).await, new.init(None).await);
        assert_eq!(claimed.0, id);
        old.ok(&idempotent(claimed, 0, 1)).await;
        new.ok(&idempotent(fresh, 0, 1)).await;
        assert_eq!(pod.stored_orders().await, stored);
    }
}

#[tokio::test]
async fn an_id_stays_with_its_user_through_enforcing_and_a_restart() {
    let mut policy = policy();
    policy["mode"] = "Audit".into();
    policy["topics"]["orders"]["*"] = ["Write"].into();
    let pod = Pod::guarded(&policy);
    let (proxy, _broker) = pod.start_with_orders().await;
    let mut owner = pod.as_user("order-service").await;
    let (own, converted) = (owner.init(None).await, owner.init(Some(7)).await);
    policy["mode"] = "Enforce".into();
    pod.apply(&policy).await;
    drop(proxy);
    let _proxy = pod.start_proxy().await;
    let mut other = pod.as_user("analytics").await;
    assert_ne!(other.init(Some(own.0)).await.0, own.0);
    for bytes in [1, 1 << 20, 1] {
        other
            .fails(&idempotent(own, 0, bytes), "does not own")
            .await;
    }
    let mut owner = pod.as_user("order-service").await;
    for producer in [own, converted] {
        assert_contains(
            owner.ok(&idempotent(producer, 0, 1)).await,
            "duplicate: false",
        );
    }
    assert_eq!(owner.init(Some(own.0)).await, (own.0, 1));
    assert_eq!(owner.init(Some(7)).await, (converted.0, 1));
    assert_eq!(pod.stored_orders().await, 2);
}

#[tokio::test]
async fn the_published_producer_goes_on_through_enforcing() {
    let mut policy = policy();
    policy["mode"] = "Audit".into();
    policy["rules"] = false.into();
    let pod = Pod::guarded(&policy);
    let _running = pod.start_with_orders().await;
    let config = ProducerConfig::builder()
        .bootstrap_servers(vec![pod.listen.to_string()])
        .auth("order-service", PASSWORD)
        .enable_idempotence(true);
    let producer = Producer::new(config.build().unwrap()).await.unwrap();
    producer.send("orders", "audited").await.unwrap();
    policy["mode"] = "Enforce".into();
    policy["rules"] = true.into();
    pod.apply(&policy).await;
    producer.send("orders", "enforced").await.unwrap();
    assert_eq!(pod.stored_orders().await, 2);
}
