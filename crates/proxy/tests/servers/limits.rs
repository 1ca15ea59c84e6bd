//! Limits count real clients, and one client cannot hold up another.

use rivven_test_support::wait::eventually;
use rustix::process::{Resource, Rlimit, prlimit};
use tokio::io::AsyncWriteExt;

use crate::support::client::{Client, tcp};
use crate::support::pod::Pod;

#[tokio::test]
async fn each_address_has_its_own_connection_limit() {
    let pod = Pod {
        max_connections: 2,
        dual_stack: true,
        ..Pod::new()
    };
    let (proxy, _broker) = pod.start().await;
    let mut open = Vec::new();
    for client in [1, 2, 3] {
        for admitted in [true, true, false] {
            let mut stream = pod.connect(client).await;
            assert_eq!(stream.ping().await, admitted);
            open.push(stream);
        }
    }
    proxy
        .logs("from 127.0.0.1: this address already has 2")
        .await;
    open.clear();
    eventually("room", async || pod.connect(1).await.ping().await).await;
}

#[tokio::test]
async fn each_address_has_its_own_rate_limit() {
    let pod = Pod {
        rate_limit: 1,
        ..Pod::new()
    };
    let _running = pod.start().await;
    // Each try is a new connection.
    eventually("the limit", async || !pod.connect(1).await.ping().await).await;
    for client in 2..9 {
        assert!(pod.connect(client).await.ping().await);
    }
}

#[tokio::test]
async fn stalled_connections_hold_up_nobody_and_are_closed() {
    let pod = Pod::new();
    let (proxy, _broker) = pod.start().await;
    let mut established = pod.connect(1).await;
    assert!(established.ping().await);
    let mut stalled = Vec::new();
    for port in [pod.listen, pod.http] {
        for client in 1..=6 {
            for start in [&b""[..], b"\x16\x03", b"\x16", b"GET /"].repeat(35) {
                let mut stream = tcp(client, port).await;
                let _ = stream.write_all(start).await;
                stalled.push(stream);
            }
        }
    }
    for client in [1, 7] {
        assert!(pod.connect(client).await.ping().await);
    }
    assert_eq!(pod.get("/health").await.0, 200);
    for stream in &mut stalled {
        stream.rest().await;
    }
    assert!(established.ping().await);
    assert!(proxy.log().lines().count() < stalled.len() / 2);
}

#[tokio::test]
async fn running_out_of_descriptors_ends_no_connection() {
    let pod = Pod::new();
    let (proxy, _broker) = pod.start().await;
    let mut established = pod.connect(1).await;
    assert!(established.ping().await);
    let limit = |current| {
        let limit = Rlimit {
            current: Some(current),
            maximum: Some(100),
        };
        prlimit(Some(proxy.pid()), Resource::Nofile, limit).unwrap();
    };
    limit(1);
    let _waiting = tcp(1, pod.listen).await;
    proxy.logs("cannot accept a connection").await;
    assert!(established.ping().await);
    limit(100);
    assert!(pod.connect(1).await.ping().await);
    eventually("recovery", async || pod.error().await.is_none()).await;
}
