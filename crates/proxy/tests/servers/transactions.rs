//! The journal of transactions under faults, and its limits. `testkit/conformance` has the ordinary cases.

use std::fs;

use rivven_protocol::{Request, Response};
use rivven_test_support::wait::{eventually, in_time};
use rivven_test_support::wire::{consume, publish, receive, send};
use tokio::net::{TcpListener, TcpStream};

use crate::support::access::{assert_contains, idempotent};
use crate::support::client::{Client, handshake, tcp};
use crate::support::pod::Pod;

const JOURNAL: &str = "state/transactions.jsonl";

pub(crate) fn request(kind: &str, producer: u64, timeout_ms: Option<u64>) -> Request {
    let fields = serde_json::json!({"txn_id": "job", "producer_id": producer, "producer_epoch": 0, "timeout_ms": timeout_ms});
    serde_json::from_value(serde_json::json!({format!("{kind}Transaction"): fields})).unwrap()
}

/// One transaction with the record `x`.
async fn transact(pod: &Pod, end: &str) {
    let mut stream = pod.stranger().await;
    for request in [
        request("Begin", 1, None),
        idempotent((1, 0), 0, 1),
        request(end, 1, None),
    ] {
        stream.ok(&request).await;
    }
}

async fn committed(pod: &Pod) -> Vec<u64> {
    let mut client = rivven_client::Client::connect(&pod.listen.to_string())
        .await
        .unwrap();
    let page = client
        .consume_read_committed("orders", 0, 0, 99)
        .await
        .unwrap();
    page.iter().map(|record| record.offset).collect()
}

/// Relays to the broker, but keeps back the answer to the record at offset 1.
pub(crate) async fn lose_an_answer(listener: TcpListener, broker: std::net::SocketAddr) {
    while let Ok((mut proxy, _)) = listener.accept().await {
        tokio::spawn(async move {
            let mut broker = TcpStream::connect(broker).await?;
            while let Ok(request) = receive(&mut proxy, |_| {}).await {
                send(&mut broker, &request).await?;
                let answer = receive(&mut broker, |_| {}).await?;
                if !matches!(
                    Response::from_wire(&answer),
                    Ok((Response::Published { offset: 1, .. }, ..))
                ) {
                    send(&mut proxy, &answer).await?;
                }
            }
            std::io::Result::Ok(())
        });
    }
}

#[tokio::test]
async fn an_unanswered_record_is_hidden_but_no_equal_one_that_is_acknowledged() {
    let real = Pod::inspecting();
    let _running = real.start_with_orders().await;
    let pod = Pod {
        broker_http: real.broker_http,
        ..Pod::inspecting()
    };
    tokio::spawn(lose_an_answer(
        TcpListener::bind(pod.broker).await.unwrap(),
        real.broker,
    ));
    let mut proxy = pod.start_proxy().await;
    let (mut job, mut other) = (pod.stranger().await, pod.stranger().await);
    let (inside, equal) = (idempotent((1, 0), 0, 1), publish("orders", 0, "x"));
    job.ok(&request("Begin", 1, None)).await;
    other.ok(&equal).await;
    let stored =
        async |count| eventually("the record", async || real.stored_orders().await == count).await;
    let answers = tokio::join!(
        job.request(&inside),
        async {
            stored(2).await;
            other.request(&equal).await
        },
        async {
            stored(3).await;
            pod.stranger().await.ping().await;
            proxy.kill();
        },
    );
    assert!(answers.0.is_err() && answers.1.is_err(), "{answers:?}");
    for expected in [&[0, 3][..], &[0, 3, 4]] {
        let _proxy = pod.start_proxy().await;
        pod.stranger().await.ok(&equal).await;
        assert_eq!(committed(&pod).await, expected);
    }
}

#[tokio::test]
async fn only_a_backups_probe_and_an_explicit_request_get_aborted_and_open_records() {
    let pod = Pod::inspecting();
    let _running = pod.start_with_orders().await;
    transact(&pod, "Commit").await;
    transact(&pod, "Abort").await;
    let mut open = pod.stranger().await;
    open.ok(&request("Begin", 2, None)).await;
    open.ok(&idempotent((2, 0), 0, 1)).await;
    for (client, level, expected) in [
        ("python", None, 1),
        ("rust", Some(0), 3),
        ("rivven-backup-probe", None, 3),
    ] {
        let mut stream = pod.stranger().await;
        stream.ok(&handshake(client)).await;
        let mut fetch = consume("orders", 0, 0);
        if let Request::Consume {
            isolation_level, ..
        } = &mut fetch
        {
            *isolation_level = level;
        }
        let answer = stream.ok(&fetch).await;
        assert!(
            matches!(&answer, Response::Messages { messages } if messages.len() == expected),
            "{client}: {answer:?}"
        );
    }
}

#[tokio::test]
async fn a_timeout_or_a_new_instance_aborts() {
    let pod = Pod::inspecting();
    let _running = pod.start_with_orders().await;
    let mut stream = pod.stranger().await;
    for (producer, timeout) in [(1, u64::MAX), (2, 5000)] {
        stream.ok(&request("Begin", producer, Some(timeout))).await;
        stream.ok(&idempotent((producer, 0), 0, 1)).await;
    }
    stream.ok(&publish("orders", 0, "x")).await;
    stream.init(Some(1)).await;
    eventually("the timeout", async || committed(&pod).await == [2]).await;
    stream
        .fails(&request("Commit", 1, None), "PRODUCER_FENCED")
        .await;
    stream
        .fails(&request("Commit", 2, None), "its timeout")
        .await;
    stream.ok(&request("Abort", 2, None)).await;
}

#[tokio::test]
async fn a_torn_damaged_or_outdated_journal_hides_no_committed_record() {
    let pod = Pod::inspecting();
    let (proxy, broker) = pod.start_with_orders().await;
    transact(&pod, "Abort").await;
    transact(&pod, "Commit").await;
    drop(proxy);
    let whole = fs::read_to_string(pod.root.path().join(JOURNAL)).unwrap();
    for (text, is_damaged) in [
        (whole.replace("Commit", "\0"), true),
        (whole + "{\"St", false),
    ] {
        pod.write(JOURNAL, &text);
        let proxy = pod.start_proxy().await;
        assert_eq!(committed(&pod).await, [1]);
        assert_eq!(proxy.log().contains("is damaged"), is_damaged);
        assert_eq!(
            pod.get("/health").await.1.contains("is damaged"),
            is_damaged
        );
    }
    drop(broker);
    let _running = pod.start_with_orders().await;
    pod.stranger().await.ok(&publish("orders", 0, "x")).await;
    assert_eq!(committed(&pod).await, [0]);
}

#[tokio::test]
async fn a_journal_that_cannot_be_written_stops_only_transactions() {
    let pod = Pod::inspecting();
    let obstacle = pod.root.path().join(JOURNAL).with_extension("tmp");
    fs::create_dir(&obstacle).unwrap();
    let _running = pod.start_with_orders().await;
    let mut stream = pod.stranger().await;
    stream
        .fails(&request("Begin", 1, None), "cannot save")
        .await;
    stream.ok(&idempotent((2, 0), 0, 1)).await;
    fs::remove_dir(obstacle).unwrap();
    transact(&pod, "Commit").await;
    assert_eq!(committed(&pod).await, [0, 1]);
}

#[tokio::test]
async fn one_client_cannot_take_all_transactions() {
    let pod = Pod::inspecting();
    let _running = pod.start().await;
    let mut stream = pod.stranger().await;
    for producer in 0..64 {
        stream.ok(&request("Begin", producer, Some(u64::MAX))).await;
    }
    stream
        .fails(&request("Begin", 64, None), "has 64 of 64")
        .await;
    tcp(2, pod.listen)
        .await
        .ok(&request("Begin", 64, None))
        .await;
}

#[tokio::test]
async fn health_reports_transactions_unless_they_are_refused() {
    for is_refused in [false, true] {
        let mut pod = Pod::inspecting();
        pod.flags
            .extend(is_refused.then_some("--refuse-transactions"));
        let _running = pod.start().await;
        let health = async || {
            serde_json::from_str::<serde_json::Value>(&in_time(pod.get("/health")).await.1).unwrap()
        };
        assert_eq!(health().await["proxy"]["transactions"], false);
        let answer = pod
            .stranger()
            .await
            .request(&request("Begin", 1, None))
            .await;
        assert_contains(
            answer,
            if is_refused {
                "proxyRefusesTransactions"
            } else {
                "Started"
            },
        );
        assert_eq!(health().await["proxy"]["transactions"], !is_refused);
        assert!(health().await["status"].is_string());
    }
}

#[tokio::test]
async fn a_large_journal_of_an_earlier_proxy_is_reported_and_refuses_no_new_client() {
    let pod = Pod::inspecting();
    let run =
        |at| format!(r#"{{"first":{at},"last":{at},"from":1800000000000,"to":1800000000000}}"#);
    let runs = (0..25_000).map(run).collect::<Vec<_>>().join(",");
    let topics = ["a", "b", "c", "d"]
        .map(|name| format!(r#""{name}":{{"runs":{{"0":[{runs}]}},"unanswered":[]}}"#));
    let aborted = topics.join(",");
    pod.write(
        JOURNAL,
        &format!(r#"{{"open":{{}},"interrupted":[],"aborted":{{{aborted}}}}}"#),
    );
    let (proxy, _broker) = pod.start_with_orders().await;
    let mut stream = pod.stranger().await;
    for end in ["Abort", "Commit"] {
        transact(&pod, end).await;
    }
    stream.ok(&publish("orders", 0, "x")).await;
    assert_eq!(committed(&pod).await, [1, 2]);
    let health: serde_json::Value = pod.get("/health").await.1.parse().unwrap();
    let ranges = serde_json::json!({"count": 100_001, "limit": 100_000, "topic": "d"});
    assert_eq!(health["proxy"]["abortedRanges"], ranges);
    println!("a large journal: peak RSS {} KiB", proxy.peak_kib());
    assert!(proxy.peak_mib() < 32);
}

#[tokio::test]
async fn a_replaced_instance_stays_out_after_a_restart_and_none_commits_for_another() {
    let pod = Pod::inspecting();
    let (proxy, _broker) = pod.start_with_orders().await;
    let at_epoch = |kind, epoch: u16| {
        let mut json = serde_json::to_value(request(kind, 1, None)).unwrap();
        json[format!("{kind}Transaction")]["producer_epoch"] = epoch.into();
        serde_json::from_value::<Request>(json).unwrap()
    };
    let mut stream = pod.stranger().await;
    let (_, old) = stream.init(Some(1)).await;
    let (_, new) = stream.init(Some(1)).await;
    drop(proxy);
    let _proxy = pod.start_proxy().await;
    let mut stream = pod.stranger().await;
    stream
        .fails(&at_epoch("Begin", old), "PRODUCER_FENCED")
        .await;
    for epoch in [new, new + 1] {
        stream.ok(&at_epoch("Begin", epoch)).await;
        stream.ok(&idempotent((1, epoch), 0, 1)).await;
    }
    stream.ok(&at_epoch("Commit", new + 1)).await;
    assert_eq!(committed(&pod).await, [1]);
}

#[tokio::test]
async fn the_journal_of_a_newer_proxy_stops_the_start_and_stays_as_it_is() {
    let (pod, newer) = (Pod::inspecting(), "{\"version\":2,\"other\":[]}\n");
    pod.write(JOURNAL, newer);
    let mut proxy = pod.spawn_proxy();
    assert_eq!(proxy.exit_code().await, Some(1));
    assert_contains(proxy.log(), "has version 2");
    assert_eq!(
        fs::read_to_string(pod.root.path().join(JOURNAL)).unwrap(),
        newer
    );
}

#[tokio::test]
async fn large_requests_that_wait_are_limited_for_each_client() {
    let pod = Pod::inspecting();
    let (proxy, _broker) = pod.start_with_orders().await;
    let join = |member: &str| Request::JoinGroup {
        group_id: "job".into(),
        member_id: member.into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        subscriptions: vec!["a".repeat(200); 5000],
    };
    // The leader assigns nothing, so all others wait.
    pod.stranger().await.ok(&join("leader")).await;
    let mut members = Vec::new();
    for number in 0..12 {
        let (mut stream, join) = (pod.stranger().await, join(&number.to_string()));
        members.push(Box::pin(async move { stream.request(&join).await }));
    }
    let (first, _, _waiting) = futures::future::select_all(members).await;
    assert_contains(first, "BUFFER_FULL");
    tcp(2, pod.listen).await.ok(&join("leader")).await;
    assert!(proxy.peak_mib() < 128);
}
