//! How connections and the process end.

use std::time::Duration;

use rivven_test_support::process::Signal;
use rivven_test_support::wait::{eventually, in_time};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::support::client::{Client, TlsStream};
use crate::support::pod::Pod;

/// Both ends of a connection through the proxy. The broker's port is closed afterwards.
async fn both_ends(pod: &Pod) -> (TlsStream, TcpStream) {
    let listener = TcpListener::bind(pod.broker).await.unwrap();
    (
        pod.connect(1).await,
        in_time(listener.accept()).await.unwrap().0,
    )
}

async fn assert_last_answer_arrives(client: &mut TlsStream, mut broker: TcpStream) {
    let answer = "answer ".repeat(1 << 20);
    let send = async {
        broker.write_all(answer.as_bytes()).await.unwrap();
        drop(broker);
    };
    assert!(tokio::join!(send, client.rest()).1 == answer);
}

#[tokio::test]
async fn a_client_that_has_closed_its_side_gets_the_answer() {
    for close_notify in [true, false] {
        let pod = Pod::new();
        let _proxy = pod.start_proxy().await;
        let (mut client, mut broker) = both_ends(&pod).await;
        client.write_all(b"request").await.unwrap();
        client.flush().await.unwrap();
        if close_notify {
            client.shutdown().await.unwrap();
        } else {
            client.get_mut().0.shutdown().await.unwrap();
        }
        assert_eq!(broker.rest().await, "request");
        assert_last_answer_arrives(&mut client, broker).await;
    }
}

#[tokio::test]
async fn answers_arrive_after_the_broker_has_closed_its_ports() {
    let pod = Pod::new();
    let mut proxy = pod.start_proxy().await;
    let (mut client, broker) = both_ends(&pod).await;
    proxy.signal(Signal::TERM);
    let is_closed = async || TcpStream::connect(pod.listen).await.is_err();
    eventually("the closed port", is_closed).await;
    assert_last_answer_arrives(&mut client, broker).await;
    assert_eq!(proxy.exit_code().await, Some(0));
}

#[tokio::test]
async fn a_client_that_does_not_read_neither_fills_memory_nor_prevents_the_exit() {
    let pod = Pod::new();
    let mut proxy = pod.start_proxy().await;
    let (_client, mut broker) = both_ends(&pod).await;
    let answer = vec![0; 1 << 20];
    while let Ok(written) = timeout(Duration::from_millis(500), broker.write_all(&answer)).await {
        written.unwrap();
        #[cfg(target_os = "linux")]
        assert!(proxy.peak_kib() < 32 * 1024);
    }
    drop(broker);
    assert_eq!(proxy.terminate().await, Some(0));
}
