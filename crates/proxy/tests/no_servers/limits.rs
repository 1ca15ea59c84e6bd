//! Limits count real clients, and one client cannot hold up another.

use rivven_test_support::wait::in_time;
use tokio::net::TcpListener;

use crate::support::pod::Pod;

#[tokio::test]
async fn a_client_keeps_its_source_address() {
    let pod = Pod::new();
    let broker = TcpListener::bind(pod.broker).await.unwrap();
    let _proxy = pod.start_proxy().await;
    for (client, source) in [(9, "127.1.0.1"), (1, "127.1.0.2"), (9, "127.1.0.1")] {
        let _stream = pod.connect(client).await;
        let (_, peer) = in_time(broker.accept()).await.unwrap();
        assert_eq!(peer.ip().to_string(), source);
    }
}
