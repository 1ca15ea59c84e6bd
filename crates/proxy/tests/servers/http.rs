//! The HTTP port, and that there is no way around TLS.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;

use rivven_test_support::wait::eventually;
use rivven_test_support::wire::publish;

use crate::support::client::{Client, tcp};
use crate::support::pod::{Pod, TOKEN};

#[tokio::test]
async fn only_readiness_and_health_depend_on_the_broker() {
    let pod = Pod::new();
    let _proxy = pod.start_proxy().await;
    let check = async |with_broker| {
        for (path, status) in [
            ("/proxy/live", 200),
            ("/proxy/status", 200),
            ("/proxy/ready", with_broker),
            ("/health", with_broker),
            ("/metrics", with_broker),
        ] {
            let secure = pod.https().await.http(&format!("GET {path}"), "", "").await;
            assert_eq!(
                (pod.get(path).await.0, secure.0),
                (status, status),
                "{path}"
            );
        }
    };
    check(502).await;
    let _broker = pod.start_broker().await;
    check(200).await;
    assert!(pod.get("/metrics").await.1.contains("rivven_info"));
}

#[tokio::test]
async fn the_api_needs_tls_and_the_token() {
    let pod = Pod::new();
    let _running = pod.start().await;
    let token = format!("Authorization: Bearer {TOKEN}\r\n");
    for line in [
        "GET /",
        "GET /dashboard/data",
        "GET /metrics/json",
        "GET /proxy/health",
        "GET /proxy/metrics",
        "GET /health/",
        "GET /health?x",
        "GET //health",
        "GET /%68ealth",
        "GET /health/../membership",
        "GET http://broker.test/health",
        "POST /health",
        "CONNECT broker.test:1",
    ] {
        let (status, body) = tcp(1, pod.http).await.http(line, &token, "").await;
        assert!(status == 403 && body.contains("https://"), "{line}");
    }
    let https = async |line, headers, body| pod.https().await.http(line, headers, body).await;
    for line in [
        "GET /dashboard/data",
        "GET /membership",
        "GET /api/v1/metadata",
    ] {
        assert_eq!(https(line, "", "").await.0, 401, "{line}");
        assert_eq!(https(line, &token, "").await.0, 200, "{line}");
    }
    for line in [
        "POST /api/v1/propose",
        "POST /raft/append",
        "POST /raft/snapshot",
    ] {
        assert_eq!(https(line, "", "").await.0, 401, "{line}");
    }
    let json = format!("{token}Content-Type: application/json\r\nContent-Length: 14\r\n");
    let answer = https("POST /api/v1/bootstrap", &json, r#"{"members":[]}"#).await;
    assert_eq!(answer.0, 200, "{answer:?}");

    pod.connect(1)
        .await
        .request(&publish("t", 0, "confidential"))
        .await
        .unwrap();
    for line in ["GET /", "GET /health", "GET /metrics", "GET /metrics/json"] {
        let (status, body) = https(line, "", "").await;
        assert!(status == 200 && !body.contains("confidential"), "{line}");
    }
}

#[tokio::test]
async fn the_paths_of_an_ingress_show_names_only_with_the_token() {
    for proxy_token in [Some(TOKEN), None] {
        let mut pod = Pod {
            proxy_token,
            ..Pod::inspecting()
        };
        let _running = pod.start_on_volume().await;
        pod.stranger().await.ok(&publish("payroll", 0, "x")).await;
        let get = async |path: &str, token: &str| {
            let (line, header) = (
                format!("GET {path}"),
                format!("Authorization: Bearer {token}\r\n"),
            );
            tcp(1, pod.http).await.http(&line, &header, "").await
        };
        for path in ["/proxy/health", "/proxy/metrics", "/dashboard/data"] {
            assert_eq!(pod.get(path).await.0, 401, "{path}");
            assert_eq!(get(path, "wrong").await.0, 401, "{path}");
            eventually(path, async || get(path, TOKEN).await.1.contains("payroll")).await;
        }
        for path in [
            "/",
            "/membership",
            "/api/v1/metadata",
            "/api/../metrics",
            "/dashboard/%2e%2e/health",
            "/proxy/../health",
            "/proxy/metrics?x",
            "/proxy/ready",
            "/proxy/refusals",
            "/proxy/status",
        ] {
            assert!(!pod.get(path).await.1.contains("payroll"), "{path}");
        }
    }
}

#[tokio::test]
async fn the_broker_opens_only_its_two_loopback_ports() {
    let pod = Pod::new();
    let broker = pod.start_broker().await;
    assert!(tcp(1, pod.broker).await.ping().await);
    let descriptors: Vec<_> = fs::read_dir(broker.process.proc("fd"))
        .unwrap()
        .filter_map(|entry| fs::read_link(entry.ok()?.path()).ok())
        .collect();
    let mut open = BTreeSet::new();
    // The kernel may skip lines while other processes close sockets.
    eventually("two ports", async || {
        for protocol in ["tcp", "tcp6", "udp", "udp6"] {
            let table = fs::read_to_string(broker.process.proc(&format!("net/{protocol}")));
            for line in table.unwrap_or_default().lines() {
                let fields: Vec<_> = line.split_whitespace().collect();
                if descriptors.contains(&format!("socket:[{}]", fields[9]).into()) {
                    open.insert(format!("{protocol} {}", fields[1]));
                }
            }
        }
        open.len() >= 2
    })
    .await;
    let expected = [pod.broker, pod.broker_http].map(|address| {
        let IpAddr::V4(ip) = address.ip() else {
            panic!("{address}")
        };
        format!("tcp {:08X}:{:04X}", ip.to_bits().to_be(), address.port())
    });
    assert_eq!(open, expected.into());
}
