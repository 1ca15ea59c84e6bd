//! Which brokers and clients get the workarounds.

use rivven_protocol::{PROTOCOL_VERSION, Request, Response};
use rivven_test_support::wait::eventually;
use rivven_test_support::wire::{create_topic, publish};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::support::client::Client;
use crate::support::pod::Pod;

#[tokio::test]
async fn an_unknown_version_is_only_relayed() {
    let real = Pod::new();
    let _broker = real.start_broker().await;
    let pod = Pod {
        broker: real.broker,
        ..Pod::inspecting()
    };
    let (version, reported) = watch::channel("");
    let metrics = TcpListener::bind(pod.broker_http).await.unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = metrics.accept().await {
            let mut lines = BufReader::new(&mut stream).lines();
            while lines
                .next_line()
                .await
                .unwrap()
                .is_some_and(|line| !line.is_empty())
            {}
            let answer = format!(
                "HTTP/1.0 200 OK\r\n\r\nrivven_info{{version=\"{}\"}} 1\n",
                *reported.borrow()
            );
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    });
    let _proxy = pod.start_proxy().await;
    for (next, words) in [
        ("0.0.22", "INVALID_TOPIC_NAME"),
        ("0.0.99", "INVALID_PARTITION_COUNT"),
        ("0.0.22", "INVALID_TOPIC_NAME"),
    ] {
        version.send_replace(next);
        eventually(words, async || {
            let answer = pod.stranger().await.request(&create_topic("wal", 0)).await;
            matches!(answer, Ok(Response::Error { message }) if message.starts_with(words))
        })
        .await;
    }
}

#[tokio::test]
async fn only_the_connections_of_applications_outlast_the_broker() {
    let pod = Pod::inspecting();
    let (_proxy, mut broker) = pod.start().await;
    let mut streams = Vec::new();
    for name in [
        "rivven-operator",
        "rivven-backup",
        "rivven-worker",
        "rivven-worker-source",
        "shop",
    ] {
        let mut stream = pod.stranger().await;
        stream
            .ok(&Request::Handshake {
                protocol_version: PROTOCOL_VERSION,
                client_id: name.into(),
            })
            .await;
        streams.push((name, stream));
    }
    broker.restart().await;
    for (name, mut stream) in streams {
        assert_eq!(stream.ping().await, name == "shop", "{name}");
    }
}

#[tokio::test]
async fn leaked_connections_do_not_lock_out_their_address() {
    let pod = Pod {
        max_connections: 3,
        ..Pod::inspecting()
    };
    let _running = pod.start().await;
    let mut leaked = Vec::new();
    for _ in 0..5 {
        let mut stream = pod.stranger().await;
        // After a large request, a connection counts as idle at once.
        stream.ok(&publish("t", 0, vec![0; 1 << 20])).await;
        leaked.push(stream);
    }
    assert_eq!(leaked[0].rest().await, "");
    assert!(leaked[4].ping().await);
    let (_, health) = pod.get("/health").await;
    assert!(health.contains(r#""limitedAddress":"127.0.0."#), "{health}");
}
