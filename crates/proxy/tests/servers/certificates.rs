//! Who is admitted, and which certificate is served.

use std::cell::Cell;

use rivven_protocol::Response;
use rivven_test_support::certificates::{Ca, Secret};
use rivven_test_support::wait::eventually;
use rivven_test_support::wire::{consume, publish};
use rustls::version::{TLS12, TLS13};

use crate::support::client::{Client, tcp};
use crate::support::pod::assert_serves;
use crate::support::pod::{HOST, Pod, from_now};

#[tokio::test]
async fn mutual_tls_admits_only_valid_certificates_of_the_clients_ca_or_for_the_broker() {
    let pod = Pod::new();
    let (proxy, _broker) = pod.start().await;
    assert!(!tcp(1, pod.listen).await.ping().await);
    proxy.logs("127.0.0.1: the client sent plaintext").await;
    for (identity, admitted) in [
        (Some(pod.client_ca.issue(&[HOST])), true),
        (Some(pod.client_ca.issue(&["application"])), true),
        (Some(pod.ca.issue(&[HOST])), true),
        // The broker's CA may be an issuer that others share.
        (Some(pod.ca.issue(&["stranger"])), false),
        // A backup presents the broker's renewed certificate, even if that is not served.
        (Some(pod.ca.issue_server_only(&[HOST])), true),
        (Some(pod.ca.issue_server_only(&["web.example.com"])), false),
        (Some(Ca::new("ca").issue_server_only(&[HOST])), false),
        (Some(Ca::new("clients").issue(&[HOST])), false),
        (
            Some(pod.client_ca.issue_valid(&[HOST], from_now(-90..-60))),
            false,
        ),
        (None, false),
    ] {
        for version in [&TLS12, &TLS13] {
            let connector = pod.ca.connector(identity.as_ref(), version);
            assert_eq!(pod.admits(&connector).await, admitted);
        }
    }
}

#[tokio::test]
async fn without_mutual_tls_the_chain_can_replace_the_ca() {
    let pod = Pod {
        mutual: false,
        ..Pod::new()
    };
    let _running = pod.start().await;
    for ca in [None, Some("\n".to_owned())] {
        let mut secret = Secret {
            ca,
            ..pod.ca.issue(&[HOST])
        };
        secret.certificate += &pod.ca.pem();
        assert_eq!(pod.renew(&secret).await, None);
        assert!(pod.admits(&pod.ca.connector(None, &TLS13)).await);
    }
}

#[tokio::test]
async fn a_producer_keeps_its_connection_and_records_while_all_certificates_change() {
    let mut pod = Pod::new();
    let _running = pod.start().await;
    let mut producer = pod.connect(1).await;
    (pod.ca, pod.client_ca) = (Ca::new("new"), Ca::new("new clients"));
    let (secret, renewed) = (pod.ca.issue(&[HOST]), Cell::new(false));
    // The first record takes many TLS records.
    let value = |offset: u64| format!("{offset}, ").repeat(if offset == 0 { 500_000 } else { 1 });
    let produce = async {
        let mut count = 0;
        while !renewed.get() {
            let request = publish("t", 0, value(count));
            match producer.request(&request).await.unwrap() {
                Response::Published { .. } => count += 1,
                Response::Throttled { .. } => {}
                other => panic!("{other:?}"),
            }
        }
        count
    };
    let renew = async {
        assert_eq!(pod.renew(&secret).await, None);
        renewed.set(true);
    };
    let (count, ()) = tokio::join!(produce, renew);
    assert_serves(&pod, &secret).await;
    let mut offset = 0;
    eventually("all records", async || {
        let request = consume("t", 0, offset);
        if let Response::Messages { messages } = producer.request(&request).await.unwrap() {
            for message in messages {
                assert!(message.value == value(offset), "record {offset}");
                offset += 1;
            }
        }
        offset == count
    })
    .await;
}

#[tokio::test]
async fn a_client_of_a_removed_ca_cannot_resume_its_session() {
    let mut pod = Pod::new();
    let secret = pod.ca.issue(&[HOST]);
    pod.mount(&secret);
    let _running = pod.start().await;
    for version in [&TLS12, &TLS13] {
        let connector = pod
            .ca
            .connector(Some(&pod.client_ca.issue(&[HOST])), version);
        assert!(pod.admits(&connector).await);
        pod.client_ca = Ca::new("next");
        assert_eq!(pod.renew(&secret).await, None);
        assert!(!pod.admits(&connector).await);
    }
}

#[tokio::test]
async fn an_invalid_secret_is_reported_and_the_last_valid_one_survives_a_restart() {
    let pod = Pod::new();
    let (proxy, _broker) = pod.start().await;
    let good = pod.ca.issue(&[HOST]);
    assert_eq!(pod.renew(&good).await, None);
    let with_key = |key| Secret {
        key,
        ..good.clone()
    };
    let valid = |host, seconds| pod.ca.issue_valid(&[host], from_now(seconds));
    let with_ca = |ca| Secret {
        ca,
        ..pod.ca.issue(&[HOST])
    };
    for (secret, reason) in [
        (
            with_key(pod.ca.issue(&[HOST]).key),
            "not the key of tls.crt",
        ),
        (with_key(good.key.replace('\n', " ")), "line breaks"),
        (with_ca(None), "ca.crt is missing"),
        (with_ca(Some(Ca::new("other").pem())), "not issued by"),
        (valid("other.test", -60..9000), HOST),
        (valid(HOST, 8000..9000), "not valid before"),
        (valid(HOST, -90..-60), "expired at"),
    ] {
        let error = pod.renew(&secret).await.unwrap();
        assert!(error.contains(reason), "{error}");
        assert_serves(&pod, &good).await;
        assert_eq!(proxy.log().matches(&error).count(), 1);
    }
    assert!(!proxy.log().contains(good.key.lines().nth(1).unwrap()));
    let status = pod.status().await;
    drop(proxy);
    let _proxy = pod.start_proxy().await;
    assert_eq!(pod.status().await, status);
    assert_serves(&pod, &good).await;
    assert!(!pod.admits(&pod.ca.connector(None, &TLS13)).await);
    assert_eq!(pod.renew(&good).await, None);
}
