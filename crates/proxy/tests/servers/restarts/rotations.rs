//! A password ends while its connections are in use.

use rivven_broker_client::wire;
use rivven_protocol::Request;
use rivven_test_support::process::Signal;
use rivven_test_support::wire::{consume, publish};
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::{Fault, Setup};
use crate::support::access::{assert_contains, policy};
use crate::support::client::{Client, tcp};
use crate::support::pod::Pod;

/// Sends the requests behind a login step, which the proxy refuses without the broker. So on return the
/// proxy has begun the first of them.
async fn begin(stream: &mut TcpStream, requests: &[Request]) {
    let first = Request::ScramClientFirst { message: "".into() };
    let all = [&first].into_iter().chain(requests);
    let frames: Vec<_> = all.flat_map(|it| wire::frame(it, 0).unwrap()).collect();
    stream.write_all(&frames).await.unwrap();
    assert_contains(stream.answer().await, "already logged in");
}

#[tokio::test]
async fn rotations_break_no_connection() {
    let mut setup = Setup::with_tls_and_logins().await;
    let mut idle = tcp(1, setup.address).await;
    assert!(idle.ping().await);
    let rotations = ["second", "third", "fourth"].map(Fault::Rotate);
    assert_eq!(setup.under_load(rotations).await, 0);
    assert!(idle.ping().await);
}

#[tokio::test]
async fn a_transaction_a_waiting_join_and_a_large_answer_outlast_a_rotation() {
    let setup = Setup::start(Pod::guarded(&policy())).await;
    let mut reader = tcp(1, setup.address).await;
    reader.ok(&publish("orders", 0, vec![0; 9 << 20])).await;
    let mut client = rivven_client::Client::connect(&setup.address.to_string())
        .await
        .unwrap();
    let mut producer = client.init_producer_id(None).await.unwrap();
    client
        .begin_transaction("job", &producer, None)
        .await
        .unwrap();
    client
        .publish_idempotent("orders", None::<&str>, "x", &mut producer)
        .await
        .unwrap();
    let join = |member: &str| Request::JoinGroup {
        group_id: "job".into(),
        member_id: member.into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        subscriptions: vec!["orders".into()],
    };
    let mut member = tcp(1, setup.address).await;
    // The leader assigns nothing, so the follower waits.
    member.ok(&join("leader")).await;
    member.submit(&join("follower")).await;
    // Two answers are more than the sockets hold.
    for _ in 0..2 {
        reader.submit(&consume("orders", 0, 0)).await;
    }
    reader.peek(&mut [0]).await.unwrap();

    setup.rotate("second").await;
    for _ in 0..2 {
        reader.answer().await;
    }
    assert_contains(member.answer().await, "JoinGroupResult");
    client.commit_transaction("job", &producer).await.unwrap();
}

#[tokio::test]
async fn a_deleted_user_gets_the_answer_to_a_running_write_and_nothing_else() {
    let setup = Setup::start(Pod::guarded(&policy())).await;
    let mut without_users = policy();
    // In this mode, no missing right stops the second write.
    (without_users["users"], without_users["mode"]) = (json!({}), json!("Audit"));
    for is_broker_stuck in [false, true] {
        setup.pod.apply(&policy()).await;
        let mut writer = setup.pod.as_user("rivven:operator").await;
        let mut reader = setup.pod.as_user("rivven:operator").await;
        assert!(writer.ping().await && reader.ping().await);
        setup.broker.process.signal(Signal::STOP);
        begin(
            &mut writer,
            &["running", "later"].map(|it| publish("orders", 0, it)),
        )
        .await;
        begin(&mut reader, &[consume("orders", 0, 0)]).await;
        setup.pod.apply(&without_users).await;
        assert_eq!(reader.rest().await, "");
        if is_broker_stuck {
            assert_eq!(writer.rest().await, "");
        } else {
            setup.broker.process.signal(Signal::CONT);
            assert_contains(writer.answer().await, "Published");
            assert_eq!(writer.rest().await, "");
            assert_eq!(setup.pod.stored_orders().await, 1);
        }
    }
}
