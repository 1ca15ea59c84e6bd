//! Changes of the access policy, and reports on it.

use rivven_broker_client::wire;
use rivven_protocol::Request;
use rivven_test_support::wait::eventually;
use rivven_test_support::wire::{bounds, consume, publish};
use serde_json::json;
use tokio::io::AsyncWriteExt;

use crate::support::access::{PASSWORD, assert_contains, hash, log_in, policy};
use crate::support::client::{Client, tcp};
use crate::support::pod::{Pod, TOKEN};

#[tokio::test]
async fn a_removed_password_or_user_closes_its_idle_connections() {
    let mut policy = policy();
    policy["users"]["analytics"]["passwords"] = json!([hash(PASSWORD), hash("next")]);
    let pod = Pod::guarded(&policy);
    let (proxy, _broker) = pod.start().await;
    let (mut old, mut new) = (pod.as_user("analytics").await, pod.stranger().await);
    log_in(&mut new, "analytics", "next").await.unwrap();
    policy["users"]["analytics"]["passwords"] = json!([hash("next")]);
    pod.apply(&policy).await;
    assert_eq!(old.rest().await, "");
    assert!(new.ping().await);
    assert!(
        log_in(&mut pod.stranger().await, "analytics", PASSWORD)
            .await
            .is_err()
    );
    policy["users"] = json!({});
    pod.apply(&policy).await;
    assert_eq!(new.rest().await, "");
    drop(new);
    proxy
        .logs("user analytics or its password was removed")
        .await;
}

#[tokio::test]
async fn a_revoked_right_stops_a_waiting_poll_and_a_half_sent_record() {
    let mut policy = policy();
    let pod = Pod::guarded(&policy);
    let _running = pod.start_with_orders().await;
    let (mut reader, mut writer) = (
        pod.as_user("analytics").await,
        pod.as_user("order-service").await,
    );
    let mut poll = consume("orders", 0, 0);
    if let Request::Consume { max_wait_ms, .. } = &mut poll {
        *max_wait_ms = Some(30_000);
    }
    for request in [Request::Ping, poll, bounds("secret", 0), Request::Ping] {
        reader
            .write_all(&wire::frame(&request, 0).unwrap())
            .await
            .unwrap();
    }
    assert_contains(reader.answer().await, "Pong");
    let record = wire::frame(&publish("orders", 0, vec![0; 100_000]), 0).unwrap();
    writer.write_all(&record[..50_000]).await.unwrap();
    policy["topics"] = json!({});
    pod.apply(&policy).await;
    pod.direct().await.ok(&publish("orders", 0, "x")).await;
    for expected in ["may not Read topic orders", "topic secret", "Pong"] {
        assert_contains(reader.answer().await, expected);
    }
    writer.write_all(&record[50_000..]).await.unwrap();
    assert_contains(writer.answer().await, "may not Write");
    assert!(writer.ping().await);
    assert_eq!(pod.stored_orders().await, 1);
}

#[tokio::test]
async fn the_last_valid_policy_stays_and_without_one_everybody_is_refused() {
    let pod = Pod::guarded(&json!({}));
    let (mut proxy, _broker) = pod.start().await;
    let status = pod.status().await;
    assert!(
        status["files"] == "" && status["error"].is_null() && status["access"]["policy"].is_null()
    );
    let mut stream = pod.stranger().await;
    stream
        .fails(&Request::ListTopics, "no valid access policy")
        .await;
    assert_contains(
        log_in(&mut stream, "analytics", PASSWORD).await,
        "no valid access policy",
    );
    pod.apply(&policy()).await;
    let valid = pod.status().await["access"]["policy"].clone();
    let large = policy().to_string() + &" ".repeat(1 << 20);
    for (content, error) in [
        (Some(r#"{"users": "secret"}"#), "line 1"),
        (Some(&large), "1 MiB"),
        (None, "cannot be read"),
    ] {
        match content {
            Some(content) => pod.write("access.json", content),
            None => std::fs::remove_file(pod.root.path().join("access.json")).unwrap(),
        }
        for _ in 0..2 {
            eventually(error, async || {
                pod.status().await.to_string().contains(error)
            })
            .await;
            let status = pod.status().await;
            assert!(status["access"]["policy"] == valid && !status.to_string().contains("secret"));
            pod.as_user("analytics")
                .await
                .fails(&publish("orders", 0, ""), "may not Write")
                .await;
            drop(proxy);
            proxy = pod.start_proxy().await;
        }
    }
    pod.apply(&policy()).await;
}

#[tokio::test]
async fn an_audit_lists_what_enforcing_then_refuses_on_open_connections() {
    let mut policy = policy();
    policy["mode"] = "Audit".into();
    let pod = Pod::guarded(&policy);
    let _running = pod.start_with_orders().await;
    let (mut stranger, mut reader) = (tcp(7, pod.listen).await, pod.as_user("analytics").await);
    let write = publish("orders", 0, "x");
    stranger.ok(&write).await;
    stranger.ok(&write).await;
    stranger.ok(&consume("orders", 0, 0)).await;
    tcp(8, pod.listen).await.ok(&publish("new", 0, "x")).await;
    reader.ok(&write).await;
    assert_contains(reader.ok(&Request::ListTopics).await, "new");
    let listed = pod.refusals().await.into_iter().map(|it| {
        format!(
            "{} {} {} {}",
            it.user.unwrap_or(it.address),
            it.right,
            it.resource,
            it.count
        )
    });
    assert_eq!(
        listed.collect::<Vec<_>>(),
        [
            "analytics Write topic:orders 1",
            "127.0.0.7 Read topic:orders 1",
            "127.0.0.7 Write topic:orders 2",
            "127.0.0.8 Create topic:new 1",
            "127.0.0.8 Write topic:new 1",
        ]
    );
    policy["mode"] = "Enforce".into();
    pod.apply(&policy).await;
    stranger.fails(&write, "AUTHENTICATION_REQUIRED").await;
    reader.fails(&write, "TOPIC_AUTHORIZATION_FAILED").await;
    log_in(&mut stranger, "order-service", PASSWORD)
        .await
        .unwrap();
    stranger.ok(&write).await;
    let (_, metrics) = pod.get("/metrics").await;
    for line in [
        "rivven_info",
        r#"rivven_proxy_audit_refusals_total{user="",topic="orders"} 3"#,
        r#"rivven_proxy_refusals_total{user="analytics",topic="orders"} 1"#,
        r#"rivven_proxy_requests_total{user="order-service",topic="orders"} 1"#,
        r#"rivven_proxy_request_bytes_total{user="order-service",topic="orders"} 23"#,
    ] {
        assert!(metrics.contains(line), "{line} is not in {metrics}");
    }
}

#[tokio::test]
async fn an_audit_of_the_rules_alone_admits_nobody_without_a_login() {
    let mut policy = policy();
    (policy["rules"], policy["auditRules"]) = (false.into(), true.into());
    let pod = Pod::guarded(&policy);
    let _running = pod.start_with_orders().await;
    let (mut stranger, mut reader) = (pod.stranger().await, pod.as_user("analytics").await);
    let write = publish("orders", 0, "x");
    stranger.fails(&write, "AUTHENTICATION_REQUIRED").await;
    reader.ok(&write).await;
    reader.ok(&consume("orders", 0, 0)).await;
    pod.direct().await.ok(&publish("other", 0, "x")).await;
    assert_contains(reader.ok(&Request::ListTopics).await, "other");
    let listed = pod.refusals().await.into_iter();
    let listed = listed.map(|it| format!("{:?} {} {:?}", it.user, it.right, it.mode));
    assert_eq!(
        listed.collect::<Vec<_>>(),
        [r#"Some("analytics") Write Audit"#, "None Write Enforce"]
    );
    let status = pod.status().await;
    assert_eq!(status["access"]["mode"], "Enforce");
    assert_eq!(status["access"]["auditRules"], true);

    // The field never weakens rules that are on.
    policy["rules"] = true.into();
    pod.apply(&policy).await;
    reader.fails(&write, "TOPIC_AUTHORIZATION_FAILED").await;
}

#[tokio::test]
async fn made_up_names_get_no_label_and_displace_no_other_client() {
    let pod = Pod::guarded(&policy());
    let _running = pod.start().await;
    tcp(7, pod.listen)
        .await
        .fails(&bounds("orders", 0), "AUTH")
        .await;
    let (mut stranger, mut admin) = (pod.stranger().await, pod.as_user("rivven:operator").await);
    admin.fails(&consume("made-up", 0, 0), "not found").await;
    for number in 0..1500 {
        stranger
            .fails(&bounds(&format!("made-up-{number}"), 0), "AUTH")
            .await;
    }
    let refusals = pod.refusals().await;
    assert!(refusals.len() <= 1000 && refusals.iter().any(|it| it.address == "127.0.0.7"));
    let (_, metrics) = pod.get("/metrics").await;
    assert!(!metrics.contains("made-up") && !metrics.contains("dropped_refusals_total 0"));
}

#[tokio::test]
async fn no_http_route_gets_around_the_rules() {
    let pod = Pod::guarded(&policy());
    let _running = pod.start_with_orders().await;
    for route in [
        "GET /proxy/refusals",
        "GET /dashboard/data",
        "GET /membership",
        "GET /api/v1/metadata",
        "GET /api/v1/metadata/linearizable",
        "POST /api/v1/propose",
        "POST /api/v1/propose/batch",
        "POST /api/v1/bootstrap",
        "POST /api/v1/add-learner",
        "POST /api/v1/change-membership",
        "POST /api/v1/transfer-leadership",
        "POST /api/v1/trigger-election",
        "POST /raft/append",
        "POST /raft/snapshot",
        "POST /raft/vote",
    ] {
        for header in ["", "Authorization: Bearer wrong\r\n"] {
            let (status, _) = tcp(1, pod.http).await.http(route, header, "").await;
            assert!(matches!(status, 401 | 403), "{route}: {status}");
        }
    }
    for path in ["/health", "/metrics", "/metrics/json", "/"] {
        let (_, body) = pod.get(path).await;
        assert!(
            !body.contains("\"orders\"") && !body.contains(TOKEN),
            "{path}"
        );
    }

    let pod = Pod::guarded(&policy()).with_mutual_tls();
    let _proxy = pod.start_proxy().await;
    let (route, header) = (
        "GET /proxy/refusals",
        format!("Authorization: Bearer {TOKEN}\r\n"),
    );
    assert_eq!(tcp(1, pod.http).await.http(route, &header, "").await.0, 403);
    assert_eq!(pod.https().await.http(route, &header, "").await.1, "[]");
}
