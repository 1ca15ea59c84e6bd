//! How connections and the process end.

use rivven_test_support::process::Signal;

use crate::support::client::{Client, tcp};
use crate::support::pod::{HOST, Pod};

#[tokio::test]
async fn after_sigterm_it_serves_until_the_broker_has_stopped() {
    let pod = Pod::new();
    let (mut proxy, mut broker) = pod.start().await;
    let mut open = pod.connect(1).await;
    proxy.signal(Signal::TERM);
    proxy.logs("SIGTERM").await;
    assert_eq!(pod.renew(&pod.ca.issue(&[HOST])).await, None);
    assert!(open.ping().await && pod.connect(2).await.ping().await);
    let _stalled = (tcp(1, pod.listen).await, tcp(1, pod.http).await);
    assert_eq!(broker.process.terminate().await, Some(0));
    assert_eq!(proxy.exit_code().await, Some(0));
}
