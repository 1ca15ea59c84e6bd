//! Which certificate is served, and how the proxy starts without one.

use std::fs;

use rivven_test_support::wait::eventually;

use crate::support::pod::assert_serves;
use crate::support::pod::{HOST, Pod, from_now};

async fn failed_start(pod: &Pod) -> String {
    let mut proxy = pod.spawn_proxy();
    assert_eq!(proxy.exit_code().await, Some(1));
    proxy.log().lines().last().unwrap().to_owned()
}

#[tokio::test]
async fn unchanged_files_become_valid_and_expire() {
    let pod = Pod::new();
    let _proxy = pod.start_proxy().await;
    let early = pod.ca.issue_valid(&[HOST], from_now(3..9000));
    pod.renew(&early).await;
    eventually("validity", async || pod.error().await.is_none()).await;
    assert_serves(&pod, &early).await;
    pod.renew(&pod.ca.issue_valid(&[HOST], from_now(-60..2)))
        .await;
    let has_expired = async || pod.error().await.is_some_and(|why| why.contains("expired"));
    eventually("expiry", has_expired).await;
}

#[tokio::test]
async fn without_a_usable_certificate_the_last_line_says_why() {
    let pod = Pod::new();
    pod.mount(&pod.ca.issue_valid(&[HOST], from_now(-90..-60)));
    let line = failed_start(&pod).await;
    assert!(line.starts_with("error: tls.crt expired at"), "{line}");
}

#[tokio::test]
async fn a_saved_certificate_does_not_turn_mutual_tls_off() {
    let mut pod = Pod {
        mutual: false,
        ..Pod::new()
    };
    drop(pod.start_proxy().await);
    pod.mutual = true;
    fs::remove_file(pod.root.path().join("tls/clients.crt")).unwrap();
    let line = failed_start(&pod).await;
    assert!(line.contains("clients.crt cannot be read"), "{line}");
}
